"""The hosts of a day: sets them up, writes the working tree, and reads their disks."""

import json
import shlex

from .lab import HERE, Broken, Command, Lab, wait_for
from .model import APP, CLIENTS, FIREWALL, GOLDEN, GROUPS, LINKED, LOCAL, NEW_CLIENT, REAL, SECRET, SERVICES, STAMP
from .model import Disk, Node, Tree, fact, file, initial_disk

MASTER = "/var/opt/dsau/cfengine_master"
INPUTS = "/var/opt/dsau/cfengine/inputs"
RECORDS = f"records={INPUTS}/../records; [ ! -L {MASTER} ] || records=$(readlink -f {MASTER})/../records"
MEMBERS = ["n1", "n2", "n3"]
# What the defect "update.conf" appends to the path of the master's policy.
TYPO = "-typo"

POLICY = f"""
classes: any:: passed_gate = ( ReturnsZero(/root/gate policy) )
shellcommands:
   srv_day_golden_stamp_changed:: "/root/gate files"
   etc_day_nft_changed:: "/usr/sbin/nft -f {FIREWALL}"
services:
   any:: app watch={APP} settle=0 healthtimeout=0 validate="/etc/init.d/app validate" health="/etc/init.d/app health"
"""
RULES = {
    "editfiles": '{{ {path} AppendIfNoSuchLine "{value}" }}',
    "files": "{path} mode={value} action=fixall",
    "links": "{path} ->! {value}",
    "directories": "{path} mode={value}",
    "tidy": LOCAL + " pattern={name} age=0",
    "services": "{path} state={value} settle=0",
}
# Only new connections are refused, so the run that loads the rule can end.
BLOCK = "table inet site {{ chain c {{ type filter hook {} priority 0; tcp dport 5308 tcp flags syn / syn,ack reject; }}; }}"
DEFECTIVE_FILES = {
    "validate": (f"{APP}/main", "typo"),
    "health": (f"{APP}/main", "sick"),
    "incoming": (FIREWALL, BLOCK.format("input")),
    "outgoing": (FIREWALL, BLOCK.format("output")),
}

# Prints "PATH<tab>KIND<tab>MODE<tab>TARGET" for each object, and "PATH:LINE" for each line of a file.
LIST = r"find {0} -printf '%p\t%y\t%m\t%l\n'; find {0} -type f -exec grep -H '' {{}} +"
FACTS = rf"""
printf 'enabled\tfact\t\t%s\n' "$(ls /etc/rc2.d | sed -n 's/^S..\(app\|aux\)$/\1/p' | sort | xargs)"
printf 'policy\tfact\t\t%s\n' "$(grep -h -e '^# serial' -e inputs{TYPO} {INPUTS}/cf.main {INPUTS}/update.conf | xargs)"
printf 'secrets\tfact\t\t%s\n' "$(cat {INPUTS}/../values/*/token_* 2>/dev/null | xargs -r -n1 | sort | xargs)"
nft list tables | sed 's/.*/firewall\tfact\t\t&/'
"""


def creating(path: str, node: Node) -> str:
    """The shell line that creates an object."""
    if node.kind == "d":
        return f"install -d -m {node.mode} {path}"
    if node.kind == "l":
        return f"mkdir -p $(dirname {path}) && ln -s {node.text} {path}"
    return f"printf %s {shlex.quote(node.text)} | install -D -m {node.mode} /dev/stdin {path}"


def encrypting(path: str, text: str) -> str:
    """The shell line that creates a secret on the master."""
    return f"printf %s {shlex.quote(text)} | age -a -R {MASTER}/recipients | install -D -m 644 /dev/stdin {path}.age"


def parse_disk(listing: str) -> Disk:
    disk: Disk = {}
    for line in listing.splitlines():
        path, _, text = line.partition(":")
        if line.count("\t") == 3:
            path, kind, mode, text = line.split("\t")
            disk[path] = Node(kind, mode, text)
        elif path in disk:
            disk[path] = disk[path]._replace(text=disk[path].text + text + "\n")
        else:
            disk[line] = fact("unexpected output")
    return disk


class Site(Lab):
    def __init__(self, is_cluster: bool, is_strict: bool, is_verbose: bool) -> None:
        super().__init__(is_verbose)
        self.is_strict = is_strict
        self.last_output = ""
        self.members = MEMBERS if is_cluster else []
        self.hosts = CLIENTS + (self.members or ["master"])
        # The host that is the master now.
        self.master = self.hosts[len(CLIENTS)]

    def set_up(self) -> None:
        self.up([f"{host}:member" if host in self.members else host for host in [*reversed(self.hosts), NEW_CLIENT]])
        if self.members:
            nodes = " ".join(f"-n {member}" for member in self.members)
            self.must(self.master, f"cmquerycl -C c.ascii {nodes} --fence fence_lab && cmapplyconf -f -C c.ascii && cmruncl")
            answers = ["", "1", "", "none", "/dev/shared0", "", "", "", "10.78.2.1", "", "y", *CLIENTS, "", "", "", "9"]
            self.must(self.master, "csync_wizard", "\n".join(answers) + "\n")
            self.find_master(self.members)
        # A rule that does not load would stop its rollout too, for the wrong reason.
        self.must(self.master, "nft --check -f -", BLOCK.format("input") + "\n")
        clients = "" if self.members else " ".join(CLIENTS)
        self.must(self.master, f"csync_wizard --enable files --enable staging {clients}")
        if self.is_strict:
            # Each group has a secret value with its own name as the text.
            tokens = [encrypting(f"{MASTER}/values/{group}/token_{group}", group + " ") for group in GROUPS]
            self.must(self.master, "csync_wizard --enable strict --enable secrets && sh -e", "\n".join(tokens))
        lines = [f"mkdir -p {REAL}", *(creating(path, node) for path, node in sorted(initial_disk().items()))]
        for script, path in ("gate", "/root/gate"), ("service", "/etc/init.d/app"), ("service", "/etc/init.d/aux"):
            text = (HERE / "days" / script).read_text().replace("NAME", path.rsplit("/", 1)[1])
            lines.append(creating(path, Node("f", "755", text)))
        self.on_each([*self.hosts, NEW_CLIENT], "sh -e", "\n".join([*lines, "update-rc.d aux defaults"]))

    def write(self, tree: Tree) -> None:
        """Makes this the working tree."""
        golden = dict(tree.golden)
        policy = f"# serial {tree.serial}{POLICY}"
        member = {group: host for host, group in tree.group_of.items()}
        if member:
            policy += "classes: any:: cart = ( {cart} ) web = ( {web} cart ) db = ( {db} )\n".format(**member)
        for (section, path), value in tree.rules.items():
            policy += f"{section}: any:: {RULES[section].format(path=path, name=path.rsplit('/')[-1], value=value)}\n"
        if tree.defect == "command":
            policy += f'shellcommands: srv_day_golden_stamp_changed:: "/bin/grep -qvx {tree.serial} {STAMP}"\n'
        if tree.defect in DEFECTIVE_FILES:
            path, text = DEFECTIVE_FILES[tree.defect]
            golden["all", path] = file(text)
        typo = TYPO if tree.defect == "update.conf" else ""
        lines = [
            f"umask 022; cd {MASTER}/inputs",
            "sed -i '/^# serial/,$d' cf.main",
            f"printf %s {shlex.quote(policy)} >>cf.main",
            f"sed -i '/master_cfinput = /s,/inputs[^ ]*,/inputs{typo},' update.conf",
            f"cd ../master_files; rm -rf all {' '.join(CLIENTS + GROUPS)}",
        ]
        for (directory, path), node in sorted(golden.items()):
            lines.append(encrypting(directory + path, node.text) if path == SECRET else creating(directory + path, node))
        self.must(self.master, "sh -e", "\n".join(lines))

    def working_tree(self) -> Disk:
        files = LIST.format("master_files") + r"; cksum inputs/* | sed 's/\(.*\) \(.*\)/\2\tf\t\t\1/'"
        disk = parse_disk(self.must(self.master, f"cd {MASTER}; {files}"))
        # No rollback changes the list of clients.
        return {path: node for path, node in disk.items() if path != "inputs/cfrun.hosts"}

    def disks(self, hosts: list[str]) -> dict[str, Disk]:
        line = LIST.format(f"{APP} {GOLDEN} {LOCAL} {LINKED} {REAL} {SERVICES} {FIREWALL}") + FACTS
        return {host: parse_disk(listing) for host, listing in self.on_each(hosts, line).items()}

    def loads(self, hosts: list[str]) -> dict[str, int]:
        """How often the service app was started, reloaded or stopped on each host."""
        return {host: int(count) for host, count in self.on_each(hosts, "cat /var/log/day.app 2>/dev/null | wc -l").items()}

    def overview(self, field: str) -> dict[str, object]:
        lines = self.must(self.master, "cfshow --fleet --json").splitlines()
        rows = [json.loads(line) for line in lines if line.startswith("{")]
        return {row["host"].split(".")[0]: row[field] for row in rows if "host" in row}

    def in_sync(self) -> set[str]:
        """The hosts that the overview calls "in sync"."""
        return {host for host, state in self.overview("state").items() if state == "in sync"}

    def back_up(self) -> None:
        self.note("    the master is backed up")
        self.must(self.master, f"{RECORDS}; tar -cf /root/backup.tar -C $records .")

    def restore(self) -> None:
        self.note("    the records of the master are restored")
        self.must(self.master, f"{RECORDS}; find $records -mindepth 1 -delete && tar -xpf /root/backup.tar -C $records")

    def begin_cfrun(self, arguments: str) -> Command:
        # The master remembers that a file was private, also after the rollback of that mode. The model does not.
        if "--rollback" not in arguments:
            arguments = f"--allow-readable {arguments}"
        self.note(f"    {self.master}# cfrun {arguments}")
        return self.start(self.master, f"echo $$ >/run/cfrun.pid; exec cfrun {arguments}")

    def expect(self, cfrun: Command, status: int | None) -> None:
        """Waits for the command. With None any status is right."""
        actual = cfrun.wait()
        self.last_output = cfrun.output
        if status not in (None, actual):
            raise Broken(f"expected status {status}, got {actual}")

    def cfrun(self, arguments: str, status: int | None = 0) -> None:
        self.expect(self.begin_cfrun(arguments), status)

    def run_agents(self, hosts: list[str]) -> None:
        self.note(f"    {','.join(hosts)}# cfagent")
        for command in [self.start(host, "cfagent --no-splay") for host in hosts]:
            command.wait()

    def kill(self, host: str, program: str, pid_file: str) -> None:
        self.note(f"    SIGKILL for {program} on {host}")
        self.must(host, f"pid=$(cat {pid_file}) && grep -qx {program} /proc/$pid/comm && kill -9 $pid")

    def power_off(self, host: str) -> None:
        self.note(f"    power cut of {host}")
        self.tool("kill", host).check()

    def boot(self, host: str) -> None:
        self.note(f"    {host} boots")
        # Fails for a member that fencing has switched on already.
        self.tool("boot", host).wait()
        if host in self.members:
            line = f"cmrunnode; cmviewcl -n {host} | grep -E '^ *{host} +up +running'"
            wait_for(f"{host} to join the cluster", lambda: self.succeeds(host, line))
        wait_for(f"cfservd on {host}", lambda: self.succeeds(host, "ss -Hltn 'sport = 5308' | grep -q ."))
        # An address resolution that began while the host was off would fail the next connection.
        self.succeeds(self.master, "ip neigh flush all")

    def find_master(self, candidates: list[str]) -> None:
        """Waits until one of these members runs the package."""

        def has_owner() -> bool:
            view = self.start(candidates[0], "cmviewcl -p csync")
            view.wait()
            for words in map(str.split, view.output.splitlines()):
                if words[:3] == ["csync", "up", "running"] and words[-1] in candidates:
                    self.master = words[-1]
                    return True
            return False

        wait_for("the package csync", has_owner)

    def move_master(self, member: str) -> None:
        self.note(f"    the master moves to {member}")
        self.must(member, f"cmhaltpkg csync && cmrunpkg -n {member} csync && cmmodpkg -e csync")
        self.find_master([member])

    def fail_master_over(self) -> None:
        old = self.master
        self.power_off(old)
        self.find_master([member for member in self.members if member != old])
        self.boot(old)

    def arm_gate(self, host: str, point: str, tree: Tree) -> None:
        """The run of this revision on the host will stop at the point; see the script 'gate'."""
        self.must(host, f"rm -f /run/gate.*; touch /run/gate.{point}.{tree.serial}")

    def await_gate(self, host: str, cfrun: Command) -> None:
        wait_for(f"the gate on {host}", lambda: cfrun.has_ended() or self.succeeds(host, "test -s /run/gate.agent"))
        if cfrun.has_ended():
            self.expect(cfrun, None)
            raise Broken(f"the rollout ended before it reached the gate on {host}")

    def open_gate(self, host: str) -> None:
        """Lets the agent go on, and waits until it has ended."""
        line = "touch /run/gate.open; ! grep -qsx cfagent /proc/$(cat /run/gate.agent)/comm"
        wait_for(f"the agent on {host}", lambda: self.succeeds(host, line))
