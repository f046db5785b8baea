//! The overview of a real site: a host is in sync exactly when the definition in cfshow(8) holds.

use std::collections::BTreeMap;

use serde_json::Value;

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

const CLIENTS: [&str; 3] = ["client1", "client2", "client3"];

const RULES: &str = r#"
control:
   FleetAlertCommand = ( "cat >>/root/alerts" )
shellcommands:
   etc_app_changed::
      "/root/reload --password=Sommer"
"#;

/// Leaves /root/owed behind when it fails.
const RELOAD: &str = r#"#!/bin/sh
if [ -e /root/broken ]; then touch /root/owed; echo "line 13: bad option"; exit 1; fi
rm -f /root/owed
"#;

/// What the test knows about a host without asking the master.
#[derive(Clone, Debug, Default)]
struct Host {
    /// With staging: the content that was last pushed to it.
    target: String,
    is_off: bool,
    /// The last push could not reach it, and it has not run since.
    is_unreached: bool,
    is_removed: bool,
    /// Read from the host after each of its runs.
    content: String,
    owes: bool,
}

struct Model<'l> {
    lab: &'l Lab,
    hosts: [Host; 3],
    tree: String,
    is_staged: bool,
    /// The tree at the last push, and whether that push had changed it.
    pushed: (String, bool),
    random: u64,
    steps: Vec<String>,
}

impl Model<'_> {
    fn below(&mut self, limit: u64) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((self.random >> 33) % limit) as usize
    }

    fn on(&mut self, host: &str, line: &str) -> String {
        let ran = self.lab.sh(host, line);
        self.steps.push(format!("{host}# {line}\n{}", ran.err));
        ran.out
    }

    fn edit(&mut self, version: usize) {
        self.tree = format!("v{version}\n");
        self.on("master", &format!("echo v{version} >{FILES}/all/etc/app"));
    }

    fn has_run(&mut self, number: usize) {
        let seen = self.lab.sh(CLIENTS[number], "cat /etc/app; test -e /root/owed");
        let host = &mut self.hosts[number];
        (host.content, host.owes, host.is_unreached) = (seen.out, seen.code == 0, false);
    }

    fn push(&mut self, arguments: &str, numbers: &[usize]) {
        self.tree = self.on(
            "master",
            &format!("cfrun {arguments} >/dev/null; cat {FILES}/all/etc/app"),
        );
        self.pushed = (self.tree.clone(), self.pushed.0 != self.tree && arguments.is_empty());
        for &number in numbers {
            self.hosts[number].target.clone_from(&self.tree);
            match self.hosts[number] {
                Host { is_removed: true, .. } => {}
                Host { is_off: true, .. } => self.hosts[number].is_unreached = true,
                _ => self.has_run(number),
            }
        }
    }

    fn step(&mut self) {
        let number = self.below(3);
        let (name, host) = (CLIENTS[number], self.hosts[number].clone());
        match self.below(12) {
            0..3 => {
                let version = self.below(3);
                self.edit(version);
            }
            3 if self.pushed.1 && self.pushed.0 == self.tree => self.push("--rollback", &[0, 1, 2]),
            3 | 4 => self.push("", &[0, 1, 2]),
            _ if host.is_removed => {}
            5 | 6 => self.push(name, &[number]),
            7 => {
                let word = if host.is_off { "start" } else { "stop" };
                self.on(name, &format!("/sbin/init.d/cfservd {word}"));
                self.hosts[number].is_off = !host.is_off;
            }
            8 => drop(self.on(name, "rm /root/broken 2>/dev/null || touch /root/broken")),
            _ if host.is_off => {}
            // Without -K, the locks of the last run skip promises.
            kind => {
                self.on(name, if kind == 9 { "cfagent -q" } else { "cfagent -qK" });
                self.has_run(number);
            }
        }
    }

    fn remove(&mut self, number: usize) {
        self.on("master", &format!("sed -i /{}/d {INPUTS}/cfrun.hosts", CLIENTS[number]));
        self.hosts[number].is_removed = true;
    }

    /// Returns how many hosts are in sync.
    fn check(&self) -> usize {
        let state = |(name, host): (&&str, &Host)| {
            let wanted = if self.is_staged { &host.target } else { &self.tree };
            let state = match host {
                Host { is_removed: true, .. } => return None,
                Host { is_unreached: true, .. } => "silent",
                Host { owes: true, .. } => "failing",
                _ if host.content != *wanted => "behind",
                _ => "in sync",
            };
            Some((name.to_string(), state.to_string()))
        };
        let expected: BTreeMap<String, String> = CLIENTS.iter().zip(&self.hosts).filter_map(state).collect();
        // A client does not wait until its report is filed.
        let began = std::time::Instant::now();
        loop {
            let json = self.lab.ok("master", "cfshow --fleet --json -r client");
            let state = |line: &str| {
                let host: Value = serde_json::from_str(line).unwrap();
                let text = |name: &str| host[name].as_str().unwrap().to_string();
                (text("host")[..7].to_string(), text("state"))
            };
            if json.lines().map(state).collect::<BTreeMap<_, _>>() == expected {
                return expected.values().filter(|state| *state == "in sync").count();
            }
            let steps = self.steps.join("");
            assert!(began.elapsed() < support::PATIENCE, "{steps}\n{expected:?}\n{json}");
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
    }

    fn walk(&mut self, steps: u64) {
        for _ in 0..steps {
            self.step();
            self.check();
        }
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// One reload fails: history, exit status, page and alerts show it, and its repair.
fn failure_is_shown_and_alerted(model: &mut Model<'_>) {
    let lab = model.lab;
    lab.ok(
        "master",
        "cfshow --fleet --exit-status && cfshow --fleet --alert && test ! -e /root/alerts",
    );
    lab.ok("client2", "touch /root/broken");
    model.edit(1);
    let preview = lab.ok("master", "cfrun --preview");
    let expected = "client[1-3],master would change:\n  /etc/app: content updated\n    @@ -1,1 +1,1 @@\n    -v0\n    +v1\n  \
                    /root/reload: executed\n    /root/reload --password=Sommer\n";
    assert_eq!(preview, expected);
    model.push("", &[0, 1, 2]);
    model.check();
    assert_eq!(lab.sh("master", "cfshow --fleet --exit-status").code, 1);
    let history = lab.ok("master", "cfshow --fleet client2");
    for text in [
        "/root/reload: exited with status 1: line 13: bad option",
        "  /etc/app: content updated",
    ] {
        assert!(history.contains(text), "{history}");
    }
    let public = lab.ok("master", "cfshow --fleet --page /root/page --metrics -; cat /root/page");
    assert!(public.contains("/root/reload: exited with status 1"), "{public}");
    assert!(!public.contains("Sommer") && !public.contains("bad option"), "{public}");
    let alerts = lab.ok("master", "cfexecd -FKq; cfshow --fleet --alert; cat /root/alerts");
    assert!(
        alerts.starts_with("1 host failing\n") && alerts.matches("client2").count() == 1,
        "{alerts}"
    );
    lab.ok("client2", "rm /root/broken");
    model.edit(2);
    model.push("", &[0, 1, 2]);
    assert_eq!(model.check(), 3);
    lab.ok(
        "master",
        "cfshow --fleet --alert; grep -x '1 host recovered' /root/alerts",
    );
    lab.ok("master", &format!("sed -i /FleetAlertCommand/d {INPUTS}/cf.main"));
    model.push("", &[0, 1, 2]);
}

fn viewer_needs_permission(lab: &Lab) {
    let viewer = "setpriv --reuid 1500 --regid 1500 --clear-groups env HOME=/tmp cfshow --fleet";
    lab.ok("master", "groupadd -g 1500 ops && useradd -u 1500 -g 1500 ops");
    let refused = lab.sh("master", viewer);
    assert!(
        refused.code == 1 && refused.err.contains("not allowed to see the overview"),
        "{}",
        refused.all()
    );
    let rule = "ops ALL=(root) NOPASSWD: /opt/dsau/sbin/cfshow --fleet --export\n";
    lab.write("master", "/etc/sudoers.d/viewers", rule);
    assert!(lab.ok("master", viewer).contains("4 in sync"));
    assert!(
        lab.ok("master", &format!("{viewer} client2"))
            .contains("/etc/app: content updated")
    );
    let forged = lab.sh("master", &format!("{viewer} --page /etc/page"));
    assert!(forged.err.contains("Permission denied"), "{}", forged.all());
}

/// `DSAU_SEED` and `DSAU_MODEL_STEPS` choose other sequences.
#[test]
fn host_is_in_sync_exactly_when_the_definition_holds() {
    let Some(lab) = Lab::trusted(4) else { return };
    for host in CLIENTS.iter().chain(&["master"]) {
        lab.write(host, "/root/reload", RELOAD);
        lab.ok(host, "chmod 755 /root/reload");
    }
    let setup =
        format!("install -Dm644 /dev/null {FILES}/all/etc/app; csync_wizard --enable files client1 client2 client3");
    lab.ok("master", &setup);
    lab.ok("master", &format!("cat >>{INPUTS}/cf.main <<'END'{RULES}END"));
    let mut model = Model {
        lab: &lab,
        hosts: Default::default(),
        tree: String::new(),
        is_staged: false,
        pushed: Default::default(),
        random: testkit::seed(4),
        steps: Vec::new(),
    };
    model.edit(0);
    model.push("", &[0, 1, 2]);
    failure_is_shown_and_alerted(&mut model);
    viewer_needs_permission(&lab);
    let steps = setting("DSAU_MODEL_STEPS", 24);
    model.walk(steps);
    model.remove(2);
    model.check();
    for (number, name) in CLIENTS.iter().enumerate().take(2) {
        model.on(name, "/sbin/init.d/cfservd start");
        model.hosts[number].is_off = false;
    }
    lab.ok("master", "csync_wizard --enable staging");
    model.is_staged = true;
    model.push("", &[0, 1, 2]);
    model.pushed.1 = false;
    model.check();
    model.walk(steps);
    model.remove(1);
    model.check();
}
