//! A site with what the test knows of its past, and the steps that change both.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use crate::links::{self, LinkEvent};
use crate::site::{HOSTS, KILLED, Output, SnapshotSite, parse_files};
use crate::step::{Disturbance, Pace, Step};
use crate::tree::{Files, SERVICES, Tree};

/// The file that drifts, and its content then.
pub const DRIFT: (&str, &str) = ("/srv/shop/conf", "drift");

/// A host keeps the built releases of this many revisions.
const KEPT_REVISIONS: usize = 4;

/// One entry in the log of a host.
#[derive(Clone, Debug)]
pub struct Event {
    /// `call` for a start of the agent, or an action of the script `host/service`.
    pub action: String,
    /// The service, or the arguments of the agent.
    pub object: String,
    /// What it has read.
    pub files: Files,
}

impl Event {
    pub fn is_load(&self) -> bool {
        ["start", "restart", "reload"].contains(&self.action.as_str())
    }

    /// For the migration of a built release: the serial number of that release.
    pub fn migrated_to(&self) -> Option<usize> {
        if self.action != "migrate" {
            return None;
        }
        serial_of(self.files.get("version")?)
    }

    /// Whether the agent is started to apply its policy.
    pub fn is_run(&self) -> bool {
        let queries = [
            "--dry-run",
            "--health",
            "--activity",
            "--confirm",
            "--verify",
            "--pause",
            "--resume",
            "--drain",
            "--undrain",
        ];
        self.action == "call" && !self.object.split(' ').any(|word| queries.contains(&word))
    }
}

/// What the test knows about a host.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub is_absent: bool,
    pub is_paused: bool,
    pub is_held: bool,
    /// Its files or services were touched, and it has not run since.
    pub is_disturbed: bool,
    /// It has the drifted file.
    pub has_drift: bool,
    /// What that file had before.
    pub before_drift: String,
    /// A kill is set up, and has not happened yet.
    pub has_trap: bool,
    /// A kill has ended its last run, or the push that started it.
    pub was_interrupted: bool,
    /// It has joined with a bad revision, so some of its services may have no files of dsau.
    pub has_joined_badly: bool,
    /// The revision that the master wants it to have.
    pub target: u64,
    /// What each service has last loaded and each command has last built, by `load NAME` and `build NAME`.
    pub last_read: BTreeMap<String, Files>,
    /// The serial number of the latest built release that it has migrated to.
    pub migrated: Option<usize>,
    /// The built releases that it has had in its last revisions, the latest last.
    pub releases: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Past {
    /// The steps so far.
    pub count: usize,
    /// The working tree.
    pub tree: Tree,
    /// Every version that was written, each with the last good one before it.
    versions: Vec<(Tree, Tree)>,
    pub revisions: BTreeMap<u64, Tree>,
    pub hosts: [Host; 2],
    /// The last step was a push that succeeded on all hosts.
    pub is_settled: bool,
}

/// A host as its disk shows it.
#[derive(Clone, Debug, PartialEq)]
pub struct Observation {
    pub disk: Files,
    /// The services that run, with what they have loaded.
    pub loaded: BTreeMap<&'static str, Files>,
    pub drained: BTreeSet<&'static str>,
    pub is_wall_enabled: bool,
    /// The member that the first built release has put into the shared directory.
    pub has_shared_file: bool,
}

/// All that the laws need to judge one step.
pub struct Outcome {
    pub step: Step,
    pub past: Past,
    pub before: [Observation; 2],
    pub after: [Observation; 2],
    pub events: [Vec<Event>; 2],
    pub links: [Vec<(&'static str, LinkEvent)>; 2],
    pub output: Output,
    /// The line of `cfshow --fleet --json` for each host.
    pub overview: [Value; 2],
    pub addresses: [String; 2],
}

pub struct World {
    site: SnapshotSite,
    pub past: Past,
}

impl Host {
    pub fn is_away(&self) -> bool {
        self.is_absent || self.is_paused || self.is_held || self.has_trap
    }
}

impl Past {
    pub fn versions(&self) -> impl Iterator<Item = &Tree> {
        self.versions.iter().map(|(tree, _)| tree)
    }

    fn last_good(&self) -> Tree {
        let known = self.versions.iter().rfind(|(tree, _)| *tree == self.tree);
        known.unwrap().1.clone()
    }

    fn absent(&self) -> Vec<usize> {
        HOSTS.into_iter().filter(|host| self.hosts[*host].is_absent).collect()
    }
}

impl Outcome {
    /// Whether a host has applied its policy in this step.
    pub fn has_run(&self, host: usize) -> bool {
        self.events[host].iter().any(Event::is_run) && !self.past.hosts[host].is_paused
    }

    /// Whether the agent of this host, its build, or cfrun was killed.
    pub fn is_interrupted(&self, host: usize) -> bool {
        self.output.status == KILLED && self.step != Step::Run
            || self.events[host].iter().any(|event| event.action == "kill")
    }

    /// The lines of the output that have a text, and name a host.
    pub fn lines_about<'a>(&'a self, host: usize, text: &'a str) -> impl Iterator<Item = &'a str> {
        let names_host = move |line: &&str| line.contains(&self.addresses[host]) || line.contains("[11-12]");
        self.output
            .text
            .lines()
            .filter(move |line| line.contains(text))
            .filter(names_host)
    }
}

/// The number in a version such as `bad-build7`.
pub fn serial_of(version: &str) -> Option<usize> {
    version.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().ok()
}

pub fn parse_log(text: &str) -> Vec<Event> {
    text.split("== ")
        .skip(1)
        .map(|entry| {
            let mut lines = entry.lines();
            let (action, object) = lines.next().unwrap().split_once(' ').unwrap();
            Event {
                action: action.into(),
                object: object.into(),
                files: parse_files(lines),
            }
        })
        .collect()
}

impl World {
    /// A site whose hosts have not run yet. Its first step must be a push.
    pub fn new() -> World {
        let tree = Tree::initial();
        World {
            site: SnapshotSite::new(&tree),
            past: Past {
                count: 0,
                versions: vec![(tree.clone(), tree.clone())],
                tree,
                revisions: BTreeMap::new(),
                hosts: Default::default(),
                is_settled: false,
            },
        }
    }

    /// Keeps the machines under a name, and returns what belongs to them.
    pub fn save(&mut self, name: &str) -> Past {
        self.site.save(name, &self.past.absent());
        self.past.clone()
    }

    pub fn restore(&mut self, name: &str, past: &Past) {
        self.past = past.clone();
        self.site.restore(name, &past.absent());
    }

    pub fn take(&mut self, step: Step) -> Outcome {
        let past = self.past.clone();
        let before = HOSTS.map(|host| self.observe(host));
        self.past.count += 1;
        let [first, second] = HOSTS.map(|host| self.site.on_host(host, ""));
        let (output, links) = links::watch([&first, &second], || self.perform(step));

        let outcome = Outcome {
            step,
            past,
            before,
            after: HOSTS.map(|host| self.observe(host)),
            events: HOSTS.map(|host| parse_log(&self.site.take_log(host))),
            links,
            output,
            overview: self.overview(),
            addresses: HOSTS.map(|host| self.site.address(host)),
        };
        if HOSTS.into_iter().any(|host| outcome.is_interrupted(host)) {
            self.site.end_watchdogs();
        }
        self.remember(&outcome);
        outcome
    }

    fn perform(&mut self, step: Step) -> Output {
        let serial = self.past.count;
        match step {
            Step::Change { pace, kind, is_bad } => {
                let good = self.past.last_good();
                let mut tree = if is_bad { self.past.tree.clone() } else { good.clone() };
                tree.change(kind, is_bad, serial);
                self.push(tree, good, pace)
            }
            Step::Unrelated(pace) => {
                let mut tree = self.past.tree.clone();
                tree.change_unrelated(serial);
                self.push(tree, self.past.last_good(), pace)
            }
            Step::Rollback => self.roll_back(),
            Step::Run => self.on_each_host(|_| vec!["--no-splay"]),
            Step::Disturb(disturbance, host) => self.disturb(disturbance, host),
            Step::Return => self.bring_back(),
        }
    }

    fn push(&mut self, tree: Tree, earlier_good: Tree, pace: Pace) -> Output {
        self.site.write_tree(&tree);
        let output = match pace {
            // The administrator insists on a bad change that a rollout has stopped.
            Pace::Push if !tree.is_good() => self.site.on_master("cfrun", &["--exit-status", "--allow-stopped"]),
            Pace::Push => self.site.on_master("cfrun", &["--exit-status"]),
            Pace::Rollout => self.site.on_master("cfrun", &["--exit-status", "--batch", "1"]),
        };

        if let Some((_, rest)) = output.text.split_once("pushing revision ") {
            let number = rest.split(' ').next().unwrap().parse().unwrap();
            self.past.revisions.insert(number, tree.clone());
        }
        let good = if tree.is_good() { tree.clone() } else { earlier_good };
        self.past.versions.push((tree.clone(), good));
        self.past.tree = tree;
        output
    }

    fn roll_back(&mut self) -> Output {
        // The site has no revision of its own before the first push.
        let (first, first_tree) = self.past.revisions.first_key_value().unwrap();
        if self.past.hosts.iter().all(|host| host.target == *first) && *first_tree == self.past.tree {
            return Output::default();
        }

        let output = self.site.on_master("cfrun", &["--exit-status", "--rollback"]);
        let restored = self.past.versions().find(|tree| self.site.has_tree(tree)).cloned();
        self.past.tree = restored.unwrap_or_else(|| panic!("the working tree is no earlier version:\n{}", output.text));
        output
    }

    /// Runs the agent on the hosts that are there, once for each option.
    fn on_each_host(&self, options: impl Fn(&Host) -> Vec<&'static str>) -> Output {
        let mut all = Output::default();
        for host in HOSTS.into_iter().filter(|host| !self.past.hosts[*host].is_absent) {
            for option in options(&self.past.hosts[host]) {
                let output = self.site.cfagent(host, &[option]);
                all.status = all.status.max(output.status);
                all.text += &output.text;
            }
        }
        all
    }

    fn disturb(&mut self, disturbance: Disturbance, host: usize) -> Output {
        let known = &mut self.past.hosts[host];
        match disturbance {
            Disturbance::Drift => {
                known.is_disturbed = true;
                let path = self.site.on_host(host, DRIFT.0);
                // A host that has joined with a bad revision may lack the file.
                if let Ok(text) = fs::read_to_string(&path)
                    && !known.has_drift
                {
                    known.before_drift = text.trim_end().into();
                    fs::write(path, format!("{}\n", DRIFT.1)).unwrap();
                }
                Output::default()
            }
            Disturbance::Join => {
                *known = Host {
                    target: known.target,
                    has_joined_badly: !self.past.revisions[&known.target].is_good(),
                    ..Host::default()
                };
                self.site.reinstall(host);
                self.site.cfagent(host, &["--no-splay"])
            }
            Disturbance::Missed => unreachable!("it is taken in its parts"),
            Disturbance::KillInLoad => self.set_trap(host, "load", "agent"),
            Disturbance::KillInBuild => self.set_trap(host, "build", "agent"),
            Disturbance::KillOfCfrun => self.set_trap(host, "load", "cfrun"),
            Disturbance::SlowBuild => self.set_trap(host, "slow", "cfrun"),
            Disturbance::FailedBuild => self.set_trap(host, "fail", "build"),
            Disturbance::Stop => {
                known.is_disturbed = true;
                self.site.stop_service(host, "shop")
            }
            Disturbance::Drain => {
                known.is_held = true;
                self.site.cfagent(host, &["--drain"])
            }
            Disturbance::Pause => {
                known.is_paused = true;
                self.site.cfagent(host, &["--pause", "maintenance"])
            }
            Disturbance::Absence => {
                known.is_absent = true;
                self.site.stop(host);
                Output::default()
            }
        }
    }

    fn set_trap(&mut self, host: usize, action: &str, program: &str) -> Output {
        self.past.hosts[host].has_trap = true;
        self.site.set_trap(host, action, program);
        Output::default()
    }

    fn bring_back(&mut self) -> Output {
        for host in HOSTS {
            self.site.remove_traps(host);
            self.past.hosts[host].has_trap = false;
            self.site.start(host);
            self.past.hosts[host].is_absent = false;
        }

        let output = self.on_each_host(|host| {
            let mut options = Vec::new();
            if host.is_paused {
                options.push("--resume");
            }
            if host.is_held {
                options.push("--undrain");
            }
            options
        });
        for host in &mut self.past.hosts {
            host.is_paused = false;
            host.is_held = false;
        }
        output
    }

    fn observe(&self, host: usize) -> Observation {
        let running = |service| Some((service, self.site.loaded(host, service)?));
        Observation {
            disk: self.site.disk(host),
            loaded: SERVICES.into_iter().filter_map(running).collect(),
            drained: SERVICES
                .into_iter()
                .filter(|service| self.site.is_drained(host, service))
                .collect(),
            is_wall_enabled: self.site.is_enabled(host, "wall"),
            has_shared_file: self.site.on_host(host, "/opt/crm.shared/uploads/first").exists(),
        }
    }

    fn overview(&self) -> [Value; 2] {
        let output = self.site.on_master("cfshow", &["--fleet", "--json"]);
        let lines = Vec::<Value>::from_iter(output.text.lines().filter_map(|line| serde_json::from_str(line).ok()));
        HOSTS.map(|host| {
            let line = lines.iter().find(|line| line["host"] == *self.site.address(host));
            line.unwrap_or_else(|| panic!("a host is missing:\n{}", output.text))
                .clone()
        })
    }

    fn remember(&mut self, outcome: &Outcome) {
        for host in HOSTS {
            let known = &mut self.past.hosts[host];
            if outcome.is_interrupted(host) {
                known.is_disturbed = true;
                known.was_interrupted = true;
            } else if outcome.has_run(host) {
                known.is_disturbed = false;
                known.was_interrupted = false;
            }
            known.has_drift = outcome.after[host].disk.values().any(|text| text == DRIFT.1);
            let target = outcome.overview[host]["target"].as_u64().unwrap();
            if outcome.has_run(host) && outcome.step.pace().is_some() {
                known
                    .releases
                    .extend(outcome.after[host].disk.get("/opt/crm/version").cloned());
                known
                    .releases
                    .drain(..known.releases.len().saturating_sub(KEPT_REVISIONS));
            }
            known.target = target;

            for event in &outcome.events[host] {
                known.migrated = known.migrated.max(event.migrated_to());
                if let Some(key) = reader_of(event) {
                    known.last_read.insert(key, event.files.clone());
                }
            }
        }

        let is_everywhere = HOSTS.into_iter().all(|host| outcome.has_run(host));
        self.past.is_settled = outcome.step.pace().is_some() && outcome.output.status == 0 && is_everywhere;
    }
}

/// The key of [`Host::last_read`] for a load or a build.
pub fn reader_of(event: &Event) -> Option<String> {
    if event.is_load() {
        Some(format!("load {}", event.object))
    } else if event.action == "build" {
        Some(format!("build {}", event.object))
    } else {
        None
    }
}
