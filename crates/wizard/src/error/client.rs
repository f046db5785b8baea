//! Why a step on a client failed, and what helps.

use dsau_base::rcconf::RcError;
use dsau_base::version::{Release, VERSION};
use dsau_fanout::ssh::{Cause, SshFailure};
use dsau_setup::remote::RemoteError;

/// Why a step on a client failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// ssh could not connect or log in without a password.
    #[error("root cannot run commands on it over ssh: {}", .0.to_string().trim_end_matches('.'))]
    Unreachable(SshFailure),
    /// dsau is not installed.
    #[error("dsau is not installed there (no /opt/dsau/sbin/cfkey)")]
    NotInstalled,
    /// None of the programs or packages that `--install` has to offer fits the client.
    #[error("nothing was installed: {0}")]
    NeedsPackage(String),
    /// The client has the same key as the other client with this name.
    #[error("it has the same key as {0}")]
    CopiedKey(String),
    /// ssh logs in as another user.
    #[error("ssh does not log in to it as root")]
    NotRoot,
    /// The client's /etc/hosts has another address for the master.
    #[error("its /etc/hosts maps the master {master} to {there} instead of {here}")]
    OtherAddress {
        /// The name of the master.
        master: String,
        /// The address in its /etc/hosts.
        there: String,
        /// The addresses of the master.
        here: String,
    },
    /// The client's public key file is invalid.
    #[error("its public key is not an Ed25519 key")]
    BadKey,
    /// The client has this version.
    #[error("it has dsau {0}, and this system has {VERSION}")]
    OtherRelease(String),
    #[error("a run of the agent or a trial has not ended there within two minutes")]
    Busy,
    /// The messages of the new agent.
    #[error("dsau {VERSION} refuses its stored policy:{}", .0.iter().map(|line| format!("\n    {line}")).collect::<String>())]
    PolicyRefused(Vec<String>),
    #[error("it is a running node of a cluster")]
    RunningNode,
    #[error("it has no policy")]
    NoPolicy,
    #[error("it fetches from {0}, which is not this master")]
    OtherMaster(String),
    /// The text says which direction has failed, and why.
    #[error("{0}")]
    Disconnected(String),
    /// The text names the step that has failed.
    #[error("route ssh: {0}")]
    Link(String),
    /// The link is set up, but a login with it has failed.
    #[error("route ssh: {0}")]
    LinkLogin(String),
    /// The name belongs to a client that is reached by this other login.
    #[error("that name belongs to the machine at {0}, and this is another one")]
    OtherMachine(String),
    /// The route direct would give the client the address of this other one.
    #[error("it shares its address with {0}, so it needs the route ssh")]
    SharedAddress(String),
    /// The client lacks the class of the rule that keeps this golden file private.
    #[error("{0} is private on the other clients, but every user could read it there")]
    WouldExpose(String),
    /// A script failed.
    #[error("{step} failed there: {why}")]
    Step {
        /// The step as a noun phrase.
        step: &'static str,
        /// The last line of output.
        why: String,
    },
    /// The start-up file of the client's cfservd cannot be edited.
    #[error(transparent)]
    Rc(#[from] RcError),
    /// ssh could not be run, or sudo has failed on the client.
    #[error(transparent)]
    Remote(RemoteError),
}

impl ClientError {
    pub(crate) fn is_sudo(&self) -> bool {
        matches!(self, ClientError::Remote(RemoteError::Sudo(_)))
    }

    /// Whether csshsetup(1) would help.
    pub(crate) fn needs_login(&self) -> bool {
        match self {
            ClientError::Unreachable(trouble) => matches!(trouble.cause, Cause::Auth | Cause::HostKeyUnknown),
            _ => false,
        }
    }

    /// A remedy for the administrator.
    pub fn hint(&self, name: &str) -> Option<String> {
        match self {
            ClientError::Unreachable(trouble) => match trouble.cause {
                Cause::Auth | Cause::HostKeyUnknown => Some(csshsetup(name)),
                cause => Some(cause.hint()?.replace("HOST", name)),
            },
            ClientError::NotRoot => Some(csshsetup(name)),
            ClientError::NotInstalled => Some("Install dsau there first, or use --install.".to_string()),
            ClientError::NeedsPackage(_) => Some("Name a package for it with --package.".to_string()),
            ClientError::CopiedKey(other) => Some(format!(
                "If it is a copy of that system, remove /var/opt/dsau/cfengine/ppkeys/localhost.* on it. If it is the same system \
                 under a new name, run 'csync_wizard --rename {other} NAME'."
            )),
            ClientError::LinkLogin(_) => Some("If your own login works, see what the host logs about the user cflink. pam_access, for example, must admit it.".to_string()),
            ClientError::OtherRelease(version) if Release::of(version) > Release::ours() => Some("Upgrade the master first.".to_string()),
            ClientError::OtherRelease(_) => Some("Repeat the command with --install or --package.".to_string()),
            ClientError::PolicyRefused(_) => Some(format!(
                "Push a correction. If the master is upgraded already, first run 'csync_wizard --install --no-run {name}', which does \
                 not check.")),
            ClientError::RunningNode => Some(format!(
                "Upgrade one node at a time: 'cmhaltnode -f' there, 'csync_wizard --upgrade {name}' here, and 'cmrunnode' there.")),
            ClientError::NoPolicy => Some(format!("Add it again: 'csync_wizard --install {name}'.")),
            ClientError::OtherMachine(_) => Some(
                "Give this machine a name of its own, with Host, HostName and Port in root's ssh_config. If it replaces the other one, \
                 remove that first.".to_string()),
            ClientError::WouldExpose(_) => Some(
                "Give the rule in 'files:' the class of the file's directory, and push. Or add the client with --no-run, put it into \
                 the class of that rule, and then push.".to_string()),
            ClientError::OtherAddress { .. } => Some("Correct the line in its /etc/hosts.".to_string()),
            _ => None,
        }
    }
}

/// The hint to set up an ssh login. `name` is `[USER@]HOST`.
fn csshsetup(name: &str) -> String {
    if name.contains('@') {
        return format!("Set up ssh with 'csshsetup {name}' first.");
    }
    format!("Set up ssh for root with 'csshsetup {name}' first.\nA user with sudo will also do: USER@{name}")
}

impl From<RemoteError> for ClientError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Unreachable(why) => ClientError::Unreachable(why),
            other => ClientError::Remote(other),
        }
    }
}
