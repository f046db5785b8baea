//! The journal of a run: written before the first change and removed at the end, so that the next run can finish an
//! interrupted one or roll it back.
//!
//! The journal holds the answers, the clients that change, and whether cfservd ran. The master's files are not in it: they are saved by
//! [`dsau_setup::backup`]. In a cluster the other members have a copy: see [`super::journal_copy`].

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use dsau_base::rcconf::{RcError, RcFile, UnknownLines};
use dsau_base::sys::{self, Paths};
use dsau_setup::backup::Backups;

use crate::error::WizardError;
use crate::remote::logins;
use crate::site::answers::{Action, Answers};
use crate::site::files;
use crate::site::package_settings::{PACKAGE_DIR, PackageSettings};
use crate::site::trust::Trust;

/// The file name of the journal, which lies beside the answer file.
pub(super) const FILE: &str = "csync_wizard.journal";

/// The start-up file of cfservd in a backup.
pub(super) const START_UP: &str = "rc.config.d_cfservd";
/// The prefix of this system's copies of the policy files in a backup.
const LOCAL_PREFIX: &str = "local_";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// Identifies the run, here and on the clients.
    pub run_id: String,
    /// The answers with which the run can be repeated. A run that restores a backup has none, and so can only be rolled back.
    pub answers: Option<Answers>,
    /// The fully qualified names of the clients that the run changes.
    pub touched: Vec<String>,
    /// `USER@HOST:PORT` for each client in `touched` that has an ssh user or port.
    pub logins: Vec<String>,
    /// cfservd was running before.
    pub was_running: bool,
    /// `--no-run` was given.
    pub no_run: bool,
    /// The run makes the package of the cluster: taking it back deletes the package.
    pub new_package: bool,
    /// Systems are switching to new keys; this can be finished but not rolled back.
    pub switching: bool,
    /// The member of the cluster that the run was started on; `None` outside a cluster.
    pub origin: Option<String>,
    /// The other members, which have a copy of the journal.
    pub members: Vec<String>,
}

impl Journal {
    pub fn new(answers: Option<Answers>, touched: Vec<String>, was_running: bool) -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Journal {
            run_id: format!("{}.{}", now.as_nanos(), std::process::id()),
            answers,
            touched,
            was_running,
            ..Journal::default()
        }
    }

    fn path(paths: &Paths) -> PathBuf {
        paths.wizard_answers().with_file_name(FILE)
    }

    /// The journal of an interrupted run, if there is one.
    pub fn load(paths: &Paths) -> Result<Option<Self>, WizardError> {
        Journal::load_file(&Journal::path(paths))
    }

    /// The journal in another file.
    pub fn load_file(path: &Path) -> Result<Option<Self>, WizardError> {
        match RcFile::load(path, UnknownLines::Refuse) {
            Ok(file) => Ok(Some(Journal::parse(&file)?)),
            Err(RcError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(other) => Err(other.into()),
        }
    }

    fn parse(file: &RcFile) -> Result<Self, RcError> {
        let mut journal = Journal::default();
        let mut text = String::new();
        for setting in file.settings() {
            let value = setting.value.to_string();
            match setting.key {
                "RUN" => journal.run_id = value,
                "TOUCHED" => journal.touched.push(value),
                "SSH_PORT" => journal.logins.push(value),
                "RUNNING" => journal.was_running = value == "1",
                "NO_RUN" => journal.no_run = value == "1",
                // A journal of version 0.3 may have invalid client names. They are skipped, so that the rest can be read.
                "CLIENT" if logins::parse(&value).is_none() => {}
                "SWITCHING" => journal.switching = value == "1",
                "NEW_PACKAGE" => journal.new_package = value == "1",
                "ORIGIN" => journal.origin = Some(value),
                "MEMBER" => journal.members.push(value),
                // All other settings are those of an answer file.
                key => text.push_str(&format!("{key}=\"{value}\"\n")),
            }
        }

        if !text.is_empty() {
            let answers = RcFile::parse("csync_wizard.journal", text.as_bytes(), UnknownLines::Refuse)?;
            journal.answers = Some(Answers::parse(&answers)?);
        }
        Ok(journal)
    }

    fn to_text(&self) -> String {
        let mut text =
            String::from("# What csync_wizard(1) is doing. A run that is interrupted leaves this to the next one.\n");
        let number = i32::from;
        text.push_str(&format!(
            "RUN={}\nRUNNING={}\nNEW_PACKAGE={}\nSWITCHING={}\n",
            self.run_id,
            number(self.was_running),
            number(self.new_package),
            number(self.switching)
        ));
        if self.no_run {
            text.push_str("NO_RUN=1\n");
        }
        for client in &self.touched {
            text.push_str(&format!("TOUCHED={client}\n"));
        }
        for client in &self.logins {
            text.push_str(&format!("SSH_PORT={client}\n"));
        }
        if let Some(origin) = &self.origin {
            text.push_str(&format!("ORIGIN={origin}\n"));
        }
        for member in &self.members {
            text.push_str(&format!("MEMBER={member}\n"));
        }
        if let Some(answers) = &self.answers {
            text.push_str(&answers.to_text());
        }
        text
    }

    /// Writes and syncs the journal. The run may change things only after that.
    pub fn store(&self, paths: &Paths) -> Result<(), WizardError> {
        let path = Journal::path(paths);
        sys::replace(&path, self.to_text().as_bytes(), 0o600)
            .map_err(WizardError::io(format!("cannot write {}", path.display())))
    }

    /// Ends the run.
    pub fn remove(paths: &Paths) -> io::Result<()> {
        match fs::remove_file(Journal::path(paths)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// What the run does; `None` if it restores a backup.
    pub fn action(&self) -> Option<Action> {
        self.answers.as_ref().map(|answers| answers.action)
    }

    /// The cluster package that the run sets the master up as.
    pub fn package(&self) -> Option<&PackageSettings> {
        self.answers.as_ref()?.package.as_ref()
    }
    /// The action in the past progressive, for messages.
    pub fn doing(&self) -> &'static str {
        match self.action() {
            Some(Action::Master) => "was setting up the master server",
            Some(Action::Add) => "was adding clients",
            Some(Action::Remove) => "was removing clients",
            Some(Action::Keys) => "was creating new keys",
            None => "was restoring a backup",
        }
    }
}

/// A run that has not ended: it is in progress, or was interrupted.
pub(crate) struct OpenRun {
    pub journal: Journal,
    /// The files that the run has saved.
    pub backups: Backups,
    /// Whether the run was started on another member of the cluster, so that journal and backups are copies.
    pub is_copy: bool,
}

/// The files to save before a run (name in the backup, path), with the trusted keys of these hosts and addresses.
pub(super) fn files_to_save(
    paths: &Paths,
    hosts: &[String],
    keys: &[IpAddr],
) -> Result<Vec<(String, PathBuf)>, WizardError> {
    let master = paths.master().join("inputs");
    let mut list: Vec<(String, PathBuf)> = Vec::new();
    for name in files::NAMES {
        list.push((name.to_string(), master.join(name)));
        list.push((format!("{LOCAL_PREFIX}{name}"), paths.inputs().join(name)));
    }
    list.push((START_UP.to_string(), paths.rc_cfservd()));
    list.push(("csync_wizard_input.txt".to_string(), paths.wizard_answers()));
    for name in ["csync", "csync.conf"] {
        list.push((format!("package_{name}"), paths.at(PACKAGE_DIR).join(name)));
    }
    list.extend(Trust::read(paths).files(hosts, keys)?);
    Ok(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_round_trips() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        assert_eq!(Journal::load(&paths).unwrap(), None);
        fs::create_dir_all(paths.wizard_answers().parent().unwrap()).unwrap();
        let answers = Answers {
            action: Action::Remove,
            policy_host: Some("m.example.com".to_string()),
            clients: vec!["c1.example.com".to_string(), "c2.example.com".to_string()],
            package: None,
        };

        for answers in [Some(answers), None] {
            let mut journal = Journal::new(answers, vec!["c1.example.com".to_string()], true);
            journal.switching = journal.answers.is_none();
            journal.origin = Some("n1".to_string());
            journal.members = vec!["n2".to_string()];
            journal.store(&paths).unwrap();
            assert_eq!(Journal::load(&paths).unwrap(), Some(journal));
        }
        Journal::remove(&paths).unwrap();
        Journal::remove(&paths).unwrap();
        assert_eq!(Journal::load(&paths).unwrap(), None);
    }

    #[test]
    fn damaged_journal_is_an_error() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        let path = Journal::path(&paths);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "RUN=1\nrubbish\n").unwrap();
        let error = Journal::load(&paths).unwrap_err().to_string();
        assert!(error.contains("csync_wizard.journal:2:"), "{error}");
    }
}
