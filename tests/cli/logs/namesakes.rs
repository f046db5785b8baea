//! The log server `admin` in `dc1`, and hosts that share a short name.

use super::*;
use crate::revisions::namesakes::isolate;

fn server(hosts: &[&str]) -> LogServer {
    let server = LogServer::new(hosts);
    server.write("etc/rc.config.d/clog", "CLOG_SERVER=1\n");
    server
}

#[test]
fn removal_spares_namesakes() {
    let Some(_hosts) = isolate("admin", "admin.dc1 admin") else {
        return;
    };
    let server = server(&["admin", "web.dc2", "db.dc1", "db.dc2"]);
    let list = || fs::read_to_string(server.path("clog/.clog/hosts")).unwrap();
    let before = list();
    for (name, message) in [
        ("admin.dc2", "is not one of the hosts"),
        ("admin.gone", "is not one of the hosts"),
        ("web", "is not one of the hosts"),
        ("db", "is ambiguous: db.dc1, db.dc2"),
    ] {
        let (status, _, errors) = server.run(&format!("clog_wizard --remove {name}"));
        assert!(status == 2 && errors.contains(message), "{name}: {errors}");
        assert_eq!(list(), before);
    }
    server.run("clog_wizard --remove admin.dc1");
    assert!(!list().contains("admin"));
}

#[test]
fn full_name_selects_only_its_own_logs() {
    let Some(_hosts) = isolate("admin", "admin.dc1 admin") else {
        return;
    };
    let server = server(&["admin", "admin.dc2"]);
    server.log("admin", 1, "MESSAGE=here");
    server.log("admin.dc2", 2, "MESSAGE=there");
    let _clogd = server.start();
    server.await_message("here there");
    assert_eq!(server.messages("-w admin.dc2"), "there");
    assert_eq!(server.messages("-w admin.dc1"), "here");
    assert_eq!(server.messages("-x admin.dc2"), "here");
}

#[test]
fn login_of_a_namesake_is_not_taken() {
    let Some(_hosts) = isolate("admin", "admin.dc1 admin") else {
        return;
    };
    let server = server(&["web.dc1", "web.dc2"]);
    server.write("var/opt/dsau/clog_wizard.logins", "deputy@web\n");
    support::write_program(
        server.path("ssh"),
        "#!/bin/sh\necho \"$@\" >>$DSAU_ROOT/calls; exit 255\n",
    );
    for (name, has_login) in [("web.dc2", false), ("web.dc1", true)] {
        server.run(&format!("clog_wizard --remove {name}"));
        let calls = fs::read_to_string(server.path("calls")).unwrap();
        assert_eq!(calls.contains("deputy"), has_login, "{calls}");
    }
}

#[test]
fn name_that_is_gone_is_not_a_server_without_a_domain() {
    let Some(_hosts) = isolate("admin", "admin") else {
        return;
    };
    let server = server(&["admin"]);
    assert_eq!(server.run("clog_wizard --remove admin.gone").0, 2);
    assert!(
        fs::read_to_string(server.path("clog/.clog/hosts"))
            .unwrap()
            .contains("admin")
    );
}
