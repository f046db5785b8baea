//! `cftest`: tries a site or a role on throwaway containers.

mod junit;
mod output;
mod progress;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::site;
use crate::tools::{InstallDir, Tool, packaged};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::{Paths, child};
use dsau_policy::Severity;
use dsau_site_check::Purpose;
use dsau_site_test::{
    Destination, Engine, LISTENER_VARIABLE, Observer, Role, SCOPE_VARIABLE, Session, SiteTree, Subject, TestError,
    TestReport,
};
use progress::Progress;

pub static TOOL: Tool = Tool {
    name: "cftest",
    about: "Try a site or a role on throwaway hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Use the site in DIR, and not the one in or above the current directory
    #[arg(short = 'C', long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Try this role alone: one of the site or of the library, or a path
    #[arg(long, value_name = "ROLE", conflicts_with_all = ["hosts", "since"])]
    role: Option<String>,
    /// With --role: try only this case of its tests
    #[arg(long, value_name = "NAME", requires = "role")]
    case: Option<String>,
    /// Try the hosts for which something differs from COMMIT, and also the upgrade from there and its rollback
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Start the hosts from this image, and not from that of the site or debian:13
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Let the hosts connect to this destination outside of the test; may be repeated
    #[arg(long, value_name = "HOST:PORT")]
    allow: Vec<Destination>,
    /// Do not try the upgrade if a fresh host has failed
    #[arg(long, requires = "since")]
    fail_fast: bool,
    /// Leave the hosts running; the next call with this option only pushes the edits
    #[arg(long)]
    keep: bool,
    /// Open a shell on a kept host
    #[arg(long, value_name = "HOST", conflicts_with_all = ["hosts", "keep", "remove", "json", "junit", "allow"])]
    shell: Option<String>,
    /// Remove the kept hosts
    #[arg(long, conflicts_with_all = ["hosts", "keep", "json", "junit", "case"])]
    remove: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Also write the results to FILE, as XML of JUnit
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Hosts, lists such as web[1-3], and @GROUP; by default one of the hosts that get the same
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
}

/// The status if the test could not run on this machine.
const CANNOT_RUN: Exit = Exit::Unreachable;

fn fail(error: TestError) -> Fail {
    let (fail, hint) = match error {
        TestError::Usage { message, hint } => (Fail::usage(message), hint),
        TestError::Site { message, hint } => (Fail::new(Exit::Policy, message), hint),
        TestError::Machine { message, output, hint } => (Fail::new(CANNOT_RUN, message).show(&output), hint),
    };
    hint.into_iter().fold(fail, Fail::hint)
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    if let Ok(addresses) = std::env::var(LISTENER_VARIABLE) {
        dsau_site_test::pass_listeners(&addresses)
            .map_err(|error| Fail::new(CANNOT_RUN, "cannot listen").because(error))?;
        return Ok(Exit::Done);
    }

    let options: Options = crate::tools::options(&TOOL, args)?;
    // CI must not take the file of an earlier call for the result of this one.
    write_junit(&options, &[], Some("cftest has ended before the test was complete"))?;

    let subject = find_subject(&options)?;
    let progress = Arc::new(Progress::start());
    if options.remove {
        let engine = start_engine(&progress)?;
        if !Session::remove_kept(&engine, subject.as_ref()).map_err(fail)? {
            progress.note("no hosts were kept");
        }
        return Ok(Exit::Done);
    }

    let subject = subject.ok_or_else(|| {
        Fail::usage("there is no site here: neither this directory nor one above it has inputs/cfagent.conf")
            .hint("change to a clone of the site, or try one role with --role")
    })?;
    if let (Subject::Site(tree), None) = (&subject, &options.shell)
        && std::env::var_os(SCOPE_VARIABLE).is_none()
    {
        check(tree)?;
    }

    let engine = start_engine(&progress)?;
    let session = Session {
        engine: &engine,
        subject: &subject,
        options: &dsau_site_test::Options {
            hosts: options.hosts.clone(),
            case: options.case.clone(),
            since: options.since.clone(),
            image: options.image.clone(),
            allowed: options.allow.clone(),
            keep: options.keep,
            fail_fast: options.fail_fast,
        },
        observer: &*progress,
    };
    if let Some(host) = &options.shell {
        let status = session.shell(host).map_err(fail)?;
        return Ok(Exit::Code(u8::try_from(child::code(status)).unwrap_or(u8::MAX)));
    }

    if !engine.is_rootless() {
        progress.note("as root, the containers are no security boundary; try only sites and roles that you trust");
    }
    run_tests(&session, &options, &progress)
}

fn run_tests(session: &Session<'_>, options: &Options, progress: &Progress) -> Result<Exit, Fail> {
    let mut reports: Vec<TestReport> = Vec::new();
    let result = session.run(&mut |report| {
        progress.pause();
        if options.json {
            output::print_json(&report);
        } else {
            output::print_text(&report);
        }
        reports.push(report);
    });
    progress.pause();

    write_junit(
        options,
        &reports,
        result.as_ref().err().map(ToString::to_string).as_deref(),
    )?;
    result.map_err(fail)?;

    let failed = reports.iter().find(|report| report.has_failed());
    if let Some(hint) = failed
        .or(reports.first())
        .and_then(|report| output::next_command(report, options))
    {
        progress.note(&hint);
    }
    Ok(if failed.is_some() { Exit::Failed } else { Exit::Done })
}

/// `error` says why the reports are not complete.
fn write_junit(options: &Options, reports: &[TestReport], error: Option<&str>) -> Result<(), Fail> {
    let Some(path) = &options.junit else { return Ok(()) };
    junit::write(path, reports, error)
        .map_err(|error| Fail::new(CANNOT_RUN, format!("cannot write {}", path.display())).because(error))
}

/// `None` outside of a site, unless a role is named.
fn find_subject(options: &Options) -> Result<Option<Subject>, Fail> {
    let site = match &options.directory {
        Some(dir) if SiteTree::is_at(dir) => Some(dir.clone()),
        Some(dir) => {
            return Err(Fail::usage(format!("{} has no inputs/cfagent.conf", dir.display()))
                .hint("name the directory that has inputs and master_files"));
        }
        None => {
            let here = std::env::current_dir().unwrap_or_default();
            here.ancestors().find(|dir| SiteTree::is_at(dir)).map(Path::to_path_buf)
        }
    };

    let subject = match (&options.role, site) {
        (Some(role), site) => {
            let shipped = packaged::FILES
                .iter()
                .map(|(path, content, _)| (*path, *content))
                .collect();
            Role::find(role, site.as_deref(), &Paths::from_env().role_library(), shipped).map(Subject::Role)
        }
        (None, Some(site)) => SiteTree::read(&site).map(|tree| Subject::Site(Box::new(tree))),
        (None, None) => return Ok(None),
    };
    subject.map(Some).map_err(fail)
}

/// What `cfrun --check` finds needs no container. A habit is shown too, since it stops the push that introduces it.
fn check(tree: &SiteTree) -> Result<(), Fail> {
    let mut problems = tree.site.findings(Purpose::Check);
    problems.retain(|problem| problem.finding.severity == Severity::Error || problem.finding.is_habit());
    site::print(&problems);
    site::conclude(&problems, tree.dir(), Exit::Policy)
}

fn cache_directory() -> Result<PathBuf, Fail> {
    let absolute = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    absolute("XDG_CACHE_HOME")
        .or_else(|| Some(absolute("HOME")?.join(".cache")))
        .map(|cache| cache.join("dsau/cftest"))
        .ok_or_else(|| Fail::new(CANNOT_RUN, "there is no directory for the cache").hint("set HOME or XDG_CACHE_HOME"))
}

/// From now on, a signal removes the containers before it ends this process.
fn start_engine(progress: &Arc<Progress>) -> Result<Arc<Engine>, Fail> {
    let engine = Arc::new(Engine::start(cache_directory()?, &**progress).map_err(fail)?);
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP])
        .map_err(|error| Fail::new(CANNOT_RUN, "cannot handle signals").because(error))?;

    let aborted = Arc::clone(&engine);
    let progress = Arc::clone(progress);
    std::thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            progress.pause();
            progress.note("interrupted; removing the hosts");
            aborted.abort();
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
    });
    Ok(engine)
}
