//! The laws of share/doc/guarantees.md, and the estimates of the master. They judge one step by the disks and the logs of the hosts.

use std::collections::BTreeSet;

use crate::links::LinkEvent;
use crate::site::HOSTS;
use crate::step::{Disturbance, Pace, Step};
use crate::tree::{APPLICATIONS, Files, KEY_FILE, LOCK_FILE, MARKS, SERVICES, Tree, VENDOR_FILE, files_of};
use crate::world::{DRIFT, Event, Host, Observation, Outcome, Past, reader_of, serial_of};

/// The services with `drain=`.
const DRAINED: [&str; 4] = ["shop", "blog", "crm", "erp"];

#[derive(Clone, Debug)]
pub struct Violation {
    /// The law and what is wrong, in the same words for all histories with this fault.
    pub title: String,
    pub details: String,
}

/// One host after one step.
struct Case<'a> {
    outcome: &'a Outcome,
    /// With this step.
    now: &'a Past,
    host: usize,
    violations: &'a mut Vec<Violation>,
}

pub fn check(outcome: &Outcome, now: &Past) -> Vec<Violation> {
    let mut violations = Vec::new();
    for host in HOSTS {
        let mut case = Case {
            outcome,
            now,
            host,
            violations: &mut violations,
        };
        if !now.hosts[host].is_disturbed {
            case.is_whole();
            case.overview_is_true();
        }
        case.is_safe();
        case.spares_disabled_service();
        case.is_available();
        case.releases_are_built_beside();
        case.links_move_once();
        case.withdrawal_ends_the_work();
        if outcome.is_interrupted(host) {
            continue;
        }

        case.cfrun_is_true();
        case.reads_sparingly();
        case.drains_sparingly();
        case.is_stable();
        case.drains_as_expected();
        case.migration_comes_first();
        case.migrations_go_forward();
        case.good_revision_works();
    }
    violations
}

/// The paths at which two sets of files differ, for a message.
fn difference(expected: &Files, found: &Files) -> Vec<String> {
    let paths = BTreeSet::from_iter(expected.keys().chain(found.keys()));
    paths
        .into_iter()
        .filter(|path| expected.get(*path) != found.get(*path))
        .map(|path| format!("{path}: expected {:?}, found {:?}", expected.get(path), found.get(path)))
        .collect()
}

impl Case<'_> {
    fn report(&mut self, title: String, details: impl std::fmt::Debug) {
        let details = format!("web{}: {details:#?}", self.host + 1);
        self.violations.push(Violation { title, details });
    }

    fn after(&self) -> &Observation {
        &self.outcome.after[self.host]
    }

    fn events(&self) -> &[Event] {
        &self.outcome.events[self.host]
    }

    fn overview(&self, field: &str) -> &serde_json::Value {
        &self.outcome.overview[self.host][field]
    }

    fn target(&self) -> Option<&Tree> {
        self.now.revisions.get(&self.overview("target").as_u64()?)
    }

    /// Whether the host lists a path as left behind or not undone.
    fn is_listed(&self, path: &str) -> bool {
        if path.starts_with(MARKS) {
            return self.is_listed_as("not undone: shellcommands /srv/bin/step");
        }
        ["left behind", "not undone"]
            .iter()
            .any(|kind| self.is_listed_as(&format!("{kind}: {path}:")))
    }

    /// As [`difference`], without what is listed.
    fn unlisted_difference(&self, expected: &Files, found: &Files) -> Vec<String> {
        let mut lines = difference(expected, found);
        lines.retain(|line| !self.is_listed(line.split(':').next().unwrap()));
        lines
    }

    /// The limits of "Whole". A revoked key stays revoked. And if a rejected change has replaced a drifted file, the host has no other
    /// version to return to.
    fn differs_beyond_limits(&self, expected: &Files, found: &Files) -> Vec<String> {
        let mut lines = self.unlisted_difference(expected, found);
        lines.retain(|line| !line.starts_with(KEY_FILE));

        let before_drift = &self.now.hosts[self.host].before_drift;
        let is_replaced = self
            .target()
            .is_some_and(|tree| tree.on_host()[DRIFT.0] != *before_drift);
        if is_replaced && found.get(DRIFT.0).is_some_and(|text| text == DRIFT.1) {
            lines.retain(|line| !line.starts_with(DRIFT.0));
        }
        lines
    }

    fn is_whole(&mut self) {
        for service in SERVICES {
            let found = files_of(service, &self.after().disk);
            let nearest = self
                .now
                .versions()
                .filter(|tree| tree.is_good_for(service))
                .map(|tree| self.differs_beyond_limits(&files_of(service, &tree.on_host()), &found))
                .min_by_key(Vec::len)
                .unwrap();
            let is_as_before_dsau =
                self.now.hosts[self.host].has_joined_badly && found.keys().all(|path| path.ends_with("/built"));
            if !nearest.is_empty() && !is_as_before_dsau {
                self.report(
                    format!("Whole: the files of {service} are not those of one revision"),
                    nearest,
                );
            }

            let unloaded = match self.after().loaded.get(service) {
                Some(loaded) => self.differs_beyond_limits(loaded, &found),
                None => Vec::new(),
            };
            if !unloaded.is_empty() {
                self.report(format!("Whole: {service} has not loaded its files"), unloaded);
            }
        }
    }

    fn is_safe(&mut self) {
        let has_target = self.overview("revision") == self.overview("target");
        if !has_target || !self.outcome.has_run(self.host) || self.outcome.is_interrupted(self.host) {
            return;
        }

        let wanted = self.target().map(|tree| tree.on_host()[KEY_FILE].clone());
        if let Some(found) = self.after().disk.get(KEY_FILE).cloned()
            && Some(&found) != wanted.as_ref()
        {
            self.report("Safe: a host has a key that its revision revokes".into(), found);
        }
    }

    /// How the host differs from a fresh one with this revision.
    fn lacks(&self, tree: &Tree) -> Vec<String> {
        let mut lines = self.unlisted_difference(&tree.on_host(), &self.after().disk);
        for service in SERVICES {
            let should_run = service != "wall" || tree.has_wall();
            if should_run != self.after().loaded.contains_key(service) && !self.is_listed(&format!("service {service}"))
            {
                lines.push(format!("{service} should run: {should_run}"));
            }
        }
        lines
    }

    fn overview_is_true(&mut self) {
        if self.overview("state") != "in sync" {
            return;
        }
        let lines = match self.target() {
            Some(tree) => self.lacks(tree),
            None => vec![format!("revision {} was never pushed", self.overview("target"))],
        };
        if !lines.is_empty() {
            self.report("True: a host that is in sync differs from a fresh one".into(), lines);
        }
    }

    fn cfrun_is_true(&mut self) {
        let outcome = self.outcome;
        let number_at_end = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        let mut claims = Vec::new();
        for line in outcome.lines_about(self.host, "back on the previous revision") {
            claims.push((
                "back on the previous revision",
                self.now.revisions.get(&number_at_end(line)),
            ));
        }
        if outcome.output.status == 0 && outcome.has_run(self.host) {
            for line in outcome.lines_about(self.host, "cfrun: rolling back ") {
                claims.push(("rolled back", self.now.revisions.get(&number_at_end(line))));
            }
            if outcome.step.pace().is_some() {
                claims.push(("done", Some(&self.now.tree)));
            }
        }

        for (claim, tree) in claims {
            // A service keeps its earlier files if it rejects those of the revision.
            let lines = tree
                .filter(|tree| tree.is_good())
                .map(|tree| self.lacks(tree))
                .unwrap_or_default();
            if !lines.is_empty() {
                self.report(
                    format!("True: a host that is {claim} differs from that revision"),
                    lines,
                );
            }
        }

        let is_promised = outcome.output.text.contains("get the revision with their next run");
        if is_promised && self.target() != Some(&self.now.tree) {
            let target = self.overview("target").clone();
            self.report(
                "True: a skipped host does not get the revision that it is promised".into(),
                target,
            );
        }
    }

    fn reads_sparingly(&mut self) {
        let known = &self.outcome.past.hosts[self.host];
        if self.is_new() || known.was_interrupted {
            return;
        }

        let mut last_read = known.last_read.clone();
        for (at, event) in self.outcome.events[self.host].iter().enumerate() {
            let Some(reader) = reader_of(event) else { continue };
            let is_repeated = last_read.insert(reader.clone(), event.files.clone()).as_ref() == Some(&event.files);
            let is_repair = known.has_drift && reader == "load shop";
            // A build without sources fails, and is tried again.
            let is_exempt = event.action == "start" || event.files.is_empty() || is_repair;
            if is_repeated && !is_exempt && !self.is_second_try(at) {
                self.report(
                    format!("Sparing: {reader} with the same files twice in a row"),
                    &event.files,
                );
            }
        }
    }

    /// The limit of "Sparing": a service that fails with its new files tries them again after another one has had its turn.
    fn is_second_try(&self, at: usize) -> bool {
        let event = &self.events()[at];
        let is_rejected = self.after().loaded.get(event.object.as_str()) != Some(&event.files);

        let run = self.events()[..at].iter().rev().take_while(|earlier| !earlier.is_run());
        // A service whose build has failed spends its turn on the revert of its other files, and loads nothing.
        let has_failed_build = |earlier: &Event| {
            let link = format!("/opt/{}/version", earlier.object);
            earlier.action == "compile"
                && earlier.object != event.object
                && self.after().disk.get(&link) != earlier.files.get("version")
        };
        let mut readers = run.clone().filter(|earlier| reader_of(earlier).is_some());
        let follows_another = readers
            .clone()
            .next()
            .is_some_and(|earlier| earlier.object != event.object)
            || run.clone().any(has_failed_build);
        let has_tried = readers.any(|earlier| earlier.is_load() && earlier.object == event.object);
        event.is_load() && is_rejected && follows_another && has_tried
    }

    /// A drain is followed by a step that interrupts its service, or by a build for it.
    fn drains_sparingly(&mut self) {
        if matches!(self.outcome.step, Step::Disturb(..)) {
            return;
        }
        for service in DRAINED {
            let actions = Vec::from_iter(
                self.events()
                    .iter()
                    .filter(|event| event.object == service)
                    .map(|event| event.action.clone()),
            );
            let is_needless = |at: usize| {
                let next = actions.get(at + 1).map_or("", String::as_str);
                actions[at] == "drain" && !["restart", "stop", "build"].contains(&next)
            };
            if (0..actions.len()).any(is_needless) {
                self.report(format!("Sparing: {service} is drained needlessly"), actions);
            }
        }
    }

    fn spares_disabled_service(&mut self) {
        let has_vendor_file = |files: &Files| files.get(VENDOR_FILE.0).is_some_and(|text| text == VENDOR_FILE.1);
        let is_started = self
            .events()
            .iter()
            .any(|event| event.is_load() && has_vendor_file(&event.files));
        let is_enabled = self.after().is_wall_enabled && has_vendor_file(&self.after().disk);
        if is_started || is_enabled {
            self.report(
                "Sparing: a disabled service is started with the files that it had before".into(),
                "wall",
            );
        }
    }

    fn is_stable(&mut self) {
        let outcome = self.outcome;
        if outcome.step == Step::Run && outcome.past.is_settled {
            let steps = Vec::from_iter(self.events().iter().filter(|event| event.action != "call").cloned());
            if !steps.is_empty() || outcome.before[self.host] != *self.after() {
                self.report(
                    "Stable: the run after a successful push changes something".into(),
                    steps,
                );
            }
        }

        // The push that has first built it must name it too.
        let is_first = outcome.past.count == 0;
        let is_named = self.overview("leftovers").to_string().contains(LOCK_FILE)
            && (!is_first || outcome.output.text.contains(LOCK_FILE));
        if self.overview("state") == "in sync" && !is_named {
            self.report(
                "Stable: a file that its own command rewrites is not named".into(),
                LOCK_FILE,
            );
        }
    }

    /// What the host has done in the first run of this step. A later run of a rollout is the way back.
    fn way_there(&self) -> impl Iterator<Item = &Event> {
        let first_run = self.events().iter().skip_while(|event| !event.is_run()).skip(1);
        first_run.take_while(|event| !event.is_run())
    }

    fn has_drained(&self, service: &str) -> bool {
        self.way_there()
            .any(|event| event.action == "drain" && event.object == service)
    }

    fn is_available(&mut self) {
        let outcome = self.outcome;
        if outcome.step.pace() != Some(Pace::Rollout) {
            return;
        }
        for service in DRAINED {
            let serves = |host: usize, seen: &[Observation; 2]| {
                let is_up = seen[host].loaded.contains_key(service) && !seen[host].drained.contains(service);
                is_up && !outcome.past.hosts[host].is_absent
            };
            let other = 1 - self.host;
            let is_last =
                serves(self.host, &outcome.before) && !serves(other, &outcome.before) && !serves(other, &outcome.after);
            if is_last && self.has_drained(service) {
                self.report("Available: a rollout drains the last host in service".into(), service);
            }
        }
    }

    /// The master warns of a push that drains, and stops a rollout only for a drain that would happen.
    fn drains_as_expected(&mut self) {
        let outcome = self.outcome;
        let known = &outcome.past.hosts[self.host];
        let earlier = outcome.past.revisions.get(&known.target);
        let had = earlier.is_some_and(|tree| tree.on_host() == outcome.before[self.host].disk);

        // The master does not foresee repairs of drift, or what a host still lacks of an earlier push or run.
        let is_foreseeable = outcome.step.pace() == Some(Pace::Push) && had && !known.was_interrupted;
        let is_warned = outcome.lines_about(self.host, "may drain").next().is_some()
            || outcome.output.text.contains("it is a rollout");
        if is_foreseeable && !is_warned && DRAINED.iter().any(|service| self.has_drained(service)) {
            self.report("Estimate: a push drains a host without a warning".into(), "");
        }

        let wanted = self.now.tree.on_host();
        let is_current = |service: &&str| files_of(service, &wanted) == files_of(service, &self.after().disk);
        let is_spared = outcome.lines_about(self.host, "it would drain").next().is_some();
        if is_spared && DRAINED.iter().all(is_current) && !known.has_drift {
            self.report("Estimate: a rollout stops for a drain that would not happen".into(), "");
        }
    }

    /// Only web1 has the step `migrate`, so no other host can test it. A rollout must not release it untested.
    fn migration_comes_first(&mut self) {
        let outcome = self.outcome;
        let Some(earlier) = outcome.past.revisions.get(&outcome.past.hosts[self.host].target) else {
            return;
        };
        let is_skipped = outcome.step.pace() == Some(Pace::Rollout) && self.host == 0 && !outcome.has_run(self.host);
        if is_skipped && self.target().is_some_and(|tree| tree.release != earlier.release) {
            self.report("Estimate: a step that no host has tested is released".into(), "migrate");
        }
    }

    /// Whether the host has joined in this step.
    fn is_new(&self) -> bool {
        self.outcome.step == Step::Disturb(Disturbance::Join, self.host)
    }

    fn releases_are_built_beside(&mut self) {
        let before = &self.outcome.before[self.host];
        let builds = Vec::from_iter(self.events().iter().filter(|event| event.action == "compile").cloned());
        let is_drained = |build: &Event| {
            let drained = build.files.get("drained");
            drained.is_some_and(|service| !before.drained.contains(service.as_str()))
        };
        if builds.iter().any(is_drained) {
            self.report("Built: a host is drained during a build".into(), &builds);
        }
        if builds.iter().any(|build| build.files.contains_key("switched")) {
            self.report("Built: a link is ahead of its service during a build".into(), &builds);
        }

        // Only a host that has missed the earlier release, or could not build it, needs a build to go back.
        let known = &self.outcome.past.hosts[self.host];
        let had = |build: &Event| build.object == "crm" && known.releases.contains(&build.files["version"]);
        if self.outcome.step == Step::Rollback && builds.iter().any(had) {
            self.report("Built: a rollback builds a release again".into(), &builds);
        }
        if before.has_shared_file && !self.after().has_shared_file && !self.is_new() {
            self.report("Built: a shared file is gone".into(), "");
        }
    }

    fn links_move_once(&mut self) {
        for application in APPLICATIONS {
            let all = self.outcome.links[self.host].iter();
            let events = Vec::from_iter(all.filter(|(name, _)| *name == application).map(|(_, event)| event));
            let has_served = self.outcome.before[self.host].loaded.contains_key(application);
            if events.contains(&&LinkEvent::SwitchedToPart) || (has_served && events.contains(&&LinkEvent::Removed)) {
                self.report("Built: a link leads to no whole release".into(), (application, &events));
            }

            // Only a rejection, or the stop of a rollout, moves it a second time.
            let is_one_way = self.outcome.step.pace().is_none() || self.outcome.output.status == 0;
            if is_one_way && self.target().is_some_and(Tree::is_good) && events.len() > 1 {
                self.report("Built: a link passes another release".into(), (application, &events));
            }
        }
    }

    /// The trial of a rollout ends with its cfrun.
    fn withdrawal_ends_the_work(&mut self) {
        let mut rest = self.events().iter().skip_while(|event| event.action != "compile");
        let is_killed_in_build = rest
            .nth(1)
            .is_some_and(|next| next.action == "kill" && next.object == "cfrun");
        let is_withdrawn = self.outcome.step.pace().is_some() && self.target() != Some(&self.now.tree);
        let is_deployed = |event: &&Event| {
            event.action == "migrate" && event.object == "crm"
                || event.is_load() && APPLICATIONS.contains(&&*event.object)
        };
        if is_killed_in_build
            && is_withdrawn
            && let Some(event) = rest.find(is_deployed).cloned()
        {
            self.report("Built: a host goes on with a release that is withdrawn".into(), event);
        }
    }

    fn migrations_go_forward(&mut self) {
        if self.is_new() {
            return;
        }

        let mut latest = self.outcome.past.hosts[self.host].migrated;
        for event in &self.outcome.events[self.host] {
            let migrated = event.migrated_to();
            // A release that comes again may repeat the last migration.
            let is_pushed = self.outcome.step.pace().is_some();
            let is_repeated = migrated < latest || (migrated == latest && !is_pushed);
            if migrated.is_some() && (is_repeated || self.outcome.step == Step::Rollback) {
                self.report("Built: a migration runs again, or on the way back".into(), event);
            }
            latest = latest.max(migrated);
        }
    }

    /// Whether the host says that it has skipped a migration, as it must if the database has been given a later release.
    fn has_skipped_rightly(&self) -> bool {
        let serial = |tree: &Tree| serial_of(&tree.built_release);
        let latest = self.now.revisions.values().map(serial).max().flatten();
        self.is_listed_as("not migrated: /opt/crm") && self.target().and_then(serial) < latest
    }

    fn is_listed_as(&self, prefix: &str) -> bool {
        let mut lines = self.overview("leftovers").as_array().unwrap().iter();
        lines.any(|line| line.as_str().unwrap().starts_with(prefix))
    }

    /// The other laws would also hold on a host that does nothing.
    fn good_revision_works(&mut self) {
        let outcome = self.outcome;
        let is_good = self.target().is_some_and(Tree::is_good);
        if outcome.has_run(self.host) && is_good && self.overview("state") != "in sync" && !self.has_skipped_rightly() {
            let line = outcome.overview[self.host].to_string();
            self.report(
                "Progress: a host has run a good revision, and is not in sync".into(),
                line,
            );
        }
        // A service that has never worked is not put into service.
        let mut drained = self.after().drained.clone();
        drained.retain(|service| self.after().loaded.contains_key(service) || is_good);
        if outcome.has_run(self.host) && !self.now.hosts[self.host].is_held && !drained.is_empty() {
            self.report("Progress: a host stays drained".into(), drained);
        }

        let is_disturbed = outcome.past.hosts.iter().any(Host::is_away);
        if outcome.step.pace().is_some() && self.now.tree.is_good() && !is_disturbed && outcome.output.status != 0 {
            self.report("Progress: a good change fails".into(), outcome.output.status);
        }
    }
}
