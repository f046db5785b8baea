//! `cfservd`: serves files to agents and starts the agent for cfrun.

mod keeper;
mod policy;

use std::ffi::OsString;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use jiff::ZonedDateTime;
use log::{LevelFilter, info, warn};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use self::policy::{Policy, time};
use super::policy_report::PolicyQuery;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::accounts::UNPRIVILEGED_USERS;
use dsau_base::sys::pid_file::PidFile;
use dsau_base::sys::{memory, wait};
use dsau_policy::PolicyError;
use dsau_server::{LinkEnd, Server, Timeouts, UnprivilegedUser};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state;

use dsau_transfer::route::Uplink;
use dsau_transfer::state::take_damage;
use keeper::Keeper;

/// Interval between checks for a changed policy while no client connects.
const POLICY_POLL: Duration = Duration::from_secs(2);

/// Minimum interval between updates of the "last seen" file.
const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(60);

pub static TOOL: Tool = Tool {
    name: "cfservd",
    about: "Serve files to agents and start the agent for cfrun",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Read this policy file; a relative name is looked up in the inputs directory
    #[arg(short, long, value_name = "FILE", default_value = "cfservd.conf")]
    file: OsString,
    /// Stay in the foreground, log to standard error
    #[arg(short = 'F', long)]
    no_fork: bool,
    /// Check the policy file and exit
    #[arg(short, long)]
    parse_only: bool,
    /// With -p: also report valid but probably unintended rules
    #[arg(long, requires = "parse_only")]
    lint: bool,
    /// Findings as JSON, one object a line
    #[arg(long, requires = "lint")]
    json: bool,
    /// Listen on this TCP port [default: cfengine in /etc/services, else 5308]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Log every connection and request
    #[arg(short, long)]
    verbose: bool,
    /// As -v, and stay in the foreground
    #[arg(short, long)]
    debug: bool,
    /// Start the agent through this command, for example to run it outside the sandbox of cfservd
    #[arg(long, value_name = "COMMAND")]
    launcher: Option<OsString>,
    /// Use no separate process for the network, even as root
    #[arg(long)]
    one_process: bool,
    /// Give the agent this LD_LIBRARY_PATH
    #[arg(short = 'L', long, value_name = "PATH")]
    ld_library_path: Option<OsString>,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    if args.get(1).is_some_and(|word| word == dsau_server::NETWORK_PROCESS_ARG) {
        let not_ours = "cfservd uses this option internally to start its network process";
        return dsau_server::network_process()
            .map(|()| Exit::Done)
            .map_err(|e| Fail::new(Exit::Usage, not_ours).because(e));
    }

    let options: Options = crate::tools::options(&TOOL, args)?;
    let level = if options.verbose || options.debug {
        LevelFilter::Debug
    } else {
        LevelFilter::Info
    };
    dsau_base::log::init(c"cfservd", level);
    memory::map_large_buffers();

    let mut policy = Policy::new(&options);
    if !options.parse_only {
        state::is_migrated(&policy.paths.state()).map_err(|error| Fail::new(Exit::Policy, error))?;
    }

    // If the policy has errors, the last valid policy is used, so that this host can still be reached and repaired.
    let config = match policy.read() {
        Ok(config) => config,
        Err(errors) => {
            let failed = report(&errors);
            policy.read_last_good(&errors).ok_or(failed)?
        }
    };

    // A missing policy is an error, unless the first run of the agent is going to fetch it: then the server starts and waits for it.
    let is_missing = policy.watched.is_empty();
    if is_missing && !policy.await_first() {
        return Err(
            Fail::new(Exit::Policy, format!("policy file {} does not exist", policy.entry))
                .hint(format!("it belongs in {}", policy.paths.inputs().display())),
        );
    }
    if let Some(query) = PolicyQuery::new(options.lint, None, options.json) {
        return query.answer(&policy.programs);
    }
    if options.parse_only {
        return Ok(Exit::Done);
    }
    super::check_configured("cfservd", "CSYNC_CONFIGURED")?;

    let identity = super::identity(&policy.paths)?;
    let pid_file = super::take_pid_file(&policy.paths, "cfservd")?;
    // A host on the route ssh has no port, unless the option asks for one.
    let is_linked = Uplink::read(&policy.paths).is_some();
    let port = options.port.or_else(|| (!is_linked).then(dsau_transfer::sync::port));
    let store = KeyStore::at(policy.paths.ppkeys());
    let bound = config
        .bind
        .map_or("all addresses".to_string(), |address| address.to_string());
    let server = Server::bind(config, identity, store, port, Timeouts::default()).map_err(|e| {
        let port = port.unwrap_or_default();
        Fail::new(Exit::Failed, format!("cannot listen on TCP port {port} of {bound}")).because(e)
    })?;
    if is_linked {
        let failed = Fail::new(
            Exit::Failed,
            format!("cannot listen in {}", policy.paths.link().display()),
        );
        server
            .listen_for_links(&policy.paths, LinkEnd::Host)
            .map_err(|e| failed.because(e))?;
    }
    if !options.no_fork && !options.debug {
        nix::unistd::daemon(false, false).map_err(|e| Fail::new(Exit::Internal, "cannot daemonize").because(e))?;
        dsau_base::log::to_syslog();
    }
    pid_file.note();

    let server = if nix::unistd::geteuid().is_root() && !options.one_process {
        separate_privileges(server)?
    } else {
        server
    };
    Daemon::new(policy, server, pid_file)?.run()
}

/// Starts the unprivileged network process. The daemon is in the background already, so errors also go to the log.
fn separate_privileges(server: Server) -> Result<Server, Fail> {
    let failed = |why: String| {
        log::error!("cannot start the network process: {why}");
        Fail::new(Exit::Failed, "cannot start the network process")
            .because(why)
            .hint("--one-process disables privilege separation")
    };
    let user = UnprivilegedUser::first_of(UNPRIVILEGED_USERS)
        .ok_or_else(|| failed(format!("there is no user {}", UNPRIVILEGED_USERS.join(" nor "))))?;
    let fallback = (user.name != UNPRIVILEGED_USERS[0]).then(|| user.name.clone());
    let server = server.separate_privileges(user).map_err(|e| failed(e.to_string()))?;
    if let Some(name) = fallback {
        info!(
            "user {} does not exist: the network process will run as {name}",
            UNPRIVILEGED_USERS[0]
        );
    }
    Ok(server)
}

/// Prints all errors of a policy. The returned failure prints nothing more.
fn report(errors: &[PolicyError]) -> Fail {
    for error in errors {
        stderr_line(&error.to_string());
        if let Some(hint) = &error.hint {
            stderr_line(&format!("  hint: {hint}"));
        }
    }
    Fail::silent(Exit::Policy)
}

struct Daemon {
    policy: Policy,
    server: Server,
    keeper: Keeper,
    pid_file: PidFile,
    /// Becomes readable when a signal arrives.
    wake: UnixStream,
    /// The number of the signal that asks the daemon to stop, or 0.
    stop: Arc<AtomicUsize>,
    /// Not 0 after SIGHUP.
    reread: Arc<AtomicUsize>,
    started: ZonedDateTime,
    /// Last update of the "last seen" file, and the thread that writes it.
    last_saved: Instant,
    saver: Option<thread::JoinHandle<()>>,
}

impl Daemon {
    fn new(policy: Policy, server: Server, pid_file: PidFile) -> Result<Self, Fail> {
        let bad = |e: std::io::Error| Fail::new(Exit::Internal, "cannot handle signals").because(e);
        let (wake, writer) = UnixStream::pair().map_err(bad)?;
        wake.set_nonblocking(true).map_err(bad)?;
        let stop = Arc::new(AtomicUsize::new(0));
        let reread = Arc::new(AtomicUsize::new(0));
        for (signal, flag) in [(SIGTERM, &stop), (SIGINT, &stop), (SIGHUP, &reread)] {
            let number = usize::try_from(signal).unwrap_or_default();
            signal_hook::flag::register_usize(signal, flag.clone(), number).map_err(bad)?;
            // Registered after the flag, so that the flag is set when the loop wakes.
            signal_hook::low_level::pipe::register(signal, writer.try_clone().map_err(bad)?).map_err(bad)?;
        }

        Ok(Daemon {
            policy,
            server,
            keeper: Keeper::default(),
            pid_file,
            wake,
            stop,
            reread,
            started: ZonedDateTime::now(),
            last_saved: Instant::now(),
            saver: None,
        })
    }

    fn run(mut self) -> Result<Exit, Fail> {
        use std::io::Read;

        // The warnings come here because the destination of the log is not known when the server is made.
        self.server.warn_about_limits();
        match self.server.address() {
            Some(address) => info!("listening on {address}"),
            None => info!("listening for the link of the master"),
        }

        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        if let Err(error) = dsau_agent::migrate(&self.policy.paths.state()) {
            warn!("cannot migrate the state of this host: {error}");
        }
        // A revision on trial is reverted unless the master confirms it. The agent that waits for the confirmation does not
        // survive a reboot, so it is started again here.
        if dsau_agent::trial::is_pending(&self.policy.paths.state())
            && let Err(error) = self.server.start_agent("--await-confirm")
        {
            warn!("cannot start the agent to await a pending confirmation: {error}");
        }

        let mut wait = POLICY_POLL;
        loop {
            self.keeper.supervise(&self.policy.paths, &self.server);
            let mut fds: Vec<_> = self
                .server
                .readiness_fds()
                .chain([self.wake.as_fd()])
                .map(|fd| PollFd::new(fd, PollFlags::POLLIN))
                .collect();
            let _ = poll(&mut fds, PollTimeout::try_from(wait).unwrap_or(PollTimeout::NONE));
            // Discard the bytes that the signal handlers have written.
            while matches!((&self.wake).read(&mut [0; 64]), Ok(n) if n > 0) {}

            let signal = self.stop.load(Ordering::Relaxed);
            if signal != 0 {
                self.save_last_seen();
                // Up to two seconds to finish the "last seen" file.
                let is_saved = || self.saver.as_ref().is_none_or(|saver| saver.is_finished());
                wait::until(Duration::from_secs(2), Duration::from_millis(10), is_saved);
                return Ok(self.end(signal));
            }

            if self.reread.swap(0, Ordering::Relaxed) != 0 || self.policy.changed() {
                self.policy.reload(&self.server);
                self.keeper.hurry();
            }
            // `accept` may ask to be called again after some time. The loop wakes up then, or sooner to check the policy.
            wait = self.server.accept().unwrap_or(POLICY_POLL).min(POLICY_POLL);
            if self.last_saved.elapsed() >= LAST_SEEN_INTERVAL {
                self.save_last_seen();
            }
        }
    }

    /// Updates the "last seen" file in a thread, so that a lock on it never delays clients.
    fn save_last_seen(&mut self) {
        if self.saver.as_ref().is_some_and(|saver| !saver.is_finished()) {
            return;
        }
        self.last_saved = Instant::now();
        let seen = self.server.take_sightings();
        if seen.is_empty() {
            return;
        }

        let dir = self.policy.paths.state();
        let work = move || {
            let written = state::Store::open(&dir).and_then(|store| {
                store.update(state::Hosts::FILE, |hosts: &mut state::Hosts| {
                    for sighting in &seen {
                        hosts.add(sighting);
                    }
                    // No host is older than `i64::MIN`, so this only limits the number of hosts. The agent's policy limits their age.
                    hosts.forget(i64::MIN);
                })
            });
            if let Err(error) = written {
                warn!("cannot record client connections in {}: {error}", dir.display());
            }
            for damage in take_damage() {
                warn!("{damage}");
            }
        };
        self.saver = thread::Builder::new().name("clients".into()).spawn(work).ok();
    }

    /// Logs the end of the daemon in the words of cfengine 2, and removes the PID file.
    fn end(&self, signal: usize) -> Exit {
        let name = match i32::try_from(signal) {
            Ok(SIGINT) => "SIGINT",
            _ => "SIGTERM",
        };
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
        info!("Received signal {signal} ({name}) while doing [cfservd]");
        info!("Logical start time {}", time(&self.started));
        info!("This sub-task started really at {}", time(&self.started));
        let _ = fs::remove_file(self.pid_file.path());
        Exit::Done
    }
}
