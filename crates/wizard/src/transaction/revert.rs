//! The rollback of a policy file.
//!
//! In an existing policy file the wizard changes only the line of one setting, or in cfrun.hosts the list of hosts. If somebody has
//! edited the file since the run, only that line or those hosts are rolled back, and the edits stay.

use std::fs;
use std::path::Path;

use bstr::ByteSlice;
use dsau_base::hosts::CfrunHostsFile;

use crate::site::current_config::value;
use crate::site::files::{own_setting, set_line};

/// The states of a file. `None`: it is not there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions<'a> {
    /// Before the run.
    pub old: Option<&'a [u8]>,
    /// What the run wrote; `None` if that is not known, as for a run of an earlier version of the wizard.
    pub written: Option<&'a [u8]>,
    /// At the time of the rollback.
    pub now: Option<&'a [u8]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Revert {
    /// The file stays as it is.
    Keep,
    /// The file gets its old version back, or is removed if there was none.
    Restore,
    /// The file gets this text, which has the later edits but not the changes of the run.
    Merge(Vec<u8>),
    /// The file was edited, but the edits cannot stay. It is restored as for [`Revert::Restore`], and the edited text goes to the backup.
    SetAside,
}

/// Decides how to roll back the policy file `name`. `clients`: the hosts that the run added or removed.
pub(super) fn revert(name: &str, file: Versions<'_>, clients: &[String], templates: &Path) -> Revert {
    let Some(now) = file.now else {
        return match file.old {
            Some(_) => Revert::Restore,
            None => Revert::Keep,
        };
    };
    if file.old == Some(now) {
        return Revert::Keep;
    }
    if file.written == Some(now) {
        return Revert::Restore;
    }

    // From here on, the file may have been edited after the run. A file that the run has created is removed if it is unedited. If the run
    // has not recorded what it wrote, a file counts as unedited if it still equals its template.
    let Some(old) = file.old else {
        let is_unedited = file.written.is_none() && is_from_template(name, now, templates);
        return match name {
            _ if is_unedited => Revert::Restore,
            // An update.conf alone would make the system a master, so it cannot stay even though it was edited.
            "update.conf" => Revert::SetAside,
            _ => Revert::Keep,
        };
    };

    // `merged` is the current text without the changes of the run. `unedited` is what it would be if nobody had edited the file.
    let (merged, unedited) = match own_setting(name) {
        Some(setting) => {
            let Some(old_value) = value(old, setting) else {
                return Revert::SetAside;
            };
            match (set_line(now, setting, &old_value), set_line(old, setting, &old_value)) {
                (Some(merged), Some(unedited)) => (merged, unedited),
                _ => return Revert::SetAside,
            }
        }
        None if name == "cfrun.hosts" => (with_old_hosts(old, now, clients), old.to_vec()),
        None => return Revert::Keep,
    };
    if merged == unedited {
        Revert::Restore
    } else if merged == now {
        Revert::Keep
    } else {
        Revert::Merge(merged)
    }
}

/// The current cfrun.hosts, in which each of `clients` is listed only if it was in the old file.
fn with_old_hosts(old: &[u8], now: &[u8], clients: &[String]) -> Vec<u8> {
    let old = CfrunHostsFile::from_bytes(old);
    let mut file = CfrunHostsFile::from_bytes(now);
    for client in clients {
        if old.contains(client) {
            // This cannot fail for a name that was in the file.
            let _ = file.add(client);
        } else {
            file.remove(client);
        }
    }
    file.to_bytes()
}

/// Whether a file is its template with whatever values.
fn is_from_template(name: &str, text: &[u8], templates: &Path) -> bool {
    let Ok(template) = fs::read(templates.join(format!("{name}.template"))) else {
        return false;
    };

    // Removes what the wizard fills in: its setting, or the hosts and the domain in cfrun.hosts.
    let without_values = |text: &[u8]| match own_setting(name) {
        Some(line) => set_line(text, line, "").unwrap_or_else(|| text.to_vec()),
        None if name == "cfrun.hosts" => text
            .lines_with_terminator()
            .filter(|line| {
                let line = line.trim();
                line.is_empty() || line.starts_with(b"#") || (line.contains(&b'=') && !line.starts_with(b"domain"))
            })
            .collect::<Vec<_>>()
            .concat(),
        None => text.to_vec(),
    };
    without_values(text) == without_values(&template)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &[u8] = b"control:\n policyhost = ( \"a.x\" )\n";
    const WRITTEN: &[u8] = b"control:\n policyhost = ( \"b.x\" )\n";

    fn of(name: &str, old: Option<&[u8]>, written: Option<&[u8]>, now: &[u8]) -> Revert {
        let templates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../share/templates/cfengine");
        let now = Some(now);
        revert(name, Versions { old, written, now }, &["c2.x".to_string()], &templates)
    }

    #[test]
    fn unedited_file_is_restored() {
        for written in [Some(WRITTEN), None] {
            assert_eq!(of("cf.main", Some(OLD), written, WRITTEN), Revert::Restore);
        }
        assert_eq!(of("cf.main", None, Some(WRITTEN), WRITTEN), Revert::Restore);
        assert_eq!(of("cf.main", Some(OLD), Some(WRITTEN), OLD), Revert::Keep);
    }

    #[test]
    fn edits_since_the_run_stay() {
        let edited = [WRITTEN, b"tidy:\n /x\n"].concat();
        let merged = [OLD, b"tidy:\n /x\n"].concat();
        for written in [Some(WRITTEN), None] {
            assert_eq!(
                of("cf.main", Some(OLD), written, &edited),
                Revert::Merge(merged.clone())
            );
        }
        assert_eq!(of("cf.main", None, Some(WRITTEN), &edited), Revert::Keep);
        assert_eq!(of("update.conf", None, Some(WRITTEN), &edited), Revert::SetAside);
        assert_eq!(of("cfagent.conf", Some(OLD), None, &edited), Revert::Keep);
        let hosts = of("cfrun.hosts", Some(b"c1.x\n"), None, b"c1.x\nc2.x\n# mine\nc3.x\n");
        assert_eq!(hosts, Revert::Merge(b"c1.x\n# mine\nc3.x\n".to_vec()));
    }

    #[test]
    fn file_of_an_earlier_version_is_known_by_its_template() {
        let template = |name: &str| {
            let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../share/templates/cfengine");
            fs::read_to_string(dir.join(format!("{name}.template"))).unwrap()
        };
        let main = template("cf.main").replace("<%POLICYHOST_NAME%>", "m.x");
        assert_eq!(of("cf.main", None, None, main.as_bytes()), Revert::Restore);
        assert_eq!(of("cf.main", None, None, (main + "tidy:\n").as_bytes()), Revert::Keep);
        let hosts = template("cfrun.hosts").replace("<%DEFAULT_CLIENT_DNS_DOMAIN%>", "x") + "c1.x\n";
        assert_eq!(of("cfrun.hosts", None, None, hosts.as_bytes()), Revert::Restore);
    }
}
