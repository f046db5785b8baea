//! One role of the example site, and the site of `tests/data/nginx-site` through the changes of a working day.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use support::lab::Lab;

const HOSTS: [&str; 4] = ["lb", "web1", "web2", "web3"];
const MACHINES: [&str; 4] = ["lb:machine", "web1:machine", "web2:machine", "web3:machine"];
const LOGINS: &str = "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys";
const TREE: &str = "/var/opt/dsau/cfengine_master";
/// Each managed file, after its digest, mode and group.
const FILES: &str =
    "find /etc/nginx /etc/app -type f ! -name '*.cfsaved' -printf '%m %g ' -exec md5sum {} ';' 2>/dev/null; :";
const SET_UP: &str = "tar -xf /root/site.tar --no-same-owner --no-overwrite-dir
    echo 'import: dsau_values:: cf.site' >>inputs/cf.main
    cp /root/site.crt master_files/balancers/etc/nginx/
    age -R recipients -o master_files/balancers/etc/nginx/site.key.age /root/site.key
    mkdir values/web; openssl rand -hex 16 | age -R recipients -o values/web/db_password.age";
const FAILURE: &str = r#"
echo 'shellcommands: web:: "/bin/echo $(db_password); /bin/false" unless="/bin/false"' >>inputs/cf.site
echo 'control: any:: FleetAlertCommand = ( "/usr/bin/tee /root/alert" )' >>inputs/cf.site
"#;

struct NginxSite<'a> {
    lab: &'a Lab,
    master: &'a str,
}

fn prepare(lab: &Lab) {
    for host in HOSTS {
        let directories = "rm -f /etc/nginx/sites-enabled/*; mkdir -p /var/log/nginx /var/lib/nginx";
        lab.ok(
            host,
            &format!("systemctl disable --now pacemaker corosync; {directories}"),
        );
    }
}

impl NginxSite<'_> {
    /// Keeps all output in /root/output.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let logged =
            "status=$?; cat /root/out /root/err >>/root/output; cat /root/out; cat /root/err >&2; exit $status";
        let line = format!("cd {TREE}; (set -e; {line}) >/root/out 2>/root/err; {logged}");
        self.lab.ok(self.master, &line)
    }

    fn set_up(&self, wizard: &str) {
        self.ok("openssl req -x509 -newkey ed25519 -nodes -subj /CN=lb -keyout /root/site.key -out /root/site.crt");
        self.ok(wizard);
        let mut tar = Command::new("tar");
        tar.args(["-c", "."])
            .current_dir(support::project().join("tests/data/nginx-site"));
        self.lab
            .write(self.master, "/root/site.tar", tar.output().unwrap().stdout);
        self.ok(SET_UP);
        self.push("");
    }

    fn files(&self) -> BTreeSet<(&'static str, String)> {
        let of = |host| Vec::from_iter(self.lab.ok(host, FILES).lines().map(|line| (host, line.to_string())));
        HOSTS.into_iter().flat_map(of).collect()
    }

    /// The preview changes nothing, and names exactly the files that the run then changes on the disks.
    #[track_caller]
    fn push(&self, options: &str) {
        let before = self.files();
        self.ok(&format!("cfrun --preview --show-private {options}"));
        let events = self.ok(&format!("cfrun --preview --json --exit-status {options}"));
        assert_eq!(self.files(), before);
        let events = events
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let named = |event: Value| {
            let (host, object) = (event["host"].as_str()?.split('.').next()?, event["object"].as_str()?);
            let is_file = event["event"] == "change" && object.starts_with("/etc/") && object != "/etc/app";
            is_file.then(|| format!("{host} {object}"))
        };
        let previewed = BTreeSet::from_iter(events.filter_map(named));
        self.ok(&format!("cfrun --exit-status {options} -- --verbose"));
        let after = self.files();
        let changed = before.symmetric_difference(&after);
        let changed = changed.map(|(host, line)| format!("{host} {}", line.rsplit(' ').next().unwrap()));
        assert_eq!(previewed, changed.collect(), "{options}");
        assert!(!previewed.is_empty());
    }

    /// Pushes a change, observes it, and rolls it back.
    #[track_caller]
    fn change(&self, edit: &str, observe: impl FnOnce()) {
        let before = self.files();
        self.ok(edit);
        self.push("");
        observe();
        self.push("--rollback");
        assert_eq!(self.files(), before, "{edit}");
    }

    /// Waits until the load balancer gives this answer: old workers of nginx outlive a reload for a moment.
    #[track_caller]
    fn answers(&self, name: &str, text: &str) {
        let request = format!("curl -sk -H 'Host: {name}.example.com' https://localhost/?[1-6]");
        self.lab.wait("lb", &format!("{request} | grep -x '{text}'"));
    }

    fn password(&self, host: &str) -> String {
        let file = self.lab.read(host, "/etc/app/database.conf");
        file.split_whitespace().last().unwrap().into()
    }

    /// `outsiders` are the other machines that are not in the group.
    fn work(&self, outsiders: &[&str]) {
        let lab = self.lab;
        self.answers("blog", "blog on web2");
        lab.ok("lb", "grep -x 2048 /proc/sys/net/core/somaxconn");
        assert_eq!(
            lab.ok("web1", "stat -c '%a %G' /etc/app/database.conf"),
            "640 www-data\n"
        );
        let mut passwords = vec![self.password("web1")];

        let add = "sed -i 's/web1 web2/& web3/' inputs/cf.site; csync_wizard web3";
        self.change(add, || self.answers("shop", "shop on web3"));
        lab.ok("web3", "! systemctl is-active nginx");

        let upload = "head -c 11000000 /dev/zero | curl -s -H 'Host: shop.example.com' --data-binary @- localhost:8080";
        self.change("echo 'vhosts.shop.max_body = \"50m\"' >values/web2.toml", || {
            lab.wait("web2", &format!("{upload} | grep 'shop on'"));
            lab.ok("web1", &format!("{upload} | grep 413"));
        });
        lab.wait("web2", &format!("{upload} | grep 413"));

        let rotate = "openssl rand -hex 16 | age -R recipients -o values/web/db_password.age";
        self.change(rotate, || passwords.push(self.password("web2")));
        assert_ne!(passwords[0], passwords[1]);

        self.change("sed -i '/vhosts.blog/,$d' values/web.toml", || {
            self.answers("blog", "shop on web1");
        });
        self.answers("blog", "blog on web1");

        let foreign = "echo x | age -r $(age-keygen | age-keygen -y) -o values/web/x.age; if cfrun 2>&1; then exit 1; fi; rm values/web/x.age";
        let refusal = self.ok(foreign);
        assert!(
            refusal.contains("x.age: cannot decrypt") && refusal.contains("web[1-2]"),
            "{refusal}"
        );

        // A failing host whose command prints the password, and the alert about it.
        lab.write(self.master, "/root/edit", FAILURE);
        let alert = self
            .ok("sh -e /root/edit; if cfrun --exit-status; then exit 1; fi; cfshow --fleet --alert; cat /root/alert");
        assert!(alert.contains("web[1-2]"), "{alert}");
        self.ok(
            "for push in $(seq 2 5); do cfrun --history $push --show-private; done; cfrun --history --json
             cfshow --fleet --json; cfshow --fleet web1; cfshow --fleet --page /root/page --metrics -",
        );
        let refusal = lab.sh(self.master, "csync_wizard --disable staging");
        assert!(
            refusal.code != 0 && refusal.all().contains("cannot disable staging"),
            "{}",
            refusal.all()
        );
        let search = |places: &str| {
            let words = format!("-e {} -e {}", passwords[0], passwords[1]);
            format!("grep -rlsF -D skip {words} {places}; journalctl 2>/dev/null | grep {words}; :")
        };
        for host in [self.master, "lb", "web3"].iter().chain(outsiders) {
            let found = lab.ok(host, &search("/etc /var/opt /var/log /var/spool /root /tmp /csync"));
            assert_eq!(found, "", "{host}");
        }
        for host in ["web1", "web2"] {
            let logs = "/var/log /var/spool /var/opt/dsau/cfengine/outputs /root /tmp";
            lab.ok(
                host,
                "cfagent --history >/root/history; cfagent -Kq -v --json >/root/run",
            );
            assert_eq!(lab.ok(host, &search(logs)), "", "{host}");
            lab.ok(host, &format!("grep -q {} /etc/app/database.conf", passwords[0]));
        }
    }
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn example_works_on_a_single_master() {
    testkit::needs!("age", "nginx", "curl");
    let Some(lab) = Lab::of(&[&["master"][..], &MACHINES].concat()) else {
        return;
    };
    prepare(&lab);
    lab.install_askpass("master");
    lab.ok("master", &format!("{LOGINS} lb web[1-3]"));
    let (lab, master) = (&lab, "master");
    let site = NginxSite { lab, master };
    site.set_up("csync_wizard --enable files --enable staging --enable secrets lb web1 web2");
    site.work(&[]);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn example_works_after_a_failover_of_the_master() {
    testkit::needs!("age", "nginx", "curl");
    let Some(lab) = Lab::of(&[&["n1:member", "n2:member"][..], &MACHINES].concat()) else {
        return;
    };
    prepare(&lab);
    for member in ["n1", "n2"] {
        lab.install_askpass(member);
        lab.ok(member, &format!("{LOGINS} lb web[1-3]"));
    }
    lab.ok("n1", &format!("{LOGINS} -r n[1-2]"));
    let cluster = "cmquerycl -C /root/c -n n1 -n n2 --fence fence_lab && cmapplyconf -f -C /root/c && cmruncl";
    lab.ok("n1", cluster);
    let answers = crate::cluster_wizard::ANSWERS.replace("client1", "lb\nCLIENT=web1\nCLIENT=web2");
    lab.write("n1", "/root/answers", answers);
    let wizard = "csync_wizard -f /root/answers; csync_wizard --enable files --enable staging --enable secrets";
    let lab = &lab;
    NginxSite { lab, master: "n1" }.set_up(wizard);
    lab.ok("n1", "cmhaltpkg csync && cmrunpkg -n n2 csync && cmmodpkg -e csync");
    NginxSite { lab, master: "n2" }.work(&["n1"]);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn database_role_comes_up_in_one_rollout() {
    testkit::needs!("age", "apt-ftparchive", "curl");
    // The scenario makes a lab of its own.
    if !support::lab::is_possible(false) {
        return;
    }
    let mut scenario = Command::new(support::project().join("tests/scenarios/example-site"));
    scenario.arg("-d").env("ROOT", support::lab::installed());
    let ran = support::lab::Ran::from(scenario.output().unwrap());
    assert_eq!(ran.code, 0, "{}", ran.all());
}
