//! `cfexecd`: runs the agent on a schedule or once, stores its output, and mails new output.

mod daemon;

use std::ffi::OsString;
use std::fs;
use std::io::IsTerminal;

use clap::Args;
use jiff::ZonedDateTime;
use log::{LevelFilter, debug, info, warn};

use crate::sched::{self, AgentRun, Outputs, RunLock, SchedError, Settings, Unsent};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::Paths;
use dsau_policy::PolicyError;
use dsau_policy::facts::HostFacts;

/// Lines of one run that go to syslog if there is no valid mail address.
const SYSLOG_LINES: usize = 100;

pub static TOOL: Tool = Tool {
    name: "cfexecd",
    about: "Run the agent on a schedule and collect its output",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Run the agent once, now, in the foreground: for cron
    #[arg(short = 'F', long)]
    no_fork: bool,
    /// Run the agent once, now, in the background
    #[arg(short = '1', long)]
    once: bool,
    /// Stay in the foreground and follow the schedule
    #[arg(short = 'g', long)]
    foreground: bool,
    /// Let the agent begin at once, without its splay time
    #[arg(short = 'q', long)]
    no_splay: bool,
    /// Run even if the last run was less than five minutes ago
    #[arg(short = 'K', long)]
    no_lock: bool,
    /// Read the policy, print schedule and mail settings, run nothing
    #[arg(short, long)]
    parse_only: bool,
    /// Give the agent the class scheduled_run too, as the daemon does
    #[arg(long)]
    scheduled: bool,
    /// Keep the output files of this many runs; 0 keeps all
    #[arg(long, value_name = "RUNS", default_value = "1000")]
    keep: usize,
    /// Log what is done
    #[arg(short, long)]
    verbose: bool,
    /// Log more than with -v
    #[arg(short, long)]
    debug: bool,
    /// Give the agent this LD_LIBRARY_PATH
    #[arg(short = 'L', long, value_name = "PATH")]
    ld_library_path: Option<OsString>,
}

/// What a run of the agent needs, whether cron or the daemon starts it. Most fields are copies of the [`Options`].
struct Scheduler {
    paths: Paths,
    host: HostFacts,
    no_splay: bool,
    no_lock: bool,
    scheduled: bool,
    keep: usize,
    library_path: Option<OsString>,
    /// Options of the same verbosity for the runs that the daemon starts.
    verbosity: Vec<&'static str>,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let level = match (options.debug, options.verbose) {
        (true, _) => LevelFilter::Trace,
        (_, true) => LevelFilter::Debug,
        _ => LevelFilter::Info,
    };
    dsau_base::log::init(c"cfexecd", level);

    let scheduler = Scheduler {
        paths: Paths::from_env(),
        host: HostFacts::detect(),
        no_splay: options.no_splay,
        no_lock: options.no_lock,
        scheduled: options.scheduled,
        keep: options.keep,
        verbosity: [(options.verbose, "-v"), (options.debug, "-d")]
            .into_iter()
            .filter_map(|(is_set, option)| is_set.then_some(option))
            .collect(),
        library_path: options.ld_library_path.clone(),
    };
    if options.parse_only {
        return scheduler.show();
    }

    // Only the daemon has a PID file. It is taken before detaching, so that an error still reaches the terminal.
    let once = options.no_fork || options.once;
    let pid_file = if once {
        None
    } else {
        super::check_configured("cfexecd", "CFEXECD_CONFIGURED")?;
        Some(super::take_pid_file(&scheduler.paths, "cfexecd")?)
    };
    detach(&options, once)?;
    match pid_file {
        None => scheduler.run(),
        Some(pid_file) => daemon::run(&scheduler, &pid_file, options.foreground),
    }
}

/// Detaches from the terminal if required. A single run in the foreground without a terminal is taken for a run from cron.
/// Such a run gets its own process group, so that the next run can end it together with its agent if it hangs.
fn detach(options: &Options, once: bool) -> Result<(), Fail> {
    if options.no_fork || options.foreground {
        if once && !std::io::stdin().is_terminal() {
            let _ = nix::unistd::setpgid(nix::unistd::Pid::from_raw(0), nix::unistd::Pid::from_raw(0));
        }
        return Ok(());
    }
    nix::unistd::daemon(false, false)
        .map_err(|e| Fail::new(Exit::Internal, "cannot detach from the terminal").because(e))?;
    dsau_base::log::to_syslog();
    Ok(())
}

fn fail(error: SchedError) -> Fail {
    let fail = Fail::new(Exit::Failed, &error);
    match error {
        SchedError::NoAgent(..) => fail.hint("is dsau installed?"),
        SchedError::Untrusted { .. } => fail.hint("it must be owned by root, with mode 0755"),
        _ => fail,
    }
}

impl Scheduler {
    /// `-p`: prints the settings of the policy.
    fn show(&self) -> Result<Exit, Fail> {
        let settings = match Settings::read(&self.paths, &self.host, &ZonedDateTime::now()) {
            Ok(settings) => settings,
            Err(errors) => {
                for error in &errors {
                    stderr_line(&error.to_string());
                }
                return Err(Fail::silent(Exit::Policy));
            }
        };
        let schedule: Vec<String> = settings.schedule.iter().map(|c| c.text().to_string()).collect();
        let lines = settings.max_lines.map_or("inf".to_string(), |n| n.to_string());
        let mut out = Out::stdout();
        let _ = out.line(format!("schedule = ( {} )", schedule.join(" ")));
        let _ = out.line(format!("EmailTo = ( {} )", settings.to.as_deref().unwrap_or_default()));
        let _ = out.line(format!(
            "EmailFrom = ( {} )",
            settings.from.as_deref().unwrap_or_default()
        ));
        let _ = out.line(format!("EmailMaxLines = ( {lines} )"));
        if let Some(server) = &settings.server {
            let _ = out.line(format!("smtpserver = ( {server} )"));
        }
        if let Some(to) = &settings.alert_to {
            let _ = out.line(format!("FleetAlertMail = ( {to} )"));
        }
        if let Some(command) = &settings.alert_command {
            let _ = out.line(format!("FleetAlertCommand = ( {command:?} )"));
        }
        if let Some(command) = &settings.heartbeat_command {
            let _ = out.line(format!("FleetHeartbeatCommand = ( {command:?} )"));
        }
        for fault in &settings.faults {
            stderr_line(&format!("cfexecd: {fault}"));
        }

        Ok(if settings.faults.is_empty() {
            Exit::Done
        } else {
            Exit::Policy
        })
    }

    /// Runs the agent once. The status is that of the agent. If an earlier run is still active, nothing is done, which is no failure.
    fn run(&self) -> Result<Exit, Fail> {
        // A run that cftest(1) has not started could repair the very fault that it looks for.
        if self.paths.is_test_host() {
            info!("nothing done: this is a test host");
            return Ok(Exit::Done);
        }

        let now = ZonedDateTime::now();
        let state = self.paths.state();
        // If the agent cannot be run, for example on a full disk, alerts are still due. So each such failure goes through `abort`.
        let abort = |fail: Fail| {
            self.check_for_alerts(&now);
            fail
        };

        fs::create_dir_all(&state)
            .map_err(|e| abort(Fail::new(Exit::Failed, format!("cannot create {}", state.display())).because(e)))?;
        let second = now.timestamp().as_second();
        let guard = match RunLock::take(&state.join("cfexecd.lock"), second, self.no_lock) {
            Ok(guard) => guard,
            Err(SchedError::Busy(busy)) => {
                info!("nothing done: {busy}");
                return Ok(Exit::Done);
            }
            Err(error) => return Err(abort(fail(error))),
        };
        if let Some(pid) = guard.ended {
            warn!("terminated process {pid}, whose run took more than ten minutes");
        }

        let job = AgentRun {
            agent: sched::agent(&self.paths).map_err(fail).map_err(abort)?,
            no_splay: self.no_splay,
            scheduled: self.scheduled,
            library_path: self.library_path.clone(),
            ended: guard.ended,
            state: state.clone(),
        };

        let outputs = Outputs::at(self.paths.outputs()).map_err(fail).map_err(abort)?;
        // The agent reports facts such as pending updates, but does not ask the package manager for them. So they are refreshed here.
        if let Err(error) = dsau_master::fleet::Facts::refresh(&self.paths) {
            warn!("cannot ask the package manager: {error}");
        }
        debug!("running {}", job.agent.display());

        // `record` is the stored output of the agent, and `differs` says whether it is different from that of the previous run.
        let (record, differs, outcome) = job.run(&outputs, &self.host.full, &now).map_err(fail).map_err(abort)?;
        debug!("output is in {}", record.file.display());
        match outputs.prune(self.keep) {
            Ok(0) => {}
            Ok(count) => debug!("removed {count} old output files"),
            Err(error) => warn!("cannot remove old output files: {error}"),
        }

        // This also reads the settings. That is done after the run, because the agent may have fetched a new policy.
        let settings = self.check_for_alerts(&now);
        let cannot_read = |e| Fail::new(Exit::Failed, format!("cannot read {}", record.file.display())).because(e);

        // The output goes to syslog, or by mail if there is an address. Mail is queued, so that a later run can send it again.
        if settings.to.is_none() {
            self.tell_syslog(&record).map_err(cannot_read)?;
        } else {
            let address = self.host.interfaces.first().map(|interface| interface.address);
            let mail = sched::compose(&settings, &record, differs, &self.host.full, address).map_err(cannot_read)?;
            let unsent = Unsent::at(state.join("mail"));
            match mail {
                Some(mail) => unsent.add(&mail, second).map_err(fail)?,
                None => debug!("no new output; no mail sent"),
            }

            // A slow mail server must not delay the next run.
            drop(guard);
            let mut errors = unsent.send(second, |mail| {
                sched::send(mail, settings.server.as_ref(), &self.host.full)?;
                debug!("mailed to {}", mail.to);
                Ok(())
            });
            // The last error is returned, and the others are logged.
            if let Some(last) = errors.pop() {
                for error in &errors {
                    warn!("{error}");
                }
                return Err(fail(last));
            }
        }
        Ok(if outcome.success() { Exit::Done } else { Exit::Failed })
    }

    /// Reads the settings of the policy, and sends the alerts of a master that they ask for. Returns the settings.
    fn check_for_alerts(&self, now: &ZonedDateTime) -> Settings {
        let settings = Settings::read(&self.paths, &self.host, now).unwrap_or_else(|errors| {
            log_errors(&errors);
            Settings::default()
        });
        for fault in &settings.faults {
            warn!("{fault}");
        }
        if let Err(fail) = super::cfshow::check_for_alerts(&self.paths, &self.host.full, &settings) {
            warn!("{fail}");
        }
        settings
    }

    /// Copies the first lines of the output of a run to the system log.
    fn tell_syslog(&self, record: &sched::RunOutput) -> std::io::Result<()> {
        if record.is_empty() {
            return Ok(());
        }
        let (lines, more) = record.head(SYSLOG_LINES)?;
        dsau_base::log::to_syslog();
        for line in &lines {
            info!("{line}");
        }
        if more {
            info!("full output is in {}", record.file.display());
        }
        Ok(())
    }
}

fn log_errors(errors: &[PolicyError]) {
    for error in errors {
        warn!("{error}");
    }
}
