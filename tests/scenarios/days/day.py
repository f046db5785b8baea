"""One day: the model beside the site, and what an administrator does when nothing fails but a change."""

import random
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from .lab import Broken
from .model import APP, CLIENTS, Disk, Host, Tree, file, newest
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
        self.hosts = {name: Host(name, self.tree) for name in site.hosts}
        # The working tree as it was written, by serial.
        self.written: list[Disk] = []
        # The serials of the revisions that were rolled back on some host.
        self.rolled_back: set[int] = set()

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
        if missing := set(self.hosts) - self.site.in_sync():
            raise Broken(f"not in sync after a run: {', '.join(sorted(missing))}")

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

    def push(self, names: Sequence[str] = (), options: str = "") -> None:
        """Pushes a good working tree; without names to all hosts."""
        self.site.cfrun(" ".join(["--exit-status", *options.split(), *names]), self.status_for(names))
        for name in names or self.hosts:
            self.hosts[name].push(self.tree)
            self.hosts[name].run()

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
        self.site.cfrun(command, self.status_for(names))
        for name in self.holders(tree, names):
            self.hosts[name].stack.pop()
            self.hosts[name].run()
        self.rolled_back.add(tree.serial)
        trees = [other for host in self.hosts.values() for other in host.stack]
        self.tree = newest([other for other in trees if other.serial not in self.rolled_back])

    def after_stop(self) -> None:
        """Checks that a stopped rollout has left no trace, and takes one of the ways on."""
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
    tree = newest([day.hosts[name].stack[-1] for name in names or day.hosts])
    if not all(day.hosts[name].can_withdraw() for name in day.holders(tree, names)):
        return False
    day.withdraw(tree, names)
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
EVENTS += [rollback] * 3
