//! Fetches the host keys that hosts present.

use std::io::{self, Read};

use super::{Input, Job, Spool, TYPES, Trust};
use crate::ssh::known_hosts::{HostConfig, PublicKey, scanned};
use crate::ssh::{self, Launch};
use dsau_base::hosts::Host;

/// Makes ssh record the key of a host and give up before it logs in. These options precede the user's own settings.
const ONLY_THE_KEY: [&str; 10] = [
    "StrictHostKeyChecking=no",
    "GlobalKnownHostsFile=/dev/null",
    "HashKnownHosts=no",
    "CheckHostIP=no",
    "UpdateHostKeys=no",
    "ControlMaster=no",
    "ControlPath=none",
    "PreferredAuthentications=none",
    "PubkeyAuthentication=no",
    "PasswordAuthentication=no",
];

impl Trust<'_> {
    /// The host keys that hosts present over the network. Not trusted until somebody has compared the fingerprints.
    ///
    /// ssh-keyscan(1) gets all keys of a host. It ignores ssh_config(5), including proxies; where it gets none, ssh
    /// itself is used.
    pub fn scan(&self, hosts: &[Host], effective: &[HostConfig]) -> io::Result<Vec<Vec<PublicKey>>> {
        let mut keys = vec![Vec::new(); hosts.len()];
        // ssh-keyscan for the hosts that need no proxy.
        let direct: Vec<usize> = (0..hosts.len()).filter(|&n| !effective[n].proxied).collect();
        let found = self.scan_addresses(&direct.iter().map(|&n| (&hosts[n], &effective[n])).collect::<Vec<_>>())?;
        for (n, found) in direct.into_iter().zip(found) {
            keys[n] = found;
        }

        // ssh for all hosts that have no key yet.
        let missing: Vec<usize> = (0..hosts.len()).filter(|&n| keys[n].is_empty()).collect();
        let found = self.scan_with_ssh(&missing.iter().map(|&n| &hosts[n]).collect::<Vec<_>>())?;
        for (n, found) in missing.into_iter().zip(found) {
            keys[n] = found;
        }
        Ok(keys)
    }

    fn scan_addresses(&self, hosts: &[(&Host, &HostConfig)]) -> io::Result<Vec<Vec<PublicKey>>> {
        let program = ssh::program("DSAU_SSH_KEYSCAN", "ssh-keyscan");
        let seconds = self.ssh.connect_seconds.to_string();
        let job = |(host, config): &(&Host, &HostConfig)| Job {
            host: (*host).clone(),
            start: Launch::plain(vec![
                program.clone().into(),
                // Each type is a connection without a login, which OpenSSH 9.8 and later count against this address.
                "-t".into(),
                TYPES.join(",").into(),
                "-T".into(),
                seconds.clone().into(),
                "-p".into(),
                config.port.to_string().into(),
                "--".into(),
                config.hostname.clone().into(),
            ])
            .into(),
            input: Input::Nothing,
        };
        let jobs: Vec<Job> = hosts.iter().map(job).collect();
        let answers = self.run("fetching host keys", &jobs, self.options.clone())?;
        let read = |out: &[u8]| scanned(&String::from_utf8_lossy(out));
        Ok(answers.iter().map(|answer| read(&answer.out)).collect())
    }

    /// The key of each host that ssh gets: one, of the type that it prefers.
    fn scan_with_ssh(&self, hosts: &[&Host]) -> io::Result<Vec<Vec<PublicKey>>> {
        let mut files = Vec::new();
        let mut jobs = Vec::new();
        for host in hosts {
            let file = Spool::in_memory()?;
            let mut ssh = self.ssh.clone();
            ssh.batch = true;
            let known = format!("UserKnownHostsFile={}", file.path().display());
            let options = ONLY_THE_KEY.iter().map(ToString::to_string).chain([known]);
            ssh.options.splice(0..0, options);
            jobs.push(Job {
                host: (*host).clone(),
                start: ssh.launch(host, &["true".into()]).into(),
                input: Input::Nothing,
            });
            files.push(file);
        }

        self.run("fetching host keys", &jobs, self.options.clone())?;
        let read = |file: &Spool| {
            let mut text = String::new();
            file.reader()?.take(1 << 16).read_to_string(&mut text)?;
            Ok(scanned(&text))
        };
        files.iter().map(read).collect()
    }
}
