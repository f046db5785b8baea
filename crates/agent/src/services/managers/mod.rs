//! The programs that report the state of a service and change it.
//!
//! | file | owns |
//! |---|---|
//! | `manager` | their interface: [`Manager`] |
//! | `systemd`, `script` | its implementations |
//! | `wrapper` | the implementation for a unit that only stands for units of cluster packages |
//! | `unit`, `family`, `unit_files` | the kinds and states of systemd's units; the units behind one name; their files |
//! | `quadlet` | the files from which Podman generates units |
//! | `history` | what earlier runs since the boot have seen: restart counters, a refused restart |

pub mod family;
pub mod history;
pub mod manager;
pub mod quadlet;
mod script;
pub mod systemd;
pub mod unit;
pub mod unit_files;
mod wrapper;

use super::decisions::spec::Spec;
use dsau_base::sys::Paths;
use manager::Manager;

/// systemd where it runs; otherwise the start script.
pub fn manager_of(spec: &Spec, paths: &Paths) -> Box<dyn Manager> {
    if !systemd::is_booted(paths) {
        return Box::new(script::Script::new(spec, paths));
    }
    match wrapper::Wrapper::find(spec, paths) {
        Some(wrapper) => Box::new(wrapper),
        None => Box::new(systemd::Systemd::new(spec, paths)),
    }
}
