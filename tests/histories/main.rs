//! A search of short histories for one that breaks a law of share/doc/guarantees.md, with real `cfrun`, `cfservd` and `cfagent`.
//!
//! | file | owns |
//! |---|---|
//! | `step` | what can happen to a site |
//! | `tree` | the model of a revision, and of what a fresh host gets from it |
//! | `site`, `host/` | the machines and their programs; the services and commands of a host |
//! | `namespace` | their network |
//! | `world`, `links` | taking a step, and observing the hosts after it and during it |
//! | `laws` | judging the step |
//! | `search` | many histories side by side; shrinking |
//! | `releases`, `builds`, `migrations`, `records` | single cases of downloads, built releases and damaged records, on these machines |
//!
//! A failure prints a history. `DSAU_HISTORY='push:bad-download rollback' cargo test --test histories -- --nocapture known`
//! runs it alone, and shows its steps. `DSAU_STEPS` limits the search of pairs to some steps, and `DSAU_SAMPLE=N` any exhaustive
//! search to one in N of its histories.

mod builds;
mod laws;
mod links;
mod migrations;
mod namespace;
mod records;
mod releases;
mod search;
mod site;
mod step;
mod tree;
mod world;

use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use search::Search;
use step::Step;

/// Each of these has broken a law.
const KNOWN: &[&str] = &[
    "push:bad-download push:download rollback",
    "rollout:bad-download",
    "push:download rollback",
    "push:bad-rule",
    "push:bad-disabled",
    "push:bad-disabled rollout:unrelated",
    "push:bad-disabled push:disabled rollback",
    "push:disabled rollback push:bad-disabled",
    "push:bad-build rollout:bad-value",
    "push:secret",
    "drain:web2 rollout:secret",
    "pause:web1 rollout:download",
    "stop:web1 pause:web1 rollout:content",
    "stop:web1 drain:web2 rollout:build",
    "push:bad-download absence:web2 push:download",
    "push:bad-disabled absence:web2 push:bad-download",
    "absence:web2 push:bad-download push:download return run rollback",
    "push:bad-key",
    "push:bad-release",
    "push:bad-release push:bad-release",
    "push:release push:bad-release push:release rollback",
    "drift:web1 push:bad-value",
    "push:command join:web2 rollback",
    "push:release join:web2 rollback",
    "kill-cfrun:web1 push:release push:release",
    "rollout:download kill-in-load:web1 rollback",
    "missed:web2 rollback rollout:bad-build rollback rollback",
    "push:both-releases",
    "slow-build:web1 push:release",
    "push:both-releases join:web2 failed-build:web2 rollback",
    "push:release push:release absence:web2 rollback rollback",
    "kill-in-load:web1 push:bad-key rollout:bad-release-file",
    "push:bad-other-release rollout:bad-release-and-setting",
    "kill-in-load:web1 push:moved-file return push:bad-secret push:download",
];

/// One step of each kind that leaves a different state behind.
const REPRESENTATIVE: &str = "push:download push:bad-download rollout:bad-download rollout:secret push:bad-rule rollout:build \
                              push:bad-disabled rollback drift:web1 absence:web2 return";

/// The same for built releases.
const OF_RELEASES: &str = "push:release push:bad-release push:release-and-setting push:bad-release-and-setting push:release-file \
    push:bad-release-file rollback absence:web2 return";

/// The same for hosts that come late, and for kills.
const OF_ACCIDENTS: &str = "push:command push:release push:bad-key rollout:download rollback join:web2 missed:web2 kill-in-load:web1 \
    kill-cfrun:web1";

/// The same for two applications whose builds are slow or fail.
const OF_BUILDS: &str = "push:release push:other-release push:both-releases push:bad-both-releases rollback join:web2 absence:web2 \
    slow-build:web1 failed-build:web2";

fn with_search(run: impl FnOnce(&Search)) {
    namespace::run(|| {
        let search = Search::default();
        run(&search);
        search.conclude();
    });
}

/// Half of the steps are changes, and a fifth are rollbacks.
fn random_histories(seed: u64, count: usize, length: usize) -> Vec<Vec<Step>> {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, blake3::hash(&seed.to_le_bytes()).as_bytes());
    let (changes, others): (Vec<_>, Vec<_>) = Step::all().into_iter().partition(|step| step.pace().is_some());
    let mut next = || match random.random_range(0..10) {
        0..5 => changes[random.random_range(0..changes.len())],
        5..7 => Step::Rollback,
        7 => Step::Return,
        _ => others[random.random_range(0..others.len())],
    };
    (0..count).map(|_| (0..length).map(|_| next()).collect()).collect()
}

#[test]
fn known_histories_keep_the_laws() {
    with_search(|search| match std::env::var("DSAU_HISTORY") {
        Ok(history) => search.show(&step::parse(&history)),
        Err(_) => search.each(&Vec::from_iter(KNOWN.iter().copied().map(step::parse))),
    });
}

#[test]
fn random_histories_keep_the_laws() {
    with_search(|search| search.each(&random_histories(testkit::seed(1), 6, 6)));
}

#[test]
#[ignore = "takes minutes"]
fn every_pair_keeps_the_laws() {
    let steps = std::env::var("DSAU_STEPS").map_or_else(|_| Step::all(), |names| step::parse(&names));
    with_search(|search| search.every(&steps, 2));
}

#[test]
#[ignore = "takes minutes"]
fn representative_triples_keep_the_laws() {
    with_search(|search| search.every(&step::parse(REPRESENTATIVE), 3));
}

#[test]
#[ignore = "takes minutes"]
fn triples_of_releases_keep_the_laws() {
    with_search(|search| search.every(&step::parse(OF_RELEASES), 3));
}

#[test]
#[ignore = "takes minutes"]
fn triples_of_accidents_keep_the_laws() {
    with_search(|search| search.every(&step::parse(OF_ACCIDENTS), 3));
}

#[test]
#[ignore = "takes minutes"]
fn triples_of_builds_keep_the_laws() {
    with_search(|search| search.every(&step::parse(OF_BUILDS), 3));
}

#[test]
#[ignore = "takes minutes"]
fn long_histories_keep_the_laws() {
    with_search(|search| search.each(&random_histories(testkit::seed(1), 60, 12)));
}
