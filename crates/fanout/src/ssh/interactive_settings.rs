//! Settings of ssh_config(5) that are made for a person at a terminal. `RemoteCommand tmux` for a host, say, would keep a
//! command from running there; the options here undo such settings for our commands.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use super::user_config;
use super::version::version;

/// The first version of ssh that has an option, its key and its value. An older ssh would refuse the option.
const OPTIONS: &[((u32, u32), &str, &str)] = &[
    // The output of a `LocalCommand` would be taken for that of the host.
    ((0, 0), "PermitLocalCommand", "no"),
    // Only one connection could have the tunnel device.
    ((0, 0), "Tunnel", "no"),
    ((7, 6), "RemoteCommand", "none"),
    ((8, 7), "SessionType", "default"),
    ((8, 7), "ForkAfterAuthentication", "no"),
    ((8, 7), "StdinNull", "no"),
];

/// The options that undo such settings, as `Key=value`. Determined once, when the first command is started; clones share the
/// result.
#[derive(Clone, Debug, Default)]
pub struct InteractiveSettings(Arc<OnceLock<Vec<(&'static str, String)>>>);

impl InteractiveSettings {
    /// The keys and the options for this program.
    pub(super) fn undone(&self, program: &Path) -> &[(&'static str, String)] {
        self.0.get_or_init(|| {
            // The version costs a process, so it is asked for only where the configuration has or may have such a setting. Another
            // program is taken for one that calls the system's ssh.
            let system = Path::new("ssh");
            let version = if program == system && !user_config::read().interactive {
                None
            } else {
                version(system)
            };
            // Without a version, (0, 0) selects only the options that every ssh has.
            options(version.unwrap_or_default())
        })
    }
}

// The settings follow from the program, which `Ssh` compares itself.
impl PartialEq for InteractiveSettings {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for InteractiveSettings {}

fn options(version: (u32, u32)) -> Vec<(&'static str, String)> {
    OPTIONS
        .iter()
        .filter(|(since, ..)| version >= *since)
        .map(|(_, key, value)| (*key, format!("{key}={value}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_versions_get_only_options_they_know() {
        let keys = |version| options(version).iter().map(|(key, _)| *key).collect::<Vec<_>>();
        assert_eq!(keys((7, 4)), ["PermitLocalCommand", "Tunnel"]);
        assert_eq!(keys((8, 4)), ["PermitLocalCommand", "Tunnel", "RemoteCommand"]);
        assert_eq!(keys((9, 2)).len(), OPTIONS.len());
    }
}
