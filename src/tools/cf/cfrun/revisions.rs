//! What a push with staging says about revisions: which hosts have which, and what was not undone.
//!
//! A revision is a frozen copy of the site. A *generation* identifies the push that gave a revision to a host; a host reverts the
//! changes of a generation that the master withdraws. Hosts are identified by their index in the list of called hosts.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::CallResult;
use super::outcome::names;
use dsau_agent::event::program_of;
use dsau_base::diag::stderr_line;
use dsau_base::hosts::CfrunHost;
use dsau_master::Master;
use dsau_master::push::Prepared;
use dsau_master::rollout::Stopped;
use dsau_policy::adoption::{ADOPT_PATHS, adoptable_file};
use dsau_transfer::fsx::Revision;

/// The files that a hint names.
const MAX_ADOPTED: usize = 10;

/// How one push moves the called hosts between revisions, and what their reports say about that.
pub struct Revisions<'a> {
    hosts: &'a [&'a CfrunHost],
    /// For each host: its revision before this push, and after it.
    moves: Vec<(Revision, Revision)>,
    pub is_rollback: bool,
    /// See [`super::results::Results::is_concise`].
    pub is_concise: bool,
    /// For each line about something that was not undone or is newly left behind: the hosts that have reported it.
    remains: BTreeMap<String, BTreeSet<usize>>,
    master: &'a Master,
    /// The name that each host gives in its report, which may differ from its name in `cfrun.hosts`.
    own_names: BTreeMap<usize, String>,
}

/// Turns a line such as `shellcommands /bin/sh` into one line for each of the `commands` of that program. Other lines stay.
fn with_command_texts(line: &str, commands: &[String]) -> Vec<String> {
    let named = line.strip_prefix("shellcommands ").unwrap_or_default();
    let program = named.split(' ').next().unwrap_or_default();
    let texts: Vec<_> = commands.iter().filter(|text| program_of(text) == program).collect();
    // What follows the program, such as a remark that it has failed, may concern any one of several commands.
    match (texts.as_slice(), &named[program.len()..]) {
        ([text], remark) => vec![format!("command {text}{remark}")],
        ([_, _, ..], "") => texts.iter().map(|text| format!("command {text}")).collect(),
        _ => vec![line.into()],
    }
}

impl<'a> Revisions<'a> {
    pub fn new(master: &'a Master, hosts: &'a [&'a CfrunHost], push: &Prepared<'_>, is_rollback: bool) -> Self {
        let moves = hosts.iter().map(|host| {
            let after = push.revision_of(&host.name).unwrap_or_default();
            let before = push.plan().map(|plan| plan.revision_before(&host.name));
            (before.unwrap_or_else(|| after.clone()), after)
        });
        Revisions {
            hosts,
            moves: moves.collect(),
            is_rollback,
            is_concise: false,
            remains: BTreeMap::new(),
            master,
            own_names: BTreeMap::new(),
        }
    }

    /// Notes what the result of a host says about things that were left behind or not undone.
    pub fn add(&mut self, number: usize, result: &CallResult) {
        let (before, after) = &self.moves[number];
        if let Some(report) = &result.report {
            self.own_names.insert(number, report.host.clone());
            // A host that has gone back after a stopped rollout no longer has what the withdrawn revision had left behind.
            self.remains.retain(|line, hosts| {
                let is_listed = || {
                    report
                        .leftovers
                        .iter()
                        .any(|one| dsau_base::log::clean(&one.text) == *line)
                };
                if line.starts_with("left behind: ") && hosts.contains(&number) && !is_listed() {
                    hosts.remove(&number);
                }
                !hosts.is_empty()
            });

            let new: Vec<_> = report.leftovers.iter().filter(|leftover| leftover.is_new).collect();
            // A report has room for only some leftovers. `further` is a line that counts the rest.
            let further = if new.is_empty() {
                None
            } else {
                report.further_leftovers()
            };
            for line in new.into_iter().map(|leftover| &leftover.text).chain(&further) {
                self.remains
                    .entry(dsau_base::log::clean(line))
                    .or_default()
                    .insert(number);
            }
        }

        let withdrawals = result
            .report
            .iter()
            .flat_map(|report| &report.generations)
            .flat_map(|generations| &generations.withdrawn);
        for withdrawn in withdrawals {
            // A withdrawal that the host has reported before is shown again only if this call is about its generation.
            let concerns_this_call = [before.generation, after.generation].contains(&withdrawn.generation);
            if withdrawn.is_new || concerns_this_call {
                let commands = if self.is_concise { &withdrawn.commands[..] } else { &[] };
                for line in withdrawn
                    .remains
                    .iter()
                    .flat_map(|line| with_command_texts(line, commands))
                {
                    self.remains
                        .entry(format!("not undone: {}", dsau_base::log::clean(&line)))
                        .or_default()
                        .insert(number);
                }
            }
        }
    }

    /// `revision 8`, `rollback to revisions 5, 7`
    pub fn title(&self) -> String {
        let numbers: BTreeSet<u64> = self.moves.iter().map(|(_, after)| after.number).collect();
        let list: Vec<String> = numbers.iter().map(u64::to_string).collect();
        let prefix = if self.is_rollback { "rollback to " } else { "" };
        format!(
            "{prefix}revision{} {}",
            if list.len() == 1 { "" } else { "s" },
            list.join(", ")
        )
    }

    /// One line for each thing that was not undone or is left behind.
    fn remains_lines(&self) -> Vec<String> {
        self.remains
            .iter()
            .map(|(what, hosts)| format!("{what} (on {})", names(self.hosts, &Vec::from_iter(hosts.clone()))))
            .collect()
    }

    /// Warns of hosts that report under an unexpected name, and prints what was not undone or is left behind.
    pub fn print_remains(&self) {
        let reported = self
            .own_names
            .iter()
            .map(|(host, own_name)| (&*self.hosts[*host].name, &**own_name));
        for line in self.master.misnamed_hosts(reported) {
            stderr_line(&format!("cfrun: warning: {line}"));
        }
        for line in self.remains_lines() {
            stderr_line(&format!("cfrun: {line}"));
        }
        let files = self.adoptable_files();
        if !files.is_empty() {
            let files = Vec::from_iter(files.into_iter().take(MAX_ADOPTED)).join(" ");
            stderr_line("  hint: withdrawn files are still in effect; 'cfagent --dismiss' on a host accepts that");
            stderr_line(&format!(
                "  hint: to remove those that hosts must lose, adopt them and push again: control: any:: {ADOPT_PATHS} = ( {files} )"
            ));
        }
    }

    fn adoptable_files(&self) -> BTreeSet<&str> {
        self.remains.keys().filter_map(|line| adoptable_file(line)).collect()
    }

    /// `; 2 withdrawn files stay in place`, to follow the closing line. It counts those that an adoption would remove.
    pub fn staying_files(&self) -> String {
        match self.adoptable_files().len() {
            0 => String::new(),
            1 => "; 1 withdrawn file stays in place".into(),
            count => format!("; {count} withdrawn files stay in place"),
        }
    }

    /// Prints one line for each revision that these hosts had before.
    fn print_by_revision(&self, hosts: &[usize], state: impl Fn(u64) -> String) {
        let mut by_revision = BTreeMap::<u64, Vec<usize>>::new();
        for host in hosts {
            let (before, _) = &self.moves[*host];
            by_revision.entry(before.number).or_default().push(*host);
        }
        for (revision, hosts) in by_revision {
            stderr_line(&format!("  {}: {}", names(self.hosts, &hosts), state(revision)));
        }
    }

    /// Prints where a stopped rollout has left the hosts. `has_other_source`: the push was not of the working tree.
    pub fn print_stop(&self, stopped: &Stopped, has_other_source: bool) {
        let untouched = match stopped.untouched {
            0 if self.is_concise => String::new(),
            1 => "; 1 host was not touched".into(),
            count => format!("; {count} hosts were not touched"),
        };
        stderr_line(&format!("cfrun: rollout stopped{untouched}"));
        self.print_by_revision(&stopped.returned, |number| {
            format!("back on the previous revision, {number}")
        });
        self.print_by_revision(&stopped.pending, |_| {
            "not reverted yet; 'cfrun --retry' calls them again".into()
        });
        if !self.is_rollback {
            self.print_by_revision(&stopped.kept, |number| {
                format!("still on revision {number}, from an earlier push")
            });
        }
        for line in self.remains_lines() {
            stderr_line(&format!("  {line}"));
        }

        let has_new_revision = self.moves.iter().any(|(before, after)| before.id != after.id);
        stderr_line(if self.is_rollback {
            "  hint: to roll back anyway, repeat the command without --batch"
        } else if !has_new_revision {
            "  hint: all hosts had this revision already; 'cfrun --rollback' withdraws it"
        } else if has_other_source {
            "  hint: fix or revert the change, and push again"
        } else {
            "  hint: the working tree still has the change: fix it, or discard it with 'cfrun --rollback'"
        });
    }
}
