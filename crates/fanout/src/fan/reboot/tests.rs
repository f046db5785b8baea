use std::time::Duration;

use super::record::Baseline;
use super::turn::{Action, Depth, Machine, Turn};
use super::*;
use crate::fan::State;
use crate::ssh::{Cause, SshFailure};
use dsau_base::hosts::Host;

fn condition(lines: &str) -> Condition {
    let lines = lines.lines().chain(["uid 0", "end"]);
    Condition::parse(&String::from_iter(
        lines.map(|line| format!("dsau-reboot {}\n", line.trim())),
    ))
    .unwrap()
}

fn settings(when: When) -> Settings {
    Settings {
        when,
        upgrade: false,
        health: None,
        command_timeout: None,
        reboot_timeout: 60,
        health_timeout: 30,
    }
}

/// A healthy cluster whose package runs on n1.
fn cluster(own: &str) -> String {
    let nodes =
        ["n1", "n2", "n3"].map(|node| format!("status node:{node}|name={node}\nstatus node:{node}|state=running\n"));
    let package = [
        "name=db",
        "type=failover",
        "state=running",
        "autorun=enabled",
        "node:n1|status=up",
    ];
    let package = package.map(|line| format!("status package:db|{line}\n"));
    format!(
        "node {own}\nstatus name=c\nstatus status=up\npreview allowed\n{}{}",
        nodes.concat(),
        package.concat()
    )
}

/// The node n1 of that cluster. Later lines of a look override earlier ones.
#[derive(Default)]
struct Fake {
    boots: u32,
    is_halted: bool,
    /// `None` without `drain=`.
    is_drained: Option<bool>,
    /// The names of the commands that have run in this boot.
    results: Vec<u32>,
    commands: u32,
    now: Duration,
    down_until: Duration,
    recorded: Progress,
    /// The process is killed after this many calls.
    calls_left: Option<u32>,
    command_status: u8,
    never_returns: bool,
    always: &'static str,
    after_command: &'static str,
    while_halted: &'static str,
    before_reboot: &'static str,
    after_reboot: &'static str,
    /// Lines that the looks have until this time.
    for_a_while: (&'static str, Duration),
}

impl Fake {
    fn call(&mut self) -> Result<(), State> {
        if let Some(left) = &mut self.calls_left {
            *left = left.checked_sub(1).ok_or(State::Cancelled)?;
        }
        Ok(())
    }

    fn login(&mut self) -> Result<(), State> {
        self.call()?;
        if self.now < self.down_until {
            return Err(State::Unreachable(SshFailure::silent(Cause::Connect)));
        }
        Ok(())
    }

    fn turn(&mut self, when: When) -> Ending {
        let settings = settings(when);
        let progress = self.recorded.clone();
        Turn {
            machine: self,
            settings: &settings,
            has_command: true,
            progress,
        }
        .run()
    }

    fn failure(&mut self) -> String {
        match self.turn(When::Always) {
            Ending::Failed(state) => state.to_string(),
            ending => panic!("{ending:?}"),
        }
    }
}

impl Machine for Fake {
    fn look(&mut self, _: Depth) -> Result<Condition, State> {
        self.login()?;
        let mut lines = format!("boot b{}\n{}{}\n", self.boots, cluster("n1"), self.always);
        lines += match self.is_drained {
            Some(true) => "held shop\n",
            Some(false) => "in-service shop\n",
            None => "",
        };
        if self.is_halted {
            lines += &format!("status node:n1|state=halted\n{}\n", self.while_halted);
        }

        lines += &format!(
            "{}\n",
            if self.boots == 0 {
                self.before_reboot
            } else {
                self.after_reboot
            }
        );
        if self.now < self.for_a_while.1 {
            lines += &format!("{}\n", self.for_a_while.0);
        }
        if self.commands > 0 {
            lines += self.after_command;
        }
        Ok(condition(&lines))
    }

    fn act(&mut self, action: Action, progress: &Progress) -> Result<(), State> {
        self.login()?;
        if matches!(action, Action::Command | Action::Reboot) {
            assert_ne!(self.is_drained, Some(false), "interrupted while in service");
        }
        match action {
            Action::Drain | Action::Undrain => self.is_drained = Some(action == Action::Drain),
            Action::Halt | Action::Join => {
                assert!(self.now >= self.for_a_while.1, "halted while it was busy");
                self.is_halted = action == Action::Halt;
            }
            Action::Command => {
                assert!(self.is_halted);
                if !self.results.contains(&progress.failures) {
                    self.results.push(progress.failures);
                    self.commands += 1;
                }
                if self.command_status != 0 {
                    return Err(State::Exited(self.command_status));
                }
            }
            Action::Reboot if progress.boot_id == format!("b{}", self.boots) => {
                assert!(self.is_halted);
                self.boots += 1;
                self.results.clear();
                self.down_until = self.now + Duration::from_secs(if self.never_returns { 9999 } else { 10 });
            }
            Action::CleanUp => self.results.clear(),
            Action::Reboot | Action::Check => {}
        }
        Ok(())
    }

    fn record(&mut self, progress: &Progress) -> Result<(), State> {
        self.call().map(|()| self.recorded = progress.clone())
    }

    fn say(&mut self, _: &str) {}

    fn sleep(&mut self, time: Duration) -> Result<(), State> {
        self.call().map(|()| self.now += time)
    }

    fn elapsed(&self) -> Duration {
        self.now
    }
}

#[test]
fn kills_at_any_point_repeat_nothing() {
    for (first, second, is_started_by_hand) in (0..44).flat_map(|a| (0..44).map(move |b| (a, b, b % 2 == 1))) {
        let mut fake = Fake::default();
        for calls_left in [Some(first), Some(second), None] {
            fake.calls_left = calls_left;
            if fake.turn(When::Always) == Ending::Done {
                break;
            }
            assert!(first < 43, "the kills do not reach the end of a turn");
            fake.is_halted &= !is_started_by_hand;
        }

        let result = (
            fake.commands,
            fake.boots,
            fake.is_halted,
            fake.recorded.phase,
            fake.recorded.rebooted,
        );
        assert_eq!(result, (1, 1, false, Phase::Done, true), "{first} {second}");
    }
}

#[test]
fn host_is_drained_for_its_whole_turn() {
    for calls in 0..50 {
        // One that the administrator has drained stays so.
        for is_drained in [Some(false), Some(true)] {
            let mut fake = Fake {
                is_drained,
                calls_left: Some(calls),
                ..Fake::default()
            };
            if fake.turn(When::Always) != Ending::Done {
                fake.calls_left = None;
                assert_eq!(fake.turn(When::Always), Ending::Done);
            }
            assert_eq!((fake.boots, fake.is_drained), (1, is_drained), "{calls}");
        }
    }
}

#[test]
fn unhealthy_host_stays_drained() {
    let mut fake = Fake {
        is_drained: Some(false),
        after_reboot: "unit shop.service",
        ..Fake::default()
    };
    assert!(fake.failure().contains("shop.service"));
    assert!(fake.is_drained == Some(true) && fake.recorded.handed_over().is_drained);
}

#[test]
fn only_a_certain_no_spares_the_reboot() {
    for (after_command, boots) in [("needed no", 0), ("needed yes", 1), ("", 1)] {
        let mut fake = Fake {
            after_command,
            ..Fake::default()
        };
        assert_eq!(
            (fake.turn(When::Needed), fake.boots, fake.is_halted),
            (Ending::Done, boots, false)
        );
    }
}

#[test]
fn half_installed_host_is_not_rebooted() {
    let mut fake = Fake {
        after_command: "unfinished linux-image",
        ..Fake::default()
    };
    assert!(fake.failure().contains("linux-image"));
    assert_eq!((fake.boots, fake.is_halted), (0, false));
}

#[test]
fn only_a_mount_that_ends_by_itself_is_temporary() {
    let before = condition("boot b0\nmount /data\nmount /snapshot").baseline();
    let temporary = |lines| condition(lines).temporary_mounts(&before);
    assert_eq!(temporary("boot b0\nfstab /data"), ["/snapshot"]);
    assert!(temporary("boot b1\nfstab /data").is_empty());
}

#[test]
fn busy_node_stays_in_its_cluster() {
    for line in ["installer dpkg (process 7)", "inhibitor backup"] {
        for (seconds, boots) in [(20, 1), (999, 0)] {
            let mut fake = Fake {
                for_a_while: (line, Duration::from_secs(seconds)),
                ..Fake::default()
            };
            fake.recorded.cluster = Some("c".into());
            let is_done = fake.turn(When::Always) == Ending::Done;
            assert_eq!(
                (is_done, fake.boots, fake.commands, fake.is_halted),
                (boots == 1, boots, boots, false)
            );
        }
    }
}

#[test]
fn node_that_becomes_busy_rejoins_without_a_reboot() {
    let mut fake = Fake {
        after_command: "inhibitor backup",
        ..Fake::default()
    };
    assert!(fake.failure().contains("blocked by backup"));
    assert_eq!((fake.boots, fake.is_halted), (0, false));
    fake.after_command = "";
    assert_eq!(
        (fake.turn(When::Always), fake.commands, fake.boots),
        (Ending::Done, 1, 1)
    );
}

#[test]
fn reboot_that_does_not_help_is_not_repeated() {
    let old = "needed no\nunused-kernel 9.1";
    for (when, before_reboot, boots) in [
        (When::Needed, "needed yes", 1),
        (When::Needed, old, 0),
        (When::Never, old, 0),
    ] {
        let mut fake = Fake {
            before_reboot,
            after_reboot: old,
            ..Fake::default()
        };
        assert_eq!((fake.turn(when), fake.boots), (Ending::Done, boots));
        assert!(fake.recorded.still_needed.unwrap().contains("9.1"));
    }
}

#[test]
fn host_must_return_with_what_it_had() {
    for (before_reboot, after_reboot, expected) in [
        ("mount /srv", "", "/srv is no longer mounted"),
        ("mount /srv", "mount /srv\nread-only /srv", "/srv has become read-only"),
        ("running a.socket", "stopped a.socket", "a.socket is enabled"),
        ("", "system starting\njob dev-sdz.device", "waits for dev-sdz.device"),
    ] {
        let mut fake = Fake {
            before_reboot,
            after_reboot,
            ..Fake::default()
        };
        assert!(fake.failure().contains(expected), "{expected}");
    }

    let mut fake = Fake {
        after_reboot: "failed-job a.service\nmount /new",
        ..Fake::default()
    };
    assert_eq!(fake.turn(When::Always), Ending::Done);
    assert_eq!(fake.recorded.failed_jobs, ["a.service"]);
}

#[test]
fn only_a_mount_that_was_writable_must_be_so_again() {
    let read_only = "boot b0\nmount /srv\nread-only /srv";
    let problems = |before: &Baseline, lines: &str| condition(lines).problems(before).len();
    let writable = condition("boot b0\nmount /srv").baseline();
    assert_eq!(problems(&writable, read_only), 1);
    assert_eq!(problems(&writable, &format!("{read_only}\nmount /srv")), 0);
    assert_eq!(problems(&condition(read_only).baseline(), read_only), 0);

    let of_0_7_0 = serde_json::from_str(r#"{"mounts": ["/srv"]}"#).unwrap();
    assert_eq!(problems(&of_0_7_0, read_only), 0);
}

#[test]
fn failed_command_is_repeated_before_the_reboot() {
    let mut fake = Fake {
        command_status: 100,
        ..Fake::default()
    };
    assert_eq!((&*fake.failure(), fake.boots), ("exit status 100", 0));
    fake.command_status = 0;
    assert_eq!(
        (fake.turn(When::Always), fake.commands, fake.boots),
        (Ending::Done, 2, 1)
    );
}

#[test]
fn late_host_is_not_rebooted_again() {
    let mut fake = Fake {
        never_returns: true,
        ..Fake::default()
    };
    assert!(fake.failure().contains("it has not returned after 60 s"));
    fake.down_until = fake.now;
    assert_eq!(
        (fake.turn(When::Always), fake.boots, fake.is_halted),
        (Ending::Done, 1, false)
    );
}

#[test]
fn only_new_failures_of_units_count() {
    let mut fake = Fake {
        always: "unit old.service",
        after_command: "unit new.service",
        ..Fake::default()
    };
    assert_eq!(
        fake.failure(),
        "it is not healthy after 30 s: unit new.service has failed"
    );
    fake.after_command = "";
    assert_eq!((fake.turn(When::Always), fake.boots), (Ending::Done, 1));
}

#[test]
fn new_run_answers_for_an_unfinished_turn() {
    let mut fake = Fake {
        command_status: 1,
        after_command: "unit new.service",
        ..Fake::default()
    };
    fake.failure();
    (fake.recorded, fake.command_status) = (fake.recorded.clone().handed_over(), 0);
    assert!(fake.failure().contains("new.service") && !fake.is_halted);
}

#[test]
fn enabled_service_must_run_again() {
    let before = condition("boot a\nrunning cron\nrunning manual\nstopped idle").baseline();
    let after = condition("boot b\nstopped cron\nstopped idle");
    assert_eq!(after.problems(&before), ["unit cron is enabled, and no longer runs"]);
    assert_eq!(after.lost_services(&before), ["cron", "manual"]);
}

#[test]
fn needed_node_is_not_halted() {
    for always in [
        "status node:n2|state=halted",
        "status cmviewcl: warning: node n2 is not ready to run package db: size=1",
        "status package:db|state=starting",
        "status package:db|state=detached",
        "status status=down",
        "preview package:db|node:n1|action:halting",
    ] {
        let mut fake = Fake {
            always,
            ..Fake::default()
        };
        fake.failure();
        assert_eq!(
            (fake.recorded.phase, fake.is_halted, fake.commands),
            (Phase::Waiting, false, 0),
            "{always}"
        );
    }
}

#[test]
fn warnings_of_an_allowed_halt_are_kept() {
    let mut cluster = cluster::Cluster::default();
    cluster.read_preview("cmhaltnode: warning: node n2 is not ready");
    cluster.read_preview("allowed");
    assert_eq!(cluster.risks, ["node n2 is not ready"]);
}

#[test]
fn what_was_halted_on_purpose_stays_halted() {
    let always = "status package:db|state=halted\nstatus package:db|autorun=disabled";
    for is_halted in [false, true] {
        let mut fake = Fake {
            always,
            is_halted,
            ..Fake::default()
        };
        assert_eq!(
            (fake.turn(When::Always), fake.boots, fake.is_halted),
            (Ending::Done, 1, is_halted)
        );
    }
}

#[test]
fn halt_that_strands_a_package_is_undone() {
    for calls in 0..20 {
        let mut fake = Fake {
            while_halted: "status package:db|state=failed",
            calls_left: Some(calls),
            ..Fake::default()
        };
        fake.failure();
        fake.calls_left = None;
        assert!(fake.failure().ends_with("the node is back, and all packages run"));
        assert_eq!((fake.is_halted, fake.commands), (false, 0));
    }
}

#[test]
fn incident_during_the_command_prevents_the_reboot() {
    for after_command in ["status node:n3|state=failed", "pause paused by ann"] {
        let mut fake = Fake {
            after_command,
            ..Fake::default()
        };
        fake.failure();
        assert_eq!((fake.commands, fake.boots), (1, 0));
    }
}

fn entry(name: &str, lines: &str) -> Entry {
    let condition = condition(&format!("boot {name}\nhostname {name}\n{lines}"));
    let progress = Progress {
        cluster: condition.cluster.as_ref().map(|cluster| cluster.key()),
        is_quorum_server: condition.is_quorum_server,
        ..Progress::default()
    };
    Entry {
        host: Host::named(name).unwrap(),
        rank: 0,
        progress,
        survey: Some(Ok(condition)),
    }
}

fn batches(entries: &[Entry], sizes: &str) -> String {
    let all: Vec<_> = entries.iter().map(|entry| entry.host.clone()).collect();
    let here = Controller {
        boot_id: "here".into(),
        is_named_by: &|host| host.name == "here",
    };
    let plan = Plan::new(entries, &sizes.parse().unwrap(), &all, &here, &settings(When::Always));
    let names = |batch: &Vec<usize>| Vec::from_iter(batch.iter().map(|at| &*all[*at].name)).join(" ");
    Vec::from_iter(plan.batches.iter().map(names)).join(", ")
}

#[test]
fn servers_of_one_kind_are_spread() {
    let entries = ["lb1", "lb2", "web1", "web2", "web3", "web4"].map(|name| entry(name, ""));
    assert_eq!(batches(&entries, "50%"), "lb1 web1 web2, lb2 web3 web4");
    assert_eq!(batches(&entries, "99"), "lb1 lb2 web1 web2 web3 web4");
    assert_eq!(batches(&entries[2..], "3"), "web1 web2 web3, web4");
}

#[test]
fn half_of_a_service_stays_undrained() {
    let mut entries = ["a", "b", "c", "d", "db"].map(|name| entry(name, "in-service shop"));
    entries[4] = entry("db", "");
    assert_eq!(batches(&entries, "100%"), "a b db, c d");
    entries[3] = entry("d", "held shop");
    assert_eq!(batches(&entries, "100%"), "d a db, b, c");
    assert_eq!(batches(&entries[2..], "100%"), "d db");
    entries[3] = entry("d", "in-service shop\nunhealthy service shop\npause paused");
    assert_eq!(batches(&entries, "100%"), "a db, b, c");
    assert_eq!(batches(&entries[2..], "100%"), "db");
}

#[test]
fn batches_have_one_node_and_the_owner_last() {
    let mut entries = Vec::from(["n1", "n2", "n3"].map(|node| entry(node, &cluster(node))));
    let others = [
        ("qs", "quorum-server"),
        ("a", ""),
        ("b", ""),
        ("c", "pause paused"),
        ("here", ""),
    ];
    entries.extend(others.map(|(name, lines)| entry(name, lines)));
    assert_eq!(batches(&entries, "100%"), "n2 a b, n3, n1, qs");
    assert_eq!(batches(&entries, "1,25%"), "n2, n3 a, n1 b, qs");
    entries[2].survey = None;
    assert_eq!(batches(&entries, "100%"), "n3, n2 a b, n1, qs");
}

#[test]
fn node_that_an_earlier_run_left_out_goes_first() {
    let mut entries = ["n2", "n3"].map(|node| entry(node, &(cluster(node) + "status node:n3|state=halted")));
    assert_eq!(batches(&entries, "1"), "n3");
    entries[1].progress.is_halted = true;
    assert_eq!(batches(&entries, "1"), "n3, n2");
}

#[test]
fn machine_with_two_names_has_one_turn() {
    let mut entries = vec![entry("db", "boot n1\nhostname n1"), entry("n1", ""), entry("n2", "")];
    Entry::remove_aliases(&mut entries);
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| &*entry.host.name)),
        ["n1", "n2"]
    );
}

#[test]
fn incomplete_answer_is_refused() {
    assert!(Condition::parse("dsau-reboot boot b\ndsau-reboot uid 0\n").is_none());
    assert!(Condition::parse("boot b\ndsau-reboot end\n").is_none());
}
