//! One suite of daily work that runs unchanged on every form of master: single, highly available and converted, with and without
//! staging. A feature that administrators use daily gets a step in [`DailyMaster::daily_work`].

use serde_json::Value;

use crate::cluster_wizard::{ANSWERS, MEMBERS, cluster, cluster_beside};
use crate::routes;
use support::lab::{Lab, Ran, ended};
use support::lab_site::{FILES, INPUTS};

/// A repository with the package `slow`, which takes a minute to install.
const SLOW_PACKAGE: &str = r"set -e; rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
    echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
    mkdir -p /var/log/apt /srv/repo/p/DEBIAN; cd /srv/repo
    printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: m\nDescription: d\n' >p/DEBIAN/control
    printf '#!/bin/sh\nsleep 60; touch /root/installed\n' >p/DEBIAN/postinst; chmod 755 p/DEBIAN/postinst
    dpkg-deb -b p .; dpkg-scanpackages . >Packages";
const SERVER_PID: &str = "cat /var/opt/dsau/cfengine/cfservd.pid";

/// A master on the members of [`cluster`], whose client is client1.
pub struct DailyMaster<'a> {
    lab: &'a Lab,
    /// The machine that is the master now.
    owner: &'static str,
    is_package: bool,
    is_staged: bool,
    /// Makes the content of each round unique.
    round: u32,
}

impl<'a> DailyMaster<'a> {
    pub fn new(lab: &'a Lab, owner: &'static str, is_package: bool) -> Self {
        DailyMaster {
            lab,
            owner,
            is_package,
            is_staged: false,
            round: 0,
        }
    }

    fn run(&self, line: &str) -> Ran {
        self.lab.sh(self.owner, line)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.lab.ok(self.owner, line)
    }

    fn next_member(&self) -> &'static str {
        let at = MEMBERS.iter().position(|member| *member == self.owner).unwrap();
        MEMBERS[(at + 1) % MEMBERS.len()]
    }

    /// Moves a package to the next member.
    fn move_package(&mut self) {
        if self.is_package {
            self.owner = self.next_member();
            self.ok(&format!(
                "cmhaltpkg csync && cmrunpkg -n {} csync && cmmodpkg -e csync",
                self.owner
            ));
        }
    }

    /// Cuts the power of the owner, and waits until it has rejoined as a standby.
    fn cut_power(&mut self) {
        let (lost, witness) = (self.owner, self.next_member());
        self.lab.kill(lost);
        let owner = format!(
            "cmviewcl -p csync | awk '$2 == \"up\" && $3 == \"running\" && $5 != \"{lost}\" {{ print $5 }}' | grep ."
        );
        self.lab.wait(witness, &owner);
        let owner = self.lab.ok(witness, &owner);
        self.owner = MEMBERS.into_iter().find(|member| *member == owner.trim()).unwrap();
        self.lab
            .wait(witness, &format!("cmviewcl -n {lost} | grep -E '{lost} +up +running'"));
        self.lab.wait(lost, "/sbin/init.d/cfservd status");
    }

    /// Closes root's login on the client for one command.
    fn run_with_recorded_login(&self) {
        self.lab.ok("client1", "id operator1 || useradd -m -p '*' operator1; echo 'operator1 ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/operator1
            install -D -o operator1 /root/.ssh/authorized_keys ~operator1/.ssh/authorized_keys; mv /root/.ssh /root/ssh");
        self.ok(&format!(
            "sed -i '/^client1/s/$/ # ssh user operator1/' {INPUTS}/cfrun.hosts"
        ));
        let users = self.ok("setsid -w cexec --no-mux --sudo -N -w client1 'echo $SUDO_USER $(id -un)'");
        assert_eq!(users, "operator1 root\n");
        self.ok(&format!("sed -i 's/ # ssh user operator1//' {INPUTS}/cfrun.hosts"));
        self.lab.ok("client1", "mv /root/ssh /root/.ssh");
    }

    /// Without the value, the rule would get the special variable of that name.
    fn rename_a_used_value(&self) {
        let in_tree = |line: &str| format!("set -e; cd {INPUTS}/..; {line}");
        self.ok(&in_tree(
            "cp inputs/cf.main /root; mkdir -p values; echo 'version = 7' >values/client1.toml
            echo 'directories: client1:: /srv/app/$(version)' >>inputs/cf.main; cfrun --exit-status",
        ));
        let push = self.run(&in_tree("echo 'release = 7' >values/client1.toml; cfrun --json"));
        assert!(
            push.code == 3 && push.out.contains("\"removed-value\""),
            "{}",
            push.all()
        );
        assert_eq!(self.lab.ok("client1", "ls /srv/app"), "7\n");
        self.ok(&in_tree(
            "cp /root/cf.main inputs; rm values/client1.toml; cfrun --exit-status",
        ));
    }

    /// A checkout goes to one client, and the next master gives its revision to all hosts.
    fn promote_a_checkout(&mut self, before: &str) {
        self.ok(&format!(
            "set -e; rm -rf /root/clone; cp -r {INPUTS}/../. /root/clone; echo cloned >/root/clone/master_files/all/etc/motd
            cfrun --from /root/clone --exit-status client1; rm -r /root/clone"
        ));
        self.assert_motd(&["client1"], "cloned\n");
        self.assert_motd(&[self.owner], before);
        self.move_package();
        self.ok("cfrun --revision $(cfrun --history | awk 'END { print $1 }') --exit-status");
        self.assert_motd(&["client1", self.owner], "cloned\n");
        self.ok("cfrun --allow-stale --exit-status");
        self.assert_motd(&["client1", self.owner], before);
    }

    /// The next master knows the pause, and its push leaves the edit alone.
    fn pause_a_client(&mut self, before: &str) {
        self.lab
            .ok("client1", "cfagent --pause incident && echo edited >/etc/motd");
        self.ok("cfrun --exit-status");
        let former = self.owner;
        self.move_package();
        self.lab.ok(former, "cfagent --pause repair");
        assert_eq!(self.problems(), ["client1 paused".into(), format!("{former} paused")]);
        self.lab.ok(former, "cfagent --resume");
        self.ok("cfrun --exit-status");
        self.assert_motd(&["client1"], "edited\n");
        self.lab.ok("client1", "cfagent --resume && cfagent --no-splay");
        self.assert_motd(&["client1"], before);
    }

    /// A push keeps the agents of all members busy for a minute. That restarts nothing, but a stopped server is restarted.
    fn install_a_slow_package(&self) {
        let services = format!("{SERVER_PID}; echo; pidof csync_mon corosync pacemakerd");
        let processes = || MEMBERS.map(|member| self.lab.ok(member, &services));
        for member in MEMBERS {
            self.lab.ok(member, SLOW_PACKAGE);
        }

        let before = processes();
        self.ok(&format!(
            "echo 'packages: n1|n2|n3:: slow action=install' >>{INPUTS}/cf.main; cfrun --exit-status"
        ));
        for member in MEMBERS {
            self.lab.ok(member, "test -e /root/installed");
        }
        assert_eq!(processes(), before);

        let stopped = self.ok(SERVER_PID);
        self.ok(&format!("kill -STOP {stopped}"));
        self.lab.wait(
            self.owner,
            &format!("/sbin/init.d/cfservd status && test $({SERVER_PID}) != {stopped}"),
        );
        self.ok(&format!("sed -i '$d' {INPUTS}/cf.main; cfrun --exit-status"));
    }

    fn edit(&self, text: &str) -> String {
        let text = format!("{text} {}\n", self.round);
        self.lab.write(self.owner, &format!("{FILES}/all/etc/motd"), &text);
        text
    }

    #[track_caller]
    fn assert_motd(&self, hosts: &[&str], text: &str) {
        for host in hosts {
            assert_eq!(self.lab.read(host, "/etc/motd"), text, "{host}");
        }
    }

    /// The state of each host in the overview, which must list none twice.
    #[track_caller]
    fn overview(&self) -> Vec<(String, String)> {
        let json = self.ok("cfshow --fleet --json");
        let rows = json.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let text = |row: &Value, key: &str| row[key].as_str().unwrap().split('.').next().unwrap().to_string();
        let mut hosts: Vec<_> = rows.map(|row| (text(&row, "host"), text(&row, "state"))).collect();
        hosts.sort();
        assert!(hosts.windows(2).all(|pair| pair[0].0 != pair[1].0), "{json}");
        assert!(hosts.iter().any(|(host, _)| host == self.owner), "{json}");
        hosts
    }

    /// The hosts that are not in sync, with their states.
    #[track_caller]
    fn problems(&self) -> Vec<String> {
        let hosts = self.overview().into_iter().filter(|(_, state)| state != "in sync");
        hosts.map(|(host, state)| format!("{host} {state}")).collect()
    }

    /// On a standby, each command names the owner and changes nothing.
    fn assert_standby_names_the_owner(&self) {
        for command in [
            "cfrun",
            "cfrun --history",
            "cfrun --rollback",
            "cfshow --fleet",
            "csync_wizard client2",
        ] {
            let ran = self.lab.sh(self.next_member(), command);
            assert!(
                ran.code != 0 && ran.err.contains(self.owner),
                "{command}: {}",
                ran.all()
            );
        }
    }

    /// A package moves between the steps; with `power_cut`, its members also get a slow push, and its owner fails once.
    pub fn daily_work(&mut self, power_cut: bool) {
        let lab = self.lab;
        self.round += 1;
        self.ok("csync_wizard --enable files");
        let good = self.edit("good");
        self.ok("cfrun --exit-status");
        self.assert_motd(&["client1", self.owner], &good);

        if power_cut {
            self.install_a_slow_package();
        }
        self.run_with_recorded_login();
        self.rename_a_used_value();
        self.pause_a_client(&good);
        if self.is_staged {
            self.promote_a_checkout(&good);
        }

        // Edit and preview.
        let new = self.edit("new");
        let preview = self.ok("cfrun --preview");
        assert!(preview.contains(&format!("+{new}")), "{preview}");
        if self.is_staged {
            lab.ok("client1", "cfagent --no-splay --no-lock --exit-status");
        }
        self.assert_motd(&["client1"], &good);

        // A push fails on one host, and is retried.
        lab.ok("client1", "rm /etc/motd && mkdir -p /etc/motd/x");
        let push = self.run("cfrun --exit-status");
        assert!(push.code == 1 && push.err.contains("client1"), "{}", push.all());
        self.move_package();
        assert_eq!(self.problems(), ["client1 failing"]);
        lab.ok("client1", "rm -r /etc/motd");
        self.ok("cfrun --retry --exit-status");
        self.assert_motd(&["client1", self.owner], &new);

        // History and rollback.
        if power_cut {
            self.cut_power();
        } else {
            self.move_package();
        }
        if self.is_package {
            self.assert_standby_names_the_owner();
        }
        let history = self.ok("cfrun --history");
        let last = history
            .lines()
            .rfind(|line| line.contains("M master_files/all/etc/motd"));
        let number = last.and_then(|line| line.split_whitespace().next()).expect(&history);
        let diff = self.ok(&format!("cfrun --history {number}"));
        assert!(diff.contains(&format!("-{good}+{new}")), "{diff}");
        self.ok("cfrun --rollback --exit-status");
        self.assert_motd(&["client1", self.owner], &good);
        assert_eq!(self.problems(), [""; 0]);

        // A client is added. With staging, this does not publish a draft.
        let draft = self.edit("draft");
        self.ok("csync_wizard client2");
        self.assert_motd(&["client2"], if self.is_staged { &good } else { &draft });

        // It connects from another address from now on.
        lab.ok(
            "client2",
            "ip addr replace 10.78.9.2/16 dev eth0; ip route replace 10.78.0.0/16 dev eth0 src 10.78.9.2",
        );

        // One definition of a group serves golden files, cfrun and cexec.
        let group = format!("web{}", self.round);
        self.ok(&format!(
            "printf 'classes:\\n {group} = ( client2 )\\n' >>{INPUTS}/cf.main"
        ));
        lab.write(self.owner, &format!("{FILES}/{group}/etc/{group}"), "");
        self.ok(&format!("cfrun --exit-status @{group}"));
        assert_eq!(
            self.ok(&format!("cexec -N -w @{group} 'hostname -s; ls /etc/{group}'")),
            format!("client2\n/etc/{group}\n")
        );
        self.assert_motd(&["client1"], &good);

        // It leaves the group, and the next master knows what it has kept.
        self.ok(&format!(
            "sed -i '$s/client2/client2 -client2/' {INPUTS}/cf.main; cfrun --exit-status client2"
        ));
        self.move_package();
        let is_listed = self
            .ok("cfshow --fleet")
            .contains(&format!("left behind: /etc/{group}"));
        assert_eq!(is_listed, self.is_staged);

        // The client is removed.
        assert!(self.overview().iter().any(|(host, _)| host == "client2"));
        let removed = self.ok("csync_wizard --remove client2");
        assert!(removed.contains(&format!("{group} = ( client2 ")), "{removed}");
        self.ok(&format!(
            "sed -i '$d' {INPUTS}/cf.main; sed -i '$d' {INPUTS}/cf.main; rm -r {FILES}/{group}"
        ));
        self.ok("cfrun --exit-status");
        assert!(self.overview().iter().all(|(host, _)| host != "client2"));
        assert_eq!(self.problems(), [""; 0]);
        let check = self.ok("csync_wizard --check");
        if self.is_package {
            assert_eq!(check.lines().count(), MEMBERS.len() + 1, "{check}");
        }
        lab.ok("client1", &format!("test ! -e /etc/{group}"));
    }

    /// The last push before a conversion can be rolled back after it, and clients keep following the new master.
    fn convert(&mut self, answers: &str, master: &str) {
        let before = self.edit("before");
        self.ok("cfrun --exit-status");
        self.edit("after");
        self.ok("cfrun --exit-status");
        let history = self.ok("cfrun --history");
        if self.is_package {
            self.ok("cmhaltpkg csync && cmdeleteconf -f -p csync");
            self.owner = self.next_member();
        }
        self.is_package = !self.is_package;
        self.lab.write(self.owner, "/root/answers", answers);
        self.ok("csync_wizard -f /root/answers");
        let now = self.ok("cfrun --history");
        assert!(now.starts_with(&history), "{history}\n{now}");
        self.ok("cfrun --rollback --exit-status");
        self.assert_motd(&["client1"], &before);
        let update = self.lab.read("client1", "/var/opt/dsau/cfengine/inputs/update.conf");
        assert!(update.contains(&format!("( \"{master}.")), "{update}");
    }
}

/// `cluster_wizard` runs the suite on a master that was highly available from the start.
#[test]
#[ignore = "takes minutes; run with --ignored"]
fn single_and_converted_masters_do_the_same_work() {
    let Some(lab) = cluster() else { return };
    let mut site = DailyMaster::new(&lab, "n1", false);
    site.ok("csync_wizard client1");
    site.daily_work(false);

    site.convert(ANSWERS, "csync");
    site.daily_work(false);

    site.ok("csync_wizard --enable staging");
    site.is_staged = true;
    site.daily_work(false);

    site.convert("ACTION=master\n", site.next_member());
    site.daily_work(false);
}

/// The masters are behind NAT, port 5308 is closed both ways, and client1 is behind a bastion.
#[test]
#[ignore = "takes minutes; run with --ignored"]
fn daily_work_needs_only_ssh() {
    let Some(lab) = cluster_beside(&["router", "bastion"]) else {
        return;
    };
    routes::ssh_only(&lab, "n1,n2,n3 router bastion client1 client2");
    let mut site = DailyMaster::new(&lab, "n1", false);
    site.ok("csync_wizard --enable staging client1");
    site.is_staged = true;
    site.daily_work(false);

    site.convert(ANSWERS, "csync");
    site.daily_work(true);
    assert_eq!(lab.ok("client1", "ss -Hltn 'sport = 5308'"), "");
}

/// Has these nodes check at the same time, and returns the first lines of the alerts that they send.
fn alerts(lab: &Lab, nodes: &[&str]) -> String {
    let checks: Vec<_> = nodes
        .iter()
        .map(|node| lab.begin(node, ": >/root/alerts; cfshow --fleet --alert && cat /root/alerts"))
        .collect();

    let mut subjects = String::new();
    for ran in checks.into_iter().map(ended) {
        assert_eq!(ran.code, 0, "{}", ran.all());
        subjects.push_str(&ran.out);
    }
    subjects
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn members_watch_the_master() {
    let Some(lab) = cluster() else { return };
    let mut site = DailyMaster::new(&lab, "n1", true);
    lab.write("n1", "/root/answers", ANSWERS);
    site.ok(&format!(
        r#"set -e; csync_wizard -f /root/answers
        echo 'control: any:: FleetAlertCommand = ( "tee -a /root/texts | sed -n 1p >>/root/alerts" )' >>{INPUTS}/cf.main
        cfrun --exit-status"#
    ));
    let assert_quiet = || assert_eq!(alerts(&lab, &MEMBERS), "", "{}", alert_texts(&lab));
    assert_quiet();

    // A standby needs an open port and room.
    lab.ok(
        "n3",
        "set -e; nft add table inet t; nft add chain inet t i '{ type filter hook input priority 0; }'
        nft add rule inet t i iifname != lo tcp dport 5308 drop
        mount -t tmpfs -o size=64k full /var/opt/dsau/cfengine/state",
    );
    let warnings = site.run("cmcheckconf").err;
    for cause in [
        "its port 5308",
        "the file system of /var/opt/dsau/cfengine/state is full",
    ] {
        let warning = format!("node n3 is not ready to run package csync: {cause}");
        assert!(warnings.contains(&warning), "{warnings}");
    }
    lab.ok("n3", "nft delete table inet t && umount /var/opt/dsau/cfengine/state");

    // Maintenance raises nothing, and a takeover leaves the keys and the rules alone.
    let stamps = "cd /var/opt/dsau/cfengine; stat -c '%n %i %z' ppkeys ppkeys/* inputs inputs/*";
    for command in ["cmhaltpkg csync", "cmrunpkg -n n2 csync", "cmmodpkg -e csync"] {
        site.ok(command);
        assert_quiet();
    }
    let before = lab.ok("n1", stamps);
    for command in ["cmhaltnode -f n2", "cmrunnode n2"] {
        site.ok(command);
        assert_quiet();
    }
    site.ok("cmviewcl -p csync | grep -E 'running +enabled +n1'");
    assert_eq!(lab.ok("n1", stamps), before);

    // A failover is reported even if all is well again at the next check.
    site.cut_power();
    assert_eq!(alerts(&lab, &MEMBERS).matches("1 failover").count(), 1);
    assert!(!alerts(&lab, &MEMBERS).contains("failover"));

    // The package fails on all nodes within the grace of a halt.
    site.ok("cmhaltpkg csync");
    for member in MEMBERS {
        lab.ok(member, "mv /opt/dsau/sbin/csync_mon /opt/dsau/sbin/gone");
    }
    site.run("cmmodpkg -e csync");
    lab.wait("n1", "cmviewcl -p csync | grep -E 'down +failed'");
    assert_eq!(alerts(&lab, &MEMBERS), "no master\n");
    assert_eq!(alerts(&lab, &MEMBERS), "");

    for member in MEMBERS {
        lab.ok(member, "mv /opt/dsau/sbin/gone /opt/dsau/sbin/csync_mon");
    }
    site.ok("cmmodpkg -e -n n1 -n n2 -n n3 csync");
    lab.wait("n1", "cmviewcl -p csync | grep -E 'up +running'");
    assert_eq!(alerts(&lab, &MEMBERS).matches("master is back").count(), 1);
    assert!(!alerts(&lab, &MEMBERS).contains("master"));
}

/// The whole text of all alerts so far.
fn alert_texts(lab: &Lab) -> String {
    MEMBERS.map(|member| lab.sh(member, "cat /root/texts").out).concat()
}
