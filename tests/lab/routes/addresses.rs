//! Translated and shared addresses, and IPv6.

use super::*;

/// Moves a host to a private address, to which the host `router` forwards as this rule of nftables says.
fn hide(lab: &Lab, router: &str, host: &str, private: &str, forwarded: &str, outward: &str) {
    lab.ok(
        router,
        &format!(
            "set -e; ip address replace 10.79.9.254/24 dev eth0
            sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{{all,eth0}}.send_redirects=0
            nft 'table ip nat {{ chain in {{ type nat hook prerouting priority -100; {forwarded}; }};
                chain out {{ type nat hook postrouting priority 100; ip saddr {private} {outward}; }}; }}'"
        ),
    );
    lab.ok(
        host,
        &format!(
            "set -e; ip address flush dev eth0; ip address add {private}/24 dev eth0; ip route add default via 10.79.9.254
            printf '127.0.0.1 localhost\\n{private} {host}.lab.example.com {host}\\n' >/etc/hosts"
        ),
    );
}

#[test]
fn translated_master_keeps_its_dns() {
    let Some(lab) = Lab::trusted(3) else { return };
    let public = lab.address("master");
    let forwarded = format!("ip daddr {public} dnat to 10.79.9.1");
    hide(&lab, "client2", "master", "10.79.9.1", &forwarded, "masquerade");
    lab.ok("client2", &format!("ip address add {public}/16 dev eth0"));
    lab.ok(
        "client1",
        "ip neighbour flush all; ip route add unreachable 10.79.9.0/24",
    );
    let hosts = lab.read("client1", "/etc/hosts");

    // The master's calls come from a third address, that of the router.
    wizard(&lab, "--quick client1", &["client1"]);
    assert!(listens(&lab, "client1"));
    assert_eq!(lab.read("client1", "/etc/hosts"), hosts);
    assert_push_reaches(&lab, "--batch 1", &["client1", "master"]);

    // Its own name now resolves to the public address, which it cannot reach itself.
    lab.ok(
        "master",
        &format!("sed -i /master/d /etc/hosts; ip route add unreachable {public}"),
    );
    lab.ok(
        "master",
        "echo ACTION=master >/root/answers; csync_wizard -f /root/answers",
    );
    assert_push_reaches(&lab, "--batch 1", &["client1", "master"]);

    lab.ok(
        "master",
        "echo ACTION=keys >/root/answers; csync_wizard -f /root/answers",
    );
    assert_push_reaches(&lab, "--batch 1", &["client1"]);
    lab.ok("master", "csync_wizard --remove client1");
    assert_eq!(
        lab.ok("client1", &format!("ls {KEYS}")),
        "localhost.priv\nlocalhost.pub\n"
    );
}

#[test]
fn host_gets_an_address_that_answers() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.ok(
        "master",
        "ip address add fd00::1/64 dev eth0 nodad; ip address add 10.78.9.9/16 dev eth0",
    );
    lab.ok("master", "echo 'fd00::2 client1.lab.example.com client1' >>/etc/hosts");
    lab.ok(
        "client1",
        "ip address add fd00::2/64 dev eth0 nodad; ip -4 address flush dev eth0",
    );

    wizard(&lab, "--quick client1", &["client1"]);
    lab.ok("master", "csync_wizard --master-address 10.78.9.9 client2");
    for (host, address) in [("client1", "fd00::1"), ("client2", "10.78.9.9")] {
        assert!(listens(&lab, host));
        assert!(
            lab.read(host, "/etc/hosts").contains(&format!("{address}\tmaster.")),
            "{host}"
        );
    }
    assert_push_reaches(&lab, "--batch 1", &["client1", "client2"]);
}

#[test]
fn hosts_behind_one_address_stay_apart() {
    let Some(lab) = Lab::trusted(4) else { return };
    for number in 1..=2 {
        let private = format!("10.79.9.{number}");
        let forwarded = format!("tcp dport 220{number} dnat to {private}:22");
        hide(
            &lab,
            "client3",
            &format!("client{number}"),
            &private,
            &forwarded,
            "masquerade",
        );
    }
    lab.ok(
        "master",
        "for port in 2201 2202; do ssh-keyscan -p $port client3 client3.lab.example.com; done >>/root/.ssh/known_hosts 2>/dev/null",
    );
    assert!(
        lab.sh("master", "csync_wizard --quick client3:2201 client3:2202")
            .err
            .contains("two ports")
    );
    wizard(&lab, "--quick client3:2201", &["client1"]);
    golden(&lab, "client3/etc/private", "of the first\n");

    lab.ok("master", "cfrun --exit-status");

    // The second cannot take the name, also while the first does not answer.
    for first in [
        "true",
        "nft 'table inet t { chain in { type filter hook input priority 0; tcp dport 22 reject with tcp reset; }; }'",
    ] {
        lab.ok("client1", first);
        let added = lab.sh("master", "csync_wizard client3:2202");
        assert!(
            added.code == 1 && added.out.contains("this is another one"),
            "{}",
            added.all()
        );
        lab.ok("client2", "test ! -e /etc/private");
    }
    lab.ok("client1", "nft delete table inet t");

    lab.ok(
        "master",
        "printf '\\nHost second\\n HostName client3\\n Port 2202\\n' >>/root/.ssh/config; csync_wizard second",
    );
    golden(&lab, "second/etc/private", "of the second\n");
    assert_push_reaches(&lab, "--batch 1", &["client1", "client2"]);
    assert_eq!(lab.read("client1", "/etc/private"), "of the first\n");
    assert_eq!(lab.read("client2", "/etc/private"), "of the second\n");
    lab.ok(
        "master",
        &format!("csync_wizard --remove second && rm -r {FILES}/second"),
    );
    assert_push_reaches(&lab, "", &["client1"]);
}

#[test]
fn probe_needs_the_key_of_the_host() {
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok("master", "cfkey");
    lab.ok("client1", "cfkey && cflink --answer");
    let probe = |key: &str| {
        let line = format!("{key} /var/opt/dsau/cfengine/ppkeys/localhost.pub | cflink --probe 127.0.0.1 10.78.1.2");
        let ran = lab.sh("master", &line);
        (ran.code, ran.out)
    };
    assert_eq!(probe("ssh client1 cat"), (0, "10.78.1.2\n".into()));
    assert_eq!(probe("cat"), (4, String::new()));
}
