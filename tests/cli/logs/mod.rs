//! clogd and clog on one machine. A stand-in for ssh plays each host's journal from a file.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use support::power::{self, Disk, Loss};
use support::wait_for;

mod completeness;
mod namesakes;
mod search;
mod site;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
/// Sends the file `journal/ADDRESS` from the cursor on, and then what is appended. `ADDRESS.command` replaces all that.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do shift; done
journal=$DSAU_ROOT/journal/$2
export CURSOR="$3"
[ ! -e "$journal.command" ] || exec sh "$journal.command"
printf 'CLOG_CLOCK=%s\n\n' "$(date +%s)"
line=$(grep -anxF "__CURSOR=$3" "$journal" | cut -d : -f 1)
exec tail -s 0.1 -f -n "+${line:-1}" "$journal"
"#;

/// Killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct LogServer(tempfile::TempDir);

impl LogServer {
    /// Each host is a name, optionally followed by ` relay`.
    fn new(hosts: &[&str]) -> Self {
        let server = LogServer(tempfile::tempdir().unwrap());
        let mut list = String::new();
        for host in hosts {
            let (name, flags) = host.split_once(' ').unwrap_or((host, ""));
            list += &format!("{name} {KEY} {flags}\n");
            server.write(&format!("journal/{name}"), "");
        }
        server.write("clog/.clog/hosts", &list);
        support::write_program(server.path("ssh"), SSH);
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    /// Appends entry `number` to a host's journal, at that many seconds after 2020-01-01. `fields` are separated by `|`.
    fn log(&self, host: &str, number: u64, fields: &str) {
        let time = (1_577_836_800 + number) * 1_000_000;
        let cursor = format!("s=1;i={number:x};b=1;m=1;t={time:x};x=1");
        let entry = format!(
            "__CURSOR={cursor}\n{}\n__REALTIME_TIMESTAMP={time}\n\n",
            fields.replace('|', "\n")
        );
        let mut file = fs::File::options()
            .append(true)
            .open(self.path("journal").join(host))
            .unwrap();
        std::io::Write::write_all(&mut file, entry.as_bytes()).unwrap();
    }

    fn tool(&self, name: &str) -> Command {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin(name));
        command
            .env("DSAU_ROOT", self.0.path())
            .env("DSAU_SSH", self.path("ssh"))
            .env("TZ", "XXX-2");
        command
    }

    fn start(&self) -> Process {
        Process(self.tool("clogd").spawn().unwrap())
    }

    /// Status, output and messages of a command line whose words are separated by blanks.
    fn run(&self, line: &str) -> (i32, String, String) {
        let mut words = line.split(' ');
        let output = self.tool(words.next().unwrap()).args(words).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    fn messages(&self, options: &str) -> String {
        let output = self.run(format!("clog -o cat {options}").trim()).1;
        output.lines().collect::<Vec<_>>().join(" ")
    }

    /// Old entries count as a delay until the host has nothing more to send.
    fn await_no_warning(&self) {
        wait_for("the end of the backlog", || self.run("clog").2.is_empty());
    }

    fn await_message(&self, message: &str) {
        wait_for(message, || self.messages("").contains(message));
    }
}

#[test]
fn options_select_entries_across_hosts() {
    let server = LogServer::new(&["web1.example.com", "web2", "db1"]);
    let nginx = "SYSLOG_IDENTIFIER=nginx|_PID=8|_SYSTEMD_UNIT=nginx.service|SYSLOG_FACILITY=3";
    server.log("web1.example.com", 1, &format!("{nginx}|PRIORITY=3|MESSAGE=One"));
    server.log("web2", 2, "_TRANSPORT=kernel|PRIORITY=4|MESSAGE=two");
    server.log("web2", 3, "_UID=0|CLOG_PACKAGE=csync|MESSAGE=three");
    server.log("db1", 4, "SYSLOG_FACILITY=2|MESSAGE=four");
    let _clogd = server.start();
    server.await_message("One two three four");
    server.await_no_warning();
    for (options, expected) in [
        ("-r", "four three two One"),
        ("-n 2", "three four"),
        ("-n 2 -r --no-pager", "four three"),
        ("-w web[1-2]", "One two three"),
        ("-w web* -x web1", "two three"),
        ("-p warning", "One two"),
        ("-p 4..6", "two three four"),
        ("-u ngi*", "One"),
        ("-t nginx", "One"),
        ("-k", "two"),
        ("--facility mail,daemon", "One four"),
        ("--package csync", "three"),
        ("-g ^o|ur$", "One four"),
        ("-g ^o --case-sensitive", ""),
        ("-S 2020-01-01T02:00:02 -U @1577836803", "two three"),
        ("-S -1h", ""),
    ] {
        assert_eq!(server.messages(options), expected, "{options}");
    }
    for (options, expected) in [
        ("-q", "Jan 01 02:00:01 web1.example.com nginx[8]: One\n"),
        (
            "-o short-iso-precise --utc",
            "2020-01-01T00:00:01.000000+00:00 web1.example.com nginx[8]: One\n",
        ),
    ] {
        assert_eq!(server.run(&format!("clog -t nginx {options}")).1, expected);
    }
    let json: serde_json::Value = serde_json::from_str(&server.run("clog -t nginx --json").1).unwrap();
    assert_eq!(json["__REALTIME_TIMESTAMP"], "1577836801000000");
    assert_eq!(json["_SYSTEMD_UNIT"], "nginx.service");
    assert_eq!(server.run("clog -g web").0, 1);
    assert_eq!(server.run("clog -w web[2-3]").2, "clog: no logs from web3\n");
    wait_for("the check to pass", || server.run("clog --check").0 == 0);
}

#[test]
fn killed_collector_resumes_and_follower_sees_each_line_once() {
    let server = LogServer::new(&["web"]);
    server.log("web", 1, "MESSAGE=1");
    let mut clogd = server.start();
    server.await_message("1");
    assert!(server.run("clogd").2.contains("another clogd is already collecting"));
    let mut follow = server.tool("clog");
    let mut follow = Process(follow.args(["-fq", "-ocat"]).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(follow.0.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "1");
    for number in 2..5 {
        drop(clogd);
        server.log("web", number, &format!("MESSAGE={number}"));
        clogd = server.start();
        assert_eq!(lines.next().unwrap().unwrap(), number.to_string());
    }
    drop(lines);
    assert!(follow.0.wait().unwrap().success());
    drop(clogd);
    assert!(server.run("clog --check").2.contains("clogd is not running"));

    fs::remove_file(server.path("clog/web/state")).unwrap();
    server.log("web", 5, "MESSAGE=5");
    let _clogd = server.start();
    server.await_message("5");
    assert_eq!(server.messages(""), "1 2 3 4 5");
}

#[test]
fn gaps_and_refused_logins_are_reported() {
    let server = LogServer::new(&["web", "locked"]);
    server.write(
        "journal/locked.command",
        "echo 'clog@locked: Permission denied (publickey).' >&2; exit 255",
    );
    server.log("web", 1, "MESSAGE=first");
    let _clogd = server.start();
    server.await_message("first");
    let now = format!("__REALTIME_TIMESTAMP={}", jiff::Timestamp::now().as_microsecond());
    server.log("web", 12, &format!("MESSAGE=last|_TRANSPORT=driver|N_DROPPED=7|{now}"));
    server.await_message("last");
    assert!(server.messages("").starts_with("first 10 entries from web are missing"));
    wait_for("the warning", || {
        server
            .run("clog")
            .2
            .contains("locked (newest entry: none): login refused")
    });
    assert!(server.run("clog -w web").2.contains("10 entries missing"));
    assert_eq!(server.run("clog -w web -S tomorrow").2, "");
    let (status, table, _) = server.run("clog --check -w web");
    assert_eq!(status, 1);
    assert!(table.contains("10 entries missing; 7 messages dropped"), "{table}");
    let json: serde_json::Value = serde_json::from_str(&server.run("clog --check --json -x web").1).unwrap();
    assert_eq!((&json["host"], &json["ok"]), (&"locked".into(), &false.into()));
}

#[test]
fn partly_vacuumed_journal_costs_one_login() {
    let server = LogServer::new(&["web"]);
    server.write(
        "journal/web.command",
        "echo >>$DSAU_ROOT/logins; printf 'CLOG_CLOCK=%s\\n\\n' $(date +%s)\nexec tail -f -n +1 $DSAU_ROOT/journal/web",
    );
    for number in 1..=50 {
        server.log("web", 3 * number, &format!("MESSAGE=entry{number}"));
    }
    let _clogd = server.start();
    server.await_message("entry50");
    assert_eq!(fs::read_to_string(server.path("logins")).unwrap(), "\n");
    wait_for("the check to pass", || server.run("clog --check").0 == 0);
}

/// The server is its own host, with the real source and an empty journal.
#[test]
fn text_logs_arrive_or_fail_the_check() {
    let server = LogServer::new(&["web"]);
    let source = format!(
        "PATH=$DSAU_ROOT:$PATH exec '{}' --source=\"$CURSOR\"",
        assert_cmd::cargo::cargo_bin("clog_tail").display()
    );
    server.write("journal/web.command", &source);
    support::write_program(server.path("journalctl"), "#!/bin/sh\nexec sleep 600\n");
    for file in [
        "etc/machine-id",
        "etc/rc.config.d/clog",
        "var/log/journal/system.journal",
    ] {
        server.write(file, "");
    }
    let await_check = |status: i32, text: &str| {
        wait_for(text, || {
            let (found, table, _) = server.run("clog --check --json");
            found == status && table.contains(text)
        });
    };
    let clogd = server.start();
    await_check(1, "clog_tail is not running");

    let pattern = server.path("srv/*/a.log").display().to_string();
    server.write("srv/old/a.log", "skipped\n");
    assert_eq!(
        server.run(&format!("clog_tail --add {pattern} --from-end")),
        (0, String::new(), String::new())
    );
    let tail = Process(server.tool("clog_tail").spawn().unwrap());
    await_check(0, "srv/old/a.log");
    server.write("srv/new/a.log", "one\n");
    server.await_message("one");
    drop(clogd);
    server.write("srv/next/a.log", "two\n");
    let _clogd = server.start();
    server.await_message("two");
    assert_eq!(server.messages("-t a"), "one two");

    assert!(server.run("clog_tail --add /nonexistent").1.contains("matches no file"));
    await_check(1, "/nonexistent matches no file");
    assert_eq!(server.run("clog_tail --check").0, 1);
    assert_eq!(server.run("clog_tail --remove /nonexistent").0, 0);
    assert_eq!(server.run("clog_tail --remove /nonexistent").0, 3);
    await_check(0, "srv/new/a.log");

    drop(tail);
    fs::remove_file(server.path("srv/new/a.log")).unwrap();
    let _tail = Process(server.tool("clog_tail").spawn().unwrap());
    await_check(1, "srv/new/a.log may be missing");
}

#[test]
fn output_that_journald_has_dropped_fails_the_check() {
    let host = LogServer::new(&[]);
    host.write("etc/rc.config.d/clog", "");
    let (journald, stream) = std::os::unix::net::UnixStream::pair().unwrap();
    let stat = nix::sys::stat::fstat(&stream).unwrap();
    let mut tail = host.tool("clog_tail");
    tail.env("JOURNAL_STREAM", format!("{}:{}", stat.st_dev, stat.st_ino));
    let _tail = Process(tail.stderr(std::os::fd::OwnedFd::from(stream)).spawn().unwrap());

    let problems = || host.run("clog_tail --check").1;
    wait_for("clog_tail", || !problems().contains("clog_tail"));
    drop(journald);
    wait_for("the warning", || problems().contains("journald was stopped"));
}

#[test]
fn host_cannot_write_under_another_name() {
    let server = LogServer::new(&["web", "db.example.com", "log relay"]);
    server.log("web", 1, "_HOSTNAME=db|_UID=0|CLOG_DEVICE=switch|MESSAGE=a\x1b[2J");
    for (number, (uid, device)) in (2..).zip([(0, "../db"), (0, "DB"), (0, "state"), (1000, "switch"), (0, "switch")]) {
        server.log(
            "log",
            number,
            &format!("_UID={uid}|CLOG_DEVICE={device}|MESSAGE={number}"),
        );
    }
    let _clogd = server.start();
    server.await_message("a\\x1b[2J 2 3 4 5 6");
    let by_host = ["web", "db", "log", "switch"].map(|host| server.messages(&format!("-w {host}")));
    assert_eq!(by_host, ["a\\x1b[2J", "", "2 3 4 5", "6"]);
    assert!(server.path("clog/log/switch/2020-01-01.log").exists());
    assert!(!server.path("clog/db").exists() && !server.path("clog/switch").exists());
}

#[test]
fn flood_is_throttled_while_others_are_collected() {
    let server = LogServer::new(&["loud", "quiet"]);
    server.write("etc/rc.config.d/clog", "CLOG_MAX_RATE=1\n");
    server.write("journal/loud.command", "exec yes '__CURSOR=s=1\nMESSAGE=flood\n'");
    let _clogd = server.start();
    // The pause after the first read lasts for hours.
    server.await_message("flood");
    server.log("quiet", 1, "MESSAGE=heard");
    server.await_message("heard");
    // One read of the pipe can exceed the limit.
    assert!(server.run("clog -w loud").1.len() <= 128 << 10);
}

#[test]
fn damaged_files_are_reported_and_the_rest_is_shown() {
    let server = LogServer::new(&[]);
    server.write("copy/web/2020-01-01.log.gz", "not gzip, but long enough");
    server.write(
        "copy/web/2020-01-02.log",
        "half\x07\n2020-01-02T00:00:00.000000Z web -.info - x: a\\nb\n",
    );
    let (status, output, errors) = server.run(&format!("clog -D {}", server.path("copy").display()));
    assert_eq!(
        output,
        format!("web [damaged line]: half\\x07\nJan 02 02:00:00 web x: a\n{:23}b\n", "")
    );
    assert!(status == 1 && errors.contains("2020-01-01.log.gz"), "{errors}");
}

#[test]
fn mistakes_are_explained() {
    let server = LogServer::new(&["web"]);
    fs::create_dir(server.path("clog/web")).unwrap();
    server.write("srv/data/file", "");
    let check = |line: &str, status: i32, message: &str| {
        let (found, _, errors) = server.run(line);
        assert!(found == status && errors.contains(message), "{line}: {found} {errors}");
    };
    check("clog -S 1h", 2, "invalid time '1h'");
    check("clog -S today -U yesterday", 2, "--since must not be later");
    check("clog -g (", 2, "unclosed group");
    check("clog -p loud", 2, "emerg, alert");
    check("clog -w wbe", 2, "no logs of wbe");
    check("clog -D /nonexistent", 3, "not a clog directory");
    check("clogd -D /nonexistent --prepare", 3, "not a clog directory");
    check("clog_tail --add app.log", 2, "expected an absolute path");
    check("clog_tail --source ;;$", 1, "invalid cursor");
    check("clog_wizard --text-log /var/log/app --from-end", 2, "--add");
    check(
        "clog_wizard --add web --remove-text-log app",
        2,
        "expected an absolute path",
    );
    check("clog_wizard --add web", 1, "not a log server");
    check("clog_wizard --add-members", 1, "not a log server");
    check("clog_wizard -w web -D /home/logs", 2, "invalid directory");
    check("clog_wizard -w web -D /srv/data", 1, "is not empty");
    check(
        "clog_wizard --device /dev/vg/lv --volume-group vg --fs-type xfs",
        1,
        "not a member of a cluster",
    );
    server.write("clog/.clog/hosts", &format!("../etc {KEY}\n"));
    check("clogd", 3, "hosts:1: invalid host name");
    server.write("etc/rc.config.d/clog", "CLOG_KEEP_DAY=365\n");
    check("clogd", 3, "clog:1: unknown setting CLOG_KEEP_DAY");
}

#[test]
fn failed_or_killed_setup_is_rolled_back() {
    let server = LogServer::new(&[]);
    server.write("etc/rc.config.d/clog", "CLOG_SERVER=0\n");
    server.write("opt/dsau/libexec/.keep", "");
    let clog_host = server.path("opt/dsau/libexec/clog_host");
    support::write_program(
        &clog_host,
        "#!/bin/sh\necho CLOG_SERVER=1 >>$DSAU_ROOT/etc/rc.config.d/clog; kill -9 $PPID\n",
    );
    assert!(
        !server
            .tool("clog_wizard")
            .args(["-w", "web"])
            .status()
            .unwrap()
            .success()
    );
    support::write_program(&clog_host, "#!/bin/sh\necho no systemd >&2; exit 1\n");
    let (status, output, errors) = server.run("clog_wizard -w web");
    assert!(output.contains("rolled back"), "{output}");
    assert!(status == 1 && errors.contains("no systemd"), "{errors}");
    assert_eq!(
        fs::read_to_string(server.path("etc/rc.config.d/clog")).unwrap(),
        "CLOG_SERVER=0\n"
    );
}

#[test]
fn each_line_is_stored_once_after_power_cuts() {
    if !power::isolate() {
        return;
    }
    let (server, mut expected) = (LogServer::new(&["web1"]), Vec::new());
    let disk = Disk::over(&server.path("clog"));
    for (number, loss) in (1..).zip([Loss::Contents, Loss::Everything].repeat(3)) {
        expected.push(format!("line{number}"));
        server.log("web1", number, &format!("MESSAGE=line{number}"));
        let clogd = server.start();
        server.await_message(&format!("line{number}"));
        assert_eq!(server.messages(""), expected.join(" "));
        drop(clogd);
        disk.cut_power(loss);
        // Otherwise the last line may be lost here, and is fetched again.
        if matches!(loss, Loss::Contents) {
            assert_eq!(server.messages(""), expected.join(" "));
        }
    }
}
