//! `--fleet`: all hosts of this master with their state, as text, JSON, OpenMetrics text or an HTML page.

use std::collections::BTreeMap;
use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use serde_json::json;

use crate::tools::cf::cfrun::folded;
use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail, Out, harmless};
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::Paths;
use dsau_master::fleet::{
    self, Archive, ExpectedHost, HostState, HostView, LastChange, MasterTree, PromiseNote, Sources,
};
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::{Dir, Wanted, write_whole};
use dsau_transfer::state::{Hosts, Store};
use dsau_transfer::sync;

/// Changes that the text lists.
const MAX_CHANGES: usize = 5;

#[derive(clap::Args)]
pub struct FleetOptions {
    /// On a master: show the state of all hosts, their failures and latest changes
    #[arg(long)]
    pub fleet: bool,
    /// With --fleet: write an HTML page to this file
    #[arg(long, value_name = "FILE", requires = "fleet")]
    page: Option<PathBuf>,
    /// With --fleet: write OpenMetrics text to this file; '-' is standard output
    #[arg(long, value_name = "FILE", requires = "fleet")]
    metrics: Option<PathBuf>,
}

/// Answers `--fleet`.
pub fn show(options: &FleetOptions, regex: Option<&regex::Regex>, as_json: bool) -> Result<Exit, Fail> {
    let paths = Paths::from_env();
    if !policy_check::is_master(&paths) {
        let fail = Fail::new(
            Exit::Failed,
            "this machine is not the master, and only a master gets reports",
        );
        return Err(match policy_check::master_name(&paths) {
            Some(master) => fail.hint(format!("run this on {master}")),
            None => fail,
        });
    }
    let host = HostFacts::detect();
    let sources = sources(&paths, &host)?;
    let mut hosts = sources.overview();
    if let Some(regex) = regex {
        hosts.retain(|host| regex.is_match(&host.name));
    }
    let page = options.page.as_ref();
    let metrics = options.metrics.as_ref();
    if let Some(file) = page {
        write_file(file, &fleet::page(&host.full, &hosts, sources.now))?;
    }
    if let Some(file) = metrics.filter(|file| *file != Path::new("-")) {
        write_file(file, &fleet::openmetrics(&hosts))?;
    }
    let lines = match () {
        () if metrics.is_some_and(|file| file == Path::new("-")) => {
            fleet::openmetrics(&hosts).lines().map(String::from).collect()
        }
        () if as_json => hosts.iter().map(json).collect(),
        () if page.is_some() || metrics.is_some() => Vec::new(),
        () => text(&hosts, sources.now),
    };
    let mut out = Out::stdout();
    for line in lines {
        out.line(harmless(line.as_bytes()))
            .map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))?;
    }
    Ok(Exit::Done)
}

fn sources(paths: &Paths, host: &HostFacts) -> Result<Sources, Fail> {
    let state = paths.state();
    let cannot =
        |error| Fail::new(Exit::Failed, format!("cannot read the reports in {}", state.display())).because(error);
    let reports = Archive::below(&state).all().map_err(cannot)?;
    let seen: Hosts = Store::peek(&state.join(Hosts::FILE))
        .map_err(cannot)?
        .unwrap_or_default();
    let contacts = seen
        .seen
        .into_iter()
        .filter_map(|(key, contact)| Some((key.strip_prefix('-')?.to_string(), contact)));
    let known: HashSet<String> = reports.iter().map(|stored| stored.name.to_ascii_lowercase()).collect();
    let mut expected = vec![ExpectedHost {
        name: host.full.clone(),
        addresses: host
            .interfaces
            .iter()
            .map(|interface| interface.address.to_string())
            .collect(),
        role: "master",
    }];
    let mut add = |name: &str, role| {
        let same = |known: &ExpectedHost| {
            known.name.eq_ignore_ascii_case(name) || known.name.split('.').next().is_some_and(|short| short == name)
        };
        if expected.iter().any(same) {
            return;
        }
        // A host whose reports have its name needs no look-up.
        let addresses = if known.contains(&name.to_ascii_lowercase()) {
            Vec::new()
        } else {
            sync::resolve(name, 0).unwrap_or_default()
        };
        expected.push(ExpectedHost {
            name: name.to_string(),
            addresses: addresses.iter().map(|address| address.ip().to_string()).collect(),
            role,
        });
    };
    if let Ok(cluster) = dsau_cluster::here(paths) {
        cluster
            .members()
            .iter()
            .for_each(|member| add(member, "cluster member"));
    }
    let file = paths.cfrun_hosts();
    if file.exists() {
        let list = CfrunHosts::read(&file).map_err(|error| Fail::new(Exit::Policy, error))?;
        list.hosts.iter().for_each(|host| add(&host.name, ""));
    }
    Ok(Sources {
        expected,
        reports,
        contacts: contacts.collect(),
        master: MasterTree::read(&paths.master(), &paths.edited_inputs()),
        now: jiff::Timestamp::now().as_second(),
    })
}

/// Replaces a file, so that a reader never sees half of it. Everybody may read it, as a web server must.
fn write_file(file: &Path, text: &str) -> Result<(), Fail> {
    let dir = match file.parent() {
        Some(dir) if dir != Path::new("") => dir,
        _ => Path::new("."),
    };
    let wanted = Wanted {
        mode: 0o644,
        ..Wanted::default()
    };
    let written = match file.file_name() {
        Some(name) => {
            Dir::open(dir).and_then(|dir| write_whole(&dir, name.as_bytes().as_bstr(), text.as_bytes(), &wanted, None))
        }
        None => Err(std::io::ErrorKind::IsADirectory.into()),
    };
    written
        .map(drop)
        .map_err(|error| Fail::new(Exit::Failed, format!("cannot write {}", file.display())).because(error))
}

fn iso(at: i64) -> Option<String> {
    let at = (at > 0).then(|| jiff::Timestamp::from_second(at).ok()).flatten();
    at.map(|at| at.to_string())
}

fn json(host: &HostView) -> String {
    json!({
        "view": "fleet",
        "host": host.name,
        "address": host.address,
        "role": host.role,
        "state": host.state.name(),
        "why": host.why,
        "failed": host.failed,
        "failures": host.failures,
        "failing_since": iso(host.failing_since),
        "seen": iso(host.seen),
        "policy": host.policy,
        "version": host.version,
        "changed": host.last_change.as_ref().and_then(|last| iso(last.at)),
        "changes": host.last_change.as_ref().map(|last| &last.changes),
    })
    .to_string()
}

fn age(seconds: i64) -> String {
    match seconds {
        ..60 => "just now".into(),
        60..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

fn names(hosts: &[&HostView]) -> String {
    folded(&hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>())
}

/// Hosts by state, each reason once, and the last changes.
fn text(hosts: &[HostView], now: i64) -> Vec<String> {
    let mut lines = Vec::new();
    for state in HostState::ALL {
        let all: Vec<&HostView> = hosts.iter().filter(|host| host.state == state).collect();
        if all.is_empty() {
            continue;
        }
        lines.push(format!("{:>4} {:8} {}", all.len(), state.name(), names(&all)));
        let mut reasons: BTreeMap<String, Vec<&HostView>> = BTreeMap::new();
        for host in all {
            let seen =
                (state == HostState::Silent && host.seen > 0).then(|| format!("last seen {}", age(now - host.seen)));
            let about = seen.into_iter().chain((!host.why.is_empty()).then(|| host.why.clone()));
            let failures = host
                .failures
                .iter()
                .filter(|_| state == HostState::Failing)
                .map(ToString::to_string);
            for reason in about.chain(failures) {
                reasons.entry(reason).or_default().push(host);
            }
        }
        let mut reasons: Vec<(String, Vec<&HostView>)> = reasons.into_iter().collect();
        reasons.sort_by_key(|(_, hosts)| std::cmp::Reverse(hosts.len()));
        lines.extend(
            reasons
                .iter()
                .map(|(reason, hosts)| format!("       {}: {reason}", names(hosts))),
        );
    }
    let mut changes: BTreeMap<(i64, &Vec<PromiseNote>), Vec<&HostView>> = BTreeMap::new();
    for host in hosts {
        if let Some(LastChange { at, changes: notes }) = &host.last_change {
            // Hosts that follow the same push are seconds apart.
            changes.entry((-at / 60, notes)).or_default().push(host);
        }
    }
    if !changes.is_empty() {
        lines.push("last changes:".into());
    }
    for ((_, notes), hosts) in changes.iter().take(MAX_CHANGES) {
        let at = hosts
            .iter()
            .filter_map(|host| host.last_change.as_ref())
            .map(|last| last.at)
            .max();
        lines.push(format!("     {} {}:", age(now - at.unwrap_or_default()), names(hosts)));
        lines.extend(notes.iter().take(MAX_CHANGES).map(|note| format!("       {note}")));
        if notes.len() > MAX_CHANGES {
            lines.push(format!("       and {} more", notes.len() - MAX_CHANGES));
        }
    }
    lines
}
