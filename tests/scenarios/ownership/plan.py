"""Makes the events of a seed. They depend on the seed alone; one that does not fit the state of the lab is skipped or refused."""

import random
from dataclasses import dataclass

# The name of a method of Cluster, and its arguments.
Event = tuple[str, ...]

# The address of each package. Only db has the disk.
PACKAGES = {"db": "10.78.2.7", "web": "10.78.2.8"}


@dataclass
class Plan:
    nodes: list[str]
    # Whether a node that is fenced boots again by itself.
    reboots: bool
    events: list[Event]


class Generator:
    """Episodes are what an administrator would do, with faults between the steps."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.nodes = ["n1", "n2"] if seed % 4 == 0 else ["n1", "n2", "n3"]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def node(self) -> str:
        return self.random.choice(self.nodes)

    def sides(self) -> tuple[list[str], list[str]]:
        """One node, and the others."""
        one = self.node()
        return [one], [node for node in self.nodes if node != one]

    def command(self, line: str) -> Event:
        return ("command", self.node(), line)

    def split(self) -> Event:
        return ("split", *(",".join(side) for side in self.sides()))

    def fault(self) -> Event:
        node = self.node()
        faults = [("kill", node), ("kill", node), ("boot", node), self.split(), self.split(), ("cut", node), ("heal",)]
        return self.random.choice([*faults, ("fence_device", node, "fails"), ("confirm", node)])

    @staticmethod
    def partial_start(nodes: list[str]) -> Event:
        return ("command", nodes[0], "cmruncl -f" + "".join(f" -n {node}" for node in nodes))

    def formation(self) -> list[Event]:
        """The cluster stops, some nodes start it again, and the others come without reaching them."""
        first, late = self.sides()
        if self.chance(0.25):
            first, late = late, first
        halts: list[list[Event]] = [
            [self.command("cmhaltcl -f")],
            [self.command("cmhaltcl -d")],
            [("command", node, "cmhaltnode -f") for node in self.random.sample(self.nodes, len(self.nodes))],
            [*(("kill", node) for node in self.nodes), *(("boot", node) for node in first)],
        ]
        events = self.random.choices(halts, [6, 1, 2, 1])[0]
        split = ("split", ",".join(first), ",".join(late))
        are_off = self.chance(0.85)
        events += [("kill", node) for node in late if are_off]
        events += [self.partial_start(first), split] if self.chance(0.75) else [split, self.partial_start(first)]
        if self.chance(0.25):
            events += [("fence_device", node, "fails") for node in first]
        events += [("boot", node) for node in late]
        if not are_off:
            events.append(("command", late[0], "cmrunnode " + " ".join(late)))
        if len(late) == 1 or self.chance(0.3):
            events.append(self.partial_start(late))
        return [*events, ("await_starts",)]

    def move(self) -> list[Event]:
        package = self.random.choice(list(PACKAGES))
        lines = f"cmhaltpkg {package}", f"cmrunpkg -n {self.node()} {package}", f"cmmodpkg -e {package}"
        return [self.command(line) for line in lines]

    def node_halt(self) -> list[Event]:
        node = self.node()
        return [self.command(f"cmhaltnode -f {node}"), self.fault(), ("pause", "7"), ("command", node, "cmrunnode")]

    def maintenance(self) -> list[Event]:
        package = self.random.choice(list(PACKAGES))
        work = [self.command(f"cmhaltpkg {package}"), self.command(f"cmrunpkg {package}")] if self.chance(0.4) else []
        end = [self.command(f"cmmodpkg -m off {package}"), self.command(f"cmmodpkg -e {package}")]
        return [self.command(f"cmmodpkg -m on {package}"), *work, self.fault(), ("pause", "7"), *end]

    def detach(self) -> list[Event]:
        if self.chance(0.5):
            start = self.command("cmruncl") if self.chance(0.5) else self.partial_start(self.sides()[1])
            return [self.command("cmhaltcl -d"), self.fault(), start]
        return [("command", "owner", "cmhaltnode -d"), self.fault(), ("pause", "7"), *(("command", n, "cmrunnode") for n in self.nodes)]

    def failure(self) -> list[Event]:
        """The owner of the disk is lost, perhaps while it cannot be fenced."""
        events: list[Event] = [("fence_device", "owner", "fails")] if self.chance(0.4) else []
        events += [(self.random.choice(["kill", "split", "cut"]), "owner"), ("pause", "10")]
        return [*events, self.fault(), ("pause", "6")]

    def plan(self, episodes: int) -> Plan:
        others = [self.move, self.node_halt, self.maintenance, self.detach, self.failure]
        kinds = [self.formation, *self.random.choices([self.formation, *others], [1, 2, 2, 2, 3, 3], k=episodes - 1)]
        self.random.shuffle(kinds)
        events: list[Event] = []
        for kind in kinds:
            # Most of a formation is refused in a cluster that is already broken.
            if events and self.chance(0.85 if kind == self.formation else 0.5):
                events.append(("recover",))
            for event in kind():
                events += [self.fault(), event] if self.chance(0.07) else [event]
            events.append(("compare",))
        return Plan(self.nodes, self.chance(0.5), [*events, ("recover",)])
