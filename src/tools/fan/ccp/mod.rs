//! `ccp`: copy files to many hosts.
//!
//! The command line becomes one or more [`Transfer`]s, one for each target, which are carried out on all hosts one after the other.

mod rcopy;
mod record;
mod tree;

use std::collections::{BTreeMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};
use clap::{Args, FromArgMatches, value_parser};
use serde_json::json;

use super::exit_status::{StatusRule, exit_status};
use super::output::{OutputFormat, OutputOptions, OutputSink};
use super::reports::{OtherArguments, ReportOptions};
use super::target_options::TargetOptions;
use super::targets::{GroupsOf, Targets};
use super::{cannot_run, cannot_write};
use super::{password_prompt, reports, split_list, sudo_password};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, Host};
use dsau_fanout::fan::logins::SudoUse;
use dsau_fanout::fan::upload::{FileList, Upload, UploadOptions, UploadStats};
use dsau_fanout::fan::{self, Job, Report, State, StopSignals, Sudo};
use record::CopyReport;

/// From this size on, in bytes, a fast cipher saves more time than it takes to ask ssh for its version.
const LARGE: u64 = 1 << 20;

pub static TOOL: Tool = Tool {
    name: "ccp",
    about: "Copy files to many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    targets: TargetOptions,
    #[command(flatten)]
    reports: ReportOptions,
    /// Copy directories with all that is in them
    #[arg(short, long)]
    recursive: bool,
    /// Keep owner, group and time of the source
    #[arg(short, long)]
    preserve: bool,
    /// Remove what is in a directory there and not in the one here
    #[arg(long, requires = "recursive")]
    delete: bool,
    /// Change nothing; say what would be done on each host
    #[arg(short = 'n', long = "dry-run")]
    recon: bool,
    /// Copy each source to its own path on the hosts; the default for one source alone
    #[arg(long)]
    same_path: bool,
    /// In the names of sources %h stands for the host: each gets a file of its own
    #[arg(long)]
    per_host: bool,
    /// Copy from the hosts: SOURCE... of each come into the directory TARGET here, as NAME.HOST
    #[arg(long)]
    rcopy: bool,
    /// Let N hosts that have it pass it on to the others [default: the square root of their number]
    #[arg(long, value_name = "N", require_equals = true, value_parser = value_parser!(u32).range(1..),
        conflicts_with_all = ["per_host", "rcopy", "recon", "sudo", "sudo_user"])]
    tree: Option<Option<u32>>,
    /// Read and write on the hosts as root; a password that sudo needs is asked for once
    #[arg(long)]
    sudo: bool,
    /// As --sudo, but read and write as this user, whom root becomes
    #[arg(long, value_name = "USER")]
    sudo_user: Option<OsString>,
    /// The name that a single source gets on the hosts; passed to the relays of --tree.
    #[arg(long, hide = true)]
    source_name: Option<String>,
    /// Print one JSON object per host
    #[arg(long)]
    json: bool,
    /// What to copy, and where to on the hosts: a file name, or a directory that exists
    #[arg(value_name = "SOURCE... TARGET")]
    paths: Vec<OsString>,
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command).mut_arg("dry_run", |arg| arg.long("list-hosts"))
}

/// Sources with a common target directory or file.
struct Transfer<'a> {
    sources: Vec<&'a OsStr>,
    target: BString,
    /// The target is a directory, and the sources go into it.
    into: bool,
}

/// Sudo, and the labels of the hosts where it has failed. Those hosts get no further transfer, because sudo would count each one as
/// another failed attempt.
struct SudoAccess {
    sudo: Option<Sudo>,
    refused: HashSet<String>,
}

/// Asks for the password if the options need it. `paths`: those on the hosts.
fn sudo<'p>(
    options: &Options,
    targets: &Targets,
    stop: &StopSignals,
    mut paths: impl Iterator<Item = &'p [u8]>,
) -> Result<Option<Sudo>, Fail> {
    if !options.sudo && options.sudo_user.is_none() {
        return Ok(None);
    }
    let tool = if options.rcopy { "ccp --rcopy" } else { "ccp" };
    Ok(Some(Sudo {
        task: format!("{tool} {}", options.paths.join(OsStr::new(" ")).display()),
        password: sudo_password::for_hosts(targets, &[], stop)?,
        user: options.sudo_user.clone(),
        needs_home: paths.any(|path| !path.starts_with(b"/")),
    }))
}

/// Groups the sources of the command line by target.
fn transfers<'a>(options: &Options, paths: &'a [&OsString]) -> Result<Vec<Transfer<'a>>, Fail> {
    let has_no_target = options.same_path || paths.len() == 1;
    let (sources, target) = match paths {
        [] => {
            return Err(Fail::usage("no files to copy").hint("try 'ccp FILE... TARGET'"));
        }
        all if has_no_target => (all, None),
        [sources @ .., target] => (sources, Some(target)),
    };

    if paths.iter().any(|path| path.is_empty()) {
        return Err(Fail::usage("source and target must not be empty"));
    }

    // Without a target each source goes to the same path on the hosts, so there is one transfer for each parent directory.
    let Some(target) = target else {
        let mut places: BTreeMap<PathBuf, Vec<&OsStr>> = BTreeMap::new();
        for source in sources {
            let fail = |e: io::Error| Fail::new(Exit::Failed, Path::new(source).display()).because(e);
            let mut path = std::path::absolute(source).map_err(fail)?;
            // A path that ends in `..` must be resolved before its parent is known.
            if path.file_name().is_none() {
                path = path.canonicalize().map_err(fail)?;
            }
            let place = path.parent().unwrap_or(Path::new("/")).to_path_buf();
            places.entry(place).or_default().push(source.as_os_str());
        }

        let transfer = |(place, sources): (PathBuf, Vec<&'a OsStr>)| Transfer {
            sources,
            target: place.into_os_string().into_vec().into(),
            into: true,
        };
        return Ok(places.into_iter().map(transfer).collect());
    };

    Ok(vec![Transfer {
        // With several sources the target is a directory, even if only one of them is readable.
        into: sources.len() > 1,
        sources: sources.iter().map(|source| source.as_os_str()).collect(),
        target: target.as_bytes().into(),
    }])
}

/// Lists the files of a transfer; with `--per-host`, those for `host`. Reports any source that cannot be read, and then sets
/// `has_unreadable`.
fn pack(options: &Options, transfer: &Transfer<'_>, host: Option<&str>, has_unreadable: &mut bool) -> FileList {
    let mut files = FileList::new();
    for source in &transfer.sources {
        match (host, &options.source_name) {
            (Some(host), _) => {
                let (path, name) = per_host_source(source.as_bytes(), host);
                files.add(&path, Some(name.as_bstr()), options.recursive);
            }
            (None, Some(name)) if transfer.sources.len() == 1 => {
                files.add(Path::new(source), Some(BStr::new(name)), options.recursive);
            }
            (None, _) => files.add(Path::new(source), None, options.recursive),
        }
    }

    for note in files.troubles().iter().chain(files.notes()) {
        stderr_line(&format!("{}: {note}", TOOL.name));
    }
    *has_unreadable |= !files.troubles().is_empty();
    files
}

/// The local path of a source of `--per-host` for one host, and the name that it gets on that host.
fn per_host_source(source: &[u8], host: &str) -> (PathBuf, BString) {
    let trimmed = source.trim_suffix(b"/");
    let file_name = trimmed.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
    // The reverse of `--rcopy`, which writes NAME.HOST.
    let name = file_name
        .strip_suffix(b".%h")
        .filter(|name| !name.is_empty())
        .unwrap_or(file_name);
    let path = OsString::from_vec(source.replace(b"%h", host));
    (path.into(), name.replace(b"%h", host).into())
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    run(args, &GroupsOf::Dsau)
}

/// `groups`: those that lists of hosts may name.
pub(super) fn run(args: &[OsString], groups: &GroupsOf) -> Result<Exit, Fail> {
    let matches = crate::tools::parse(&TOOL, args)?;
    let mut options = Options::from_arg_matches(&matches).map_err(Fail::usage)?;
    let reports = record::place();
    if options.reports.reports {
        return reports::list(TOOL.name, &reports, options.json);
    }

    let others = OtherArguments {
        replaced: !(options.paths.is_empty() && options.targets.hosts.is_empty()),
        stdin: false,
        env: &[],
        reboot: false,
    };
    let mut targets = match reports::retry(TOOL.name, &options.reports, &reports, "what to copy", &others)? {
        Some(reports::Retried { hosts, run, .. }) => {
            options = record::resume(args, &options, &run)?;
            Targets::from_report(&options.targets, hosts, &run)?
        }
        None => Targets::from_args(&options.targets, groups)?,
    };
    targets.report_exclusions(TOOL.name, false);
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }
    targets.report_default(TOOL.name);

    let paths: Vec<&OsString> = options.paths.iter().collect();
    // A first source that does not exist may be the rest of a host list with a blank in it, as in `-w web1, web2`.
    if let Some(path) = paths.first().filter(|path| std::fs::symlink_metadata(path).is_err()) {
        split_list::warn(TOOL.name, &matches, &targets.hosts, path, "a file");
    }

    let is_large = |path: &OsString| std::fs::metadata(path).is_ok_and(|meta| meta.is_dir() || meta.len() >= LARGE);
    if options.rcopy || options.paths.iter().any(is_large) {
        Arc::make_mut(&mut targets.ssh).prefer_fast_cipher();
    }

    let stop = StopSignals::catch().map_err(cannot_run)?;
    let sudo_use = if !options.sudo && options.sudo_user.is_none() {
        SudoUse::No
    } else if password_prompt::terminal().is_ok() {
        SudoUse::WithPassword
    } else {
        SudoUse::WithoutPassword
    };
    targets.choose_logins(&[], &stop, sudo_use)?;

    let mut record = CopyReport::begin(&options, &targets, &paths);
    let status = if options.rcopy {
        rcopy::run(&options, &targets, &paths, &stop, &mut record)
    } else {
        copy_all(&options, &targets, &paths, &stop, &mut record)
    };
    record.write(&options);
    status
}

fn copy_all(
    options: &Options,
    targets: &Targets,
    paths: &[&OsString],
    stop: &StopSignals,
    record: &mut CopyReport,
) -> Result<Exit, Fail> {
    let mut worst = Exit::Done;
    let all = transfers(options, paths)?;
    say_where(options, targets, paths, &all);
    let mut access = SudoAccess {
        sudo: sudo(
            options,
            targets,
            stop,
            all.iter().map(|transfer| transfer.target.as_slice()),
        )?,
        refused: HashSet::new(),
    };
    for transfer in all {
        if stop.signal().is_some() {
            record.cut_short();
            break;
        }
        let status = copy(options, targets, &transfer, &mut access, stop, record)?;
        if status.code() > worst.code() {
            worst = status;
        }
    }
    Ok(worst)
}

/// Says where files go when the command line names no host, or no target.
fn say_where(options: &Options, targets: &Targets, paths: &[&OsString], transfers: &[Transfer<'_>]) {
    let names_hosts = !options.targets.hosts.is_empty() || options.reports.retry.is_some();
    let without_target = paths.len() == 1 && !options.same_path;
    if names_hosts && !without_target {
        return;
    }
    let places: Vec<String> = transfers.iter().map(|transfer| transfer.target.to_string()).collect();
    let places = places.join(", ").escape_debug().to_string();
    let hosts = if targets.local {
        "this machine only, as no hosts were given".to_string()
    } else {
        hosts::fold(&targets.hosts)
    };
    stderr_line(&format!("{}: copying to {places} on {hosts}", TOOL.name));
}

/// Carries out one transfer on all hosts, and returns its exit status.
fn copy(
    options: &Options,
    targets: &Targets,
    transfer: &Transfer<'_>,
    access: &mut SudoAccess,
    stop: &StopSignals,
    record: &mut CopyReport,
) -> Result<Exit, Fail> {
    let upload_options = UploadOptions {
        target: transfer.target.clone(),
        into: transfer.into,
        keep: options.preserve,
        delete: options.delete,
        dry: options.recon,
    };
    let mut has_unreadable = false;
    // The upload for each host; `None` if there is no file to send to it.
    let mut uploads: Vec<Option<Arc<Upload>>> = Vec::new();

    if options.per_host {
        for host in &targets.hosts {
            let files = pack(options, transfer, Some(&host.name), &mut has_unreadable);
            uploads.push((files.count() > 0).then(|| Upload::new(files, upload_options.clone())));
        }
    } else {
        let files = pack(options, transfer, None, &mut has_unreadable);
        let host_upload = (files.count() > 0).then(|| Upload::new(files, upload_options));
        uploads.resize(targets.hosts.len(), host_upload);
    }

    // Skip the hosts that have no file (with --per-host), and those where sudo has failed in an earlier transfer.
    let mut recipients = Vec::new();
    for ((host, label), host_upload) in targets.hosts.iter().zip(targets.labels()).zip(uploads) {
        if let Some(upload) = host_upload
            && !access.refused.contains(&label)
        {
            recipients.push(Recipient {
                host: host.clone(),
                label,
                upload,
            });
        }
    }
    if recipients.is_empty() {
        return Ok(Exit::Failed);
    }

    let mut sink = recipients_sink(options, transfer, &recipients);
    let reports = match tree::relays(options, targets, transfer.target.as_bstr(), &recipients) {
        Some(relays) => tree::run(
            options,
            targets,
            transfer.target.as_bstr(),
            &recipients,
            relays,
            stop,
            &mut sink,
        )?,
        None => deliver(targets, &recipients, 0, access.sudo.as_ref(), stop, &mut sink)?,
    };

    // If the command has exited before the upload began, sudo has refused it.
    for (job, (Recipient { label, upload, .. }, report)) in recipients.iter().zip(&reports).enumerate() {
        if access.sudo.is_some() && matches!(report.state, State::Exited(_)) && !upload.outcome(job).started {
            access.refused.insert(label.clone());
        }
    }
    record.add(&reports);
    sink.finish().map_err(cannot_write)?;

    let worst = exit_status(TOOL.name, &reports, stop, StatusRule::HostState);
    Ok(match worst.code() {
        0 if has_unreadable || targets.incomplete => Exit::Failed,
        _ => worst,
    })
}

/// A host, and what it receives.
struct Recipient {
    host: Host,
    /// The name of the host in the output.
    label: String,
    /// All hosts share one upload, except with `--per-host`.
    upload: Arc<Upload>,
}

/// The output of a transfer, with the statistics of each host for `--json`, and the bytes sent for the progress line.
fn recipients_sink(options: &Options, transfer: &Transfer<'_>, recipients: &[Recipient]) -> OutputSink {
    let hosts: Vec<Host> = recipients.iter().map(|recipient| recipient.host.clone()).collect();
    let labels = recipients.iter().map(|recipient| recipient.label.clone()).collect();
    let mut sink = output_sink(options, &hosts, labels);

    let uploads: Vec<_> = recipients
        .iter()
        .map(|recipient| Arc::clone(&recipient.upload))
        .collect();
    let mut distinct_uploads = uploads.clone();
    distinct_uploads.dedup_by(|a, b| Arc::ptr_eq(a, b));
    let target = transfer.target.to_string();
    sink.extra = Some(Box::new(move |job| extra_fields(&target, uploads[job].outcome(job))));
    sink.set_progress_detail(Box::new(move || progress(&distinct_uploads)));
    sink
}

fn output_sink(options: &Options, hosts: &[Host], labels: Vec<String>) -> OutputSink {
    let format = if options.json {
        OutputFormat::Json
    } else {
        OutputFormat::Prefixed
    };
    OutputSink::new(TOOL.name, format, hosts, labels, [None, None]).with_options(OutputOptions {
        progress_line: true,
        ..OutputOptions::default()
    })
}

/// Copies to these hosts; `first` is the index of the first one among all hosts.
fn deliver(
    targets: &Targets,
    recipients: &[Recipient],
    first: usize,
    sudo: Option<&Sudo>,
    stop: &StopSignals,
    sink: &mut OutputSink,
) -> Result<Vec<Report>, Fail> {
    // Neighbours with the same upload share its command and input.
    let mut jobs: Vec<Job> = Vec::new();
    for group in recipients.chunk_by(|a, b| Arc::ptr_eq(&a.upload, &b.upload)) {
        let (command, input) = group[0].upload.start(first, sudo);
        let command = command.into();
        for recipient in group {
            jobs.push(targets.job(&recipient.host, &command, input.clone()));
        }
    }

    sink.first_job = first;
    fan::run(&jobs, &targets.options, Some(stop), sink).map_err(cannot_run)
}

/// The text of the progress line.
fn progress(uploads: &[Arc<Upload>]) -> String {
    let mut done = 0;
    let mut all = 0;
    for upload in uploads {
        let (sent, size) = upload.progress();
        done += sent;
        all += size;
    }
    match all {
        0 => String::new(),
        _ => format!(" {} of {} MB sent,", done / 1_000_000, all.div_ceil(1_000_000)),
    }
}

/// Further JSON fields of a host.
fn extra_fields(target: &str, outcome: UploadStats) -> serde_json::Map<String, serde_json::Value> {
    let fields = [
        ("target", json!(target)),
        ("sent", json!(outcome.sent)),
        ("unchanged", json!(outcome.same)),
        ("removed", json!(outcome.removed)),
        ("bytes", json!(outcome.bytes)),
        ("resumed", json!(outcome.resumed)),
    ];
    fields
        .into_iter()
        .map(|(name, value)| (name.to_string(), value))
        .collect()
}
