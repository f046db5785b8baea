//! Whether the running sshd has the settings that `sshd -T` reads from the files. There are two proofs. Either no file has changed since
//! the daemon last loaded its configuration. Or an earlier run has recorded a digest of the settings of that load, and the files still
//! give the same digest.

use std::collections::BTreeMap;
use std::path::Path;

use super::Host;
use super::sshd_config::{Config, Line};
use super::sshd_daemon::Daemon;
use crate::BytesPath;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::SSHD_SETTINGS;

const PID_FILE: &str = "/run/sshd.pid";
/// The beginnings of the keywords that `key_sources` and `login` ask for.
const KEYWORDS: &str = "authorizedkeys pubkey allowusers allowgroups denyusers denygroups authenticationmethods \
    permitrootlogin requiredrsasize revokedkeys chrootdirectory forcecommand strictmodes usepam";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Loaded {
    /// Every listening sshd has the settings of the files, or none is listening.
    Proved,
    /// The files have changed in this run, and a later rule may still reload sshd. The end of the run decides.
    Pending,
    Unproved,
}

/// A digest of the lines that decide which keys log in.
pub fn digest(config: &Config) -> String {
    let matters = |line: &&Line| {
        KEYWORDS
            .split(' ')
            .any(|word| line.keyword.starts_with(word.as_bytes()))
    };
    let lines: Vec<_> = config
        .lines
        .iter()
        .filter(matters)
        .map(|line| (&line.keyword, &line.words, &line.block))
        .collect();
    dsau_base::digest::hex(&dsau_base::digest::blake3(format!("{lines:?}").as_bytes()))
}

fn pid_file(config: &Config) -> &Path {
    let name = config
        .lines
        .iter()
        .find(|line| line.keyword == "pidfile")
        .and_then(|line| line.words.first());
    name.map_or(Path::new(PID_FILE), |name| name.as_path())
}

/// Finds out whether all daemons have loaded `config`, and records what each is proved to have loaded for later runs.
pub(super) fn loaded(host: Host<'_>, config: &Config, daemons: &[Daemon]) -> Loaded {
    let digest = digest(config);
    let store = host.store;
    let known: BTreeMap<String, String> = store
        .and_then(|store| Store::load(&store.dir().join(SSHD_SETTINGS)))
        .unwrap_or_default();
    // The digest of what a daemon has loaded: from the record, or that of the files if they are not newer than the load.
    let settings_of = |daemon: &Daemon| {
        let (load, time) = daemon.last_load(pid_file(config));
        match known.get(&load) {
            Some(recorded) => Some((load, recorded.clone())),
            None if config.changed <= time => Some((load, digest.clone())),
            None => None,
        }
    };
    let proved: BTreeMap<String, String> = daemons.iter().filter_map(settings_of).collect();

    if let Some(store) = store
        && !host.is_dry
        && proved != known
        && !proved.is_empty()
    {
        // Without the record, the next run compares the times again.
        let _ = store.update(SSHD_SETTINGS, |known: &mut BTreeMap<String, String>| {
            known.clone_from(&proved)
        });
    }

    if proved.values().filter(|read| **read == digest).count() == daemons.len() {
        Loaded::Proved
    } else if config.changed >= host.now.timestamp() {
        Loaded::Pending
    } else {
        Loaded::Unproved
    }
}
