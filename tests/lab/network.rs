//! Refused connections and requests, with the messages on both sides: unknown and changed keys, paths outside the
//! admitted ones, cfrun without rights.

use support::lab::{Lab, Ran};
use support::lab_site::{self as site, FILES, WORK};

/// The content of a file that no rule admits.
const SECRET: &str = "the master's own secret";

fn secret(lab: &Lab) {
    lab.write("master", "/etc/secret/key", SECRET);
    lab.ok("master", "chmod 644 /etc/secret/key; chmod 755 /etc/secret");
}

/// Copies one object from the master and returns the output of the agent.
fn fetch(lab: &Lab, host: &str, from: &str) -> Ran {
    lab.write(
        host,
        "/root/fetch.conf",
        format!(
            "control:\n  actionsequence = ( copy )\n  domain = ( lab.example.com )\n\
             copy:\n  {from}\n    dest=/root/got\n    server=master.lab.example.com\n    recurse=inf\n    type=checksum\n"
        ),
    );
    lab.ok(host, "rm -rf /root/got");
    lab.sh(
        host,
        "cfagent --exit-status --no-lock --no-splay --inform -f /root/fetch.conf",
    )
}

/// The server log of a host since the mark.
fn said(lab: &Lab, host: &str, mark: usize) -> String {
    let all = lab.sh(host, "cat /var/log/syslog").out;
    all.get(mark..).unwrap_or_default().to_string()
}

fn mark(lab: &Lab, host: &str) -> usize {
    lab.sh(host, "cat /var/log/syslog").out.len()
}

/// Checks a refusal: the client fails with a line that contains `client_says`, the server logs the client's address and
/// `server_says`, and nothing was copied.
#[track_caller]
fn refused(lab: &Lab, host: &str, from: &str, client_says: &str, server_says: &str) {
    let before = mark(lab, "master");
    let ran = fetch(lab, host, from);
    let server = said(lab, "master", before);
    assert_ne!(ran.code, 0, "{from}: the run must fail\n{}", ran.all());
    assert!(
        ran.all().to_lowercase().contains(&client_says.to_lowercase()),
        "{from}: the client does not say {client_says:?}:\n{}\nserver: {server}",
        ran.all()
    );
    let address = lab.address(host);
    assert!(
        server
            .lines()
            .any(|line| line.contains(&address) && line.to_lowercase().contains(&server_says.to_lowercase())),
        "{from}: the server does not say {server_says:?} about {address}:\n{server}\nclient: {}",
        ran.all()
    );
    let leaked = lab.sh(
        host,
        &format!("grep -rls \"{SECRET}\" /root /tmp {WORK}; ls -A /root/got 2>/dev/null"),
    );
    assert_eq!(leaked.out, "", "{from}: something has arrived");
    for text in [ran.all(), server] {
        assert!(!text.contains(SECRET), "{from}: {text}");
    }
}

#[test]
fn unknown_client_key_is_refused() {
    let Some(lab) = site::up(2) else { return };
    secret(&lab);
    lab.write("master", &format!("{FILES}/open"), "for clients");
    assert_eq!(fetch(&lab, "client1", &format!("{FILES}/open")).code, 0, "admitted");
    assert_eq!(lab.read("client1", "/root/got"), "for clients");

    lab.ok("master", &format!("rm {WORK}/ppkeys/root-10.78.1.2.pub"));
    refused(&lab, "client1", &format!("{FILES}/open"), "key", "key");

    // client2 gets a new key pair; the master still has the old public key.
    lab.ok("client2", &format!("rm {WORK}/ppkeys/localhost.* && cfkey"));
    refused(&lab, "client2", &format!("{FILES}/open"), "key", "key");
}

#[test]
fn unknown_server_key_is_refused() {
    let Some(lab) = site::up(1) else { return };
    lab.write("master", &format!("{FILES}/open"), "for clients");
    lab.ok(
        "client1",
        &format!("mv {WORK}/ppkeys/root-10.78.1.1.pub /root/master.pub"),
    );
    let ran = fetch(&lab, "client1", &format!("{FILES}/open"));
    assert!(ran.code != 0 && ran.all().contains("key"), "{}", ran.all());
    assert_ne!(lab.sh("client1", "ls /root/got").code, 0);

    // Another server answers at the master's address, with its own key.
    lab.ok(
        "client1",
        &format!("mv /root/master.pub {WORK}/ppkeys/root-10.78.1.1.pub"),
    );
    lab.ok(
        "master",
        &format!("/sbin/init.d/cfservd stop; rm {WORK}/ppkeys/localhost.* && cfkey && /sbin/init.d/cfservd start"),
    );
    let ran = fetch(&lab, "client1", &format!("{FILES}/open"));
    assert!(ran.code != 0 && ran.all().contains("key"), "{}", ran.all());
    assert_ne!(lab.sh("client1", "ls /root/got").code, 0);
}

#[test]
fn unadmitted_host_and_path_are_refused() {
    let Some(lab) = Lab::of(&["master", "client1", "guest.other.example.net"]) else {
        return;
    };
    site::master(&lab, "*.lab.example.com");
    site::client(&lab, "client1");
    secret(&lab);
    lab.write("master", &format!("{FILES}/open"), "for clients");

    // A known key is not enough without an admit rule.
    lab.ok("guest", "cfkey");
    site::exchange(&lab, "guest");
    refused(&lab, "guest", &format!("{FILES}/open"), "denied", "refused");

    refused(&lab, "client1", "/etc/secret/key", "denied", "/etc/secret/key");
    refused(&lab, "client1", "/etc/secret", "denied", "/etc/secret");
    refused(
        &lab,
        "client1",
        &format!("{FILES}/../../../../../etc/secret/key"),
        "denied",
        "refused",
    );
    refused(
        &lab,
        "client1",
        &format!("{WORK}/ppkeys/localhost.priv"),
        "denied",
        "localhost.priv",
    );
    // A directory whose name only begins like an admitted one.
    lab.write("master", "/var/opt/dsau/cfengine_master2/key", SECRET);
    refused(
        &lab,
        "client1",
        "/var/opt/dsau/cfengine_master2/key",
        "denied",
        "cfengine_master2",
    );
    // A link that leads out of the tree.
    lab.ok("master", &format!("ln -s /etc/secret {FILES}/out"));
    refused(&lab, "client1", &format!("{FILES}/out/key"), "denied", "out/key");
}

#[test]
fn links_out_of_the_tree_are_refused() {
    let Some(lab) = site::up(1) else { return };
    secret(&lab);
    lab.ok(
        "master",
        &format!(
            "mkdir -p {FILES}/tree/sub; cd {FILES}/tree; echo fine >plain; ln -s /etc/secret/key file; ln -s /etc/secret dir;
             ln -s ../../../../../../etc/secret/key sub/up; ln -s plain inside"
        ),
    );
    let ran = fetch(&lab, "client1", &format!("{FILES}/tree"));
    assert_eq!(lab.read("client1", "/root/got/plain"), "fine\n", "{}", ran.all());
    let leaked = lab.sh("client1", &format!("grep -rls \"{SECRET}\" /root"));
    assert_eq!(leaked.out, "", "{}", ran.all());
}

#[test]
fn cfrun_without_rights_is_refused() {
    let Some(lab) = site::up(2) else { return };
    for host in ["client1", "client2"] {
        site::converge(&lab, host);
    }
    lab.ok("master", "cfrun --exit-status client1.lab.example.com -- --inform");
    // The hosts file gives no rights: everybody can write one.
    lab.write(
        "client1",
        "/root/hosts",
        "master.lab.example.com\nclient2.lab.example.com\n",
    );
    // The master knows client1, but starts cfagent for no other host.
    let before = mark(&lab, "master");
    let ran = lab.sh(
        "client1",
        "cfrun --exit-status -f /root/hosts master.lab.example.com -- --inform",
    );
    let server = said(&lab, "master", before);
    assert_ne!(ran.code, 0, "{}", ran.all());
    assert!(ran.all().contains("refused"), "{}", ran.all());
    assert!(
        server
            .lines()
            .any(|line| line.contains("10.78.1.2") && line.to_lowercase().contains("refused")),
        "{server}\nclient: {}",
        ran.all()
    );
    // client2 does not know the key of client1.
    let ran = lab.sh(
        "client1",
        "cfrun --exit-status -f /root/hosts client2.lab.example.com -- --inform",
    );
    assert!(ran.code != 0 && ran.all().contains("key"), "{}", ran.all());
}
