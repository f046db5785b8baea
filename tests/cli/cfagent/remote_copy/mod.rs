//! `copy:` from a real `cfservd` on loopback.

mod change_detection;
mod compression;
mod faults;
mod large_files;
mod other_runs;
mod system_calls;
