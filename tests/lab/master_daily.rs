//! One suite of daily work that runs unchanged on every form of master: single, highly available and converted, with and without
//! staging. A feature that administrators use daily gets a step in [`Site::daily_work`].

use serde_json::Value;

use crate::cluster_wizard::{ANSWERS, MEMBERS, cluster};
use support::lab::{Lab, Ran};
use support::lab_site::{FILES, INPUTS};

/// A master on the members of [`cluster`], whose client is client1.
pub struct Site<'a> {
    lab: &'a Lab,
    /// The machine that is the master now.
    owner: &'static str,
    is_package: bool,
    is_staged: bool,
    /// Makes the content of each round unique.
    round: u32,
}

impl<'a> Site<'a> {
    pub fn new(lab: &'a Lab, owner: &'static str, is_package: bool) -> Self {
        Site {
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

    /// A package moves between the steps; with `power_cut`, its owner also fails once.
    pub fn daily_work(&mut self, power_cut: bool) {
        let lab = self.lab;
        self.round += 1;
        self.ok("csync_wizard --enable files");
        let good = self.edit("good");
        self.ok("cfrun --exit-status");
        self.assert_motd(&["client1", self.owner], &good);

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
    let mut site = Site::new(&lab, "n1", false);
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
