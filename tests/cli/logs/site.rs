//! A log server that is a master of csync. `tests/scenarios/logs-site` has the changes of its hosts.

use super::*;

#[test]
fn missing_client_fails_the_check_only_with_the_switch() {
    let server = LogServer::new(&["127.0.0.2"]);
    server.write("etc/rc.config.d/clog", "CLOG_CONFIGURED=1\nCLOG_SERVER=1\n");
    server.write("var/opt/dsau/cfengine_master/inputs/cfagent.conf", "");
    server.write(
        "var/opt/dsau/cfengine_master/inputs/cfrun.hosts",
        "127.0.0.2\n127.0.0.3\n",
    );
    let _clogd = server.start();
    wait_for("the check to pass", || server.run("clog --check").0 == 0);
    for line in ["clog --check", "clog"] {
        assert!(
            server.run(line).2.contains("the logs of 127.0.0.3 are not collected"),
            "{line}"
        );
    }
    assert_eq!(server.run("clog -w 127.0.0.2").2, "");

    let records = dsau::sys::Paths::under(server.0.path()).records();
    server.write(records.join("clog").to_str().unwrap(), "");
    let check = || server.run("clog --check -w 127.0.0.*");
    let (status, output, _) = check();
    assert!(status == 1 && output.contains("127.0.0.3"), "{output}");
    assert_eq!(server.run("clog_wizard --disable").0, 2);

    assert_eq!(server.run("clog_wizard --remove 127.0.0.3").0, 0);
    let (status, _, errors) = check();
    assert!(status == 0 && errors.contains("left out on purpose"), "{errors}");
    assert!(!server.run("cfshow --fleet 127.0.0.3").1.contains("  logs:"));
}

#[test]
fn scrapped_client_can_be_forgotten() {
    let server = LogServer::new(&["127.0.0.2"]);
    server.write("etc/rc.config.d/clog", "CLOG_CONFIGURED=1\nCLOG_SERVER=1\n");
    server.write(
        "clog/.clog/machines",
        r#"{"machines":{"127.0.0.3":{"client":"127.0.0.3"}}}"#,
    );
    assert_eq!(server.run("clog_wizard --remove 127.0.0.3").0, 0);
    assert!(
        fs::read_to_string(server.path("clog/.clog/machines"))
            .unwrap()
            .contains(r#""client": null"#)
    );
}
