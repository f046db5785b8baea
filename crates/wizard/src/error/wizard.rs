//! Errors of the wizard with their exit statuses and hints.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use dsau_base::diag::Exit;
use dsau_base::hosts::HostName;
use dsau_base::rcconf::RcError;
use dsau_base::text::FileError;
use dsau_logs::setup::{HostError, SetupError};
use dsau_master::staging::StagingError;
use dsau_setup::dialog::DialogError;
use dsau_setup::remote::RemoteError;
use dsau_transfer::keys::KeyError;

use super::cluster::ClusterError;
use super::files::FilesError;
use crate::names::NameError;

/// Why a choice of the menu failed.
#[derive(Debug)]
pub enum WizardError {
    /// The dialog ended.
    DialogError(DialogError),
    /// A name cannot be used.
    Name(NameError),
    /// The policy files cannot be made.
    Files(FilesError),
    /// The list of clients cannot be read.
    Hosts(FileError),
    /// A key cannot be made, read or stored.
    Key(KeyError),
    /// A start-up or answer file cannot be read or edited.
    Rc(RcError),
    /// An I/O error on this system.
    Io {
        /// The failed operation: "cannot …".
        what: String,
        /// Its cause.
        source: io::Error,
    },
    /// A program on this system failed.
    Program {
        /// Its path.
        program: PathBuf,
        /// The last line of its output.
        why: String,
    },
    /// The master cannot be a package of this cluster.
    Cluster(ClusterError),
    /// The revisions cannot be read or changed.
    Staging(StagingError),
    /// The log collector cannot be set up, or cannot collect from a host.
    Logs(SetupError),
    /// The log collector is to follow the site, and is not on this system.
    CollectorElsewhere,
    /// Without staging, every client can read all files of the master.
    SecretsNeedStaging,
    /// A strict site has revisions.
    StrictNeedsStaging,
    /// The example in cf.main does not decide whether the site is strict.
    StrictElsewhere,
    /// Removing the identity would lose the secrets.
    SecretsStay,
    /// The working tree has this secret.
    StagingStays(String),
    /// The working tree has this download.
    StrictStays(String),
    /// This system is not a master.
    NotMaster,
    /// This system is a client of the master with this name.
    ManagedElsewhere(String),
    /// The list of clients does not exist, so they would be left out.
    NoClientList(PathBuf),
    /// cf.main has no example of that name.
    NoExample(String),
    /// The answers belong to another master.
    OtherMaster {
        /// The name in the answers.
        file: String,
        /// The name of this system.
        own: String,
    },
    /// The master's files here name another system: this one was renamed, or has taken over the files of a package.
    Renamed {
        /// The master in the policy.
        policy: String,
        /// The name of this system.
        own: String,
    },
    /// Not a managed client.
    NotClient(String),
    NameInUse(String),
    /// The master cannot be its own client.
    MasterItself(String),
    /// Members of the master's cluster are configured with it: they are no clients to add or remove.
    Member(String),
    /// Two systems have the same address.
    AddressTaken {
        /// The refused system.
        name: String,
        /// The address.
        address: IpAddr,
        /// The system that has it.
        by: String,
    },
    /// Another wizard is running: its process and terminal.
    Busy(String),
    /// The backup does not exist; `None`: there is none at all.
    NoBackup(Option<String>),
    /// New keys are in use on some systems only.
    PartialRekey(Box<WizardError>),
    /// This many clients cannot take part in a change of keys, which needs all of them.
    NotAll(usize),
    /// The run failed and was rolled back.
    RolledBack(Box<WizardError>),
    /// The run failed, and so did its rollback.
    RollbackFailed {
        /// Why the run failed.
        cause: Box<WizardError>,
        /// Why the rollback failed.
        source: Box<WizardError>,
        /// The directory of the saved files.
        dir: PathBuf,
    },
}

impl WizardError {
    /// Wraps an I/O error; `what` reads "cannot …".
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> WizardError {
        let what = what.into();
        move |source| WizardError::Io { what, source }
    }

    /// The exit status of the tool.
    pub fn exit(&self) -> Exit {
        match self {
            WizardError::DialogError(DialogError::EndOfInput) => Exit::Done,
            WizardError::Files(FilesError::Template(_))
            | WizardError::Hosts(_)
            | WizardError::Rc(RcError::Line { .. } | RcError::Value(_))
            | WizardError::NotMaster
            | WizardError::SecretsNeedStaging
            | WizardError::SecretsStay
            | WizardError::StrictNeedsStaging
            | WizardError::StrictElsewhere
            | WizardError::StagingStays(_)
            | WizardError::StrictStays(_)
            | WizardError::ManagedElsewhere(_)
            | WizardError::NoClientList(_)
            | WizardError::NoExample(_)
            | WizardError::OtherMaster { .. }
            | WizardError::Renamed { .. }
            | WizardError::NotClient(_)
            | WizardError::NameInUse(_)
            | WizardError::MasterItself(_)
            | WizardError::Member(_)
            | WizardError::AddressTaken { .. }
            | WizardError::NoBackup(_)
            | WizardError::Name(_) => Exit::Policy,
            WizardError::NotAll(_)
            | WizardError::Logs(SetupError::Host {
                source: HostError::Remote(RemoteError::Unreachable(_)),
                ..
            }) => Exit::Unreachable,
            WizardError::RolledBack(cause)
            | WizardError::PartialRekey(cause)
            | WizardError::RollbackFailed { cause, .. } => cause.exit(),
            _ => Exit::Failed,
        }
    }

    /// Remedies for the administrator.
    pub fn hints(&self) -> Vec<String> {
        let hint = match self {
            WizardError::Name(NameError::Unqualified(_) | NameError::Loopback(_)) => {
                "give it a fully qualified name in DNS or in /etc/hosts: ADDRESS NAME.DOMAIN NAME".to_string()
            }
            WizardError::Cluster(error) => return error.hint().into_iter().collect(),
            WizardError::Logs(SetupError::NotEmpty(_)) => {
                "name an empty directory as CLOG_DIR in /etc/rc.config.d/clog".to_string()
            }
            WizardError::Logs(error) => return error.hint().into_iter().collect(),
            WizardError::CollectorElsewhere => {
                "mount its directory, or run the package csync on its node; then run 'csync_wizard --enable clog'"
                    .to_string()
            }
            WizardError::Staging(StagingError::Privacy(refusal)) => refusal.hint(),
            WizardError::Staging(StagingError::Conflict(conflict)) => conflict.hint(),
            WizardError::SecretsNeedStaging => "run 'csync_wizard --enable staging --enable secrets'".to_string(),
            WizardError::StrictNeedsStaging => "enable or disable both in one command".to_string(),
            WizardError::StrictElsewhere => {
                "remove other lines that set it, and import cf.main under 'any::'".to_string()
            }
            WizardError::SecretsStay => {
                "remove the .age files instead; earlier revisions still need the identity".to_string()
            }
            WizardError::StagingStays(_) => "remove the .age files and push first".to_string(),
            WizardError::StrictStays(_) => "replace the .cfdownload files by their content, and push first".to_string(),
            WizardError::NotMaster => "set up the master first: menu option 1".to_string(),
            WizardError::ManagedElsewhere(master) => format!(
                "remove it from {master} first, using option 3 of csync_wizard on that system; if that master no longer \
                 exists: 'rm /var/opt/dsau/cfengine/inputs/update.conf'"
            ),
            WizardError::NoClientList(_) => {
                "restore it, or run csync_wizard with the recorded answers, which list the clients".to_string()
            }
            WizardError::NoExample(_) => "'csync_wizard --examples' lists them".to_string(),
            WizardError::OtherMaster { .. } => {
                "the file was recorded elsewhere; change or remove its POLICYHOST line to use it here".to_string()
            }
            WizardError::Renamed { .. } => {
                "menu option 1 makes this system the master of its clients again, under its own name".to_string()
            }
            WizardError::NotClient(_) => "'csync_wizard --check' lists the managed clients".to_string(),
            WizardError::Member(name) => {
                let short = HostName::new(name).short();
                format!(
                    "add and delete members with 'cmapplyconf'; 'csync_dispatcher MEMBER_ADDED: {short}' on the master's node \
                     reconfigures this member"
                )
            }
            WizardError::AddressTaken { .. } => {
                "keys are stored by address: give each system its own address in DNS or in /etc/hosts".to_string()
            }
            WizardError::Busy(_) => "wait for it to finish".to_string(),
            WizardError::NoBackup(_) => "'csync_wizard --backups' lists the available ones".to_string(),
            WizardError::PartialRekey(_) => {
                "fix the cause and run csync_wizard again to install the new keys on all systems".to_string()
            }
            WizardError::RolledBack(cause) => {
                let mut hints = cause.hints();
                hints.push("all changes were rolled back".to_string());
                return hints;
            }
            WizardError::RollbackFailed { dir, .. } => format!(
                "fix the cause and run csync_wizard again to undo the remaining changes; the old files are in {}",
                dir.display()
            ),
            _ => return Vec::new(),
        };
        vec![hint]
    }
}

impl fmt::Display for WizardError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WizardError::DialogError(e) => e.fmt(f),
            WizardError::Cluster(e) => e.fmt(f),
            WizardError::Staging(e) => e.fmt(f),
            WizardError::Logs(e) => write!(f, "cannot collect logs: {e}"),
            WizardError::CollectorElsewhere => f.write_str("the log collector is not on this system"),
            WizardError::Name(e) => e.fmt(f),
            WizardError::Files(e) => e.fmt(f),
            WizardError::Hosts(e) => e.fmt(f),
            WizardError::Key(e) => e.fmt(f),
            WizardError::Rc(e) => e.fmt(f),
            WizardError::Io { what, source } => write!(f, "{what}: {source}"),
            WizardError::Program { program, why } => write!(f, "{} failed: {why}", program.display()),
            WizardError::SecretsNeedStaging => f.write_str("secrets need staging"),
            WizardError::StrictNeedsStaging => f.write_str("a strict site needs staging"),
            WizardError::StrictElsewhere => f.write_str("the line for StrictSite in cf.main has no effect"),
            WizardError::SecretsStay => f.write_str("secrets cannot be disabled"),
            WizardError::StagingStays(path) => write!(f, "cannot disable staging: the secret {path} needs it"),
            WizardError::StrictStays(path) => write!(f, "cannot disable strict: {path} is a download, which needs it"),
            WizardError::NotMaster => f.write_str("this system is not a cfengine master server"),
            WizardError::ManagedElsewhere(master) => write!(f, "this system is a managed client of {master}"),
            WizardError::NoClientList(path) => {
                write!(f, "{} does not exist, so clients would be skipped", path.display())
            }
            WizardError::NoExample(name) => write!(f, "cf.main has no example named '{name}'"),
            WizardError::OtherMaster { file, own } => {
                write!(
                    f,
                    "the answers are for the master server {file}, but this system is {own}"
                )
            }
            WizardError::Renamed { policy, own } => {
                write!(
                    f,
                    "the policy names the master server {policy}, but this system is {own}"
                )
            }
            WizardError::NotClient(name) => write!(f, "{name} is not a managed client"),
            WizardError::NameInUse(name) => write!(f, "{name} is the name of another client"),
            WizardError::MasterItself(name) => write!(f, "{name} is the master server itself"),
            WizardError::Member(name) => {
                write!(
                    f,
                    "{name} is a member of the master's cluster and is configured along with the master"
                )
            }
            WizardError::AddressTaken { name, address, by } => {
                write!(f, "{name} has the address {address}, which belongs to {by}")
            }
            WizardError::NoBackup(None) => f.write_str("there is no backup"),
            WizardError::NoBackup(Some(name)) => write!(f, "there is no backup named '{name}'"),
            WizardError::PartialRekey(cause) => write!(f, "new keys are in use on only some systems: {cause}"),
            WizardError::Busy(who) => write!(f, "another csync_wizard is running on this system{who}"),
            WizardError::NotAll(1) => f.write_str("a managed client cannot be updated, so no keys were changed"),
            WizardError::NotAll(n) => write!(f, "{n} managed clients cannot be updated, so no keys were changed"),
            WizardError::RolledBack(cause) => write!(f, "the configuration failed and was rolled back: {cause}"),
            WizardError::RollbackFailed { cause, source, .. } => {
                write!(
                    f,
                    "the configuration failed ({cause}) and could not be rolled back: {source}"
                )
            }
        }
    }
}

impl std::error::Error for WizardError {}

macro_rules! from {
    ($($variant:ident($error:ty)),+ $(,)?) => {$(
        impl From<$error> for WizardError {
            fn from(error: $error) -> Self {
                WizardError::$variant(error)
            }
        }
    )+};
}

from!(
    Cluster(ClusterError),
    DialogError(DialogError),
    Name(NameError),
    Files(FilesError),
    Hosts(FileError),
    Key(KeyError),
    Logs(SetupError),
    Rc(RcError),
    Staging(StagingError),
);

/// The first status that is not 0.
pub(crate) fn worst_exit(a: Exit, b: Exit) -> Exit {
    if a == Exit::Done { b } else { a }
}
