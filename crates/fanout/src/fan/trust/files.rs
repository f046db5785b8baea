//! Adds lines to the files in `~/.ssh`, here and on hosts, and removes the same lines again. `files.sh` does it on both
//! sides and describes its input and its journal.
//!
//! A *group* is a set of hosts whose keys share a known_hosts file, the *group file*.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{HostOutput, Input, Spool, Trust, local_job, reason};
use crate::ssh;
use crate::ssh::known_hosts::HostConfig;
use dsau_base::hosts::Host;
use dsau_base::sys::clock;

pub(super) const SCRIPT: &str = include_str!("files.sh");

/// What to do with the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Add each one once.
    Add,
    /// Remove those that were added.
    Undo,
    /// Remove those of members that are not named.
    Prune,
}

impl Verb {
    fn text(self) -> &'static str {
        match self {
            Verb::Add => "add",
            Verb::Undo => "undo",
            Verb::Prune => "prune",
        }
    }
}

/// What the script reports about one home directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HomeReport {
    /// How many lines were added or removed.
    pub count: u64,
    /// Messages for the user.
    pub notes: Vec<String>,
    /// Names for which another host key is pinned. Nothing was written for them.
    pub changed: Vec<String>,
    /// Names that are new in the group.
    pub took: Vec<String>,
    /// Names that have left the group.
    pub went: Vec<String>,
    /// One of the keys is still there: csshsetup did not add it, or it was edited since.
    pub left: bool,
    /// The home directory is that of this process, which has marked it with [`Trust::mark`]. Nothing was done there.
    pub this: bool,
}

impl HomeReport {
    /// Reads the output of the script.
    pub fn parse(text: &[u8]) -> Self {
        let mut report = HomeReport::default();
        for line in String::from_utf8_lossy(text).lines() {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "added" | "removed" => report.count = rest.trim().parse().unwrap_or(0),
                "note:" => report.notes.push(rest.to_string()),
                "changed" => report.changed.push(rest.to_string()),
                "took" => report.took.push(rest.to_string()),
                "went" => report.went.push(rest.to_string()),
                "left" => report.left = true,
                "self" => report.this = true,
                _ => {}
            }
        }
        report
    }
}

/// Where ssh on this machine looks for the host keys of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyLocation {
    /// In the default files. csshsetup may copy the keys to a group file.
    Default,
    /// In the group file with this name, in `~/.ssh/dsau/known_hosts.d`.
    GroupFile(String),
    /// In a file that the user's configuration names.
    Configured(PathBuf),
}

/// Derives the location from the `UserKnownHostsFile` of the host.
pub fn key_location(effective: &HostConfig) -> KeyLocation {
    let files = &effective.known_files;
    let is_default_file = |file: &Path, name: &str| {
        file.file_name().is_some_and(|found| found == name)
            && file
                .parent()
                .is_some_and(|dir| dir.file_name() == Some(".ssh".as_ref()))
    };
    match files.as_slice() {
        [] => KeyLocation::Default,
        [first, ..]
            if first
                .parent()
                .is_some_and(|dir| dir.ends_with(".ssh/dsau/known_hosts.d")) =>
        {
            KeyLocation::GroupFile(first.file_name().unwrap_or_default().to_string_lossy().into_owned())
        }
        // The two default files count as `Default` only without CheckHostIP. With it, ssh also stores the key under the address of the
        // host, and a group file has no entries for addresses.
        [one, two]
            if is_default_file(one, "known_hosts")
                && is_default_file(two, "known_hosts2")
                && !effective.check_address =>
        {
            KeyLocation::Default
        }
        [first, ..] => KeyLocation::Configured(first.clone()),
    }
}

impl Trust<'_> {
    /// The arguments of the script.
    fn arguments(&self, home: &Path, verb: Verb, group: &str, token: &str, program: &Path) -> Vec<Vec<u8>> {
        let plain = |text: &str| text.as_bytes().to_vec();
        vec![
            home.as_os_str().as_bytes().to_vec(),
            plain(verb.text()),
            plain(group),
            plain(token),
            program.as_os_str().as_bytes().to_vec(),
        ]
    }

    /// Runs the script on this machine.
    pub(super) fn here(&self, verb: Verb, group: &str, input: &str) -> io::Result<Result<HomeReport, String>> {
        if verb == Verb::Add {
            std::fs::create_dir_all(&self.home)?;
        }

        let mut argv: Vec<OsString> = ["/bin/sh", "-c", SCRIPT, "dsau"].map(OsString::from).to_vec();
        for argument in self.arguments(&self.home, verb, group, "", &self.ssh.program) {
            argv.push(OsString::from_vec(ssh::encode(&argument)));
        }

        let job = local_job(argv, Input::Spool(Arc::new(Spool::of(input.as_bytes())?)));
        let answers = self.run_here(&[job])?;
        Ok(match answers.first() {
            Some(answer) => read_report(answer),
            None => Err("not attempted".into()),
        })
    }

    /// Runs the script on hosts. It does nothing in a home directory that has the file `busy.TOKEN`.
    pub(super) fn there(
        &self,
        hosts: &[Host],
        verb: Verb,
        token: &str,
        input: &str,
    ) -> io::Result<Vec<Result<HomeReport, String>>> {
        let input = Input::Spool(Arc::new(Spool::of(input.as_bytes())?));
        let answers = self.on_each("changing the files in .ssh", hosts, &self.command(verb, token), input)?;
        Ok(answers.iter().map(read_report).collect())
    }

    /// The command for a host.
    pub(super) fn command(&self, verb: Verb, token: &str) -> Vec<OsString> {
        let arguments = self.arguments(Path::new(""), verb, &self.group, token, Path::new(""));
        let arguments: Vec<&[u8]> = arguments.iter().map(Vec::as_slice).collect();
        ssh::multiline_script(SCRIPT, &arguments)
    }

    /// Makes a file by which the script recognises this home directory: a host may be this machine or share its home
    /// directory, and its files must not be undone twice.
    pub fn mark(&self) -> io::Result<HomeMarker> {
        let token = format!("{}-{:x}", std::process::id(), clock::now());
        let file = self.home.join(".ssh/dsau").join(format!("busy.{token}"));
        if !file.parent().is_some_and(Path::is_dir) {
            return Ok(HomeMarker { token, file: None });
        }
        std::fs::write(&file, "")?;
        Ok(HomeMarker {
            token,
            file: Some(file),
        })
    }
}

/// Removes its file when dropped. See [`Trust::mark`].
pub struct HomeMarker {
    /// The end of the file's name.
    pub token: String,
    file: Option<PathBuf>,
}

impl Drop for HomeMarker {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            let _ = std::fs::remove_file(file);
        }
    }
}

/// The report of the script, or why the script has failed.
pub(super) fn read_report(answer: &HostOutput) -> Result<HomeReport, String> {
    if answer.report.state.is_ok() {
        Ok(HomeReport::parse(&answer.out))
    } else {
        Err(reason(answer))
    }
}
