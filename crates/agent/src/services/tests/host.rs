//! A host in memory, which carries out the actions of the machine for several fake services. Its agent can be killed after any
//! action. It holds no rejected change: it makes the change again, and recognizes it by its result.

use std::collections::{BTreeMap, BTreeSet};

use super::fake::{Fake, spec};
use crate::services::decisions::machine::{
    self, Action, Assessment, Event, Facts, Rejected, Report, Reverted, State, Turn, Write,
};
use crate::services::{ConfigChange, Failure, Member, Spec, activate, run_round};

pub type Contents = BTreeMap<&'static str, String>;

/// The files of each service. The first two do not start if their files have different numbers.
pub const WATCHED: [&[&str]; 3] = [&["a", "shared"], &["b", "shared"], &["c", "c.service"]];

#[derive(Clone, Debug, Default)]
pub struct Rejection {
    files: Contents,
    /// The watched files after the revert.
    baseline: Option<String>,
    is_doubtful: bool,
    is_retried: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    pub daemon: Fake,
    /// The oldest version of each changed file.
    pub journal: Contents,
    pub owed: Option<ConfigChange>,
    pub rejection: Option<Rejection>,
    /// Lost with the agent.
    run: Memory,
}

#[derive(Clone, Debug, Default)]
struct Memory {
    state: State,
    is_touched: bool,
    interrupted: Option<ConfigChange>,
    is_holding: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Host {
    pub golden: Contents,
    pub disk: Contents,
    pub services: [Service; 3],
    /// The first service is healthy only while the last one has loaded the same number.
    pub has_dependency: bool,
    /// Records cannot be written, and journals cannot be cleared.
    pub is_disk_full: bool,
    /// The actions that are left until the agent is killed.
    budget: usize,
    pub reports: Vec<(usize, Report)>,
}

fn change_of(files: &Contents) -> Option<ConfigChange> {
    let kind = |name: &&str| {
        if name.ends_with(".service") {
            ConfigChange::Unit
        } else {
            ConfigChange::Files
        }
    };
    files.keys().map(kind).max()
}

fn number(text: &str) -> Option<char> {
    text.chars().find(char::is_ascii_digit)
}

pub fn config(index: usize, files: &Contents) -> String {
    let texts: Vec<_> = WATCHED[index].iter().map(|name| files[name].as_str()).collect();
    let numbers: BTreeSet<_> = texts.iter().filter_map(|text| number(text)).collect();
    texts.join(" ") + if index < 2 && numbers.len() > 1 { " fatal" } else { "" }
}

impl Host {
    pub fn new() -> Host {
        let disk = Contents::from_iter(WATCHED.concat().into_iter().map(|name| (name, "1".into())));
        let service = |index| Service {
            daemon: Fake::running(&config(index, &disk)),
            ..Service::default()
        };
        Host {
            services: std::array::from_fn(service),
            golden: disk.clone(),
            disk,
            ..Host::default()
        }
    }

    pub fn edit(&mut self, edits: &[(&'static str, &str)]) {
        self.golden
            .extend(edits.iter().map(|(name, text)| (*name, text.to_string())));
    }

    /// Each daemon starts with whatever is on the disk.
    pub fn reboot(&mut self) {
        for (index, service) in self.services.iter_mut().enumerate() {
            service.daemon.loaded = Some(config(index, &self.disk)).filter(|config| !config.contains("fatal"));
        }
    }

    pub fn run(&mut self) {
        assert!(self.run_for(10_000), "the run does not end");
    }

    /// False if the agent was killed.
    pub fn run_for(&mut self, actions: usize) -> bool {
        self.install(actions);
        let mut due = vec![0, 1, 2];
        while !due.is_empty() && self.budget > 0 {
            let members: Vec<_> = due
                .iter()
                .map(|&index| {
                    let Service {
                        journal, owed, daemon, ..
                    } = &self.services[index];
                    Member {
                        place: (index, 0),
                        has_work: !journal.is_empty() || owed.is_some() || daemon.loaded.is_none(),
                    }
                })
                .collect();
            run_round(&members, |at, turn| self.take_turn(due[at], turn));
            due = (0..3).filter(|&index| self.services[index].run.is_touched).collect();
        }

        // `commit` makes this one step; tests/cli/cfagent/services/kills.rs interrupts the real one.
        let is_alive = self.spend();
        if is_alive {
            self.budget = usize::MAX;
            (0..3).for_each(|index| self.feed(index, Event::Commit));
        }
        is_alive
    }

    /// Begins a run, and copies the golden files.
    pub fn install(&mut self, budget: usize) {
        (self.budget, self.reports) = (budget, Vec::new());
        for (index, service) in self.services.iter_mut().enumerate() {
            let baseline = service
                .rejection
                .as_ref()
                .and_then(|rejection| rejection.baseline.clone());
            service.daemon.calls.clear();
            service.run = Memory {
                interrupted: change_of(&service.journal),
                is_holding: baseline == Some(config(index, &self.disk)),
                ..Memory::default()
            };
        }

        for (name, text) in self.golden.clone() {
            self.put(name, text, None);
        }
    }

    pub fn take_turn(&mut self, index: usize, turn: Turn) -> Option<Failure> {
        self.feed(
            index,
            Event::Turn {
                turn,
                is_touched: self.services[index].run.is_touched,
            },
        );
        let run = &mut self.services[index].run;
        if let State::Postponed(_, failure) = &run.state {
            return Some(failure.clone());
        }
        run.is_touched &= turn == Turn::Revive;
        None
    }

    pub fn feed(&mut self, index: usize, event: Event) {
        let state = std::mem::take(&mut self.services[index].run.state);
        self.services[index].run.state = machine::drive(state, event, |action| {
            self.spend().then(|| self.perform(index, action))?
        });
    }

    fn spend(&mut self) -> bool {
        let is_alive = self.budget > 0;
        self.budget -= usize::from(is_alive);
        is_alive
    }

    /// Every journal records the change, except the one that is being reverted.
    fn put(&mut self, name: &'static str, text: String, reverter: Option<usize>) {
        if self.disk[name] == text || !self.spend() {
            return;
        }
        let old = self.disk.insert(name, text).unwrap();
        for index in (0..3).filter(|&index| WATCHED[index].contains(&name) && Some(index) != reverter) {
            self.services[index].journal.entry(name).or_insert(old.clone());
            self.services[index].run.is_touched = true;
        }
    }

    fn changed(&self, index: usize) -> Contents {
        self.services[index]
            .journal
            .iter()
            .filter(|(name, old)| self.disk[*name] != **old)
            .map(|(name, _)| (*name, self.disk[name].clone()))
            .collect()
    }

    fn perform(&mut self, index: usize, action: Action) -> Option<Event> {
        let changed = self.changed(index);
        let config = config(index, &self.disk);
        let provided = self.services[2].daemon.loaded.as_deref().and_then(number);
        let service = &mut self.services[index];
        match action {
            Action::Inspect => {
                return Some(Event::Inspected(Facts {
                    paths: changed.keys().map(Into::into).collect(),
                    change: change_of(&changed),
                    owed: service.owed,
                    interrupted: service.run.interrupted,
                    rejected: service.rejection.as_ref().map(|rejection| Rejected {
                        is_repeated: service.run.is_holding && rejection.files == changed,
                        is_doubtful: rejection.is_doubtful,
                    }),
                    is_shared: changed.contains_key("shared"),
                    ..Facts::default()
                }));
            }
            Action::Activate(load, files) => {
                service.daemon.is_cut_off = self.has_dependency && index == 0 && number(&config) != provided;
                service.daemon.config = config;
                let spec = Spec {
                    restart: load.restart,
                    ..spec()
                };
                return Some(Event::Activated(activate(
                    &spec,
                    &mut service.daemon,
                    load.change,
                    files,
                    &mut |_| (),
                )));
            }
            Action::Assess => {
                return Some(Event::Assessed(Assessment {
                    can_revert: !changed.is_empty(),
                    ..Assessment::default()
                }));
            }
            Action::Consult(_) => unreachable!("no service belongs to a cluster"),
            Action::Revert | Action::PutBack => {
                for (name, old) in service.journal.clone() {
                    self.put(name, old, Some(index));
                }
                return Some(Event::Reverted(Reverted {
                    is_complete: true,
                    has_restored: !changed.is_empty(),
                    has_rejection: true,
                    has_repairs: false,
                }));
            }
            Action::Reject(_) | Action::Write(_) if self.is_disk_full => {}
            Action::Reject(_) => {
                let is_retried = service
                    .rejection
                    .take()
                    .is_some_and(|old| old.files == changed && old.is_retried);
                service.rejection = Some(Rejection {
                    files: changed,
                    is_retried,
                    ..Rejection::default()
                });
            }
            Action::Write(write) => service.write(write, config),
            Action::Report(report) => self.reports.push((index, report)),
            Action::RejectRepairs | Action::RestoreNeighbours => {}
            Action::NoteIntents | Action::StopIfNew | Action::Observe | Action::SetEarlyLoad(_) => {}
        }
        None
    }

    /// Whether the last run has reported a failure.
    pub fn has_failed(&self) -> bool {
        self.reports
            .iter()
            .any(|(_, report)| !matches!(report, Report::Success { .. }))
    }
}

impl Service {
    fn write(&mut self, write: Write, config: String) {
        match (write, &mut self.rejection) {
            (Write::Owe(load), _) => self.owed = load.change,
            (Write::Reset(load), _) => (self.owed, self.rejection) = (load.change, None),
            (Write::ClearJournal, _) => (self.journal, self.run.interrupted, self.run.is_touched) = Default::default(),
            (Write::Baseline, Some(rejection)) => rejection.baseline = Some(config),
            (Write::Doubtful(is_doubtful), Some(rejection)) => rejection.is_doubtful = is_doubtful,
            (Write::RetryOnce, Some(rejection)) if !rejection.is_retried => {
                (rejection.baseline, rejection.is_retried) = (None, true)
            }
            _ => {}
        }
    }
}
