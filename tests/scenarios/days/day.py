"""One day: the model beside the site, and what an administrator does when nothing fails but a change."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from .lab import Broken
from .model import APP, CLIENTS, NEW_CLIENT, Disk, Host, Tree, app_files, file, newest
from .site import Site

T = TypeVar("T")
# Returns False if it is not possible now.
Event = Callable[["Day"], bool]


def deck(rng: random.Random, cards: Sequence[T]) -> Iterator[T]:
    """Deals every card before it repeats one, so that a short day has a bit of everything."""
    while True:
        yield from rng.sample(cards, len(cards))


def compare(what: str, expected: Disk, actual: Disk) -> None:
    paths = [path for path in sorted(expected | actual) if expected.get(path) != actual.get(path)]
    if paths:
        lines = [f"    {path}: expected {expected.get(path)}, found {actual.get(path)}" for path in paths]
        raise Broken("\n".join([f"{what} differs from the model:", *lines]))


class Day:
    def __init__(self, site: Site, rng: random.Random, changes: list[str], defects: list[str]) -> None:
        self.site, self.rng = site, rng
        self.changes, self.defects = deck(rng, changes), deck(rng, defects)
        self.tree = Tree.initial(site.is_strict)
        self.hosts = {name: Host(name, [self.tree]) for name in site.hosts}
        # The working tree as it was written, by serial.
        self.written: list[Disk] = []
        # The serials of the revisions that were rolled back on some host.
        self.rolled_back: set[int] = set()
        # On a strict site: the revision of a rollback that has failed, and that the next one completes.
        self.unfinished: Tree | None = None

    def run(self, events: list[Event], steps: int) -> None:
        self.write()
        self.site.cfrun("--exit-status")
        self.check()
        cards = deck(self.rng, events)
        waiting: list[Event] = []
        for step in range(1, steps + 1):
            self.site.note(f"step {step}")
            # An event that is not possible waits for a later step.
            for event in waiting:
                if event(self):
                    waiting.remove(event)
                    break
            else:
                for _ in range(2 * len(events)):
                    event = next(cards)
                    if event(self):
                        break
                    if event not in waiting:
                        waiting.append(event)
                else:
                    raise Broken("none of the chosen events is possible")
            self.check()
        self.site.note("end of the day")
        for name in self.off():
            self.switch_on(name)
        self.run_agents(self.site.hosts)
        self.check()
        if missing := set(self.hosts) - self.departed() - self.site.in_sync():
            raise Broken(f"not in sync after a run: {', '.join(sorted(missing))}")

    def departed(self) -> set[str]:
        """The hosts that a newer revision on other hosts has taken out of a group. They count as behind until they get a push."""
        trees = {name: host.stack[-1] for name, host in self.hosts.items()}
        return {
            name
            for name, own in trees.items()
            for other in trees.values()
            if other.serial > own.serial and set(own.groups(name)) - set(other.groups(name))
        }

    def on(self, names: Sequence[str] = ()) -> list[str]:
        return [name for name in names or self.hosts if self.hosts[name].is_on]

    def off(self) -> list[str]:
        return [name for name, host in self.hosts.items() if not host.is_on]

    def some_clients(self) -> list[str]:
        return sorted(self.rng.sample(CLIENTS, self.rng.randint(1, 2)))

    def check(self) -> None:
        for name, disk in self.site.disks(self.on()).items():
            compare(name, self.hosts[name].disk, disk)
        compare("the working tree", self.written[self.tree.serial], self.site.working_tree())
        for name in sorted(self.site.in_sync()):
            if self.hosts[name].is_behind():
                raise Broken(f'cfshow calls {name} "in sync", but it does not have its revision')

    def write(self) -> None:
        self.site.write(self.tree)
        self.written.append(self.site.working_tree())

    def edit(self, defect: str = "", app_line: str = "") -> None:
        """Makes some good changes to the working tree. `app_line` ensures that the service is reloaded."""
        self.tree = self.tree.successor(len(self.written))
        done = [self.tree.change(next(self.changes), self.rng) for _ in range(self.rng.randint(1, 3))]
        if app_line:
            self.tree.golden["all", f"{APP}/main"] = file(f"{app_line} {self.tree.serial}")
        self.tree.defect = defect
        done += [app_line] * bool(app_line) + [f"DEFECT {defect}"] * bool(defect)
        self.site.note(f"    edit {self.tree.serial}: {'; '.join(done)}")
        self.write()

    def status_for(self, names: Sequence[str]) -> int | None:
        """The status of a command that succeeds. It is not specified if one of its hosts is off."""
        return None if set(names or self.hosts) & set(self.off()) else 0

    @contextmanager
    def loading_once(self) -> Iterator[None]:
        """Within it, the service of each host is loaded at most once, and keeps its process if its files end as they were."""
        files = {name: app_files(self.hosts[name].disk) for name in self.on()}
        before = self.site.loads(list(files))
        yield
        for name, count in self.site.loads(list(files)).items():
            allowed = int(files[name] != app_files(self.hosts[name].disk))
            if count - before[name] > allowed:
                raise Broken(f"the service on {name} was loaded or stopped {count - before[name]} times, instead of {allowed}")

    def push(self, names: Sequence[str] = (), options: str = "", tree: Tree | None = None) -> None:
        """Pushes a good tree, by default the working tree; without names to all hosts."""
        tree = tree or self.tree
        options += " --allow-stopped" * (tree.serial in self.rolled_back)
        self.site.cfrun(" ".join(["--exit-status", *dict.fromkeys(options.split()), *names]), self.status_for(names))
        # On a strict site, consent for some hosts is none for the others.
        if not (self.site.is_strict and names):
            self.rolled_back.discard(tree.serial)
        self.unfinished = None
        for name in names or self.hosts:
            if name in self.on() or "--batch" not in options or self.is_released(tree, name):
                self.hosts[name].push(tree)
            self.hosts[name].run()

    def is_released(self, tree: Tree, name: str) -> bool:
        """Whether a rollout has given its revision to a host that is off. On a strict site its own files would be untested."""
        targets = self.site.overview("target")
        is_released = targets[name] == targets[self.site.master]
        own = [{key: node for key, node in one.golden.items() if key[0] == name} for one in (tree, self.hosts[name].stack[-1])]
        if is_released == self.site.is_strict and (not is_released or own[0] != own[1]):
            raise Broken(f"the rollout has {'released its revision to' if is_released else 'withheld its revision from'} {name}")
        return is_released

    def run_agents(self, names: list[str]) -> None:
        self.site.run_agents(names)
        for name in names:
            self.hosts[name].run()

    def switch_on(self, name: str) -> None:
        self.site.boot(name)
        self.hosts[name].is_on = True

    def holders(self, tree: Tree, names: Sequence[str] = ()) -> list[str]:
        return [name for name in names or self.hosts if self.hosts[name].stack[-1] is tree]

    def withdraw(self, tree: Tree, names: Sequence[str] = ()) -> None:
        """A rollback that is expected to withdraw this revision, which no host may have."""
        command = " ".join(["--rollback", "--exit-status", *names])
        if self.rng.random() < 0.3:
            self.site.cfrun(f"--preview {command}", self.status_for(names))
            self.check()
        holders = self.holders(tree, names)
        with self.loading_once():
            self.site.cfrun(command, self.status_for(names))
            for name in holders:
                self.hosts[name].stack.pop()
            for name in names or self.hosts:
                self.hosts[name].run()
        self.rolled_back.add(tree.serial)
        has_failed = self.site.is_strict and self.status_for(names) is None and (holders or self.unfinished)
        self.unfinished = tree if has_failed else None
        # On a strict site the working tree keeps a change as long as a host does.
        trees = [other for host in self.hosts.values() for other in host.stack]
        self.tree = newest([other for other in trees if self.site.is_strict or other.serial not in self.rolled_back])

    def after_stop(self) -> None:
        """Checks that a stopped rollout has left no trace, and takes one of the ways on."""
        self.unfinished = None
        self.check()
        if self.rng.random() < 0.3:
            self.run_agents(self.on())
            self.check()
        if self.rng.random() < 0.5:
            self.site.cfrun("", 1)
            self.check()
        way = self.rng.choice(["discard", "discard", "go on"])
        if way == "discard":
            self.withdraw(self.tree)
        elif self.tree.defect:
            self.edit()
            self.push(options="--batch 1,100%")
        else:
            self.push(options="--allow-stopped")


def push(day: Day) -> bool:
    day.edit()
    day.push()
    return True


def push_to_some(day: Day) -> bool:
    day.edit()
    day.push(day.some_clients())
    return True


def push_again(day: Day) -> bool:
    """The newest revision goes to more hosts, or to those that have it."""
    if day.tree is not newest([host.stack[-1] for host in day.hosts.values()]):
        return False
    day.push(day.rng.choice([[], day.some_clients()]))
    return True


def rollout(day: Day) -> bool:
    day.edit()
    day.push(options=f"--batch {day.rng.choice(['1', '2', '1,50%'])}")
    return True


def bad_rollout(day: Day) -> bool:
    defect = next(day.defects)
    day.edit(defect)
    day.site.cfrun(f"--batch {day.rng.choice(['1', '2'])} --confirm-timeout 3", 1)
    day.after_stop()
    return True


def late_failure(day: Day) -> bool:
    """The service of the first client falls ill while the second one runs."""
    first, second, *others = day.on(CLIENTS)
    day.edit(app_line="fragile")
    if others and day.rng.random() < 0.5:
        day.push(others)
    day.site.arm_gate(second, "policy", day.tree)
    cfrun = day.site.begin_cfrun("--batch 1 --batch-wait 1")
    day.site.await_gate(second, cfrun)
    day.site.note(f"    the service on {first} falls ill")
    day.site.must(first, f"echo {day.tree.serial} >/run/strain")
    day.site.open_gate(second)
    day.site.expect(cfrun, 1)
    day.site.must(first, "rm /run/strain")
    day.after_stop()
    return True


def rollback(day: Day) -> bool:
    names = day.rng.choice([[], day.some_clients()])
    tree = day.unfinished or newest([day.hosts[name].stack[-1] for name in names or day.hosts])
    if not all(day.hosts[name].can_withdraw() for name in day.holders(tree, names)):
        return False
    day.withdraw(tree, names)
    return True


def promote(day: Day) -> bool:
    """The newest revision goes to further hosts, although the working tree has changed since."""
    tree = newest([host.stack[-1] for host in day.hosts.values()])
    names = [name for name in day.on(CLIENTS) if tree not in day.hosts[name].stack]
    if not names:
        return False
    number = day.site.overview("target")[day.holders(tree)[0]]
    day.edit()
    with day.loading_once():
        day.push(names, f"--revision {number} {day.rng.choice(['', '--batch 1'])}", tree)
    return True


def repair_drift(day: Day) -> bool:
    """A push repairs a file of the service, and is rolled back."""
    if day.off() or any(host.is_behind() for host in day.hosts.values()):
        return False
    name = day.rng.choice(CLIENTS)
    day.site.note(f"    {APP}/main is edited on {name}")
    day.site.must(name, f"echo drift >{APP}/main")
    day.edit()
    day.push()
    day.check()
    day.withdraw(day.tree)
    return True


def add_client(day: Day) -> bool:
    """It gets what the clients share. If they differ, it waits for a push on a strict site."""
    stacks = [day.hosts[name].stack for name in CLIENTS]
    common = [tree for tree in stacks[0] if all(tree in stack for stack in stacks)]
    if NEW_CLIENT in day.hosts or day.off() or len(common) < 2:
        return False
    day.site.note(f"    {NEW_CLIENT} is added")
    day.site.must(day.site.master, f"csync_wizard {NEW_CLIENT}")
    day.site.hosts.append(NEW_CLIENT)
    day.hosts[NEW_CLIENT] = host = Host(NEW_CLIENT, common, is_new=True)
    if day.site.is_strict and any(stack[-1] is not common[-1] for stack in stacks):
        day.site.must(NEW_CLIENT, f"cfagent --no-splay --exit-status && test ! -e {APP}")
        if NEW_CLIENT in day.site.in_sync():
            raise Broken(f'cfshow calls {NEW_CLIENT} "in sync", although it waits for a push')
        day.edit()
        day.push()
    host.run()
    day.check()
    tree = day.unfinished or newest([host.stack[-1] for host in day.hosts.values()])
    if all(day.hosts[name].can_withdraw() for name in day.holders(tree)):
        day.withdraw(tree)
    return True


def restore_master(day: Day) -> bool:
    """The backup lacks the last push. No host goes back until the next one, below which the stacks are not compared."""
    if day.off():
        return False
    day.site.back_up()
    day.edit()
    day.push()
    day.site.restore()
    day.site.run_agents(day.on())
    day.site.cfrun("--no-freeze")
    day.check()
    if synced := day.site.in_sync():
        raise Broken(f'cfshow calls {", ".join(sorted(synced))} "in sync" with the restored master')
    day.edit()
    day.push(options=day.rng.choice(["", "--batch 1,100%"]))
    for host in day.hosts.values():
        host.stack, host.snapshots, host.journals = host.stack[-1:], host.snapshots[-1:], 0
    return True


def draft(day: Day) -> bool:
    """An edit that is not pushed reaches nobody."""
    day.edit()
    day.site.cfrun("--preview", day.status_for([]))
    day.run_agents(day.on())
    return True


def change_host_name(day: Day) -> bool:
    """As DHCP or cloud-init do. A scheduled run follows."""
    name = day.rng.choice(day.on(CLIENTS))
    own = day.rng.choice([*CLIENTS, "dhcp-7"])
    day.site.note(f"    {name} calls itself {own}")
    day.site.must(name, f"hostname {own}")
    day.run_agents([name])
    return True


STRICT_EVENTS: list[Event] = [change_host_name]
EVENTS: list[Event] = [push, push_to_some, push_to_some, push_again, rollout, bad_rollout, bad_rollout, late_failure, draft]
EVENTS += [promote, repair_drift, add_client, restore_master] + [rollback] * 3
