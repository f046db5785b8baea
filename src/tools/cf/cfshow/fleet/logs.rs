//! Asks the log server which logs arrive, for the overview. The log server is this master, or the node of its cluster that runs the
//! package `clog`. Its daemon `clogd` is the *collector*.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bstr::ByteSlice;

use dsau_base::diag::plain;
use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::Paths;
use dsau_base::sys::time_limit::DetachedCall;
use dsau_cluster::applied::Applied;
use dsau_cluster::history::PlannedHalts;
use dsau_fanout::fan::reboot;
use dsau_fanout::fan::{self, HostOutput, Input, Job, Options};
use dsau_logs::query::check::{HostSummary, ServerProblem, settled_statuses};
use dsau_logs::query::{self, Filter};
use dsau_logs::record::{self, Record};
use dsau_logs::settings::Settings;
use dsau_logs::store::Store;
use dsau_master::Master;
use dsau_master::fleet::{Collection, HostLogs, HostRole, HostView};
use dsau_master::names::Namesakes;
use dsau_wizard::{LogCoverage, is_clog_enabled, log_coverage, log_store};

/// Limits the wait for a file system or a node that hangs.
const TIMEOUT: Duration = Duration::from_secs(15);
const REMOTE_TIMEOUT: Duration = Duration::from_secs(12);
const MAX_OUTPUT: usize = 64 << 20;

#[derive(Default)]
struct Answer {
    hosts: Vec<HostSummary>,
    /// Empty if the collector is on another node.
    coverage: LogCoverage,
    is_space_low: bool,
    /// The hosts that are not collected, and that `cexec --reboot` has rebooted within [`PlannedHalts::GRACE`]. Empty if the
    /// collector is on another node.
    rebooting: HashSet<String>,
}

/// What the collector, `clogd` on the log server, has said about its hosts.
pub(super) struct Collector {
    /// The site has enabled the collection of logs, so every host should be collected.
    is_required: bool,
    answer: Result<Answer, String>,
}

impl Collector {
    /// `None`: the site has no log server that the master knows of.
    pub fn ask(master: &Master) -> Option<Collector> {
        let paths = master.paths().clone();
        let is_required = is_clog_enabled(master.paths());
        let applied = Applied::read(&paths.at("/etc/cmcluster/cmclconfig")).ok().flatten();
        let is_package = applied.is_some_and(|applied| applied.packages.contains_key("clog"));

        // Invalid settings count as those of a server, so that reading the store below reports their error.
        let is_server = Settings::load(&paths).map_or(true, |settings| settings.server);
        // A master that is a cluster package may have the log store with it.
        let is_beside_master = master.is_package() && log_store(&paths).is_some();
        if !is_required && !is_package && !is_server && !is_beside_master {
            return None;
        }

        // Read the local store. If there is none because the package `clog` runs on another node, ask the members of the cluster.
        let ask = move || match read_store(&paths) {
            Err(dsau_logs::Error::NoStore(_)) if is_package => ask_members(&paths),
            answer => answer.map_err(|error| plain(&error.to_string())),
        };
        let answer = DetachedCall::start("logs", ask)
            .and_then(|call| call.wait(TIMEOUT))
            .unwrap_or_else(|| Err("the log directory does not respond".into()));
        Some(Collector { is_required, answer })
    }

    pub fn notes(&self) -> Option<String> {
        let is_low = self.answer.as_ref().is_ok_and(|answer| answer.is_space_low);
        is_low.then(|| ServerProblem::DiskLow.to_string())
    }

    /// The state of the logs of each host. Every listed host of the site should be collected, unless it was left out on purpose.
    pub fn collection(self, site: &[HostView], halts: &PlannedHalts) -> Collection {
        // Prepare `missing`, the state of a host about which the collector says nothing. If the collector itself has failed, that is a
        // fault. If it works and does not list the host, that is a fault only where collection is required.
        let fault = if self.answer.is_err() {
            Some("collector")
        } else {
            self.is_required.then_some("unlisted")
        };
        let (answer, cause) = match self.answer {
            Ok(answer) => (answer, "not in the host list of clogd; see 'clog_wizard --add'".into()),
            Err(cause) => (Answer::default(), cause),
        };
        let missing = HostLogs {
            collected: false,
            problems: vec![cause],
            faults: Vec::from_iter(fault.map(String::from)),
            is_planned: false,
        };

        // Match each host of the site with a host of the collector.
        let host_logs = |summary: &HostSummary| logs_of(summary, answer.rebooting.contains(&summary.host));
        let namesakes = Namesakes::among(site.iter().map(|host| &host.name));
        let mut hosts = BTreeMap::new();
        let mut matched = HashSet::new();
        for host in site {
            // `coverage` records under which name the collector lists a host of the site, or why it does not. A host of which it
            // knows nothing is matched by its address or name.
            let absent = answer.coverage.missing.iter().find(|absent| absent.name == host.name);
            let is_same_host = |summary: &&HostSummary| match answer.coverage.listed.get(&host.name) {
                Some(name) => summary.host == *name,
                None => {
                    absent.is_none() && (summary.host == host.address || namesakes.means(&summary.host, &host.name))
                }
            };
            if let Some(summary) = answer.hosts.iter().find(is_same_host) {
                matched.insert(&summary.host);
                hosts.insert(host.name.clone(), host_logs(summary));
            } else if let Some(absent) = absent {
                let problems = vec![absent.reason.clone()];
                if !absent.is_excluded {
                    hosts.insert(
                        host.name.clone(),
                        HostLogs {
                            problems,
                            ..missing.clone()
                        },
                    );
                }
            } else if host.role != HostRole::Unlisted {
                hosts.insert(host.name.clone(), missing.clone());
            }
        }

        // Add the hosts that only the collector knows.
        for other in answer.hosts.iter().filter(|summary| !matched.contains(&summary.host)) {
            hosts.entry(other.host.clone()).or_insert_with(|| host_logs(other));
        }

        // A gap is planned while the collector or the host is halted for maintenance.
        let is_collector_away = ["csync", "clog"].iter().any(|name| halts.packages.contains(*name));
        for (name, logs) in hosts.iter_mut().filter(|(_, logs)| !logs.collected) {
            logs.is_planned |= is_collector_away || halts.nodes.iter().any(|node| HostName::new(name).is_alike(node));
        }

        let is_required = self.is_required;
        Collection { is_required, hosts }
    }
}

fn logs_of(summary: &HostSummary, is_planned: bool) -> HostLogs {
    HostLogs {
        collected: summary.collected,
        faults: summary.faults.clone(),
        problems: summary.problems.clone(),
        is_planned,
    }
}

fn read_store(paths: &Paths) -> Result<Answer, dsau_logs::Error> {
    let store = Store::open(Settings::load(paths)?.dir(paths))?;
    let hosts = settled_statuses(&store, &|_| true)?;
    let space = store.space()?;
    let hosts: Vec<HostSummary> = hosts.iter().map(|host| host.summary()).collect();
    Ok(Answer {
        rebooting: rebooting(&store, &hosts),
        hosts,
        coverage: log_coverage(paths),
        is_space_low: space.is_low() && !space.is_full(),
    })
}

/// The hosts that are not collected because `cexec --reboot` has just rebooted them. `cexec` may run on any machine, so the master
/// learns of a reboot from the announcement in the host's own log. If that log cannot be read, the host does not count as rebooting.
fn rebooting(store: &Store, hosts: &[HostSummary]) -> HashSet<String> {
    let stopped: HashSet<&String> = hosts
        .iter()
        .filter(|host| !host.collected)
        .map(|host| &host.host)
        .collect();
    if stopped.is_empty() {
        return HashSet::new();
    }

    let mut logs = query::logs(store).unwrap_or_default();
    logs.retain(|log| stopped.contains(&log.name));
    let now = jiff::Timestamp::now();
    let filter = Filter {
        since: now.checked_sub(PlannedHalts::GRACE).ok().map(record::stamp),
        until: now.checked_add(PlannedHalts::GRACE).ok().map(record::stamp),
        programs: vec!["dsau".into()],
        ..Filter::default()
    };

    let mut rebooting = HashSet::new();
    // The callback returns `true` to continue the search.
    query::search(&logs, &filter, false, &mut |host, line| {
        if Record::parse(line).is_some_and(|record| record.message == reboot::ANNOUNCEMENT.as_bytes()) {
            rebooting.insert(host.to_string());
        }
        true
    });
    rebooting
}

/// Runs `clog --check` on all other members of the cluster, and takes the first answer that lists hosts. Only the member that runs the
/// package `clog` has the log directory, and can list any.
fn ask_members(paths: &Paths) -> Result<Answer, String> {
    let cluster = dsau_cluster::here(paths).map_err(|error| error.to_string())?;
    let ssh = Arc::new(dsau_cluster::node::root_ssh());
    let command = ["/opt/dsau/bin/clog --check --json".into()].into();
    let jobs: Vec<_> = cluster
        .members()
        .iter()
        .filter(|name| !HostName::new(name).has_own_label())
        .flat_map(|name| Host::named(name))
        .map(|host| Job::over(&ssh, host, &command, Input::Nothing))
        .collect();
    let options = Options {
        command_timeout: Some(REMOTE_TIMEOUT),
        ..Options::windowed(jobs.len().max(1))
    };
    let outputs =
        fan::collect(&jobs, &options, None, MAX_OUTPUT).map_err(|error| format!("cannot run ssh: {error}"))?;
    let answer = |output: &HostOutput| Answer {
        hosts: output.out.lines().flat_map(serde_json::from_slice).collect(),
        coverage: LogCoverage::default(),
        rebooting: HashSet::new(),
        is_space_low: output.err.contains_str(ServerProblem::DiskLow.to_string()),
    };
    outputs
        .iter()
        .map(answer)
        .find(|answer| !answer.hosts.is_empty())
        .ok_or_else(|| "the package clog is down, or its node does not respond".into())
}
