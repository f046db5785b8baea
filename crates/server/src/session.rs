//! The session of one connection as a state machine: what each request of a client leads to. Pure: no I/O and no clock.
//! Look-ups come in as arguments, and what must be done goes out as a [`SessionAction`].
//!
//! Only listed transitions exist: before HELLO is accepted no other request is possible, and a request without a
//! transition ends the connection.

use bstr::{BStr, BString, ByteSlice};

use super::config::Config;
use super::exec;
use dsau_base::version::{Release, VERSION};
use dsau_transfer::fsx::Select;
use dsau_transfer::keys::Machine;
use dsau_transfer::wire::{
    self, ByteRange, Code, FileRequest, Hello, KEY_NOT_ACCEPTED, MONITOR, PACKED, REPORTS, Request, RunningPolicy,
    VERSIONS,
};

/// The largest difference between the clocks with DenyBadClocks, in seconds; see cfservd.conf(5).
const MAX_CLOCK_SKEW: u64 = 3600;

#[derive(Clone, Debug, PartialEq, Eq)]
enum SessionState {
    Greeting,
    Ready,
    Fetching { id: u32, root: BString },
}

/// The state of one session.
#[derive(Clone, Debug)]
pub struct Session {
    state: SessionState,
    user: String,
    is_monitor: bool,
    is_packed: bool,
    /// The client's version of dsau.
    version: String,
}

/// What the caller must do for a request. Every `root` is absolute and has no `..`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionAction {
    /// Accept the client.
    Welcome {
        version: u16,
        features: u32,
    },
    /// A FETCH has begun; its WANT requests follow.
    Wait,
    /// Send the manifest of a tree, or UNCHANGED if its digest is `known`.
    Manifest {
        root: BString,
        known: Option<[u8; 32]>,
        select: Select,
    },
    /// As `Manifest`, for a small tree of the revision.
    Guess {
        root: BString,
        known: Option<[u8; 32]>,
        select: Select,
    },
    /// Send the content of files. `last` ends the FETCH.
    Files {
        root: BString,
        files: Vec<FileRequest>,
        last: bool,
    },
    /// Send the chunk list of a file.
    Cut {
        root: BString,
        file: FileRequest,
    },
    /// Send parts of a file. They are in order and within its size.
    Ranges {
        root: BString,
        file: FileRequest,
        ranges: Vec<ByteRange>,
    },
    /// Send the names of users and groups.
    Owners {
        users: Vec<u32>,
        groups: Vec<u32>,
    },
    /// Start the agent if its program is admitted to the client.
    Exec {
        argv: Vec<BString>,
        /// The first line of output; `None` when the client sent no options.
        announce: Option<BString>,
        run: exec::RunName,
    },
    /// Record which policy the client runs. There is no reply.
    Policy(RunningPolicy),
    /// File the report of the client's last run. There is no reply.
    Report(BString),
    /// Serve the revision with this ID from now on. There is no reply.
    Pin(BString),
    /// Check that the key is in use on this machine. There is no reply.
    Machine(Machine),
    /// None of the classes that cfrun(8) asked for is defined here: say so and do nothing.
    Irrelevant,
    Refuse(RequestRefusal),
}

/// Why a request is refused. The client gets the short text, which says nothing about files it may not see; the log
/// gets the full reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestRefusal {
    /// The code of the reply.
    pub code: Code,
    /// For the client.
    pub text: String,
    /// For the log.
    pub log: String,
    /// Close the connection.
    pub close: bool,
}

impl RequestRefusal {
    /// Refuses one request; the connection stays open.
    pub fn request(code: Code, text: impl Into<String>, log: impl Into<String>) -> Self {
        RequestRefusal {
            code,
            text: text.into(),
            log: log.into(),
            close: false,
        }
    }

    /// Refuses the key of a client. Only the log has the reason.
    pub fn identity(log: impl Into<String>) -> Self {
        RequestRefusal::fatal(Code::Identity, KEY_NOT_ACCEPTED, log)
    }

    fn fatal(code: Code, text: impl Into<String>, log: impl Into<String>) -> Self {
        RequestRefusal {
            close: true,
            ..RequestRefusal::request(code, text, log)
        }
    }
}

impl Default for Session {
    fn default() -> Self {
        Session {
            state: SessionState::Greeting,
            user: String::new(),
            is_monitor: false,
            is_packed: false,
            version: String::new(),
        }
    }
}

impl Session {
    /// The client's user; empty before HELLO is accepted.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the client says that it is csync_mon(8).
    pub(super) fn is_monitor(&self) -> bool {
        self.is_monitor
    }

    /// Whether the client runs this release. Any other may only send its report.
    pub(super) fn has_our_release(&self) -> bool {
        Release::of(&self.version).is_ours()
    }

    /// Whether replies are packed.
    pub(crate) fn packed(&self) -> bool {
        self.is_packed
    }

    /// True until a HELLO is accepted.
    pub fn awaits_hello(&self) -> bool {
        self.state == SessionState::Greeting
    }

    /// Handles a request. `identify` checks that the key of the connection belongs to this user at the client's
    /// address. `now` is in seconds since the epoch.
    pub fn handle(
        &mut self,
        config: &Config,
        now: i64,
        id: u32,
        request: Request,
        identify: &mut dyn FnMut(&str) -> Result<(), RequestRefusal>,
    ) -> SessionAction {
        match (&self.state, request) {
            (SessionState::Greeting, Request::Hello(hello)) => match self.greet(config, now, &hello, identify) {
                Ok(version) => {
                    self.state = SessionState::Ready;
                    self.is_packed = config.compress && hello.features & PACKED != 0;
                    let features = REPORTS | if self.is_packed { PACKED } else { 0 };
                    SessionAction::Welcome { version, features }
                }
                Err(refusal) => SessionAction::Refuse(refusal),
            },
            (SessionState::Ready, Request::Report(report)) => SessionAction::Report(report),
            (SessionState::Ready, request) if !self.has_our_release() && !matches!(request, Request::Hello(_)) => {
                SessionAction::Refuse(self.other_release())
            }
            (SessionState::Ready, Request::Manifest { root, known, select }) => match normalize(root.as_ref()) {
                Some(root) => SessionAction::Manifest { root, known, select },
                None => SessionAction::Refuse(refuse_path(root.as_ref())),
            },
            (SessionState::Ready, Request::Guess { root, known, select }) => match normalize(root.as_ref()) {
                Some(root) => SessionAction::Guess { root, known, select },
                None => SessionAction::Refuse(refuse_path(root.as_ref())),
            },
            (SessionState::Ready, Request::Fetch { root }) => match normalize(root.as_ref()) {
                Some(root) => {
                    self.state = SessionState::Fetching { id, root };
                    SessionAction::Wait
                }
                // The client may have sent WANT requests already. Without a FETCH under way no reply fits them, so the connection is
                // closed.
                None => SessionAction::Refuse(RequestRefusal {
                    close: true,
                    ..refuse_path(root.as_ref())
                }),
            },
            (SessionState::Fetching { id: fetch, root }, Request::Want { last, files }) if *fetch == id => {
                let root = root.clone();
                if last {
                    self.state = SessionState::Ready;
                }
                SessionAction::Files { root, files, last }
            }
            (SessionState::Ready, Request::Owners { users, groups }) => SessionAction::Owners { users, groups },
            (SessionState::Ready, Request::Cut { root, file }) => match normalize(root.as_ref()) {
                Some(root) => SessionAction::Cut { root, file },
                None => SessionAction::Refuse(refuse_path(root.as_ref())),
            },
            (SessionState::Ready, Request::Ranges { root, file, ranges }) => match normalize(root.as_ref()) {
                Some(root) => SessionAction::Ranges { root, file, ranges },
                None => SessionAction::Refuse(refuse_path(root.as_ref())),
            },
            (SessionState::Ready, Request::Policy(policy)) => SessionAction::Policy(policy),
            (SessionState::Ready, Request::Pin(id)) => SessionAction::Pin(id),
            (SessionState::Ready, Request::Machine(digest)) => SessionAction::Machine(Machine(digest)),
            (SessionState::Ready, Request::Exec { args, classes }) => self.exec(config, &args, &classes),
            (state, request) => SessionAction::Refuse(RequestRefusal::fatal(
                Code::Protocol,
                "unexpected request",
                format!("it sent {} when {}", describe(&request), expected(state)),
            )),
        }
    }

    /// Checks a HELLO: the client's key, protocol versions and clock. Returns the version that both sides will use.
    fn greet(
        &mut self,
        config: &Config,
        now: i64,
        hello: &Hello,
        identify: &mut dyn FnMut(&str) -> Result<(), RequestRefusal>,
    ) -> Result<u16, RequestRefusal> {
        let user = hello.user.to_str_lossy();
        identify(&user)?;

        let (low, high) = hello.versions;
        let (oldest, newest) = VERSIONS;
        let version = high.min(newest);
        if version < low.max(oldest) {
            let text = format!("no common protocol version: {low} to {high} offered, {oldest} to {newest} supported");
            return Err(RequestRefusal::fatal(Code::Protocol, text.clone(), text));
        }

        if config.deny_bad_clocks && now.abs_diff(hello.time) > MAX_CLOCK_SKEW {
            let text = format!(
                "Clocks are too far unsynchronized {now}/{}: {}",
                hello.time,
                skew(now, hello.time)
            );
            return Err(RequestRefusal::fatal(
                Code::Refused,
                text.clone(),
                format!("{text} (DenyBadClocks)"),
            ));
        }
        self.user = user.into_owned();
        let (program, dsau_version) = wire::split_program(&hello.program);
        self.is_monitor = program == MONITOR.as_bytes();
        self.version = dsau_version;
        Ok(version)
    }

    /// The code is "failed", because an agent takes "refused" to mean that the site has no values, or that its host has left a group.
    fn other_release(&self) -> RequestRefusal {
        let text = format!(
            "the server runs dsau {VERSION}, and the client {}; upgrade the older one",
            self.version
        );
        RequestRefusal::request(Code::Failed, text.clone(), text)
    }

    fn exec(&self, config: &Config, args: &[BString], classes: &[BString]) -> SessionAction {
        let refuse = |log: String| SessionAction::Refuse(RequestRefusal::request(Code::Refused, exec::REFUSED, log));
        if let Some(reason) = config.refuses_agent(&self.user) {
            return refuse(reason.to_string());
        }
        if !classes.is_empty() && !classes.iter().any(|class| config.classes.contains(class)) {
            return SessionAction::Irrelevant;
        }

        let (run, args) = exec::RunName::take(args);
        let (withdrawals, args): (Vec<_>, Vec<_>) = exec::strip_forbidden(args)
            .into_iter()
            .partition(|arg| arg.starts_with(b"--withdraw") || arg == "--keep-newer");
        let mut argv = exec::command_line(&config.command, &args);
        // The master adds the withdrawals by itself. The administrator has not typed them, so they are not announced.
        let announce = (!args.is_empty()).then(|| {
            let mut line = BString::from("cfservd Executing ");
            line.extend_from_slice(&bstr::join(" ", &argv));
            line
        });

        // A withdrawal reverts a revision. The right to start the agent is not enough for that, so these options are dropped unless the
        // user speaks for the whole host.
        if is_agent_user(&self.user) {
            argv.extend(withdrawals);
        }
        SessionAction::Exec { argv, announce, run }
    }
}

/// Whether a client's user speaks for its whole host, as root does. If the server runs as another user, as in tests, that
/// user does too.
pub(super) fn is_agent_user(user: &str) -> bool {
    let server_user = || nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
    user == "root" || server_user().is_some_and(|server_user| server_user.name == user)
}

fn describe(request: &Request) -> &'static str {
    match request {
        Request::Hello(_) => "a greeting",
        Request::Manifest { .. } => "a request for a manifest",
        Request::Guess { .. } => "a guess",
        Request::Fetch { .. } => "a request for content",
        Request::Want { .. } => "a list of files",
        Request::Exec { .. } => "a request to run the agent",
        Request::Cut { .. } => "a request for chunks",
        Request::Owners { .. } => "a request for owner names",
        Request::Ranges { .. } => "a request for parts of a file",
        Request::Policy(_) => "the name of its policy",
        Request::Report(_) => "a run report",
        Request::Pin(_) => "the ID of a revision",
        Request::Machine(_) => "the ID of its machine",
    }
}

fn expected(state: &SessionState) -> &'static str {
    match state {
        SessionState::Greeting => "a greeting was expected",
        SessionState::Ready => "a request was expected",
        SessionState::Fetching { .. } => "a list of files was expected",
    }
}

/// The client's text for a refused path. It is the same whether the path exists or not.
pub fn denied(path: &BStr) -> String {
    format!("access to {path} denied")
}

fn refuse_path(path: &BStr) -> RequestRefusal {
    RequestRefusal::request(
        Code::Refused,
        denied(path),
        format!("{path} must be an absolute path without '..'"),
    )
}

/// Removes repeated slashes and `.` from an absolute path. `None` for a relative path or one with `..` or NUL. A
/// trailing slash stays: it asks for the target of a link.
fn normalize(path: &BStr) -> Option<BString> {
    if !path.starts_with(b"/") || path.contains(&0) {
        return None;
    }

    let follow = path.ends_with(b"/") || path.ends_with(b"/.");
    let mut out = BString::default();
    for part in path.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => return None,
            part => {
                out.push(b'/');
                out.extend_from_slice(part);
            }
        }
    }

    if follow || out.is_empty() {
        out.push(b'/');
    }
    Some(out)
}

/// The difference of two clocks in words; times in seconds.
fn skew(now: i64, client: i64) -> String {
    let minutes = now.abs_diff(client) / 60;
    let span = match minutes {
        0..120 => format!("{minutes} minutes"),
        120..2880 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    };
    let side = if client > now { "ahead" } else { "behind" };
    format!("the client is {span} {side}")
}

#[cfg(test)]
mod tests;
