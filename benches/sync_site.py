"""The part 'site' of benches/sync: a tree that is pushed on a site of 'csync_wizard --quick', beside rsync."""
import statistics
import time
from collections import defaultdict

from sync_lab import CLIENT, DIGEST, FILL, MASTER, Lab, die

TREE = f"/var/opt/dsau/cfengine_master/master_files/{CLIENT}/srv/app"
PUSH = ["/opt/dsau/sbin/cfrun", "--exit-status", CLIENT]
PEERS = {"daemon": f"{CLIENT}::srv/daemon", "ssh": f"{CLIENT}:/srv/ssh"}
# The wanted ratios to the time of rsync to a daemon.
WANTED = {
    "push, first": 1.7,
    "push, nothing changed": 1.1,
    "push, ten files changed": 1.5,
    "push, all files changed": 1.8,
    "its rollback": 3.0,
    "scheduled run, nothing changed": 0.5,
}
# How often the short steps are repeated in one run.
REPEATS = 3
# Seconds by step and tool.
Times = dict[str, dict[str, list[float]]]


def set_up(lab: Lab) -> None:
    key = lab.sh(MASTER, "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 && cat /root/.ssh/id_ed25519.pub")
    lab.write(CLIENT, "/root/.ssh/authorized_keys", key)
    names = [CLIENT, *lab.sh(CLIENT, "hostname -f; hostname -i").split()]
    lab.write(MASTER, "/root/.ssh/known_hosts", f"{','.join(names)} {lab.sh(CLIENT, 'cat /etc/ssh/ssh_host_ed25519_key.pub')}")
    lab.sh(MASTER, f"/opt/dsau/sbin/csync_wizard --quick {CLIENT} </dev/null")
    for host in (MASTER, CLIENT):
        lab.sh(host, "/sbin/init.d/cfexecd stop")
    lab.write(CLIENT, "/etc/rsyncd.conf", "[srv]\npath = /srv\nread only = no\nuid = 0\ngid = 0\n")
    lab.sh(CLIENT, "rsync --daemon </dev/null")


def run_once(lab: Lab, files: int, times: Times) -> None:
    def write(count: int) -> None:
        # rsync would miss a change in the second of the one before.
        time.sleep(1)
        lab.python(MASTER, FILL, TREE, str(count), "4096")

    def take(step: str, tool: str, words: list[str], host: str = MASTER) -> None:
        # No tool pays for writing out what another has left.
        lab.sh(CLIENT, "sync -f /srv")
        times[step][tool].append(lab.timed(words, host=host, is_silent=False)[0])

    def push(step: str) -> None:
        take(step, "dsau", PUSH)
        for peer, destination in PEERS.items():
            take(step, peer, ["rsync", "-a", f"{TREE}/", destination])

    def verify(wanted: str, step: str) -> str:
        if lab.sh(CLIENT, DIGEST, "/srv/app") != wanted:
            die(f"the host has another tree after {step}")
        return wanted

    set_up(lab)
    write(files)
    push("push, first")
    for _ in range(REPEATS):
        push("push, nothing changed")
        take("scheduled run, nothing changed", "dsau", ["/opt/dsau/sbin/cfagent", "-qK"], CLIENT)
        write(10)
        push("push, ten files changed")
    before = verify(lab.sh(MASTER, DIGEST, TREE), "ten changes")
    write(files)
    push("push, all files changed")
    verify(lab.sh(MASTER, DIGEST, TREE), "all have changed")
    take("its rollback", "dsau", [PUSH[0], "--rollback", "--exit-status"])
    verify(before, "the rollback")


def measure(installation: str, disk: str | None, files: int, runs: int) -> None:
    times: Times = defaultdict(lambda: defaultdict(list))
    for _ in range(runs):
        lab = Lab(installation, disk)
        try:
            run_once(lab, files, times)
        finally:
            lab.down()
    peer_steps = {"its rollback": "push, all files changed", "scheduled run, nothing changed": "push, nothing changed"}
    print(f"{f'{files} files of 4 KiB, seconds':34}{'dsau':>8}{'rsync':>8}{'over ssh':>10}{'ratio':>7}{'wanted':>8}")
    for step, wanted in WANTED.items():
        ours = statistics.median(times[step]["dsau"])
        daemon, ssh = (statistics.median(times[peer_steps.get(step, step)][peer]) for peer in PEERS)
        print(f"{step:34}{ours:8.3f}{daemon:8.3f}{ssh:10.3f}{ours / daemon:7.2f}{wanted:8.1f}", flush=True)
