"""Watches from outside the cluster which hosts hold an address or the shared disk. It asks only the kernel."""

import os
import threading
import time
from pathlib import Path

# Seconds between two samples.
INTERVAL = 0.02
DISK = "the disk"

# For each address, and for DISK: the hosts that hold it.
Holders = dict[str, frozenset[str]]


class Judge(threading.Thread):
    def __init__(self, lab: str, hosts: list[str], addresses: list[str]) -> None:
        super().__init__(daemon=True)
        self.directory = Path("/run/dsau-lab", lab)
        self.hosts = hosts
        self.addresses = addresses
        device = os.stat((self.directory / "shared0").read_text().strip()).st_rdev
        self.device = f"{os.major(device)}:{os.minor(device)}"
        self.has_ended = threading.Event()
        self.changes: list[tuple[float, str]] = []
        self.overlap = ""
        self.longest_gap = 0.0

    def process(self, host: str) -> Path | None:
        """The first process of a host, unless the host is off."""
        try:
            pid, started = (self.directory / "hosts" / host / "pid").read_text().split()
            process = Path("/proc", pid)
            return process if (process / "stat").read_text().rsplit(") ", 1)[1].split()[19] == started else None
        except (FileNotFoundError, ProcessLookupError, ValueError):  # The file is empty while the host boots.
            return None

    def holdings(self, host: str) -> set[str]:
        if not (process := self.process(host)):
            return set()
        try:
            routes = (process / "net/fib_trie").read_text()
            mounts = (process / "mountinfo").read_text()
        except OSError:  # It is losing its power.
            return set()
        held = {address for address in self.addresses if f"-- {address}\n" in routes}
        return held | {DISK} if f" {self.device} " in mounts else held

    def holders(self) -> Holders:
        held = {host: self.holdings(host) for host in self.hosts}
        return {thing: frozenset(host for host in self.hosts if thing in held[host]) for thing in [*self.addresses, DISK]}

    def confirm_overlap(self, sample: Holders) -> str:
        """Hosts are read one after the other, so a handover can look like an overlap in one sample, but not in two: a host that holds
        something before and after another one was seen with it has held it meanwhile."""
        again = self.holders()
        shared = {thing: sorted(hosts & again[thing]) for thing, hosts in sample.items()}
        return "; ".join(f"{' and '.join(hosts)} hold {thing} at once" for thing, hosts in shared.items() if len(hosts) > 1)

    def run(self) -> None:
        # The samples must go on when the hosts use up the processors.
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -15)
        previous: Holders = {}
        sampled = time.monotonic()
        while not self.has_ended.wait(INTERVAL):
            sample = self.holders()
            if not self.overlap and any(len(hosts) > 1 for hosts in sample.values()):
                self.overlap = self.confirm_overlap(sample)
            for thing, hosts in sample.items():
                if hosts != previous.get(thing, frozenset()):
                    self.changes.append((time.time(), f"    judge: {thing} is held by {', '.join(sorted(hosts)) or 'nobody'}"))
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - sampled)
            previous, sampled = sample, now
