//! The member that runs the master fails while clients copy its files: the short form of `tests/lab/faults-ha`.

use std::process::Command;

use support::lab::Lab;

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn clients_finish_from_the_next_owner() {
    // The script makes a lab of its own; this one says whether there can be any.
    if Lab::of(&["n1:member"]).is_none() {
        return;
    }
    let output = Command::new(support::project().join("tests/lab/faults-ha"))
        .args(["-n", "1", "-f", "300", "-t", "60"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
