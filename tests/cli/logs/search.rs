//! Context lines and lists of values.

use super::*;

/// Two hosts that log in turns; `trace` of web1 is followed by its stack.
fn server() -> (LogServer, Process) {
    let server = LogServer::new(&["web1", "web2"]);
    let app = "_SYSTEMD_UNIT=app.service|SYSLOG_IDENTIFIER=java";
    for (number, host, fields) in [
        (1, "web1", format!("{app}|MESSAGE=a")),
        (2, "web1", format!("{app}|PRIORITY=3|MESSAGE=trace1")),
        (2, "web2", "_UID=0|CLOG_FILE=/srv/a b.log|MESSAGE=other".to_string()),
        (3, "web1", "_SYSTEMD_UNIT=cron.service|MESSAGE=job".to_string()),
        (4, "web1", format!("{app}|MESSAGE=b")),
        (5, "web1", format!("{app}|MESSAGE=c")),
        (6, "web1", format!("{app}|MESSAGE=trace2")),
        (7, "web1", format!("{app}|MESSAGE=end")),
    ] {
        server.log(host, number, &fields);
    }
    let clogd = server.start();
    server.await_message("other job b c trace2 end");
    (server, clogd)
}

#[test]
fn context_comes_from_the_same_host() {
    let (server, _clogd) = server();
    for (options, expected) in [
        ("-g trace -A 1", "trace1 job -- trace2 end"),
        ("-g trace --after-context 1 -u app", "trace1 b -- trace2 end"),
        ("-g trace --before-context 1", "a trace1 -- c trace2"),
        ("-g trace --context 2", "a trace1 job b c trace2 end"),
        ("-g trace -C 2 -B 0 -A 1", "trace1 job -- trace2 end"),
        ("-p err -C 1", "a trace1 job"),
        ("-g trace -A 1 -n 1", "trace2 end"),
        ("-g trace -B 1 -n 2", "a trace1 -- c trace2"),
        ("-g trace -A 1 -r", "end trace2 -- job trace1"),
    ] {
        assert_eq!(server.messages(options), expected, "{options}");
    }
    let json = server.run("clog -g trace -A 1 --json").1;
    let is_context = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["CLOG_CONTEXT"] == "1";
    assert_eq!(
        json.lines().map(is_context).collect::<Vec<_>>(),
        [false, true, false, true]
    );
    assert_eq!(server.run("clog -g nothing -C 1").0, 1);
    assert_eq!(server.run("clog -C 1").0, 2);
}

#[test]
fn follower_continues_the_context() {
    let (server, _clogd) = server();
    let mut command = server.tool("clog");
    command.args("-f -n 1 -o cat -g trace -A 2 -B 1".split(' '));
    let mut follower = Process(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(follower.0.stdout.take().unwrap()).lines();
    let mut next = |count| lines.by_ref().take(count).map(Result::unwrap).collect::<Vec<_>>();
    assert_eq!(next(3), ["c", "trace2", "end"]);
    for (number, message) in (8..).zip(["d", "e", "f", "trace3"]) {
        server.log("web1", number, &format!("MESSAGE={message}"));
    }
    assert_eq!(next(4), ["d", "--", "f", "trace3"]);
}

#[test]
fn values_of_a_field_are_listed() {
    let (server, _clogd) = server();
    for (options, expected) in [
        ("-F unit", "app.service\ncron.service\n"),
        ("--field _SYSTEMD_UNIT -p err", "app.service\n"),
        ("-F identifier -w web1", "java\n"),
        ("-F file", "/srv/a b.log\n"),
        ("-F host -g other", "web2\n"),
        ("-F package", ""),
    ] {
        assert_eq!(server.run(&format!("clog {options}")).1, expected, "{options}");
    }
    assert_eq!(server.run("clog -F MESSAGE").0, 2);
    assert!(server.run("clog -xe").2.contains("-x e excludes no host"));
}

#[test]
fn entries_are_found_as_by_journalctl() {
    let server = LogServer::new(&["web"]);
    for (number, fields) in (1..).zip([
        "_UID=0|_PID=1|_SYSTEMD_UNIT=init.scope|UNIT=shop.service|MESSAGE=started",
        "_UID=33|_SYSTEMD_UNIT=systemd-coredump@1.service|COREDUMP_UNIT=shop.service|MESSAGE=core",
        "_UID=33|_SYSTEMD_UNIT=x.scope|COREDUMP_UNIT=shop.service|MESSAGE=forged",
        "_UID=0|_SYSTEMD_UNIT=guard.service|OBJECT_SYSTEMD_UNIT=shop.service|MESSAGE=about",
        "_UID=0|_SYSTEMD_UNIT=guard.service|UNIT=db.service|MESSAGE=own",
        "_SYSTEMD_UNIT=user@7.service|_SYSTEMD_USER_UNIT=init.scope|USER_UNIT=shop.service|MESSAGE=manager",
        "_SYSTEMD_UNIT=user@7.service|_SYSTEMD_USER_UNIT=shop.service|MESSAGE=user",
        "_SYSTEMD_UNIT=docker.service|CONTAINER_NAME=cart|_PID=9|MESSAGE=\x1b[1;31mERROR\x1b[m\x1b[K:end",
    ]) {
        server.log("web", number, fields);
    }
    let _clogd = server.start();
    server.await_message("end");
    for (options, expected) in [
        ("-u shop", "started core about"),
        ("-u systemd-coredump@[0-9]*", "core"),
        ("-u init.scope -u guard", "started about own"),
        ("-u user@7", "manager user"),
        ("--user-unit shop -u docker", "manager user ERROR:end"),
        ("CONTAINER_NAME=cart CONTAINER_NAME=other _PID=9", "ERROR:end"),
        ("CONTAINER_NAME=cart _PID=1", ""),
        ("-g ^error:end", "ERROR:end"),
    ] {
        assert_eq!(server.messages(options), expected, "{options}");
    }
    assert_eq!(server.run("clog -F container").1, "cart\n");
    assert!(server.run("clog --json").1.contains(r#""CONTAINER_NAME":"cart""#));
    server.await_no_warning();
    assert_eq!(server.run("clog -u shop -p err").2, "");
    for (unit, hint) in [("dokcer", "docker"), ("cart", "CONTAINER_NAME=cart")] {
        assert!(server.run(&format!("clog -U 2020-01-02 -u {unit}")).2.contains(hint));
    }
}
