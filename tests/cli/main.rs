//! Tool tests: each tool as a user runs it, by tool and then by feature. They are one program.
//!
//! `revisions` has the pushes of a staged site, in which `cfrun`, `cfservd` and `cfagent` work together. `site_check` has `cfrun --check`.

mod cfagent;
mod cfexecd;
mod cfkey;
mod cflink;
mod cfrole;
mod cfrun;
mod cfservd;
mod cfshow;
mod cftest;
mod cluster;
mod crender;
mod csync_wizard;
mod docs;
mod dsau;
mod fanout;
mod fuzz;
mod logs;
mod policy_templates;
mod revisions;
mod site_check;
mod start_scripts;
mod stored;
mod text_forms;
