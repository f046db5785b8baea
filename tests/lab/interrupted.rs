//! A run that is killed while it makes a tree of golden files.

use support::lab::Lab;
use support::lab_site::FILES;

const PUSH: &str = "cfrun --exit-status client1";

/// Gives the client a revision with a new tree, and kills its run before that system call.
fn kill_run(lab: &Lab, tree: &str, owner: &str, call: &str, number: usize) {
    lab.ok(
        "master",
        &format!(
            "mkdir -p {FILES}/all/srv/{tree} && cd $_ && for n in $(seq 20); do mkdir -m 750 $n; echo $n >$n/file; done
            chown -R {owner}: ."
        ),
    );
    lab.ok("client1", "mv /opt/dsau/sbin/cfagent /root");
    lab.sh("master", PUSH);
    lab.ok("client1", "mv /root/cfagent /opt/dsau/sbin");
    // strace counts the calls of each thread separately. With one processor, the agent makes them all on one thread.
    let processor = "$(awk '/^Cpus_allowed_list/ { print $2 + 0 }' /proc/self/status)";
    let strace = format!(
        "taskset -c {processor} strace -f -o /dev/null -e trace={call} -e inject={call}:signal=KILL:when={number}"
    );
    lab.ok("client1", &format!("! {strace} cfagent -qK && test -d /srv/{tree}"));
}

#[test]
fn killed_run_is_completed_or_taken_back_exactly() {
    testkit::needs!("strace");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok("master", "csync_wizard --enable files --enable staging client1");
    lab.ok("client1", "mkdir -p /srv");

    // Before a directory gets its owner or its mode, and before a file gets its name.
    for (owner, call, number) in [
        ("www-data", "/chown", 10),
        ("root", "/chmod", 15),
        ("www-data", "/^rename", 30),
    ] {
        kill_run(&lab, "tree", owner, call, number);
        lab.ok("client1", "find /srv/tree -name '.dsau-new.*' | grep .");
        lab.ok("master", PUSH);
        let wrong =
            format!("find /srv/tree -not -user {owner} -o -not -group {owner} -o -perm 700 -o -name '.dsau-new.*'");
        assert_eq!(lab.ok("client1", &wrong), "", "{call}");
        assert_eq!(lab.ok("client1", "cat /srv/tree/*/file | wc -l"), "20\n", "{call}");
        lab.ok("master", "cfrun --rollback --exit-status client1");
        lab.ok("client1", "test ! -e /srv/tree");

        kill_run(&lab, "other", owner, call, number);
        lab.ok("master", "cfrun --rollback --exit-status client1");
        assert_eq!(lab.ok("client1", "find /srv -path '/srv/other*'"), "", "{call}");
    }
}
