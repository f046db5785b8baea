//! The command line of ssh for one host.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::LazyLock;

use super::interactive_settings::InteractiveSettings;
use super::multiplex::{Login, MultiplexOptions, MuxTarget};
use super::user_config;
use super::version::version;
use dsau_base::hosts::Host;

/// The time for a login during which somebody may have to type a code.
pub const PROMPT_SECONDS: u32 = 120;

static CONFIG: LazyLock<user_config::UserConfig> = LazyLock::new(user_config::read);

/// How ssh is called. [`Ssh::launch`] makes the command line for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ssh {
    /// The program: `ssh` from the PATH unless `DSAU_SSH` names another.
    pub program: PathBuf,
    /// Seconds until a host that does not answer is given up (`ConnectTimeout`). The key exchange counts.
    pub connect_seconds: u32,
    /// Somebody is at a terminal, where a jump host or proxy may ask for a code. ssh counts that time too, so a host behind one gets the
    /// `ConnectTimeout` of ssh_config(5), or else [`PROMPT_SECONDS`].
    pub waits_for_prompts: bool,
    /// The login name for hosts that name none.
    pub user: Option<String>,
    /// Never ask for a password or passphrase (`BatchMode`).
    pub batch: bool,
    /// More `-o` options, `Key=value`.
    pub options: Vec<String>,
    /// The value of `Ciphers`; see [`Ssh::prefer_fast_cipher`].
    pub ciphers: Option<&'static str>,
    /// Share connections with later commands; none: each command has a connection of its own.
    pub multiplex: Option<MultiplexOptions>,
    /// Options that undo what ssh_config(5) sets for interactive logins.
    pub interactive: InteractiveSettings,
}

impl Default for Ssh {
    fn default() -> Self {
        Ssh {
            program: program("DSAU_SSH", "ssh"),
            connect_seconds: 10,
            waits_for_prompts: false,
            user: None,
            batch: true,
            options: Vec::new(),
            ciphers: None,
            multiplex: None,
            interactive: InteractiveSettings::default(),
        }
    }
}

/// Whether the processor has instructions for AES-GCM.
fn has_aes_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes") && std::arch::is_aarch64_feature_detected!("pmull");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    return false;
}

/// A program of the ssh family: the path in the environment variable, else its name.
pub fn program(variable: &str, name: &str) -> PathBuf {
    match std::env::var_os(variable) {
        Some(path) if !path.is_empty() => PathBuf::from(path),
        _ => PathBuf::from(name),
    }
}

/// A process on this machine that serves one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// Program and arguments.
    pub argv: Vec<OsString>,
    /// The program is ssh: its own messages can be sent elsewhere (see [`Launch::log_to`]), and status 255 may be its own.
    pub ssh: bool,
    /// The shared connection to use instead, if connections are shared.
    pub mux: Option<MuxTarget>,
    /// Variables added to the environment. No secrets: /proc shows them to root and to this user.
    pub env: Vec<(OsString, OsString)>,
}

impl Launch {
    /// A program other than a connecting ssh: it shares no connection, and its messages stay on standard error.
    pub(crate) fn plain(argv: Vec<OsString>) -> Launch {
        Launch {
            argv,
            ssh: false,
            mux: None,
            env: Vec::new(),
        }
    }
    /// The command line with ssh's own messages in a file (`-E`) instead of mixed into the standard error of the remote
    /// command. Otherwise a failure of ssh looks like a remote command that exits with 255.
    pub fn log_to(&self, path: &OsStr) -> Vec<OsString> {
        let mut argv = self.argv.clone();
        if self.ssh && !argv.is_empty() {
            argv.splice(1..1, [OsString::from("-E"), path.to_os_string()]);
        }
        argv
    }

    /// An ssh that leaves a control master behind when the command has ended.
    pub fn with_master(&self) -> Launch {
        let mut launch = self.clone();
        if let Some(mux) = &self.mux
            && !launch.argv.is_empty()
        {
            launch.argv.splice(1..1, mux.options.iter().cloned());
        }
        launch
    }
}

/// Puts AES-GCM before the default ciphers of ssh. It is as strong as chacha20-poly1305, which ssh tries first, and takes
/// half the processor time where there are instructions for it.
pub(super) const FAST_CIPHER: &str = "^aes256-gcm@openssh.com";

/// The first version of ssh that understands `^` in `Ciphers`.
const PREFERS_SINCE: (u32, u32) = (8, 1);

/// [`FAST_CIPHER`], if this ssh understands it.
pub(super) fn fast_cipher(program: &std::path::Path) -> Option<&'static str> {
    let is_understood = version(program)? >= PREFERS_SINCE;
    is_understood.then_some(FAST_CIPHER)
}

/// ssh refuses this option together with `-N`, which starts a control master.
const SESSION_TYPE: &str = "SessionType";

impl Ssh {
    /// For large transfers: tries the cipher first that this processor computes fastest. Does nothing where the options or
    /// the configuration of ssh choose ciphers. All other ciphers stay allowed.
    pub fn prefer_fast_cipher(&mut self) {
        let system = self.program.as_os_str() == "ssh";
        if system && !self.has_option("Ciphers") && has_aes_instructions() && !user_config::read().ciphers {
            self.ciphers = fast_cipher(&self.program);
        }
    }

    /// The user whom ssh logs in as on hosts that name none, unless ssh_config(5) has another.
    pub fn login_name(&self) -> Option<String> {
        let option = self
            .options
            .iter()
            .filter_map(|option| option.split_once('='))
            .find(|(key, _)| key.eq_ignore_ascii_case("User"));
        let local = || nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
        self.user
            .clone()
            .or_else(|| Some(option?.1.to_string()))
            .or_else(|| Some(local()?.name))
    }

    /// Whether the way to this host may ask the user something; see [`Ssh::waits_for_prompts`].
    pub fn may_be_asked(&self, host: &str) -> bool {
        let is_proxy = |keyword: &&str| self.has_option(keyword) || CONFIG.sets(keyword, host);
        self.waits_for_prompts && ["proxyjump", "proxycommand"].iter().any(is_proxy)
    }

    pub(crate) fn has_option(&self, key: &str) -> bool {
        let sets_key = |option: &String| {
            option
                .split_once('=')
                .is_some_and(|(name, _)| name.eq_ignore_ascii_case(key))
        };
        self.options.iter().any(sets_key)
    }

    /// Whether the options ask for something that a session on a shared connection does not have.
    pub fn needs_own_connection(&self) -> bool {
        let keys = [
            "ForwardAgent",
            "ForwardX11",
            "ForwardX11Trusted",
            "SendEnv",
            "SetEnv",
            "RequestTTY",
            "LocalForward",
            "RemoteForward",
            "DynamicForward",
            "LocalCommand",
        ];
        keys.iter().any(|key| self.has_option(key))
    }

    /// The options that undo what ssh_config(5) sets for interactive logins, such as `RemoteCommand`. `wanted` selects them by key. An
    /// option that the caller has set itself is left out.
    fn undone(&self, wanted: fn(&str) -> bool) -> impl Iterator<Item = &String> {
        self.interactive
            .undone(&self.program)
            .iter()
            .filter(move |(key, _)| wanted(key) && !self.has_option(key))
            .map(|(_, option)| option)
    }

    /// The program and its options, up to the name of the host.
    fn options(&self, host: &Host) -> Vec<OsString> {
        let mut argv: Vec<OsString> = vec![self.program.clone().into()];
        let mut option = |text: String| argv.extend([OsString::from("-o"), text.into()]);
        option(format!("BatchMode={}", if self.batch { "yes" } else { "no" }));
        if !self.may_be_asked(&host.name) {
            option(format!("ConnectTimeout={}", self.connect_seconds.max(1)));
        } else if !CONFIG.sets("connecttimeout", &host.name) {
            option(format!("ConnectTimeout={PROMPT_SECONDS}"));
        }
        option("LogLevel=ERROR".into());

        // ssh takes the first value of an option. So the caller's options cannot override the three above, but do override those below.
        for more in &self.options {
            option(more.clone());
        }

        // Only one connection could bind a port that ssh_config forwards for all hosts.
        let forwards_ports = ["LocalForward", "RemoteForward", "DynamicForward"]
            .iter()
            .any(|key| self.has_option(key));
        if !forwards_ports {
            option("ClearAllForwardings=yes".into());
        }
        for undo in self.undone(|key| key != SESSION_TYPE) {
            option(undo.clone());
        }
        if let Some(ciphers) = self.ciphers {
            option(format!("Ciphers={ciphers}"));
        }

        // Notices a dead peer within a minute.
        option("ServerAliveInterval=15".into());
        option("ServerAliveCountMax=3".into());

        // Each flag turns off what its option would turn on.
        for (flag, key) in [("-T", "RequestTTY"), ("-a", "ForwardAgent"), ("-x", "ForwardX11")] {
            if !self.has_option(key) {
                argv.push(flag.into());
            }
        }
        if let Some(port) = host.port {
            argv.extend([OsString::from("-p"), port.to_string().into()]);
        }
        if let Some(user) = host.user.as_ref().or(self.user.as_ref()) {
            argv.extend([OsString::from("-l"), user.into()]);
        }
        argv
    }

    /// The command line for a host. As with ssh itself, the words are joined with blanks and the remote user's shell reads
    /// them: [`quote`](super::quote) what it must not interpret. No word: a login.
    pub fn launch(&self, host: &Host, command: &[OsString]) -> Launch {
        let mut argv = self.options(host);
        let mux = self.multiplex.as_ref().and_then(|multiplex| {
            let login = Login {
                program: &self.program,
                host,
                user: self.user.as_deref(),
                options: &self.options,
                connect_seconds: self.connect_seconds,
                batch: self.batch,
                argv: &argv,
            };
            multiplex.target(&login, command)
        });

        // This option is added only here, because `argv` up to this point also starts the control master; see `SESSION_TYPE`.
        for undo in self.undone(|key| key == SESSION_TYPE) {
            argv.extend([OsString::from("-o"), undo.into()]);
        }
        argv.extend([OsString::from("--"), OsString::from(&host.name)]);
        argv.extend_from_slice(command);
        Launch {
            argv,
            ssh: true,
            mux,
            env: Vec::new(),
        }
    }
}

/// The same command on this machine without ssh: the words are joined with blanks and the user's shell reads them, as sshd
/// does it.
pub fn local(command: &[OsString]) -> Launch {
    let shell = match nix::unistd::User::from_uid(nix::unistd::geteuid()) {
        Ok(Some(user)) if !user.shell.as_os_str().is_empty() => user.shell,
        _ => PathBuf::from("/bin/sh"),
    };
    let text = command.join(OsStr::new(" "));
    Launch::plain(vec![shell.into(), "-c".into(), text])
}
