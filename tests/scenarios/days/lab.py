"""Runs commands on the hosts of a lab, and keeps the log of a day."""

import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent.parent
# Seconds until a command or a condition counts as hanging.
TIMEOUT = 300


class Broken(Exception):
    """A promise does not hold, or the lab does not work."""


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise Broken(f"timed out waiting for {what}")
        time.sleep(0.1)


class Command:
    """A running command. Its output goes to a file, because a daemon that it starts would keep a pipe open."""

    def __init__(self, words: list[str], stdin: str = "") -> None:
        self.words = words
        self.file = tempfile.TemporaryFile("w+", errors="replace")
        self.output = ""
        with tempfile.TemporaryFile("w+") as source:
            source.write(stdin)
            source.seek(0)
            self.process = subprocess.Popen(words, stdin=source, stdout=self.file, stderr=self.file)

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def wait(self) -> int:
        try:
            status = self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise Broken(f"timed out: {self.words[-1]}") from None
        with self.file:
            self.file.seek(0)
            self.output = self.file.read()
        return status

    def check(self) -> str:
        """Returns the output of a command that must succeed."""
        if status := self.wait():
            raise Broken(f"status {status}: {' '.join(self.words[3:])}\n{self.output}")
        return self.output


class Lab:
    def __init__(self, is_verbose: bool) -> None:
        self.program = [str(HERE.parent / "lab/lab"), "-n", f"days{os.getpid()}"]
        self.is_verbose = is_verbose
        self.log: list[str] = []

    def note(self, text: str) -> None:
        self.log.append(text)
        if self.is_verbose:
            print(time.strftime("%T"), text, flush=True)

    def tool(self, *words: str) -> Command:
        return Command([*self.program, *words])

    def start(self, host: str, line: str, stdin: str = "") -> Command:
        return Command([*self.program, "sh", host, line], stdin)

    def must(self, host: str, line: str, stdin: str = "") -> str:
        return self.start(host, line, stdin).check()

    def succeeds(self, host: str, line: str) -> bool:
        return self.start(host, line).wait() == 0

    def on_each(self, hosts: list[str], line: str, stdin: str = "") -> dict[str, str]:
        commands = {host: self.start(host, line, stdin) for host in hosts}
        return {host: command.check() for host, command in commands.items()}

    def up(self, hosts: list[str]) -> None:
        """Starts the hosts, HOST or HOST:KIND. Root on each may log in to all."""
        root = ["-r", os.environ["ROOT"]] if "ROOT" in os.environ else []
        self.tool(*root, "up", *hosts).check()
        names = " ".join(host.split(":")[0] for host in hosts)
        script = f'KEEP=1; . "$0"; DRIVER=("$@"); logins {names}'
        Command(["bash", "-ec", script, str(HERE / "lib.sh"), *self.program]).check()

    def down(self) -> None:
        self.tool("down").check()
