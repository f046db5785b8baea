//! `cfagent`: applies the policy to this machine.
//!
//! This file reads the command line and sets up the run, which the crate `dsau_agent` carries out. Options that do something else than
//! a run, such as `--undo` or `--pause`, are answered by modules of their own.

mod condition;
mod drain;
mod pause;
mod pending;
mod recorder;
mod signals;
mod streams;
mod terminal;
mod transcript;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::{Arc, Mutex, PoisonError};

use bstr::{BString, ByteSlice};
use clap::Args;

use self::drain::DrainOptions;
use self::pause::PauseOptions;
use self::pending::PendingOptions;
use self::recorder::Recorder;
use self::terminal::Terminal;
use super::policy_report::PolicyQuery;
use super::undo_history::UndoOptions;
use crate::tools::{InstallDir, Tool};
use dsau_agent::{self as agent, Levels, RunOptions, Servers, Setup, exit_status};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::staging::LocalRevision;
use dsau_policy::facts::{HostFacts, Machine};
use dsau_transfer::fsx::Local;

pub static TOOL: Tool = Tool {
    name: "cfagent",
    about: "Apply the policy to this machine",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Print the address of the administrator and exit
    #[arg(short = 'a', long)]
    sysadm: bool,
    /// Ignore locks, as --no-lock
    #[arg(short = 'A', long)]
    auto: bool,
    /// Copy over the network even from this machine
    #[arg(short = 'b', long)]
    force_net_copy: bool,
    /// Run update.conf only
    #[arg(short = 'B', long)]
    update_only: bool,
    /// Leave out files
    #[arg(short = 'c', long)]
    no_check_files: bool,
    /// Leave out checks of mounted file systems
    #[arg(short = 'C', long)]
    no_check_mounts: bool,
    /// Leave out editfiles
    #[arg(short = 'e', long)]
    no_edits: bool,
    /// Make links even where files are in the way
    #[arg(short = 'E', long)]
    enforce_links: bool,
    /// Accepted for compatibility; contradictions are always checked
    #[arg(short = 'g', long = "check-contradictions")]
    _check_contradictions: bool,
    /// Define none of the classes of this machine
    #[arg(short = 'H', long)]
    no_hard_classes: bool,
    /// Leave out network interfaces
    #[arg(short = 'i', long)]
    no_ifconfig: bool,
    /// Say what is changed
    #[arg(short = 'I', long)]
    inform: bool,
    /// Leave out copy
    #[arg(short = 'k', long)]
    no_copy: bool,
    /// Ignore locks: do everything now
    #[arg(short = 'K', long)]
    no_lock: bool,
    /// Refused; use links=traverse in the policy
    #[arg(short = 'l', long)]
    traverse_links: bool,
    /// Remove links that lead nowhere
    #[arg(short = 'L', long)]
    delete_stale_links: bool,
    /// Leave out mounting and fstab
    #[arg(short = 'm', long)]
    no_mount: bool,
    /// Run no modules
    #[arg(short = 'M', long)]
    no_modules: bool,
    /// Say what would be done, change nothing
    #[arg(short = 'n', long, visible_aliases = ["recon", "just-print"])]
    dry_run: bool,
    /// Check the policy and exit
    #[arg(short, long)]
    parse_only: bool,
    /// Leave out processes
    #[arg(short = 'P', long)]
    no_processes: bool,
    /// Do not sleep for SplayTime
    #[arg(short = 'q', long)]
    no_splay: bool,
    /// Leave out shellcommands
    #[arg(short = 's', long)]
    no_commands: bool,
    /// Print errors and the output of commands only
    #[arg(short = 'S', long)]
    silent: bool,
    /// Leave out tidy
    #[arg(short = 't', long)]
    no_tidy: bool,
    /// Give commands the classes in CFALLCLASSES
    #[arg(short, long)]
    use_env: bool,
    /// The class of the system begins with an underscore (_linux)
    #[arg(short = 'U', long)]
    underscore_classes: bool,
    /// Print what is checked and why
    #[arg(short, long)]
    verbose: bool,
    /// No warnings about the policy
    #[arg(short = 'w', long, visible_alias = "quiet")]
    no_warn: bool,
    /// Accepted for old command lines
    #[arg(short = 'W', long = "csdb")]
    _csdb: bool,
    /// Do not run cf.preconf
    #[arg(short = 'x', long)]
    no_preconf: bool,
    /// Leave out links
    #[arg(short = 'X', long)]
    no_links: bool,
    /// Refuse policy files that others may write
    #[arg(short = 'Y', long)]
    secure_input: bool,
    /// Print the schedule and exit
    #[arg(short = 'z', long, visible_alias = "zone-info")]
    schedule: bool,
    /// Run this policy instead of cfagent.conf, without update.conf
    #[arg(short, long, value_name = "FILE")]
    file: Vec<OsString>,
    /// Define these classes (separated by '.', ':' or ',')
    #[arg(short = 'D', long, value_name = "CLASSES")]
    define: Vec<OsString>,
    /// These classes are false, whatever sets them
    #[arg(short = 'N', long, value_name = "CLASSES", visible_alias = "undefine")]
    negate: Vec<OsString>,
    /// Run only these entries of the action sequence (separated by ',')
    #[arg(short, long, value_name = "ACTIONS")]
    just: Vec<OsString>,
    /// Leave out these entries of the action sequence
    #[arg(short = 'o', long, value_name = "ACTIONS")]
    avoid: Vec<OsString>,
    /// Print these variables as name=value and exit
    #[arg(short = 'Q', long, value_name = "VARIABLES")]
    query: Vec<OsString>,
    /// Execute this method call; cfagent starts itself with this option
    #[arg(short = 'Z', long, value_name = "DIGEST")]
    method: Vec<OsString>,
    /// As --verbose, and define opt_debug
    #[arg(short, long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "1", value_parser = clap::value_parser!(u8).range(0..=4))]
    debug: Option<u8>,
    /// Only update the policy, unless one of these classes holds (separated by ':' or ',')
    #[arg(long, value_name = "CLASSES")]
    if_class: Vec<OsString>,
    /// Show changes of content as unified diffs; with -n, what would change
    #[arg(long)]
    diff: bool,
    /// With -n: preview this unpushed tree of the master; cfrun --preview passes it
    #[arg(long, value_name = "ID", requires = "dry_run")]
    candidate: Option<String>,
    /// First revert these generations, which the master has withdrawn; cfrun passes it
    #[arg(long, value_name = "GENERATIONS", value_delimiter = ',', require_equals = true)]
    withdraw: Vec<u64>,
    /// With --withdraw: the generation that takes their place; cfrun passes it
    #[arg(long, value_name = "GENERATION", require_equals = true, requires = "withdraw")]
    withdraw_to: Option<u64>,
    /// Keep a revision that is newer than the master's, as a scheduled run does; cfrun passes it unless it pushes
    #[arg(long)]
    keep_newer: bool,
    /// Run the migration of this built release, even if it was skipped or has run before
    #[arg(long, value_name = "PATH", value_parser = super::release_path)]
    migrate: Option<String>,
    /// Print the builds and migrations that are running, and exit
    #[arg(long, conflicts_with_all = ["json", "health", "facts", "PauseOptions"])]
    activity: bool,
    #[command(flatten)]
    pending: PendingOptions,
    #[command(flatten)]
    past: UndoOptions,
    #[command(flatten)]
    pause: PauseOptions,
    #[command(flatten)]
    drain: DrainOptions,
    /// Check that the services of the installed policy run and are healthy, and exit
    #[arg(long, conflicts_with_all = ["parse_only", "json", "lint", "explain", "update_only", "PauseOptions"])]
    health: bool,
    /// Count the pending updates, print them with the other facts of cfshow --fleet --facts, and exit
    #[arg(long, conflicts_with_all = ["json", "health", "PauseOptions"])]
    facts: bool,
    /// With -p: also report valid but probably unintended rules
    #[arg(long)]
    lint: bool,
    /// Explain how the policy uses this path, class or variable, and exit
    #[arg(long, value_name = "WORD")]
    explain: Option<OsString>,
    /// Exit with status 1 if a promise could not be kept
    #[arg(long)]
    exit_status: bool,
    /// Print one JSON object per promise; messages go to standard error
    #[arg(long, conflicts_with_all = ["query", "sysadm", "schedule"])]
    json: bool,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let result = execute(args);
    transcript::end(&result);
    result
}

fn execute(args: &[OsString]) -> Result<Exit, Fail> {
    dsau_base::sys::environment::complete();
    let cli: Options = match crate::tools::options(&TOOL, &interpreter_args(args)) {
        Ok(cli) => cli,
        // cfengine 2 ends with this status on wrong usage.
        Err(fail) if fail.exit() == Exit::Usage => {
            fail.report(TOOL.name);
            return Err(Fail::silent(Exit::Failed));
        }
        Err(fail) => return Err(fail),
    };
    if cli.traverse_links {
        let fail = Fail::new(
            Exit::Failed,
            "-l is not supported: it made every recursive rule follow links",
        );
        return Err(fail.hint("add links=traverse to the rules that need it"));
    }

    dsau_transfer::state::is_migrated(&Paths::from_env().state()).map_err(cannot_open_state)?;

    // Each `answer` returns `None` unless one of its options is given, which then takes the place of a run.
    if let Some(result) = super::undo_history::answer(&cli.past, cli.json, cli.dry_run) {
        return result;
    }
    if let Some(result) = pending::answer(&cli.pending) {
        return result;
    }
    if let Some(result) = pause::answer(&cli.pause) {
        return result;
    }
    if let Some(result) = drain::answer(&cli.drain) {
        return result;
    }
    if cli.facts {
        return condition::facts(&Paths::from_env());
    }
    if cli.activity {
        return condition::activity(&Paths::from_env());
    }
    run_agent(&cli)
}

fn cannot_open_state(error: std::io::Error) -> Fail {
    Fail::new(Exit::Failed, "cannot open the state of this host").because(error)
}

/// Runs the policy, or reads it to answer a question about it.
fn run_agent(cli: &Options) -> Result<Exit, Fail> {
    let debug = cli.debug.is_some_and(|level| level > 0);
    let levels = Levels {
        silent: cli.silent,
        inform: cli.inform,
        verbose: cli.verbose || debug,
        no_warnings: cli.no_warn || cli.health,
        syslog: false,
        syslog_changes: false,
        excerpts: std::io::stderr().is_terminal(),
    };

    let policy_query = PolicyQuery::new(cli.lint, cli.explain.as_deref(), cli.json);
    let mut options = run_options(cli);
    if policy_query.is_some() {
        options.parse_only = true;
        options.keep_text = true;
    }
    if debug {
        options.define.push("opt_debug".into());
    }

    let paths = Paths::from_env();
    if !options.dry_run && !options.parse_only {
        transcript::begin(&paths);
    }
    if !options.dry_run && !options.looks_only() {
        agent::migrate(&paths.state()).map_err(cannot_open_state)?;
    }
    if options.parse_only && options.file.is_none() {
        can_read_policy(&paths)?;
    }

    let host = HostFacts::identified(&paths);
    if !options.dry_run && !options.looks_only() {
        // An error is ignored: this run does not need the stored name, and the next run stores it again.
        let _ = host.remember_name(&paths);
    }

    let mut machine = Machine::new(&paths, host.clone());
    if options.parse_only {
        machine = machine.with_inputs(paths.edited_inputs());
    }

    let mut servers = servers(&paths, &host, &options, cli.candidate.clone());
    if !options.dry_run && options.method.is_none() {
        let state = paths.state();
        let is_pushed = options.pushed;
        servers = servers.with_trials(move |offered| dsau_agent::trial::choose(&state, offered, is_pushed));
    }
    // A method, which runs as a child of another agent, sends no report of its own.
    let makes_report = !options.looks_only() && options.method.is_none();
    let recorder = makes_report.then(|| Arc::new(Mutex::new(Recorder::new(&paths, &host))));
    let terminal = Terminal::new(cli.json, recorder.clone());
    let prefix = format!("cfengine:{}", host.short);
    signals::watch(terminal.clone(), prefix, &options)?;

    let setup = Setup {
        options: &options,
        paths: &paths,
        host: &host,
        machine: &mut machine,
        sources: &mut servers,
        sink: &mut terminal.clone(),
        levels,
        now: dsau_policy::facts::now(),
        env: environment(),
    };
    if let Some(policy_query) = policy_query {
        let (ending, programs) = agent::look(setup);
        return match ending.status {
            exit_status::COMPLETE => policy_query.answer(&programs),
            status => Ok(Exit::Code(status)),
        };
    }

    let mut ending = agent::run(setup);
    if options.checks_health {
        return condition::health(&paths, &ending);
    }
    let failure = pending::settle_own_trial(&paths, &host, &mut servers, &mut terminal.clone());
    if failure.is_some() {
        ending.status = exit_status::FAILED;
        ending.counts.failed += 1;
    }
    if let Some(recorder) = recorder {
        let mut recorder = recorder.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(why) = &failure {
            recorder.add_revert(why);
        }
        recorder.finish(&options, &ending, &mut servers);
        // Update the hosts whose logs are collected. A master leaves that to cfrun.
        if !options.dry_run && dsau_master::Master::find(&paths).is_err() {
            crate::tools::logs::site::refresh(TOOL.name, &paths);
        }
    }
    Ok(Exit::Code(ending.status))
}

/// The servers from which a run copies. `candidate` is the ID of an unpushed tree that `cfrun --preview` wants to see applied.
fn servers(paths: &Paths, host: &HostFacts, options: &RunOptions, candidate: Option<String>) -> Servers {
    let own_addresses = host.interfaces.iter().map(|interface| interface.address).collect();
    let master_paths = paths.clone();
    let is_dry = options.dry_run || options.looks_only();
    Servers::new(paths, own_addresses, options.force_net_copy)
        .with_waiting(options.uses_locks())
        .with_candidate(candidate.clone())
        .with_own_revision(move || {
            let revision = LocalRevision::open(&master_paths, candidate.as_deref(), is_dry, Local::new(false))?;
            Ok(revision.map(|revision| Box::new(revision) as _))
        })
}

fn environment() -> HashMap<BString, BString> {
    std::env::vars_os()
        .map(|(name, value)| (name.into_vec().into(), value.into_vec().into()))
        .collect()
}

/// Fails if the policy of this machine cannot be read. A run may have no policy yet, but a check (`-p`) must not pass without one.
fn can_read_policy(paths: &Paths) -> Result<(), Fail> {
    let file = paths.edited_inputs().join("cfagent.conf");
    let Err(error) = std::fs::File::open(&file) else {
        return Ok(());
    };
    let fail = Fail::new(Exit::Failed, format!("cannot read {}", file.display())).because(error);
    Err(if nix::unistd::geteuid().is_root() {
        fail.hint("specify another policy with -f")
    } else {
        fail.hint("only root can read this machine's policy: run this as root, or specify a file with -f")
    })
}

/// Splits `-v -f` at blanks: the kernel passes the options of `#!/opt/dsau/sbin/cfagent -v -f` as one argument.
fn interpreter_args(args: &[OsString]) -> Vec<OsString> {
    let mut out = Vec::with_capacity(args.len() + 1);
    for (index, arg) in args.iter().enumerate() {
        let bytes = arg.as_bytes();
        // A blank in `--option=VALUE` belongs to the value.
        let has_several_options = bytes.starts_with(b"-") && bytes.contains(&b' ') && !bytes.contains(&b'=');
        // The kernel's argument comes right after the name of the program.
        if index == 1 && has_several_options {
            out.extend(bytes.fields().map(|word| OsStr::from_bytes(word).to_os_string()));
        } else {
            out.push(arg.clone());
        }
    }
    out
}

/// The actions that are left out.
fn disabled_actions(cli: &Options) -> Vec<&'static str> {
    let actions: [(bool, &[&str]); 10] = [
        (cli.no_check_files, &["files"]),
        (cli.no_check_mounts, &["mountinfo", "required", "disks"]),
        (cli.no_edits, &["editfiles"]),
        (cli.no_ifconfig, &["netconfig", "interfaces"]),
        (cli.no_copy, &["copy"]),
        (cli.no_mount, &["mountall", "addmounts", "unmount"]),
        (cli.no_processes, &["processes"]),
        (cli.no_commands, &["shellcommands"]),
        (cli.no_tidy, &["tidy"]),
        (cli.no_links, &["links"]),
    ];
    actions
        .into_iter()
        .filter(|(is_disabled, _)| *is_disabled)
        .flat_map(|(_, actions)| actions)
        .copied()
        .collect()
}

fn run_options(cli: &Options) -> RunOptions {
    let values =
        |values: &[OsString]| -> Vec<BString> { values.iter().map(|value| BString::from(value.as_bytes())).collect() };
    let words = |values: &[OsString]| -> Vec<BString> {
        values
            .iter()
            .flat_map(|value| value.as_bytes().split(|byte| matches!(byte, b',' | b':')))
            .filter(|word| !word.is_empty())
            .map(BString::from)
            .collect()
    };

    let pushed = std::env::var_os(PUSHED).is_some();
    RunOptions {
        file: values(&cli.file).pop(),
        dry_run: cli.dry_run,
        checks_health: cli.health,
        diff: cli.diff,
        hide_private: pushed,
        exit_status: cli.exit_status,
        no_locks: cli.no_lock || cli.auto,
        pushed,
        no_splay: cli.no_splay,
        update_only: cli.update_only,
        parse_only: cli.parse_only,
        keep_text: false,
        define: values(&cli.define),
        negate: values(&cli.negate),
        if_class: words(&cli.if_class),
        withdraw: cli.withdraw.clone(),
        withdraw_to: cli.withdraw_to,
        keeps_newer: cli.keep_newer,
        migrate: cli.migrate.as_ref().map(Into::into),
        no_hard_classes: cli.no_hard_classes,
        underscore_classes: cli.underscore_classes,
        no_preconf: cli.no_preconf || cli.health,
        just: words(&cli.just),
        avoid: words(&cli.avoid),
        query: (!cli.query.is_empty()).then(|| words(&cli.query)),
        print_sysadm: cli.sysadm,
        print_schedule: cli.schedule,
        force_net_copy: cli.force_net_copy,
        delete_stale_links: cli.delete_stale_links,
        enforce_links: cli.enforce_links,
        no_modules: cli.no_modules,
        use_env: cli.use_env,
        secure_input: cli.secure_input,
        method: values(&cli.method).pop(),
        program: program(),
        off: disabled_actions(cli),
    }
}

/// The command line that starts this program again, for methods.
fn program() -> Vec<BString> {
    let mut argv = vec![BString::from("/proc/self/exe")];
    let executable = std::env::current_exe().ok();
    let name = executable.as_deref().and_then(|path| path.file_name());
    // The multi-call program takes the tool as its first argument.
    if name.is_some_and(|name| name.as_bytes().starts_with(b"dsau")) {
        argv.push(TOOL.name.into());
    }
    argv
}
