//! `csync_wizard`: set up configuration synchronization, interactively or from an answer file.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use crate::tools::cf::policy_check;
use crate::tools::fan::password_prompt;
use crate::tools::fan::targets::SystemSources;
use crate::tools::logs::{audit, site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::hosts;
use dsau_base::rcconf::{RcError, RcFile, UnknownLines};
use dsau_base::sys::Paths;
use dsau_fanout::ssh::MultiplexOptions;
use dsau_setup::dialog::{Dialog, ReplayDialog, TextDialog};
use dsau_setup::remote::{Progress, SshRemote};

use dsau_transfer::route::Route;
use dsau_wizard::{
    Action, Answers, CurrentConfig, Package, STRICT, SystemClusterHost, SystemNameService, Wizard, WizardError,
    is_strict_policy,
};

pub static TOOL: Tool = Tool {
    name: "csync_wizard",
    about: "Set up configuration synchronization",
    section: 1,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// Seconds that a connection to a client stays open for the next step.
const KEEP_SECONDS: u32 = 60;
/// Options with which no client is added.
const NOT_ADDING: [&str; 8] = [
    "remove", "rename", "check", "upgrade", "undo", "backups", "examples", "disable",
];
/// Options that take no package.
const NOT_INSTALLING: [&str; 6] = ["remove", "rename", "undo", "backups", "examples", "disable"];
/// What `--quick` enables.
const QUICK: [&str; 4] = ["files", "staging", "schedule", STRICT];

#[derive(clap::Args)]
struct Options {
    /// Take the answers from FILE instead of asking
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::FilePath, group = "what")]
    file: Option<PathBuf>,
    /// Configure the clients that earlier runs could not
    #[arg(long, group = "what")]
    retry: bool,
    /// Remove these clients, even if they cannot be reached
    #[arg(long, value_name = "CLIENT", num_args = 1.., group = "what")]
    remove: Vec<String>,
    /// List a client under another name; it keeps its key and its revisions, and the old name as an alias
    #[arg(long, value_names = ["OLD", "NEW"], num_args = 2, group = "what")]
    rename: Vec<String>,
    /// Upgrade these clients, or all, to the version of this system: one first, and then in batches
    #[arg(long, conflicts_with_all = ["what", "enable", "quick", "json"])]
    upgrade: bool,
    /// Check all clients and report the problems of each; with --upgrade, report what would stop the upgrade
    #[arg(long, conflicts_with_all = ["what", "enable", "quick"])]
    check: bool,
    /// With --check: one JSON object for each client
    #[arg(long, requires = "check")]
    json: bool,
    /// Restore the configuration files of the newest backup, or of BACKUP
    #[arg(long, value_name = "BACKUP", num_args = 0..=1, require_equals = true, default_missing_value = "newest", group = "what")]
    undo: Option<String>,
    /// List the backups
    #[arg(long, group = "what")]
    backups: bool,
    /// List the examples in cf.main, and which are on
    #[arg(long, group = "what")]
    examples: bool,
    /// Enable an example in cf.main, staging, strict, secrets, roaming or clog
    #[arg(long, value_name = "EXAMPLE", conflicts_with = "what")]
    enable: Vec<String>,
    /// Disable an example in cf.main, staging, strict, roaming or clog
    #[arg(long, value_name = "EXAMPLE", group = "what")]
    disable: Vec<String>,
    /// The usual setup: --install, and enable files, staging, schedule and strict
    #[arg(long, requires = "clients", conflicts_with = "what")]
    quick: bool,
    /// With --quick: show each step and the closing screens
    #[arg(short, long, requires = "quick")]
    verbose: bool,
    /// Install dsau on the clients where it is missing or older, from the programs of this system
    #[arg(long, conflicts_with_all = NOT_ADDING)]
    install: bool,
    /// Install or upgrade from this deb or rpm package; may be repeated for other formats and architectures
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = NOT_INSTALLING)]
    package: Vec<PathBuf>,
    /// Add the clients without applying the policy, so that 'cfrun --preview' can come first
    #[arg(long, conflicts_with_all = NOT_ADDING)]
    no_run: bool,
    /// Give the clients this route, instead of the one that they have or that works
    #[arg(long, value_name = "ROUTE", value_parser = ["direct", "ssh"], conflicts_with_all = NOT_ADDING)]
    route: Option<String>,
    /// The address at which the clients reach the master on the route direct
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = NOT_ADDING)]
    master_address: Option<IpAddr>,
    /// Make this system the master of these clients, or add them to it, without asking; USER@CLIENT uses sudo
    #[arg(value_name = "CLIENT", conflicts_with = "what")]
    clients: Vec<String>,
}

impl Options {
    /// Whether the command only reports, and changes no configuration.
    fn is_query(&self) -> bool {
        self.check || self.backups || self.examples
    }

    /// Whether the wizard asks questions, if there is neither an answer file nor a list of clients. It asks in the menu, which appears
    /// when no option names a task, and for `--undo` on a terminal.
    fn is_interactive(&self, is_terminal: bool) -> bool {
        !self.retry
            && !self.upgrade
            && !self.is_query()
            && self.enable.is_empty()
            && self.disable.is_empty()
            && self.remove.is_empty()
            && self.rename.is_empty()
            && (is_terminal || self.undo.is_none())
    }
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let mut options: Options = crate::tools::options(&TOOL, args)?;
    if options.quick {
        options.install = true;
        options.enable.retain(|name| !QUICK.contains(&name.as_str()));
        options.enable.extend(QUICK.map(String::from));
    }

    if options.check && !options.upgrade && !(options.clients.is_empty() && options.package.is_empty()) {
        return Err(Fail::usage("--check takes clients and --package only with --upgrade"));
    }

    let paths = Paths::from_env();
    let answers = match &options.file {
        Some(file) => Some(read_answers(file)?),
        None if options.upgrade => None,
        None => answers_for_clients(&options.clients, &paths)?,
    };
    let install = options.install || (!options.package.is_empty() && !options.upgrade);
    if install && answers.is_none() && !options.retry {
        return Err(Fail::usage("--install needs clients").hint("name them, or use @cfrun for all that are managed"));
    }

    if (options.route.is_some() || options.master_address.is_some()) && answers.is_none() && !options.retry {
        return Err(Fail::usage("--route and --master-address need clients")
            .hint("name them, or use @cfrun for all that are managed"));
    }
    let packages = options
        .package
        .iter()
        .map(|file| Package::read(file).map_err(Fail::usage));
    let wizard_options = dsau_wizard::Options {
        install,
        packages: packages.collect::<Result<_, _>>()?,
        no_run: options.no_run,
        is_quick: options.quick,
        route: options
            .route
            .as_deref()
            .map(|route| if route == "ssh" { Route::Ssh } else { Route::Direct }),
        master_address: options.master_address,
    };

    // Below `DSAU_ROOT`, any user may run the wizard.
    let has_own_root = paths.at("/") != Path::new("/");
    if !has_own_root && !nix::unistd::geteuid().is_root() {
        return Err(Fail::new(Exit::Failed, "only root can configure cfengine"));
    }
    if !options.is_query() {
        audit::log_call(TOOL.name, args);
        // An upgrade may be started from the unpacked release on a master that lacks it, and says so itself.
        if !options.upgrade
            && let Ok(master) = dsau_master::Master::find(&paths)
        {
            crate::tools::cf::role::open_gate(&master)?;
        }
    }

    let remote = ssh_remote(&paths);
    let mut out = Out::stdout();
    let terminal = io::stdin().is_terminal();
    let mut input = io::stdin().lock();
    let dialog: &mut dyn Dialog = if answers.is_none() && options.is_interactive(terminal) {
        &mut TextDialog::new(&mut input, &mut out, terminal)
    } else {
        &mut ReplayDialog::new(&mut out).brief(options.quick && !options.verbose)
    };
    let mut wizard = Wizard {
        paths: &paths,
        names: &SystemNameService,
        remote: &remote,
        host: &SystemClusterHost,
        dialog,
        options: wizard_options,
    };
    run_command(&mut wizard, &remote, &options, answers.as_ref())
}

fn ssh_remote(paths: &Paths) -> SshRemote {
    // If connections cannot be kept open, each step opens its own.
    let keep = MultiplexOptions::prepare(paths, KEEP_SECONDS, false)
        .ok()
        .map(|keep| MultiplexOptions {
            is_exclusive: true,
            ..keep
        });
    let csshsetup = io::stdin().is_terminal().then(|| paths.opt().join("bin/csshsetup"));
    SshRemote::new(keep, progress())
        .with_csshsetup(csshsetup)
        .with_password_prompt(Box::new(password_prompt::for_sudo))
}

/// Does what the options ask for. `--enable` comes first, because it can be combined with clients.
fn run_command(
    wizard: &mut Wizard<'_>,
    remote: &SshRemote,
    options: &Options,
    answers: Option<&Answers>,
) -> Result<Exit, Fail> {
    let paths = wizard.paths;

    if options.upgrade {
        return upgrade(wizard, options);
    }
    if !options.enable.is_empty() {
        let was_strict = is_strict_policy(&paths.edited_inputs());
        let done = wizard.switch_examples(&options.enable, true).map_err(failed)?;
        if !was_strict && is_strict_policy(&paths.edited_inputs()) {
            report_woken_rules(paths, wizard.dialog)?;
        }
        if answers.is_none() {
            site::refresh_with(TOOL.name, paths, remote);
            return Ok(done);
        }
    }

    let done = match (answers, &options.undo) {
        (Some(answers), _) => wizard.replay(answers),
        (None, Some(backup)) => wizard.undo(Some(backup)),
        (None, None) if options.retry => wizard.retry(),
        (None, None) if !options.remove.is_empty() => wizard.remove_clients(&expand(&options.remove)?),
        (None, None) if options.rename.len() == 2 => wizard.rename(&options.rename[0], &options.rename[1]),
        (None, None) if options.check => {
            let done = wizard.check(options.json).map_err(failed)?;
            return Ok(check_working_tree(paths, &[]).unwrap_or(done));
        }
        (None, None) if options.examples => wizard.examples(),
        (None, None) if !options.disable.is_empty() => wizard.switch_examples(&options.disable, false),
        (None, None) if options.backups => wizard.backups(),
        (None, None) => wizard.menu(),
    };

    // The log collector must learn of changed clients and groups, even after a partial failure. The two listings change nothing.
    if !options.examples && !options.backups {
        site::refresh_with(TOOL.name, paths, remote);
    }
    done.map_err(failed)
}

fn upgrade(wizard: &mut Wizard<'_>, options: &Options) -> Result<Exit, Fail> {
    let hosts = if options.clients.is_empty() {
        Vec::new()
    } else {
        expand(&options.clients)?
    };
    if !options.check {
        return wizard.upgrade(&hosts).map_err(failed);
    }

    // The archive of a release has both programs in one directory; an installation does not.
    let program = std::env::current_exe().unwrap_or_default();
    let unpacked = program.parent().filter(|dir| dir.join("cfservd").is_file());
    let done = wizard.check_upgrade(&hosts, unpacked).map_err(failed)?;
    let clients = CurrentConfig::read(wizard.paths).map_err(failed)?.clients;
    let clients: Vec<&str> = clients.iter().map(String::as_str).collect();
    Ok(check_working_tree(wizard.paths, &clients).unwrap_or(done))
}

/// Prints the findings about the master's policy. Returns an exit status if it has errors.
fn check_working_tree(paths: &Paths, hosts: &[&str]) -> Option<Exit> {
    policy_check::check(paths, hosts, false).err()?.report(TOOL.name);
    Some(Exit::Failed)
}

/// Lists the rules that `--enable strict` wakes. A strict policy also runs the sections that no `actionsequence` names, so the rules in
/// those sections begin to run.
fn report_woken_rules(paths: &Paths, dialog: &mut dyn Dialog) -> Result<(), Fail> {
    let rules = policy_check::rules_woken_by_strict(paths)?;
    if rules.is_empty() && dialog.is_brief() {
        return Ok(());
    }

    let title = if rules.is_empty() {
        "No further rule will run: actionsequence names all sections that are in use."
    } else {
        "These rules will now run, although no actionsequence names their section:"
    };
    let mut print = |line: &str| dialog.line(line).map_err(|error| failed(error.into()));
    print(title)?;
    for rule in &rules {
        print(&format!("    {}", dsau_base::log::clean(rule)))?;
    }
    Ok(())
}

/// Reads an answer file. A file without settings is refused, because the default answers would make any machine a master.
fn read_answers(path: &Path) -> Result<Answers, Fail> {
    let file = RcFile::load(path, UnknownLines::Refuse).map_err(invalid_answers)?;
    if file.settings().next().is_none() {
        let fail = Fail::new(Exit::Policy, format!("{} contains no settings", path.display()));
        return Err(fail.hint("ACTION=master makes this system a master without clients"));
    }
    Answers::parse(&file).map_err(invalid_answers)
}

/// Turns the clients on the command line into the answers that an answer file would give; `None` without clients. A master adds the
/// clients, and any other system becomes their master.
fn answers_for_clients(lists: &[String], paths: &Paths) -> Result<Option<Answers>, Fail> {
    if lists.is_empty() {
        return Ok(None);
    }
    let clients = expand(lists)?;
    let is_master = CurrentConfig::read(paths).map_err(failed)?.policy_host.is_some();
    Ok(Some(Answers {
        action: if is_master { Action::Add } else { Action::Master },
        clients,
        ..Answers::default()
    }))
}

/// The hosts of host lists, as `[USER@]HOST[:PORT]`.
fn expand(lists: &[String]) -> Result<Vec<String>, Fail> {
    let mut clients = Vec::new();
    let mut sources = SystemSources::default();
    for list in lists {
        let hosts = hosts::expand_with(list, &mut sources).map_err(Fail::usage)?;
        clients.extend(hosts.iter().map(ToString::to_string));
    }
    sources.report_notes(TOOL.name);
    if sources.skipped > 0 {
        return Err(Fail::usage("the host list has invalid entries; nothing was changed"));
    }
    if clients.is_empty() {
        return Err(Fail::usage("the host list is empty"));
    }
    Ok(clients)
}

/// A progress bar on the terminal for steps on many clients.
fn progress() -> Option<Progress> {
    if !io::stderr().is_terminal() {
        return None;
    }
    Some(Box::new(|done, all| {
        const WIDTH: usize = 40;
        const ERASE_LINE: &str = "\r\x1b[K";
        let text = match all {
            0 => return,
            all if done >= all => ERASE_LINE.to_string(),
            all => {
                let full = WIDTH * done / all;
                format!("\r[{:<WIDTH$}] {done} of {all} systems", "#".repeat(full))
            }
        };
        let _ = io::stderr().write_all(text.as_bytes());
    }))
}

fn invalid_answers(error: RcError) -> Fail {
    match error {
        RcError::Io { .. } => Fail::new(Exit::Policy, "cannot read the answers").because(error),
        other => failed(other.into()),
    }
}

fn failed(error: WizardError) -> Fail {
    let fail = Fail::new(error.exit(), &error);
    error.hints().into_iter().fold(fail, Fail::hint)
}
