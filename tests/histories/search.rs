//! Runs many histories on several sites side by side, and shrinks those that break a law.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::laws::{self, Violation};
use crate::step::{self, Pace, Step};
use crate::world::{Host, Outcome, Past, World};

/// Sites for each processor. A site spends much of its time in the health check of a bad change.
const SITES_PER_PROCESSOR: usize = 3;
/// Every history begins on a running site, which this push sets up.
const FIRST_PUSH: Step = Step::Unrelated(Pace::Push);

/// The histories that break a law in one way.
struct Fault {
    count: usize,
    shortest: Vec<Step>,
    details: String,
}

#[derive(Default)]
pub struct Search {
    histories: AtomicUsize,
    /// By the title of the violation.
    faults: Mutex<BTreeMap<String, Fault>>,
}

/// What a step has done, for the message of a failure.
fn describe(outcome: &Outcome) -> String {
    let mut text = format!(
        "--- {} (status {})\n{}",
        outcome.step, outcome.output.status, outcome.output.text
    );
    for (host, events) in outcome.events.iter().enumerate() {
        let steps = events.iter().map(|event| format!("{} {}", event.action, event.object));
        writeln!(text, "web{}: {}", host + 1, Vec::from_iter(steps).join(", ")).unwrap();
    }
    text
}

/// Takes steps, and returns the laws that they break. Each violation has the transcript up to its step.
fn walk(world: &mut World, steps: &[Step], transcript: &mut String) -> Vec<Violation> {
    let mut all = Vec::new();
    for step in steps.iter().flat_map(|step| step.parts()) {
        let outcome = world.take(step);
        transcript.push_str(&describe(&outcome));
        for mut violation in laws::check(&outcome, &world.past) {
            violation.details = format!("{transcript}{}", violation.details);
            all.push(violation);
        }
    }
    all
}

/// Every history ends with a scheduled run on all hosts, so that each is judged.
fn last_steps(past: &Past) -> &'static [Step] {
    if past.hosts.iter().any(Host::is_away) {
        &[Step::Return, Step::Run]
    } else {
        &[Step::Run]
    }
}

/// Runs a history on a site of its own, without any snapshot.
fn replay(history: &[Step], transcript: &mut String) -> Vec<Violation> {
    let mut world = World::new();
    let mut violations = walk(&mut world, &[FIRST_PUSH], &mut String::new());
    violations.extend(walk(&mut world, history, transcript));

    let last = last_steps(&world.past);
    violations.extend(walk(&mut world, last, transcript));
    violations
}

/// Drops steps for as long as the history breaks the law in the same way.
fn shrink(title: &str, fault: &mut Fault) {
    let details_of = |history: &[Step]| {
        let violations = replay(history, &mut String::new());
        let violation = violations.into_iter().find(|violation| violation.title == title);
        violation.map(|violation| violation.details)
    };

    match details_of(&fault.shortest) {
        Some(details) => fault.details = details,
        None => return fault.details.push_str("\nThe history has passed when it was repeated."),
    }
    for at in (0..fault.shortest.len()).rev() {
        let mut shorter = fault.shortest.clone();
        shorter.remove(at);
        if let Some(details) = details_of(&shorter) {
            fault.shortest = shorter;
            fault.details = details;
        }
    }
}

/// With `DSAU_SAMPLE=N`, the seed selects one in N of the longest histories.
fn is_sampled(history: &[Step]) -> bool {
    let rate: u64 = std::env::var("DSAU_SAMPLE").map_or(1, |rate| rate.parse().unwrap());
    let hash = blake3::hash(format!("{} {}", testkit::seed(1), step::format(history)).as_bytes());
    u64::from_le_bytes(*hash.as_bytes().first_chunk().unwrap()).is_multiple_of(rate)
}

/// Does the jobs on a limited number of threads.
fn side_by_side<T: Send>(jobs: impl Iterator<Item = T> + Send, work: impl Fn(T) + Sync) {
    let jobs = Mutex::new(jobs);
    let next = || jobs.lock().unwrap().next();
    let sites = thread::available_parallelism().map_or(1, usize::from) * SITES_PER_PROCESSOR;
    thread::scope(|scope| {
        for _ in 0..sites {
            scope.spawn(|| {
                while let Some(job) = next() {
                    work(job);
                }
            });
        }
    });
}

impl Search {
    fn note(&self, history: &[Step], mut violations: Vec<Violation>) {
        self.histories.fetch_add(1, Ordering::Relaxed);
        violations.sort_by(|one, other| one.title.cmp(&other.title));
        violations.dedup_by(|later, first| later.title == first.title);

        let mut faults = self.faults.lock().unwrap();
        for Violation { title, details } in violations {
            let fault = faults.entry(title.clone()).or_insert_with(|| {
                eprintln!("{title}, after: {}", step::format(history));
                Fault {
                    count: 0,
                    shortest: history.into(),
                    details: details.clone(),
                }
            });
            fault.count += 1;
            if history.len() < fault.shortest.len() {
                fault.shortest = history.into();
                fault.details = details;
            }
        }
    }

    /// Runs each history from its beginning.
    pub fn each(&self, histories: &[Vec<Step>]) {
        side_by_side(histories.iter(), |history| {
            self.note(history, replay(history, &mut String::new()))
        });
    }

    /// Runs one history, and prints what each step has done.
    pub fn show(&self, history: &[Step]) {
        let mut transcript = String::new();
        let violations = replay(history, &mut transcript);
        eprint!("{transcript}");
        self.note(history, violations);
    }

    /// Runs every history of these steps up to a length. Histories that begin alike go on from a snapshot of the site.
    pub fn every(&self, steps: &[Step], length: usize) {
        side_by_side(steps.iter(), |first| {
            let mut world = World::new();
            world.take(FIRST_PUSH);
            self.extend(&mut world, &[*first], steps, length);
        });
    }

    /// Takes the last step of a history, and then tries all of its continuations.
    fn extend(&self, world: &mut World, history: &[Step], steps: &[Step], length: usize) {
        let mut transcript = String::new();
        let mut violations = walk(world, &history[history.len() - 1..], &mut transcript);
        let name = format!("after-{}", history.len());
        let snapshot: Option<Past> = (history.len() < length).then(|| world.save(&name));
        let last = last_steps(&world.past);
        violations.extend(walk(world, last, &mut transcript));
        self.note(history, violations);

        let Some(past) = snapshot else { return };
        for step in steps {
            let longer = [history, &[*step]].concat();
            if longer.len() < length || is_sampled(&longer) {
                world.restore(&name, &past);
                self.extend(world, &longer, steps, length);
            }
        }
    }

    /// Fails the test if a law was broken, with the shortest history for each fault.
    pub fn conclude(self) {
        let mut faults = self.faults.into_inner().unwrap();
        side_by_side(faults.iter_mut(), |(title, fault)| shrink(title, fault));

        let mut summary = format!("{} histories, {} faults", self.histories.into_inner(), faults.len());
        for (title, fault) in &faults {
            eprintln!("\n===== {title}\n{}", fault.details);
            let history = step::format(&fault.shortest);
            write!(
                summary,
                "\n{title}: {} histories, such as DSAU_HISTORY='{history}'",
                fault.count
            )
            .unwrap();
        }
        assert!(faults.is_empty(), "{summary}");
        eprintln!("{summary}");
    }
}
