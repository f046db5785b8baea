"""A cluster in a lab, the events that happen to it, and the comparison of cmviewcl with what runs."""

import os
import re
import time
from collections.abc import Callable
from dataclasses import dataclass

from days.lab import TIMEOUT, Broken, Command, Lab

from .judge import DISK, Judge
from .plan import PACKAGES, Plan

# Seconds until the next event happens although a command has not ended.
PATIENCE = 25
# Seconds until cmviewcl must agree with the hosts.
SETTLE = 90
# Seconds until the packages must be up after all is healed. A failed fence device is tried again after a minute.
RECOVER = 240

# The service ends slowly, so that a start that does not wait for a halt overlaps with it for many samples of the judge.
# On one kernel, fsck refuses a disk that another host has mounted. A separate machine would not notice, and would mount it.
PREPARE = r"""
cat >/usr/local/bin/serve <<'END'
#!/bin/bash
trap 'sleep 0.5; kill $!; exit' TERM
sleep infinity &
wait
END
chmod 755 /usr/local/bin/serve
ln -sf /bin/true /usr/sbin/e2fsck
"""
CREATE = """
cmquerycl -C /root/cluster.ascii {nodes} --fence fence_lab
sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 5000000/; s/^AUTO_START_TIMEOUT.*/AUTO_START_TIMEOUT 20000000/' /root/cluster.ascii
for package in db:{db} web:{web}; do
    name=${{package%:*}}
    printf '%s\\n' "package_name $name" 'node_name *' 'ip_subnet 10.78.0.0' "ip_address ${{package#*:}}" "service_name $name" \\
        "service_cmd \\"/usr/local/bin/serve $name\\"" 'service_halt_timeout 10' >/root/$name.conf
done
printf '%s\\n' 'fs_name /dev/shared0' 'fs_directory /srv/db' 'fs_type ext4' >>/root/db.conf
cmapplyconf -f -C /root/cluster.ascii -P /root/db.conf -P /root/web.conf
"""
PROCESSES = "pgrep -x pacemakerd >/dev/null && echo pacemakerd; pgrep -af '^/bin/bash /usr/local/bin/serve ' | awk '{ print $NF }'"


@dataclass
class View:
    """What cmviewcl prints on one node."""

    text: str

    def row(self, name: str) -> list[str]:
        """The fields after the name of a node (status, state) or package (status, state, AUTO_RUN, node)."""
        found = re.search(rf"^ +{name} +(\S.*)$", self.text, re.MULTILINE)
        return [*(found[1].split() if found else []), "", "", "", ""]

    def is_unfenced(self, node: str) -> bool:
        """Whether it warns that the node may still run packages."""
        return bool(re.search(rf"warning: node {node} .*not fenced", self.text))

    def suggestions(self) -> list[str]:
        """The commands in the hints. Confirmations are left out, as all nodes are on when these are followed."""
        hints = "\n".join(re.findall(r"^ +hint: .*$", self.text, re.MULTILINE))
        commands: list[str] = re.findall(r"'((?:cm|crm_)[a-z_]+(?: [^']*)?)'", hints)
        return [re.sub(r"^cmruncl (?!-f)", "cmruncl -f ", command) for command in commands if "--confirm" not in command]


class Cluster(Lab):
    def __init__(self, plan: Plan, seed: int, is_verbose: bool) -> None:
        super().__init__(is_verbose)
        self.name = f"ownership{os.getpid()}-{seed}"
        self.program[-1:] = [self.name, *(["-b"] if plan.reboots else [])]
        self.nodes = plan.nodes
        self.notes: list[tuple[float, str]] = []
        self.judge: Judge | None = None
        self.pending: list[Command] = []
        # The commands since the last recovery: an administrator takes back what he has done himself without a hint.
        self.typed: list[str] = []

    def note(self, text: str) -> None:
        self.notes.append((time.time(), text))
        super().note(text)

    def set_up(self) -> None:
        self.up([f"{node}:member" for node in self.nodes])
        self.judge = Judge(self.name, self.nodes, list(PACKAGES.values()))
        self.judge.start()
        self.on_each(self.nodes, "bash -e", PREPARE)
        self.must("n1", "set -e" + CREATE.format(nodes=" ".join(f"-n {node}" for node in self.nodes), **PACKAGES))
        self.command("n1", "cmruncl")
        self.recover()

    def down(self) -> None:
        if self.judge:
            self.judge.has_ended.set()
            self.judge.join()
        super().down()

    def check(self) -> Judge:
        if not self.judge or not self.judge.is_alive():
            raise Broken("the judge does not run")
        if self.judge.overlap:
            raise Broken(self.judge.overlap)
        return self.judge

    def within(self, seconds: float, condition: Callable[[], object], interval: float = 0.1) -> bool:
        deadline = time.monotonic() + seconds
        while self.check() and not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(interval)
        return True

    def powered(self) -> list[str]:
        return [node for node in self.nodes if self.check().process(node)]

    def resolve(self, node: str) -> str:
        """The node called 'owner' is the one that has the disk."""
        return min(self.check().holders()[DISK], default=self.nodes[0]) if node == "owner" else node

    def ask(self, nodes: list[str], line: str) -> dict[str, str]:
        """The output on each node, whatever the status: any node may be fenced at any time."""
        commands = {node: self.start(node, line) for node in nodes}
        for command in commands.values():
            command.wait()
        return {node: command.output for node, command in commands.items()}

    def lab_event(self, *words: str) -> None:
        self.note(" ".join(words))
        command = self.tool(*words)
        # The power switch may have been faster.
        if command.wait() and not re.search("is down already|Cannot find device", command.output):
            raise Broken(f"lab {' '.join(words)}: {command.output}")

    def reap(self) -> bool:
        """Notes the commands that have ended, and returns whether all have."""
        for command in [command for command in self.pending if command.has_ended()]:
            self.pending.remove(command)
            if status := command.wait():
                output = command.output.strip().replace("\n", "\n" + " " * 21)
                self.note(f"    status {status} of {command.words[-1]}: {output}")
        return not self.pending

    # The events.

    def command(self, node: str, line: str) -> None:
        """Types a command, which may be refused. One that takes long goes on beside the next events."""
        if (node := self.resolve(node)) in self.powered():
            self.note(f"{node}# {line}")
            self.typed.append(line)
            self.pending.append(command := self.start(node, line))
            self.within(PATIENCE, command.has_ended)
            self.reap()

    def kill(self, node: str) -> None:
        if (node := self.resolve(node)) in self.powered():
            self.lab_event("kill", node)

    def boot(self, node: str) -> None:
        if node in self.powered():
            return
        self.note(f"boot {node}")
        command = self.tool("boot", node)
        self.within(TIMEOUT, lambda: command.has_ended() or node in self.powered(), 0.01)
        self.within(TIMEOUT, lambda: command.has_ended() or node not in self.powered())
        if not command.has_ended():  # The node was fenced while it booted, and the lab would wait for it in vain.
            command.process.terminate()
        if command.wait() > 0 and "is up already" not in command.output:
            raise Broken(f"lab boot {node}: {command.output}")

    def split(self, *sides: str) -> None:
        self.lab_event("split", *map(self.resolve, sides))

    def cut(self, node: str) -> None:
        self.lab_event("cut", self.resolve(node))

    def heal(self) -> None:
        self.lab_event("heal")

    def fence_device(self, node: str, state: str) -> None:
        self.lab_event("power", self.resolve(node), state)

    def confirm(self, node: str) -> None:
        """A true confirmation: the node is off, and stays off until the command has ended."""
        if (powered := self.powered()) and node not in powered:
            self.note(f"{powered[0]}# stonith_admin --confirm {node}")
            self.start(powered[0], f"timeout 10 stonith_admin --confirm {node}").wait()

    def pause(self, seconds: str) -> None:
        self.within(float(seconds), lambda: False)

    def await_starts(self) -> None:
        """Gives the nodes that have booted the time to form a cluster and to start packages."""
        self.within(40, lambda: "waits" not in "".join(self.ask(self.powered(), "pgrep -x cmrunnode && echo waits").values()), 1)
        self.pause("6")

    def compare(self) -> None:
        """Nodes with quorum must come to show what runs, even while faults last."""
        if not self.within(SETTLE, lambda: not self.differences(self.quorate_views(), is_healed=False), 1):
            if found := self.differences(self.quorate_views(), is_healed=False):
                raise Broken(f"after {SETTLE} s: " + "; ".join(found))

    def recover(self) -> None:
        """Heals everything and follows cmviewcl, until all nodes show the packages where they run."""
        self.heal()
        for node in self.nodes:
            self.tool("power", node, "works").check()
        deadline = time.monotonic() + RECOVER
        tried: dict[tuple[str, str], float] = {}
        previous: list[tuple[str, str]] = []
        while True:
            for node in self.nodes:
                self.boot(node)
            views = {node: View(text) for node, text in self.ask(self.nodes, "cmviewcl").items()}
            found = self.differences(views, is_healed=True)
            if not self.reap():
                found += [f"'{command.words[-1]}' does not end" for command in self.pending]
            if not found:
                break
            if time.monotonic() > deadline:
                raise Broken(f"{RECOVER} s after all was healed: " + "; ".join(found))
            # One command at a time, and only for a state that has lasted.
            remedies = self.remedies(views)
            due = [remedy for remedy in remedies if remedy in previous and tried.get(remedy, 0) < time.monotonic() - 20]
            if due:
                remedy = min(due, key=lambda remedy: tried.get(remedy, 0))
                self.command(*remedy)
                tried[remedy] = time.monotonic()
            else:
                self.pause("1.5")
            previous = remedies
        self.typed.clear()
        self.note("recovered")

    # What cmviewcl shows.

    def quorate_views(self) -> dict[str, View]:
        texts = self.ask(self.powered(), '[ "$(timeout 5 crm_node -q)" = 1 ] && echo quorate && cmviewcl')
        return {node: View(text) for node, text in texts.items() if text.startswith("quorate")}

    def remedies(self, views: dict[str, View]) -> list[tuple[str, str]]:
        """Nodes and commands: those that cmviewcl suggests, and the counterparts of the administrator's own halts."""

        def has_typed(*starts: str) -> bool:
            return any(line.startswith(starts) for line in self.typed)

        remedies = []
        for node, view in views.items():
            remedies += [(node, command) for command in view.suggestions()]
            if view.row(node)[0] == "down" and has_typed("cmhaltcl", "cmhaltnode", "cmruncl"):
                is_halted = all(view.row(other)[0] == "down" for other in self.nodes)
                remedies.append((node, "cmruncl" if is_halted else "cmrunnode"))
            for package in PACKAGES if view.row(node)[1] == "running" else []:
                _, state, auto_run, *_ = view.row(package)
                if state == "maintenance":
                    remedies.append((node, f"cmmodpkg -m off {package}"))
                elif auto_run == "disabled" and has_typed(f"cmhaltpkg {package}", f"cmrunpkg {package}", f"cmmodpkg -m on {package}"):
                    remedies.append((node, f"cmmodpkg -e {package}"))
        return remedies

    def differences(self, views: dict[str, View], is_healed: bool) -> list[str]:
        """While faults last, a package may be down or unknown. Afterwards all nodes and packages must run."""
        processes = {node: text.split() for node, text in self.ask(self.powered(), PROCESSES).items()}
        holders = self.check().holders()
        found = []
        for package, address in PACKAGES.items():
            parts = {"service": sorted(node for node in processes for name in processes[node] if name == package)}
            parts |= {thing: sorted(holders[thing]) for thing in [address, *([DISK] if package == "db" else [])]}
            for node, view in views.items():
                status, state, auto_run, owner, *_ = view.row(package)
                if is_healed:
                    agrees = (status, state, auto_run) == ("up", "running", "enabled") and all(at == [owner] for at in parts.values())
                elif status == "unknown" or state == "detached":  # Nothing monitors a detached package.
                    agrees = True
                elif status == "up":
                    agrees = all(at == [owner] for at in parts.values())
                else:
                    agrees = status == "down" and all(view.is_unfenced(host) for at in parts.values() for host in at)
                if not agrees:
                    found.append(f"{node} shows {package} as '{status} {state} {auto_run} {owner}', and the hosts have {parts}")
        for other in self.nodes if is_healed else []:
            if "pacemakerd" not in processes.get(other, []):
                found.append(f"Pacemaker does not run on {other}")
            found += [f"{node} does not show {other} as running" for node, view in views.items() if view.row(other)[1] != "running"]
        return found

    def report(self) -> str:
        """The events and the observations of the judge in the order of time, and the state of the lab."""
        entries = sorted(self.notes + (self.judge.changes if self.judge else []))
        lines = [f"{time.strftime('%T', time.localtime(at))}.{int(at % 1 * 1000):03} {text}" for at, text in entries]
        power = self.tool("power")
        power.wait()
        lines += ["--- requests to the power switch", power.output]
        evidence = "timeout 20 cmviewcl; timeout 5 crm_mon -1rf; tail -n 8 /var/adm/cmcluster/cmcluster.log /var/adm/cmcluster/log/*.log"
        for node, text in self.ask(self.nodes, evidence).items():
            lines += [f"--- {node}", text]
        return "\n".join(lines)
