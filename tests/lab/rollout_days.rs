//! A random day of pushes, rollouts and rollbacks: the short form of `tests/lab/rollout-days`.

use std::process::Command;

use support::lab::Lab;

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn hosts_follow_the_model() {
    testkit::needs!("nft", "python3");
    // The script makes a lab of its own; this one says whether there can be any.
    if Lab::up(1).is_none() {
        return;
    }
    let output = Command::new(support::project().join("tests/lab/rollout-days"))
        .args(["--seed", "1", "--steps", "12"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
