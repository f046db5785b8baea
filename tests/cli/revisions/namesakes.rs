//! The master `admin.dc1` with the client `admin.dc2`, in a network of their own.

use nix::sched::{CloneFlags, unshare};
use predicates::prelude::*;

use super::*;

const MASTER: &str = "192.0.2.1";
const CLIENT: &str = "192.0.2.2";

/// Gives this thread a host name, addresses and /etc/hosts. Both addresses are local, but no interface has that of the client.
pub(crate) fn isolate(kernel_name: &str, own_names: &str) -> Option<tempfile::NamedTempFile> {
    if !testkit::has(&["root", "namespaces", "ip"]) {
        return None;
    }
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS).unwrap();
    let hosts = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &hosts,
        format!(
            "{MASTER} {own_names}\n{CLIENT} admin.dc2\n192.0.2.3 admin.dc3\n192.0.2.4 web.dc1 web\n192.0.2.5 web.dc2\n"
        ),
    )
    .unwrap();
    let script = format!(
        "mount --make-rprivate /; mount --bind $0 /etc/hosts; echo {kernel_name} >/proc/sys/kernel/hostname
         ip link set lo up; ip link add own type veth; ip address add {MASTER} dev own; ip link set own up
         ip route add local {CLIENT} dev lo src {MASTER}"
    );
    Command::new("sh")
        .args(["-ec", &script])
        .arg(hosts.path())
        .assert()
        .success();
    Some(hosts)
}

/// A site as the wizard makes it, whose master is not listed.
fn site() -> Site {
    let (host, client) = (Host::new(MASTER), Host::new(CLIENT));
    host.meets(&client);
    host.meets(&host);
    let answers = host.paths().wizard_answers();
    fs::create_dir_all(answers.parent().unwrap()).unwrap();
    fs::write(answers, "").unwrap();
    let start = |host: Host| {
        support::write_program(host.write("bin/agent", ""), AGENT);
        let policy = format!(
            "control:\n cfrunCommand = ( $ROOT/bin/agent )\n AllowUsers = ( root )\n BindToInterface = ( {} )\n \
             AllowMultipleConnectionsFrom = ( 192. )\nadmit:\n $ROOT 192.\n",
            host.address
        );
        Master::start(host, &policy)
    };
    let site = Site {
        server: start(host),
        clients: vec![start(client)],
    };
    site.write("inputs/cfrun.hosts", &format!("admin.dc2:{}\n", site.clients[0].port));
    site.write("inputs/cfagent.conf", "classes: web = ( admin_dc2 )\n");
    site.write("master_files/admin.dc2/etc/key", "private");
    site.write(MOTD, "one");
    staging::enable(&site.master()).unwrap();
    site
}

/// `own_names` are those of the master in /etc/hosts, and `name` is the one that it should go by.
fn check_told_apart(kernel_name: &str, own_names: &str, name: &str) {
    let Some(_hosts) = isolate(kernel_name, own_names) else {
        return;
    };
    let site = site();
    let own = |path: &str| {
        let revision =
            staging::LocalRevision::open(&site.server.host.paths(), None, false, dsau::fsx::Local::new(false));
        read(&mut revision.unwrap().unwrap(), &site.path(path))
    };
    assert!(matches!(
        own("master_files/admin.dc2/etc/key"),
        Err(SourceError::Refused(_))
    ));

    site.write(MOTD, "two");
    site.cfrun(&["--exit-status", "admin.dc2"]).success();
    site.cfrun(&["admin.dc3"]).stderr(contains("admin.dc3 is not in"));
    assert_eq!(own(MOTD).unwrap(), "one");

    let both = || contains(format!(r#""host":"{name}""#)).and(contains(r#""host":"admin.dc2""#));
    site.cfrun(&["--preview", "--json"]).stdout(both());
    site.cfrun(&["--json"]).stdout(both());
    assert_eq!(own(MOTD).unwrap(), "two");
    let mut cfshow = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
    cfshow
        .env("DSAU_ROOT", site.server.host.root.path())
        .args(["--fleet", "--json"])
        .assert()
        .stdout(both());

    let lines = format!("admin.dc2:{}\n{name}:{}\n", site.clients[0].port, site.server.port);
    site.write("inputs/cfrun.hosts", &lines);
    site.write(MOTD, "three");
    site.cfrun(&["--batch", "1"])
        .success()
        .stderr(contains("batch 1 of 2: admin.dc2"));
    assert_eq!(own(MOTD).unwrap(), "three");
}

#[test]
fn master_with_a_full_name() {
    check_told_apart("admin.dc1", "admin.dc1", "admin.dc1");
}

#[test]
fn master_with_a_short_kernel_name() {
    check_told_apart("ADMIN", "admin.dc1 admin", "admin.dc1");
}

#[test]
fn master_without_a_domain() {
    check_told_apart("admin", "admin", "admin");
}

/// A host may have a second address under its other name, so an exclusion errs towards excluding.
#[test]
fn full_name_excludes_the_short_one_unless_both_are_listed() {
    let Some(_hosts) = isolate("admin", "admin.dc1 admin") else {
        return;
    };
    for (excluded, rest) in [("web.dc2", "admin,admin.dc2"), ("admin.dc2", "admin,web")] {
        let mut chosts = Command::new(assert_cmd::cargo::cargo_bin!("chosts"));
        chosts
            .args(["admin,admin.dc2,web", "-x", excluded])
            .assert()
            .stdout(format!("{rest}\n"));
    }
}

#[test]
fn summary_keeps_the_domain_of_a_namesake() {
    let Some(_hosts) = isolate("admin", "admin.dc1 admin") else {
        return;
    };
    let site = site();
    site.write(
        "inputs/cfrun.hosts",
        &format!("admin.dc2:{}\nweb.dc2\n", site.clients[0].port),
    );
    site.write(MOTD, "two");
    site.cfrun(&["admin.dc2", "web.dc2"])
        .stderr(contains("to admin.dc2,web.dc2"));
}
