//! The logins that csync_wizard has recorded, as this machine can know them; see LOGINS in cexec(1).

use super::export;
use dsau_base::sys::Paths;
use dsau_fanout::fan::logins::Recorded;
use dsau_fanout::fan::logins::remote::{from_table, read_copy, write_copy};

/// Those of the master that `DSAU_MASTER` names, or else of this machine, or else of the clone that has the current directory.
///
/// A command that names its hosts must also work while the master is down. So the master is asked without a prompt or a message, and if
/// that fails, its last answer stays in use.
pub fn recorded_logins(paths: &Paths) -> Vec<Recorded> {
    let mut logins = Vec::new();
    if let Ok(Some(master)) = super::chosen(None) {
        let (mut table, is_recent) = read_copy(paths, &master).unwrap_or_default();
        if !is_recent {
            table = export::logins(&master).unwrap_or(table);
            write_copy(paths, &master, &table);
        }
        logins = from_table(&table);
    }

    if logins.is_empty() {
        logins = dsau_wizard::recorded_logins(paths);
    }
    if logins.is_empty()
        && let Some(site) = super::enclosing_site()
    {
        logins = dsau_wizard::logins_in(&std::fs::read(site.join("inputs/cfrun.hosts")).unwrap_or_default());
    }
    logins
}
