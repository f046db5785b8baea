//! `--fleet`: all hosts of this master with their state, as text, JSON, OpenMetrics text or an HTML page.

mod alert;
mod facts;
mod json;
mod lines;
mod logs;
mod site;
mod viewer;

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use crate::tools::cf::host_list::folded;
use crate::tools::cf::role;
use crate::tools::fan::master::{self, export};
use crate::tools::fan::targets::policy_groups;
pub use alert::check_for_alerts;
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_master::fleet::{self, Archive, HostView, Overview};
use dsau_master::{Master, NotMaster, attempts};
use dsau_transfer::fsx::{Dir, FileAttributes, write_whole};

#[derive(clap::Args)]
pub struct FleetOptions {
    /// On a master: show the state of all hosts, their failures and latest changes
    #[arg(long)]
    pub fleet: bool,
    /// With --fleet: list system, kernel, uptime, needed reboot and pending updates of each host
    #[arg(long, requires = "fleet", conflicts_with_all = ["alert", "forget", "export"])]
    facts: bool,
    /// With --fleet: write an HTML page to this file
    #[arg(long, value_name = "FILE", requires = "fleet")]
    page: Option<PathBuf>,
    /// With --fleet: write OpenMetrics text to this file; '-' is standard output
    #[arg(long, value_name = "FILE", requires = "fleet")]
    metrics: Option<PathBuf>,
    /// With --fleet: exit with status 1 unless all hosts shown are in sync
    #[arg(long, requires = "fleet")]
    exit_status: bool,
    /// With --fleet: send an alert if hosts, their logs, the cluster or the master have new problems, or have recovered
    #[arg(long, requires = "fleet", conflicts_with_all = ["page", "metrics", "exit_status", "host", "regex", "json"])]
    alert: bool,
    /// With --fleet: remove the reports and the history of a retired host
    #[arg(long, value_name = "HOST", requires = "fleet", conflicts_with_all = ["page", "metrics", "alert", "host"])]
    forget: Option<String>,
    /// With --fleet: print the whole overview for the cfshow of a user without root
    #[arg(long, requires = "fleet", conflicts_with_all = ["page", "metrics", "alert", "forget", "host"])]
    export: bool,
    /// With --fleet: ask this master over ssh [default: $DSAU_MASTER]
    #[arg(long, value_name = "[USER@]HOST", requires = "fleet", conflicts_with_all = ["alert", "forget", "export"])]
    master: Option<String>,
    /// With --fleet: show the recent runs, changes and failures of this host
    #[arg(value_name = "HOST", requires = "fleet")]
    host: Option<String>,
}

/// Answers `--fleet`.
pub fn show(options: &FleetOptions, regex: Option<&regex::Regex>, as_json: bool) -> Result<Exit, Fail> {
    let paths = Paths::from_env();
    if options.alert {
        return alert::now(&paths);
    }
    if let Some(host) = &options.forget {
        return forget(&role::master(&paths)?, host);
    }

    let mut overview = match master::chosen(options.master.as_deref())? {
        Some(master) if !options.export => export::overview(&master)?,
        _ => overview(&paths, options.export)?,
    };
    if options.export {
        let json = export::encode(&overview, &policy_groups(&paths), &dsau_wizard::recorded_logins(&paths))
            .map_err(|error| Fail::new(Exit::Internal, "cannot encode the overview").because(error))?;
        return Out::stdout().line(json).map(|()| Exit::Done).map_err(cannot_write);
    }
    if let Some(regex) = regex {
        overview.retain(|name| regex.is_match(name));
    }
    if let Some(name) = &options.host {
        let host = find_host(&overview.hosts, name)?.clone();
        overview.retain(|name| name == host.name);
        overview.hosts = vec![host];
    }

    // First write the files of `--page` and `--metrics`.
    let page = options.page.as_deref();
    let metrics = options.metrics.as_deref();
    if let Some(file) = page {
        let page = fleet::page(&overview, folded)
            .map_err(|error| Fail::new(Exit::Internal, "cannot render the page").because(error))?;
        write_file(file, &page)?;
    }

    let hosts = &overview.hosts;
    if let Some(file) = metrics.filter(|file| *file != Path::new("-")) {
        write_file(file, &fleet::openmetrics(&overview))?;
    }

    // Then choose the lines for standard output. There are none if only files were asked for, or if `--facts` prints its own table.
    let lines = if metrics == Some(Path::new("-")) {
        fleet::openmetrics(&overview).lines().map(String::from).collect()
    } else if as_json {
        let with_runs = options.host.is_some();
        hosts
            .iter()
            .map(|host| json::line(host, &overview, with_runs))
            .collect()
    } else if page.is_some() || metrics.is_some() {
        Vec::new()
    } else if options.facts {
        facts::table(&overview)
            .print(&mut Out::stdout())
            .map_err(cannot_write)?;
        // Standard output has only the table, for scripts.
        for line in facts::reasons(&overview) {
            stderr_line(&format!("cfshow: {}", dsau_base::log::clean(&line)));
        }
        Vec::new()
    } else {
        for note in &overview.notes {
            stderr_line(&format!("cfshow: {note}"));
        }
        match (&options.host, hosts.as_slice()) {
            (Some(_), [host]) => lines::history(host, &overview),
            _ => lines::summary(&overview),
        }
    };

    let mut out = Out::stdout();
    for line in lines {
        out.line(harmless(line.as_bytes())).map_err(cannot_write)?;
    }
    Ok(if options.exit_status && !overview.is_ok() {
        Exit::Failed
    } else {
        Exit::Done
    })
}

fn cannot_write(error: std::io::Error) -> Fail {
    Fail::new(Exit::Failed, "cannot write").because(error)
}

/// Reads the overview directly, or through sudo if this user may not read the records. `--export` is what sudo runs, so it never
/// uses sudo itself.
fn overview(paths: &Paths, is_export: bool) -> Result<Overview, Fail> {
    let is_denied = |master: &Master| !viewer::can_read(master);
    match Master::find(paths) {
        Err(NotMaster::NoAccess) if !is_export => viewer::overview(paths),
        Ok(master) if !is_export && is_denied(&master) => viewer::overview(paths),
        Ok(master) => site::overview(&master),
        Err(role) => Err(role::refusal(paths, role)),
    }
}

/// The host that a full name, a short name or an address means.
fn find_host<'a>(hosts: &'a [HostView], name: &str) -> Result<&'a HostView, Fail> {
    if let Some(host) = hosts.iter().find(|host| same_host(&host.name, name)) {
        return Ok(host);
    }

    let is_meant =
        |host: &&HostView| HostName::new(name).can_mean(&host.name) || (!name.is_empty() && host.address == name);
    match hosts.iter().filter(is_meant).collect::<Vec<_>>().as_slice() {
        [host] => Ok(host),
        [] => Err(Fail::new(Exit::Failed, format!("unknown host '{name}'")).hint("'cfshow --fleet' lists all hosts")),
        several => {
            let names: Vec<&str> = several.iter().map(|host| host.name.as_str()).collect();
            Err(Fail::usage(format!("host name '{name}' is ambiguous"))
                .hint(format!("use one of {}", names.join(", "))))
        }
    }
}

/// `--forget`: removes the reports of a host and the record of the attempts to call it. Fails if it has no reports.
fn forget(master: &Master, name: &str) -> Result<Exit, Fail> {
    let cannot = |error| Fail::new(Exit::Failed, format!("cannot remove the reports of {name}")).because(error);
    let mut count = 0;
    for dir in [&master.paths().state(), master.records()] {
        count += Archive::below(dir).retire(name).map_err(cannot)?;
    }
    attempts::forget(master.records(), name).map_err(cannot)?;
    if count == 0 {
        return Err(Fail::new(Exit::Failed, format!("no reports from host '{name}'")));
    }
    Ok(Exit::Done)
}

/// Replaces a file, so that a reader never sees half of it. Everybody may read it, as a web server must.
fn write_file(file: &Path, text: &str) -> Result<(), Fail> {
    let dir = match file.parent() {
        Some(dir) if dir != Path::new("") => dir,
        _ => Path::new("."),
    };
    let attributes = FileAttributes {
        mode: 0o644,
        ..FileAttributes::default()
    };
    let written = match file.file_name() {
        Some(name) => Dir::open(dir)
            .and_then(|dir| write_whole(&dir, name.as_bytes().as_bstr(), text.as_bytes(), &attributes, None)),
        None => Err(std::io::ErrorKind::IsADirectory.into()),
    };
    written
        .map(drop)
        .map_err(|error| Fail::new(Exit::Failed, format!("cannot write {}", file.display())).because(error))
}
