//! `csync_wizard --upgrade` over real ssh. The scenario `site-upgrade` starts from a real earlier release.

use support::lab::{DOMAIN, Lab};
use support::lab_site::{FILES, WORK};

use crate::install::cloud_image;

const CLIENTS: [&str; 3] = ["client1", "client2", "client3"];
/// The programs that the processes of dsau run.
const RUNNING: &str = "find /proc/[0-9]*/exe -lname '/opt/dsau/*' -printf '%l\\n' 2>/dev/null; :";

/// client1 has the route direct, and is the bastion of client2, which has the route ssh and a user with sudo. client3 is paused.
#[test]
fn both_routes_get_new_programs_and_no_policy() {
    testkit::needs!("gzip");
    let Some(lab) = Lab::trusted(4) else { return };
    cloud_image(&lab, "client2", "NOPASSWD:");
    // Their programs differ from the master's, so an installation replaces them.
    for host in CLIENTS {
        lab.ok(host, "cd /opt/dsau; echo >>bin/dsau; echo >>sbin/cfservd");
    }
    lab.ok(
        "master",
        &format!(
            "set -e; install -D -m 644 /dev/stdin {FILES}/all/etc/motd <<<site
            printf 'Host client2\\nProxyJump client1\\n' >>/root/.ssh/config
            csync_wizard --enable files --enable staging client1 client3; csync_wizard --route ssh admin@client2"
        ),
    );
    lab.ok("client1", "echo mine >/etc/motd");
    lab.ok("client3", "cfagent --pause test");
    for host in CLIENTS {
        lab.ok(host, "mkdir /opt/.dsau-install");
    }

    // A running node of some cluster is left alone.
    lab.ok(
        "client3",
        "touch /etc/cmcluster/cmclconfig; cp /bin/sleep pacemakerd; ./pacemakerd 600 >/dev/null 2>&1 & echo $! >pid",
    );
    let ran = lab.sh("master", "csync_wizard --upgrade client3");
    assert!(ran.code == 1 && ran.out.contains("cmhaltnode"), "{}", ran.all());
    lab.ok(
        "client3",
        "kill $(cat pid); rm /etc/cmcluster/cmclconfig; test -e /opt/.dsau-install",
    );
    assert_eq!(lab.sh("master", "csync_wizard --check client3").code, 2);

    // The first host is busy until the wizard has checked its policy.
    let agent = format!(
        "flock {WORK}/state/agent.lock sh -c 'until test -e /opt/.dsau-new/said; do sleep 0.1; done
        sleep 3; cmp -s /opt/dsau/bin/dsau /opt/.dsau-new/dsau || touch /root/waited'"
    );
    let agent = lab.begin("client1", &agent);
    let screen = lab.ok("master", "csync_wizard --upgrade");
    support::lab::ended(agent);
    lab.ok("client1", "test -e /root/waited && grep -x mine /etc/motd");

    let digests = "sha256sum /opt/dsau/bin/dsau /opt/dsau/sbin/cfservd";
    for host in CLIENTS {
        assert_eq!(lab.ok(host, digests), lab.ok("master", digests), "{screen}");
        let running = lab.ok(host, RUNNING);
        assert!(
            running.contains("cfservd") && !running.contains("deleted"),
            "{host}: {running}"
        );
    }
    lab.ok("client2", "pgrep -f 'cflink --rela[y]'");
    let states = lab.ok("master", "cfshow --fleet --json | jq -r '.host + \" \" + .state'");
    for (host, state) in CLIENTS.into_iter().zip(["behind", "in sync", "paused"]) {
        assert!(states.contains(&format!("{host}.{DOMAIN} {state}")), "{states}");
    }

    let screen = lab.ok(
        "master",
        "csync_wizard --upgrade && cfrun --exit-status client1 client2",
    );
    assert_eq!(screen.matches("is current").count(), 3, "{screen}");
    assert_eq!(lab.read("client1", "/etc/motd"), "site\n");
}

#[test]
fn packaged_host_is_upgraded_only_by_a_package() {
    testkit::needs!("dpkg-deb", "apt-get");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok(
        "master",
        r"set -e; mkdir -p p/DEBIAN p/opt; cp -a /opt/dsau p/opt; set -- $(dsau --version)
        printf 'Package: dsau\nVersion: %s-1\nArchitecture: %s\nMaintainer: m\nDescription: d\n' $2 $(dpkg --print-architecture) \
            >p/DEBIAN/control
        dpkg-deb -Znone -b p dsau.deb",
    );
    lab.ok(
        "client1",
        "rm -rf /opt/dsau /var/lib/apt/lists/*; mkdir -p /var/log/apt",
    );
    lab.ok("master", "csync_wizard --package dsau.deb client1");
    lab.ok("client1", "mkdir /opt/.dsau-install");
    let inode = || lab.ok("client1", "stat -c %i /opt/dsau/bin/dsau");
    let before = inode();

    let ran = lab.sh("master", "csync_wizard --upgrade");
    assert!(ran.code == 1 && ran.out.contains("--package"), "{}", ran.all());
    lab.ok("master", "csync_wizard --upgrade --check --package dsau.deb");
    assert_eq!(inode(), before);
    lab.ok(
        "master",
        "csync_wizard --upgrade --package dsau.deb client1 && cfrun --exit-status",
    );
    assert_ne!(inode(), before);
    assert!(!lab.ok("client1", RUNNING).contains("deleted"));
}
