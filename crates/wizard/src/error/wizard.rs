//! The errors that end a command of csync_wizard(1), each with its message, its exit status and its hints.
//!
//! The wizard sets up a *master*, which serves the policy and files to its *clients*. In a cluster, the master can be the *package*
//! `csync`, which moves between the cluster's members. `--enable` and `--disable` switch these features of a site:
//!
//! - *staging*: clients get a revision that was pushed to them, instead of the master's working tree;
//! - *strict*: the policy runs under stricter rules, and may have downloads (`.cfdownload` files);
//! - *secrets*: the master decrypts `.age` files for its clients;
//! - *clog*: a log collector on the master gathers the logs of all hosts;
//! - an *example*: a named block of rules in the policy file cf.main.
//!
//! The *answers* are the wizard's input, from its dialog or from a file.
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use dsau_base::diag::Exit;
use dsau_base::hosts::HostName;
use dsau_base::rcconf::RcError;
use dsau_base::text::FileError;
use dsau_base::version::VERSION;
use dsau_logs::setup::{HostError, SetupError};
use dsau_master::staging::StagingError;
use dsau_setup::dialog::DialogError;
use dsau_setup::remote::RemoteError;
use dsau_transfer::keys::KeyError;

use super::cluster::ClusterError;
use super::files::FilesError;
use crate::names::NameError;

/// Why a command or a choice of the menu failed.
#[derive(Debug, thiserror::Error)]
pub enum WizardError {
    // Errors of other modules and programs.
    /// The input has ended, or the terminal has failed.
    #[error(transparent)]
    Dialog(#[from] DialogError),
    #[error(transparent)]
    Name(#[from] NameError),
    /// The policy files cannot be generated.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// cfrun.hosts, the list of clients, cannot be read.
    #[error(transparent)]
    Hosts(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A `KEY=VALUE` file, such as a start-up file or an answer file, cannot be read or edited.
    #[error(transparent)]
    Rc(#[from] RcError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Staging(#[from] StagingError),
    #[error("cannot collect logs: {0}")]
    Logs(#[from] SetupError),
    #[error("{what}: {source}")]
    Io {
        /// The failed operation, such as "cannot read FILE".
        what: String,
        source: io::Error,
    },
    #[error("{} failed: {why}", .program.display())]
    Program {
        program: PathBuf,
        /// The last line of the program's output, or why it could not be run.
        why: String,
    },

    // A feature cannot be enabled, disabled or used.
    #[error("the log collector is not on this system")]
    CollectorElsewhere,
    /// Without staging, every client can read all files of the master.
    #[error("secrets need staging")]
    SecretsNeedStaging,
    #[error("a strict site needs staging")]
    StrictNeedsStaging,
    /// The wizard has edited the example `strict` in cf.main, but other lines of the policy override it, or cf.main is not imported.
    #[error("the line for StrictSite in cf.main has no effect")]
    StrictSettingIgnored,
    /// The master would lose its age identity, the private key with which it decrypts the secrets.
    #[error("secrets cannot be disabled")]
    CannotDisableSecrets,
    #[error("cannot disable staging: the secret {secret} needs it")]
    CannotDisableStaging { secret: String },
    #[error("cannot disable strict: {download} is a download, which needs it")]
    CannotDisableStrict { download: String },
    #[error("cf.main has no example named '{0}'")]
    NoExample(String),

    // This system is not the master that the command needs.
    #[error("this system is not a cfengine master server")]
    NotMaster,
    #[error("this system is a managed client of {0}")]
    ManagedElsewhere(String),
    #[error("the answers are for the master server {master}, but this system is {this_system}")]
    AnswersForOtherMaster { master: String, this_system: String },
    /// This system was renamed, or has taken over the files of a package.
    #[error("the policy names the master server {master}, but this system is {this_system}")]
    PolicyForOtherMaster { master: String, this_system: String },

    // A host cannot be added, removed or renamed.
    #[error("{0} is not a managed client")]
    NotClient(String),
    #[error("the client {new} has the key of {old}")]
    KeyInUse { old: String, new: String },
    #[error("{0} is the name of another client")]
    NameInUse(String),
    #[error("{0} is the master server itself")]
    MasterItself(String),
    #[error("{0} is a member of the master's cluster and is configured along with the master")]
    ClusterMember(String),
    #[error("{name} has the address {address}, which belongs to {owner}")]
    AddressTaken {
        name: String,
        address: IpAddr,
        owner: String,
    },

    // dsau cannot be installed on the clients.
    #[error("cannot use {}: {why}", .file.display())]
    Package { file: PathBuf, why: String },
    /// The text says what runs instead of this version.
    #[error("the master is not upgraded to {VERSION}: {0}")]
    MasterNotUpgraded(String),

    // The keys of the site cannot be replaced.
    #[error("{} does not exist, so clients would be skipped", .0.display())]
    NoClientList(PathBuf),
    /// New keys need all clients, and this many are not ready.
    #[error("{} cannot be updated, so no keys were changed", managed_clients(*.0))]
    ClientsNotReady(usize),
    #[error("new keys are in use on only some systems: {0}")]
    PartialRekey(Box<WizardError>),

    // A change cannot be started, or has failed.
    #[error("another csync_wizard is running on this system{process}")]
    Busy {
        /// The end of the message, such as " (process 12 on /dev/pts/3)". It is empty if the process is not known.
        process: String,
    },
    /// The other wizard runs on this member of the cluster.
    #[error("another csync_wizard is running on this system: on {0}")]
    BusyOnMember(String),
    #[error("there is no backup")]
    NoBackup,
    #[error("there is no backup named '{0}'")]
    UnknownBackup(String),
    #[error("the configuration failed and was rolled back: {0}")]
    RolledBack(Box<WizardError>),
    #[error("the configuration failed ({cause}) and could not be rolled back: {rollback_error}")]
    RollbackFailed {
        cause: Box<WizardError>,
        rollback_error: Box<WizardError>,
        backup_dir: PathBuf,
    },
}

fn managed_clients(count: usize) -> String {
    match count {
        1 => "a managed client".to_string(),
        _ => format!("{count} managed clients"),
    }
}

impl WizardError {
    /// Returns a function for `map_err` that wraps an I/O error. `what` is the failed operation, such as "cannot read FILE".
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> WizardError {
        let what = what.into();
        move |source| WizardError::Io { what, source }
    }

    /// The exit status of the tool.
    pub fn exit(&self) -> Exit {
        match self {
            // The end of the input is a regular way to leave the wizard.
            WizardError::Dialog(DialogError::EndOfInput) => Exit::Done,
            // The request or the configuration is invalid.
            WizardError::Files(FilesError::Template(_))
            | WizardError::Hosts(_)
            | WizardError::Rc(RcError::Line { .. } | RcError::Value(_))
            | WizardError::NotMaster
            | WizardError::SecretsNeedStaging
            | WizardError::CannotDisableSecrets
            | WizardError::StrictNeedsStaging
            | WizardError::StrictSettingIgnored
            | WizardError::CannotDisableStaging { .. }
            | WizardError::CannotDisableStrict { .. }
            | WizardError::ManagedElsewhere(_)
            | WizardError::NoClientList(_)
            | WizardError::NoExample(_)
            | WizardError::AnswersForOtherMaster { .. }
            | WizardError::PolicyForOtherMaster { .. }
            | WizardError::NotClient(_)
            | WizardError::KeyInUse { .. }
            | WizardError::NameInUse(_)
            | WizardError::MasterItself(_)
            | WizardError::ClusterMember(_)
            | WizardError::AddressTaken { .. }
            | WizardError::Package { .. }
            | WizardError::NoBackup
            | WizardError::UnknownBackup(_)
            | WizardError::Name(_) => Exit::Policy,
            WizardError::ClientsNotReady(_)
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
            WizardError::StrictSettingIgnored => {
                "remove other lines that set it, and import cf.main under 'any::'".to_string()
            }
            WizardError::CannotDisableSecrets => {
                "remove the .age files instead; earlier revisions still need the identity".to_string()
            }
            WizardError::CannotDisableStaging { .. } => "remove the .age files and push first".to_string(),
            WizardError::CannotDisableStrict { .. } => {
                "replace the .cfdownload files by their content, and push first".to_string()
            }
            WizardError::NotMaster => "set up the master first: menu option 1".to_string(),
            WizardError::ManagedElsewhere(master) => format!(
                "remove it from {master} first, using option 3 of csync_wizard on that system; if that master no longer \
                 exists: 'rm /var/opt/dsau/cfengine/inputs/update.conf'"
            ),
            WizardError::NoClientList(_) => {
                "restore it, or run csync_wizard with the recorded answers, which list the clients".to_string()
            }
            WizardError::NoExample(_) => "'csync_wizard --examples' lists them".to_string(),
            WizardError::AnswersForOtherMaster { .. } => {
                "the file was recorded elsewhere; change or remove its POLICYHOST line to use it here".to_string()
            }
            WizardError::PolicyForOtherMaster { .. } => {
                "menu option 1 makes this system the master of its clients again, under its own name".to_string()
            }
            WizardError::NotClient(_) => "'csync_wizard --check' lists the managed clients".to_string(),
            WizardError::KeyInUse { old, new } => format!(
                "if it is the same machine, run 'csync_wizard --rename {old} {new}'; otherwise add it first: 'csync_wizard {new}'"
            ),
            WizardError::ClusterMember(name) => {
                let short = HostName::new(name).short();
                format!(
                    "add and delete members with 'cmapplyconf'; 'csync_dispatcher MEMBER_ADDED: {short}' on the master's node \
                     reconfigures this member"
                )
            }
            WizardError::AddressTaken { .. } => {
                "keys are stored by address: give each system its own address in DNS or in /etc/hosts".to_string()
            }
            WizardError::MasterNotUpgraded(_) => {
                "upgrade the master first, in a cluster all its nodes; until then, only '--upgrade --check' works"
                    .to_string()
            }
            WizardError::Busy { .. } | WizardError::BusyOnMember(_) => "wait for it to finish".to_string(),
            WizardError::NoBackup | WizardError::UnknownBackup(_) => {
                "'csync_wizard --backups' lists the available ones".to_string()
            }
            WizardError::PartialRekey(_) => {
                "fix the cause and run csync_wizard again to install the new keys on all systems".to_string()
            }
            WizardError::RolledBack(cause) => {
                let mut hints = cause.hints();
                hints.push("all changes were rolled back".to_string());
                return hints;
            }
            WizardError::RollbackFailed { backup_dir, .. } => format!(
                "fix the cause and run csync_wizard again to undo the remaining changes; the old files are in {}",
                backup_dir.display()
            ),
            _ => return Vec::new(),
        };
        vec![hint]
    }
}

/// Combines the exit statuses of two steps: the result is the first one that is not a success.
pub(crate) fn first_failure(first: Exit, second: Exit) -> Exit {
    if first == Exit::Done { second } else { first }
}
