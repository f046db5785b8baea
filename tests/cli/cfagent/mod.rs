//! `cfagent` as a user runs it, each test in a root of its own (`DSAU_ROOT`). `tests/cases` has the behaviour of single rules.

mod actions;
mod conditions;
mod dry_run;
mod explain;
mod hostile_file_systems;
mod json_events;
mod known_pitfalls;
mod last_good_policy;
mod lint;
mod parse_only;
mod persistent_state;
mod power_cuts;
mod preview;
mod remote_copy;
mod runs;
mod services;
mod temporary_files;
mod undo;
mod values;
