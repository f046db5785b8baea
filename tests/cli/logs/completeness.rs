//! What a search and the overview of a master say about logs that do not arrive.

use std::time::SystemTime;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;

impl LogServer {
    fn backdate(&self, name: &str) {
        let file = fs::File::open(self.path(name)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
}

#[test]
fn hung_collector_is_noticed_by_search_and_follower() {
    let server = LogServer::new(&["web"]);
    let clogd = server.start();
    wait_for("the check to pass", || server.run("clog --check").0 == 0);
    let mut follow = Process(server.tool("clog").arg("-f").stderr(Stdio::piped()).spawn().unwrap());
    let pid = Pid::from_raw(clogd.0.id().try_into().unwrap());
    kill(pid, Signal::SIGSTOP).unwrap();
    server.backdate("clog/web/state");
    let mut warnings = BufReader::new(follow.0.stderr.take().unwrap()).lines();
    assert!(warnings.next().unwrap().unwrap().contains("clogd is not responding"));
    assert!(server.run("clog").2.contains("clogd is not responding"));
    assert!(server.run("clog --check --json").1.contains(r#""ok":false"#));
    assert_eq!(server.run("clog -q").2, "");
    kill(pid, Signal::SIGCONT).unwrap();
    wait_for("the heartbeat", || server.run("clog").2.is_empty());
}

#[test]
fn search_warns_of_what_bears_on_it() {
    let server = LogServer::new(&[]);
    server.write("clog/web/2020-01-01.log", "");
    server.backdate("clog/web/2020-01-01.log");
    server.write("clog/web/2020-01-05.log", "half a li\n");
    let _clogd = server.start();
    wait_for("the expiry", || server.path("clog/web/.expired").exists());
    for (line, expected) in [
        ("clog", ""),
        ("clog -S 2020-01-03", ""),
        ("clog -S 2019-12-01", "up to 2020-01-01 have expired"),
        ("clog -U 2019-12-01", "up to 2020-01-01 have expired"),
        ("clog -w web", "no longer collected"),
        ("clog -p err", "damaged lines of 2020-01-05"),
    ] {
        let (status, _, errors) = server.run(line);
        assert!(
            status == 0 && errors.contains(expected) && errors.is_empty() == expected.is_empty(),
            "{line}: {errors}"
        );
    }
    server.write("clog/.clog/hosts", "web\n");
    assert!(
        server
            .run("clog")
            .2
            .contains("cannot tell whether the logs are complete")
    );
}

#[test]
fn overview_names_stopped_and_missing_hosts() {
    let server = LogServer::new(&["127.0.0.2", "127.0.0.3"]);
    server.write("var/opt/dsau/cfengine_master/inputs/cfagent.conf", "");
    server.write(
        "var/opt/dsau/cfengine_master/inputs/cfrun.hosts",
        "127.0.0.2\n127.0.0.3\n127.0.0.4\n",
    );
    server.write("journal/127.0.0.3.command", "echo secret >&2; exit 1");
    let show = |options: &str| server.run(format!("cfshow --fleet {options}").trim()).1;
    assert!(!show("").contains("logs"));
    server.write("etc/rc.config.d/clog", "CLOG_CONFIGURED=1\nCLOG_SERVER=1\n");
    assert!(show("").contains("clogd is not running"));
    let _clogd = server.start();
    wait_for("the cause", || {
        show("").contains("logs of 127.0.0.3: the connection ended")
    });
    wait_for("the login", || {
        show("--json 127.0.0.2").contains(r#""logs":{"collected":true"#)
    });
    assert!(show("127.0.0.4").contains("  logs: not in the host list"));
    assert!(show("--metrics -").contains("dsau_host_logs_collected{host=\"127.0.0.3\"} 0"));
    show(&format!("--page {}", server.path("page").display()));
    let page = fs::read_to_string(server.path("page")).unwrap();
    assert!(page.contains("are not being collected") && !page.contains("secret"));
}

/// A script for a host that reports these problems for as long as the file `up` exists.
fn reporting_host(problems: &str) -> String {
    format!(
        r#"printf 'CLOG_CLOCK=%s\nCLOG_REPORT=1\nMESSAGE=%s\n\n' "$(date +%s)" '{{"text_logs":[],"problems":[{problems}]}}'
        while [ -e "$DSAU_ROOT/up" ]; do sleep 0.1; done"#
    )
}

#[test]
fn each_kind_of_problem_alerts_once() {
    let server = LogServer::new(&["127.0.0.2"]);
    server.write("etc/rc.config.d/clog", "CLOG_CONFIGURED=1\nCLOG_SERVER=1\n");
    let policy = format!(
        "control: FleetAlertCommand = ( \"cat >{}\" )\n",
        server.path("alert").display()
    );
    server.write("var/opt/dsau/cfengine/inputs/cfagent.conf", &policy);
    server.write("var/opt/dsau/cfengine_master/inputs/cfagent.conf", &policy);
    server.write(
        "var/opt/dsau/cfengine_master/inputs/cfrun.hosts",
        "127.0.0.2\n127.0.0.3\n",
    );
    let alert = |cause: &str| {
        wait_for(cause, || server.run("clog --check").1.contains(cause));
        server.write("alert", "");
        let (status, _, errors) = server.run("cfshow --fleet --alert");
        assert_eq!(status, 0, "{errors}");
        fs::read_to_string(server.path("alert")).unwrap()
    };
    server.write("up", "");
    server.write("journal/127.0.0.2.command", &reporting_host(r#""/shop is empty""#));
    let _clogd = server.start();
    let text = alert("is empty");
    assert!(
        text.contains("logs incomplete: 127.0.0.2") && !text.contains("not collected"),
        "{text}"
    );
    assert!(
        server
            .run("cfshow --fleet --metrics -")
            .1
            .contains("collected{host=\"127.0.0.2\"} 1")
    );
    for (message, cause, is_news) in [
        ("down", "ended: down", true),
        ("still down", "ended: still down", false),
        ("clog@host: Permission denied (publickey).", "AllowGroups", true),
    ] {
        server.write("next", &format!("echo '{message}' >&2; exit 255"));
        fs::rename(server.path("next"), server.path("journal/127.0.0.2.command")).unwrap();
        let _ = fs::remove_file(server.path("up"));
        assert_eq!(
            alert(cause).contains("logs not collected: 127.0.0.2"),
            is_news,
            "{cause}"
        );
    }
}

#[test]
fn announced_reboot_delays_the_alert() {
    let minutes_ago = [("127.0.0.2", 14), ("127.0.0.3", 16)];
    let server = LogServer::new(&minutes_ago.map(|(host, _)| host));
    server.write("etc/rc.config.d/clog", "CLOG_CONFIGURED=1\nCLOG_SERVER=1\n");
    let policy = format!(
        "control: FleetAlertCommand = ( \"cat >{}\" )\n",
        server.path("alert").display()
    );
    server.write("var/opt/dsau/cfengine/inputs/cfagent.conf", &policy);
    server.write("var/opt/dsau/cfengine_master/inputs/cfagent.conf", &policy);

    let since_2020 = jiff::Timestamp::now().as_second().unsigned_abs() - 1_577_836_800;
    let fields = format!("SYSLOG_IDENTIFIER=dsau|MESSAGE={}", dsau::fan::reboot::ANNOUNCEMENT);
    for (host, minutes) in minutes_ago {
        server.log(host, since_2020 - minutes * 60, &fields);
    }
    let clogd = server.start();
    wait_for("the entries", || server.run("clog -t dsau").1.lines().count() == 2);
    drop(clogd);

    assert_eq!(server.run("cfshow --fleet --alert").0, 0);
    let text = fs::read_to_string(server.path("alert")).unwrap();
    assert!(text.contains("logs not collected: 127.0.0.3\n"), "{text}");
}

#[test]
fn later_outage_does_not_bear_on_a_search() {
    let server = LogServer::new(&["web"]);
    server.write("clog/web/state", r#"{"newest":1600000000000000}"#);
    assert_eq!(server.run("clog -U 2020-01-01").2, "");
    assert!(server.run("clog -U 2021-01-01").2.contains("not running"));
}

#[test]
fn pipe_in_the_store_blocks_no_reader() {
    let server = LogServer::new(&["web"]);
    fs::create_dir(server.path("clog/web")).unwrap();
    nix::unistd::mkfifo(&server.path("clog/web/state"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert!(server.run("clog --check").1.contains("not a plain file"));
}
