"""Events in which a host, a program or the master fails."""

import signal

from .day import Day, Event
from .lab import Broken, Command
from .model import CLIENTS, STAMP


def switch_off(day: Day) -> bool:
    """One client at a time is off, so that a rollout still has two batches of clients."""
    if day.off():
        return False
    name = day.rng.choice(CLIENTS)
    day.site.power_off(name)
    day.hosts[name].is_on = False
    return True


def switch_on(day: Day) -> bool:
    """A host comes back once it has missed something."""
    behind = [name for name in day.off() if day.hosts[name].is_behind()]
    for name in behind:
        day.switch_on(name)
        day.check()
        if day.rng.random() < 0.5:
            day.run_agents([name])
        else:
            day.site.cfrun("--retry --exit-status")
            day.unfinished = None
            day.hosts[name].run()
    return bool(behind)


def rollout_until_gate(day: Day) -> tuple[Command, str]:
    """Begins a good rollout, and lets it wait at some point of the run of some client."""
    day.edit(app_line="reload")
    name, point = day.rng.choice(day.on(CLIENTS)), day.rng.choice(["policy", "files", "reload"])
    day.site.arm_gate(name, point, day.tree)
    cfrun = day.site.begin_cfrun("--batch 1 --confirm-timeout 20")
    day.site.await_gate(name, cfrun)
    day.site.note(f"    {name} waits at the point '{point}'")
    return cfrun, name


def kill_agent(day: Day) -> bool:
    cfrun, name = rollout_until_gate(day)
    day.site.kill(name, "cfagent", "/run/gate.agent")
    day.site.open_gate(name)
    day.site.expect(cfrun, 1)
    day.after_stop()
    return True


def power_cut_on_trial(day: Day) -> bool:
    cfrun, name = rollout_until_gate(day)
    day.site.power_off(name)
    day.site.boot(name)
    day.site.expect(cfrun, 1)
    day.run_agents([name])
    day.after_stop()
    return True


def run_while_cut_off(day: Day) -> bool:
    """A scheduled run starts on a host that its new firewall has cut off."""
    day.edit(day.rng.choice(["incoming", "outgoing"]))
    # The rollout stops at its first host, which in a cluster is a standby.
    name = next(name for name in day.on([*day.site.members, *CLIENTS]) if name != day.site.master)
    day.site.arm_gate(name, "files", day.tree)
    cfrun = day.site.begin_cfrun("--batch 1 --confirm-timeout 20")
    day.site.await_gate(name, cfrun)
    # Otherwise cfrun could withdraw the revision before the scheduled run has started.
    day.site.must(day.site.master, "kill -STOP $(cat /run/cfrun.pid)")
    day.site.open_gate(name)
    day.site.must(name, "nft list tables | grep site")
    day.site.run_agents([name])
    # nsenter has stopped with its child, and continues it.
    cfrun.process.send_signal(signal.SIGCONT)
    day.site.expect(cfrun, 1)
    day.after_stop()
    return True


def interrupt(day: Day, fault: str) -> bool:
    cfrun, name = rollout_until_gate(day)
    # A batch is one host, so the others that have the revision have completed theirs.
    stamps = day.site.on_each(day.on(), f"cat {STAMP}")
    completed = [other for other, stamp in stamps.items() if other != name and int(stamp) == day.tree.serial]
    if [other for other in completed if other in CLIENTS] != [other for other in day.on(CLIENTS) if other < name]:
        raise Broken(f"the rollout is out of order: before {name} it reached {completed}")
    if fault == "kill":
        day.site.kill(day.site.master, "cfrun", "/run/cfrun.pid")
    elif fault == "move":
        move_master(day)
    else:
        day.site.fail_master_over()
    day.site.expect(cfrun, None)
    day.site.open_gate(name)
    day.unfinished = None
    for other in completed:
        day.hosts[other].push(day.tree)
    day.run_agents(day.on())
    day.check()
    if day.rng.random() < 0.5:
        day.push(options="--batch 1")
    else:
        day.withdraw(day.tree)
    return True


def kill_cfrun(day: Day) -> bool:
    return interrupt(day, "kill")


def move_master(day: Day) -> bool:
    day.site.move_master(day.rng.choice([member for member in day.site.members if member != day.site.master]))
    return True


def fail_over(day: Day) -> bool:
    day.site.fail_master_over()
    return True


def move_in_rollout(day: Day) -> bool:
    return interrupt(day, "move")


def fail_over_in_rollout(day: Day) -> bool:
    return interrupt(day, "power cut")


FAULTS: list[Event] = [switch_off, switch_on, kill_agent, kill_cfrun, power_cut_on_trial, run_while_cut_off]
FAILOVERS: list[Event] = [move_master, fail_over, move_in_rollout, fail_over_in_rollout]
