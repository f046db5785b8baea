//! Who gets the directories of `master_files`, with real agents and name service.

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

fn golden(lab: &Lab, mode: &str, path: &str, text: &str) {
    lab.ok(
        "master",
        &format!("install -D -m {mode} /dev/stdin {FILES}/{path} <<<'{text}'"),
    );
}

#[test]
fn unreadable_directory_is_not_replaced_by_a_general_one() {
    let Some(lab) = Lab::trusted(2) else { return };
    golden(&lab, "644", "all/etc/db.conf", "general");
    golden(&lab, "644", "client1/etc/db.conf", "own");
    golden(&lab, "644", "client1/etc/extra", "own");
    lab.ok(
        "master",
        "csync_wizard --enable files --enable staging client1 && cfrun --exit-status",
    );
    let fails_and_keeps_its_files = || {
        lab.wait("client1", "! cfagent -K -q --exit-status");
        assert_eq!(lab.ok("client1", "cat /etc/db.conf /etc/extra"), "own\nown\n");
    };
    let recovers = |repair: &str| {
        lab.ok("master", &format!("{repair}; cfrun"));
        lab.wait("client1", "cfagent -K -q --exit-status");
    };

    // The master no longer recognizes the host.
    lab.ok(
        "master",
        &format!("sed -i 's/^client1/master #&/' {INPUTS}/cfrun.hosts; cfrun"),
    );
    fails_and_keeps_its_files();
    recovers(&format!("sed -i 's/^master #//' {INPUTS}/cfrun.hosts"));

    // The directory is missing from the listing.
    let rule = format!("deny: any:: {FILES}/client1 client1.lab.example.com");
    lab.ok("master", &format!("echo '{rule}' >>{INPUTS}/cfservd.conf; cfrun"));
    fails_and_keeps_its_files();
    recovers(&format!("sed -i '$d' {INPUTS}/cfservd.conf"));

    // One file of it cannot be rendered.
    golden(&lab, "644", "client1/etc/db.conf.cftemplate", "{{undefined}}");
    lab.ok("master", &format!("rm {FILES}/client1/etc/db.conf; cfrun --no-check"));
    fails_and_keeps_its_files();

    recovers(&format!("rm -r {FILES}/client1"));
    assert_eq!(
        lab.ok("client1", "test ! -e /etc/extra && cat /etc/db.conf"),
        "general\n"
    );
}

#[test]
fn host_listed_by_address_owns_the_directory_of_its_name() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.ok("master", "csync_wizard --enable files --enable staging client1 client2");
    golden(&lab, "600", "client1/etc/key", "secret");
    lab.ok(
        "master",
        &format!("sed -i 's/^client1.*/10.78.1.2/' {INPUTS}/cfrun.hosts; cfrun --exit-status"),
    );
    assert_eq!(lab.read("client1", "/etc/key"), "secret\n");
    let rule = format!("{FILES}/client1/etc/key dest=/root/got server=master.lab.example.com");
    lab.write(
        "client2",
        "/root/get.cf",
        format!("control: actionsequence = ( copy ) copy: {rule}"),
    );
    lab.ok("client2", "cfagent -K -f /root/get.cf; test ! -e /root/got");
}

#[test]
fn new_name_in_dns_counts_once_the_host_is_added_again() {
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok(
        "master",
        "ssh-keyscan -t ed25519 10.78.1.2 >>/root/.ssh/known_hosts; cp /etc/hosts /root",
    );
    let rename = |name: &str| {
        lab.ok(
            "master",
            &format!("echo 10.78.1.2 {name} | cat /root/hosts - >/etc/hosts"),
        )
    };
    rename("client1");
    lab.ok("master", "csync_wizard --enable files --enable staging 10.78.1.2");
    let group = "classes: any:: web = ( HostRange(client,1-9) )";
    lab.ok(
        "master",
        &format!("echo '{group}' >>{INPUTS}/cf.main; cfrun --exit-status"),
    );
    golden(&lab, "600", "web/etc/key", "old");
    lab.ok("master", "cfrun --exit-status @web");
    assert_eq!(lab.read("client1", "/etc/key"), "old\n");

    rename("db1");
    let pushed = lab.sh("master", "cfrun --exit-status");
    assert!(
        pushed.code == 0 && pushed.err.contains("'csync_wizard 10.78.1.2' adopts"),
        "{}",
        pushed.all()
    );
    golden(&lab, "600", "web/etc/key", "new");
    lab.ok(
        "master",
        "csync_wizard --no-run 10.78.1.2; cfrun; cfshow --directories | grep '^web ' | grep -v 10.78.1.2",
    );
    lab.ok("client1", "cfagent -K -q; ! grep new /etc/key");
}

#[test]
fn other_name_returns_with_its_host_and_excludes_the_next() {
    let Some(lab) = Lab::trusted(4) else { return };
    let push = |change: &str| lab.ok("master", &format!("{change}; cfrun >&2; cfshow --directories"));
    let name = |n: u8| {
        format!(
            "echo 10.78.1.{} client{n}.lab.example.com client{n} mail | cat /root/hosts - >/etc/hosts",
            n + 1
        )
    };
    let fetches = |host: &str, directory: &str| {
        let rule = format!("{FILES}/{directory}/etc/key dest=/root/got server=master.lab.example.com");
        lab.write(
            host,
            "/root/get.cf",
            format!("control: actionsequence = ( copy ) copy: {rule}"),
        );
        lab.sh(host, "rm -f /root/got; cfagent -K -f /root/get.cf; test -e /root/got")
            .code
            == 0
    };
    lab.ok("master", &format!("cp /etc/hosts /root; {}", name(1)));
    lab.ok("master", "csync_wizard --enable files --enable staging client1 client2");
    golden(&lab, "600", "mail/etc/key", "mail");
    golden(&lab, "600", "inner/etc/key", "inner");
    push(&format!(
        "echo 'classes: any:: inner = ( any -mail )' >>{INPUTS}/cf.main"
    ));
    push(&format!("sed -i 's/^client1/#&/' {INPUTS}/cfrun.hosts"));
    let listing = push(&format!("sed -i 's/^#client1/client1/' {INPUTS}/cfrun.hosts"));
    assert!(fetches("client1", "mail") && !fetches("client1", "inner"), "{listing}");
    assert!(fetches("client2", "inner"), "{listing}");

    let listing = push(&name(2));
    assert!(fetches("client1", "mail") && fetches("client2", "inner"), "{listing}");
    let listing = push("csync_wizard client2");
    assert!(!fetches("client2", "mail") && !fetches("client2", "inner"), "{listing}");

    push(&name(1));
    let listing = push("csync_wizard --disable staging && csync_wizard --enable staging");
    assert!(fetches("client1", "mail"), "{listing}");

    // A new host with the short name 'mail'.
    let namesake = "mail.dmz.example.com";
    let host_key = lab.read("client3", "/etc/ssh/ssh_host_ed25519_key.pub");
    let host_key = host_key.trim();
    lab.ok(
        "master",
        &format!("echo 10.78.1.4 {namesake} >>/etc/hosts; echo {namesake} {host_key} >>/root/.ssh/known_hosts"),
    );
    let listing = push(&format!("csync_wizard {namesake}"));
    assert!(fetches("client1", "mail") && !fetches("client3", "mail"), "{listing}");

    // A second line for client1.
    let listing = push(&format!("echo 10.78.1.2 >>{INPUTS}/cfrun.hosts"));
    assert!(fetches("client1", "mail"), "{listing}");
    push(&format!("sed -i /^10.78.1.2/d {INPUTS}/cfrun.hosts"));

    // Two hosts exchange their names, with their key files, and then take them back.
    let exchange = "sed 's/client1/other/g; s/client2/client1/g; s/other/client2/g' /etc/hosts >/root/new; cat /root/new >/etc/hosts; \
        cd /var/opt/dsau/cfengine/ppkeys; set -- host-key@client[12]*; mv $1 other; mv $2 $1; mv other $2";
    for _ in 0..2 {
        let pushed = lab.sh("master", &format!("{exchange}; cfrun"));
        assert!(
            fetches("client1", "mail") && !fetches("client2", "mail"),
            "{}",
            pushed.all()
        );
    }

    // The name of client1 is pointed at client2.
    golden(&lab, "600", "10.78.1.3/etc/key", "address");
    push("true");
    let pushed = lab.sh(
        "master",
        "{ echo 10.78.1.3 client1; grep -v client1 /etc/hosts; } >/root/hosts; cat /root/hosts >/etc/hosts; cfrun",
    );
    assert!(
        fetches("client2", "10.78.1.3") && !fetches("client1", "10.78.1.3"),
        "{}",
        pushed.all()
    );
}
