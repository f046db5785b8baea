//! `cmviewcl`: the state of the cluster.

use std::io::Write;

use clap::Args;

use super::Site;
use super::view::View;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::clock;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_cluster::history::{Event, History, PlannedHalts, Recorder};
use dsau_cluster::node::fetch_history;
use dsau_cluster::status::{self, DegradationKind, Selection, Summary, history};

pub static TOOL: Tool = Tool {
    name: "cmviewcl",
    about: "Show the state of the cluster, its nodes and packages",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The cluster; this node must be in it
    #[arg(short, value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Only this node and its packages
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// Only this package
    #[arg(short = 'p', value_name = "PACKAGE")]
    packages: Vec<String>,
    /// Only the cluster, its nodes or its packages
    #[arg(short, value_name = "LEVEL")]
    level: Option<Level>,
    /// A table, or all details with one attribute a line, for scripts
    #[arg(short, value_name = "FORMAT", default_value = "table")]
    format: Format,
    /// Only the nodes of this site
    #[arg(short = 'S', value_name = "SITE", conflicts_with = "nodes")]
    sites: Vec<String>,
    /// Only the configuration; no node is asked for its state
    #[arg(short, value_name = "config", value_parser = ["config"], hide_possible_values = true)]
    #[arg(conflicts_with_all = ["history", "json", "metrics"])]
    source: Option<String>,
    /// Also show networks, services, policies and switching; with --history, commands and each halt
    #[arg(short)]
    verbose: bool,
    /// Show what has happened to packages and nodes, and why
    #[arg(long, conflicts_with_all = ["format", "level", "metrics"])]
    history: bool,
    /// Print the state and the latest events as JSON; with --history, all events
    #[arg(long, conflicts_with_all = ["format", "metrics"])]
    json: bool,
    /// Print the state and the events as metrics for Prometheus
    #[arg(long, conflicts_with = "format")]
    metrics: bool,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Level {
    Cluster,
    Node,
    Package,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Format {
    Table,
    Line,
}

/// How many events `--json` has without `--history`.
const LATEST_EVENTS: usize = 100;

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    let site = Site::open(options.cluster.as_ref())?;
    let selection = selection(&site, &options)?;
    let events = if options.history || options.json || options.metrics {
        events(&site)?
    } else {
        Vec::new()
    };
    let events = history::entries(&events, &selection, options.verbose);
    let text = match (options.history, options.json) {
        (true, true) => format!("{:#}\n", serde_json::json!({"events": status::events_json(&events)})),
        (true, false) => history::table(&events, &jiff::tz::TimeZone::system()),
        (false, _) => state(&site, &options, &selection, &events)?,
    };
    let _ = Out::stdout().write_all(text.as_bytes());
    Ok(Exit::Done)
}

fn selection(site: &Site, options: &Options) -> Result<Selection, Fail> {
    let mut nodes = options.nodes.clone();
    nodes.iter().try_for_each(|node| site.check_node(node))?;
    site.packages(&options.packages)?;
    for name in &options.sites {
        let members = site
            .cluster
            .nodes
            .iter()
            .filter(|node| node.site.as_deref() == Some(name));
        let before = nodes.len();
        nodes.extend(members.map(|node| node.name.to_string()));
        if nodes.len() == before {
            return Err(Fail::new(Exit::Failed, format!("no nodes in site {name}")));
        }
    }

    Ok(Selection {
        nodes,
        packages: options.packages.clone(),
        cluster_only: options.level == Some(Level::Cluster),
        without_packages: options.level == Some(Level::Node),
        packages_only: options.level == Some(Level::Package),
    })
}

/// The history, with the latest events of the other nodes.
pub(super) fn events(site: &Site) -> Result<Vec<Event>, Fail> {
    let configuration = Configuration {
        cluster: site.cluster.clone(),
        packages: Vec::new(),
    };
    let recorder = Recorder::new(&site.paths, &configuration, &site.here);

    // While the cluster runs here, the nodes publish their events through the cluster. A node is then asked directly only if its
    // published events cannot be read. If the cluster does not run here, all nodes are asked.
    match Engine::new(&LocalRunner).state() {
        Ok(_) => {
            let unreadable = recorder.synchronize(fetch_history);
            fetch_history(&recorder, &unreadable.iter().map(String::as_str).collect::<Vec<_>>());
            for node in unreadable {
                super::warner(&TOOL)(&format!(
                    "cannot read the events that {node} publishes: causes may be unknown"
                ));
                stderr_line("  hint: check that all nodes have the same versions of dsau and Pacemaker");
            }
        }
        Err(_) => fetch_history(&recorder, &site.node_names()),
    }

    let events = History::new(&site.paths).read();
    events
        .map(|events| events.into_iter().map(Event::restored).collect())
        .map_err(|error| Fail::new(Exit::Failed, "cannot read the history").because(error))
}

/// The current state of the cluster as text, in the format that the options select.
fn state(site: &Site, options: &Options, selection: &Selection, events: &[&Event]) -> Result<String, Fail> {
    let lines = options.format == Format::Line;
    let detailed = lines || options.verbose || options.json || options.metrics;
    let began = clock::milliseconds().unsigned_abs();
    let View {
        status,
        details,
        troubles,
        ..
    } = match options.source {
        // `-s config`
        Some(_) => View::of_configuration(site),
        None => View::of(site, detailed)?,
    };

    if options.json {
        let latest = &events[events.len().saturating_sub(LATEST_EVENTS)..];
        // The history is read again, because a command may have begun a planned halt while the nodes were asked.
        let halts = PlannedHalts::at(&self::events(site)?, began);
        return Ok(format!(
            "{:#}\n",
            status::json(&status, selection, &details, &troubles, latest, &halts)
        ));
    }

    if options.metrics {
        return Ok(status::metrics(&status, selection, &details, &troubles, events));
    }
    if options.source.is_none() {
        print_reasons(&Summary::of(&status, &details, &troubles), options.format);
    }
    // With the name of the program before it, this would stop `cexec --reboot` in the middle of the upgrade.
    if let Some(mixed) = &details.mixed {
        stderr_line(&format!("note: {mixed}"));
        stderr_line(&format!("  hint: {}", mixed.hint()));
    }

    Ok(if lines {
        status::lines(&status, selection, &details, &troubles)
    } else {
        status::table(&status, selection, detailed.then_some(&details))
    })
}

/// Prints why the cluster is degraded. That goes to standard error, because scripts read the table.
fn print_reasons(summary: &Summary, format: Format) {
    for reason in summary.reasons() {
        // `cexec --reboot` reads the line format, and waits as long as any message begins with `cmviewcl:`. It judges the states of nodes
        // and packages by itself, so in that format only a trouble gets this prefix.
        let label = match (reason.kind, format) {
            (DegradationKind::Trouble, _) | (DegradationKind::State, Format::Table) => "cmviewcl: warning",
            (DegradationKind::State, Format::Line) => "warning",
            (DegradationKind::Configured, Format::Line) => "note",
            (DegradationKind::Configured, Format::Table) => continue,
        };
        stderr_line(&format!("{label}: {}", reason.what));
        stderr_line(&format!("  hint: {}", reason.hint));
    }
}
