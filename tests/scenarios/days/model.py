"""What cfrollout(7) promises, without I/O: the content of a revision, its effect on a host, and the stacks of revisions."""

import copy
import random
from dataclasses import dataclass, field
from typing import NamedTuple

CLIENTS = ["client1", "client2", "client3"]
# This client is added during the day.
NEW_CLIENT = "client4"
# On a strict site each client is in one of these groups. 'cart' is a part of 'web'.
GROUPS = ["web", "cart", "db"]
# A host can withdraw this many revisions exactly.
DEPTH = 3

# Every object below these directories comes from a golden file.
APP, GOLDEN = "/etc/app", "/srv/day/golden"
# The hosts have files here before the first revision.
LOCAL = "/srv/day/local"
# The hosts have a link from the first to the second, as from /lib to /usr/lib.
LINKED, REAL = "/srv/day/lib", "/srv/day/real"
# The golden file with this name is encrypted on the master.
SECRET = f"{GOLDEN}/newsecret"
# Changes with each revision, so that each concerns every host.
STAMP = f"{GOLDEN}/stamp"
FIREWALL = "/etc/day.nft"
# A service runs while its file NAME.loaded is here.
SERVICES = "/var/lib/day"

CHANGES = ["edit", "reload", "file", "directory", "link", "mode", "private", "drop", "adopt"]
CHANGES += ["editfiles", "files", "links", "directories", "tidy", "services", "drop-rule", "types", "linked"]
STRICT_CHANGES = ["roles", "group-file", "secret"] * 2
DEFECTS = ["command", "validate", "health", "update.conf", "incoming", "outgoing"]


class Node(NamedTuple):
    """`kind` is a letter of 'find -type'; `text` is the content or the target."""

    kind: str
    mode: str = "644"
    text: str = ""


DIRECTORY = Node("d", "755")
# By path. Names without a leading slash stand for what is not a file below the directories above.
Disk = dict[str, Node]


def file(text: str) -> Node:
    return Node("f", "644", text + "\n")


def link(target: str) -> Node:
    return Node("l", "777", target)


def fact(text: str) -> Node:
    return Node("fact", "", text)


def initial_disk() -> Disk:
    names = [f"{kind}{number}" for kind in ("adopt", "editfiles", "files", "tidy") for number in range(3)]
    disk = {f"{LOCAL}/{name}": file(f"local {name}") for name in names}
    return disk | {LOCAL: DIRECTORY, REAL: DIRECTORY, LINKED: link("real"), SERVICES: DIRECTORY, f"{SERVICES}/aux.loaded": Node("f")}


@dataclass
class Tree:
    """The working tree, or a revision. A larger serial was pushed later."""

    serial: int = 0
    # By class directory and path.
    golden: dict[tuple[str, str], Node] = field(default_factory=dict)
    # The value of each rule, by its section and promiser.
    rules: dict[tuple[str, str], str] = field(default_factory=dict)
    defect: str = ""
    # Empty unless the site is strict.
    group_of: dict[str, str] = field(default_factory=dict)

    @staticmethod
    def initial(is_strict: bool) -> "Tree":
        golden = {APP: DIRECTORY, GOLDEN: DIRECTORY, FIREWALL: file("flush ruleset"), STAMP: file("0")}
        golden |= {f"{APP}/main": file("main"), f"{GOLDEN}/motd": file("motd"), f"{GOLDEN}/issue": file("issue")}
        tree = Tree(golden={("all", path): node for path, node in golden.items()})
        if is_strict:
            tree.group_of = dict(zip(CLIENTS, GROUPS))
            tree.golden |= {(group, f"{APP}/{group}"): file(group) for group in GROUPS}
        return tree

    def groups(self, host: str) -> list[str]:
        """The least specific first."""
        group = self.group_of.get(host)
        return [] if group is None else ["web", group] if group == "cart" else [group]

    def successor(self, serial: int) -> "Tree":
        """A copy without the defect."""
        tree = copy.deepcopy(self)
        tree.serial, tree.defect = serial, ""
        tree.golden["all", STAMP] = file(str(serial))
        return tree

    def change(self, kind: str, rng: random.Random) -> str:
        """Makes a good change, and returns its description."""
        number, text = rng.randrange(3), f"{kind} {self.serial}"
        target = f"{LOCAL}/adopt{rng.randrange(3)}"
        mode = rng.choice(["600", "640", "755"])
        parent = rng.choice([APP, GOLDEN])
        local = f"{LOCAL}/{kind}{number}"
        golden = {
            "edit": {f"{GOLDEN}/motd": file(text)},
            "reload": {f"{APP}/main": file(text)},
            "file": {f"{parent}/new{number}": file(text)},
            "directory": {f"{parent}/newdir{number}": DIRECTORY, f"{parent}/newdir{number}/file": file(text)},
            "link": {f"{parent}/newlink{number}": link(target)},
            "mode": {f"{GOLDEN}/issue": file("issue")._replace(mode=mode)},
            "private": {f"{GOLDEN}/{rng.choice(['motd', 'newkey'])}": file(text)._replace(mode="600")},
            "adopt": {local: file(text)},
            "linked": {f"{LINKED}/new{number}": file(text)},
            "group-file": {rng.choice([f"{GOLDEN}/motd", f"{parent}/new{number}"]): file(text)},
            "secret": {SECRET: file(text)._replace(mode="600")},
        }
        shape = f"{GOLDEN}/newshape"
        directory = {shape: DIRECTORY, f"{shape}/file": file(text)}
        golden["types"] = rng.choice([{shape: file(text)}, {shape: link(target)}, directory])
        if kind == "types":
            self.golden = {key: node for key, node in self.golden.items() if not key[1].startswith(shape)}
        if kind == "roles":
            one, other = rng.sample(CLIENTS, 2)
            self.group_of[one], self.group_of[other] = self.group_of[other], self.group_of[one]
            return f"{one} and {other} exchange their groups"
        values = {"editfiles": text, "files": mode, "links": target, "directories": "750", "tidy": ""}
        if kind in golden:
            owner = rng.choice(CLIENTS) if kind == "private" else "all"
            if self.group_of and kind in ("group-file", "secret", "types", "linked"):
                owner = rng.choice(GROUPS)
            self.golden |= {(owner, path): node for path, node in golden[kind].items()}
            return f"{kind} {owner}{min(golden[kind])}"
        if kind in values:
            self.rules[kind, local] = values[kind]
            return f"{kind} {local} {values[kind]}".rstrip()
        if kind == "services":
            self.rules[kind, "aux"] = "running" if self.rules.get((kind, "aux")) == "stopped" else "stopped"
            return f"aux {self.rules[kind, 'aux']}"
        if kind == "drop-rule" and self.rules:
            rule = rng.choice(sorted(self.rules))
            del self.rules[rule]
            return f"drop the rule {' '.join(rule)}"
        added = sorted(key for key in self.golden if key[1].rsplit("/", 1)[1].startswith("new"))
        if kind == "drop" and added:
            owner, top = rng.choice(added)
            self.golden = {key: node for key, node in self.golden.items() if key[0] != owner or not key[1].startswith(top)}
            return f"drop {owner}{top}"
        return f"nothing to {kind}"

    def applied_to(self, host: str, before: Disk) -> Disk:
        """The disk after a run. Golden files that were dropped go; what a dropped rule has done stays."""
        disk = {path: node for path, node in before.items() if not path.startswith((APP, GOLDEN, f"{REAL}/"))}
        for directory in "all", *self.groups(host), host:
            disk |= {path.replace(LINKED, REAL): node for (owner, path), node in self.golden.items() if owner == directory}
        for (section, path), value in self.rules.items():
            if section == "editfiles" and value not in disk[path].text.splitlines():
                disk[path] = file(disk[path].text + value)
            elif section == "files":
                disk[path] = disk[path]._replace(mode=value)
            elif section == "links":
                disk[path] = link(value)
            elif section == "directories":
                disk[path] = Node("d", value)
            elif section == "tidy":
                disk.pop(path, None)
            elif section == "services" and value == "running":
                disk[f"{SERVICES}/aux.loaded"] = Node("f")
            elif section == "services":
                disk.pop(f"{SERVICES}/aux.loaded", None)
        loaded = [node.text for path, node in sorted(disk.items()) if path.startswith(APP) and node.kind == "f"]
        disk[f"{SERVICES}/app.loaded"] = Node("f", "644", "".join(loaded))
        disk["enabled"] = fact("app aux" if f"{SERVICES}/aux.loaded" in disk else "app")
        disk["secrets"] = fact(" ".join(sorted(self.groups(host))))
        disk["policy"] = fact(f"# serial {self.serial}")
        return disk


class Host:
    def __init__(self, name: str, stack: list[Tree], is_new: bool = False) -> None:
        self.name = name
        self.is_on = True
        # The revisions that the master has for it.
        self.stack = stack
        # Those that it has run, each with the disk that it left. They differ from the stack while the host is off.
        self.snapshots = [(Tree(-1), initial_disk())] if is_new else [(stack[0], stack[0].applied_to(name, initial_disk()))]
        # How many of the snapshots it can still take back.
        self.journals = 0

    @property
    def disk(self) -> Disk:
        return self.snapshots[-1][1]

    def is_behind(self) -> bool:
        return self.snapshots[-1][0] is not self.stack[-1]

    def push(self, tree: Tree) -> None:
        if self.stack[-1] is not tree:
            self.stack.append(tree)

    def can_withdraw(self) -> bool:
        """Whether an exact return from the top of the stack is promised."""
        withdrawn = sum(tree not in self.stack[:-1] for tree, _ in self.snapshots[1:])
        return len(self.stack) > 1 and withdrawn <= self.journals

    def run(self) -> None:
        """Its agent runs, if it is on."""
        if not self.is_on:
            return
        while len(self.snapshots) > 1 and self.snapshots[-1][0] not in self.stack:
            self.snapshots.pop()
            self.journals -= 1
        if self.is_behind():
            self.snapshots.append((self.stack[-1], self.stack[-1].applied_to(self.name, self.disk)))
            self.journals = min(self.journals + 1, DEPTH)


def app_files(disk: Disk) -> Disk:
    return {path: node for path, node in disk.items() if path.startswith(APP)}


def newest(trees: list[Tree]) -> Tree:
    return max(trees, key=lambda tree: tree.serial)
