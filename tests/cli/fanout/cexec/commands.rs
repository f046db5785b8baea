//! `cexec` as a user runs it.

use std::process::Output;
use std::time::{Duration, Instant};

use support::fake_ssh::Hosts;
use support::output::{self, err, sorted_out};

fn run(hosts: &Hosts, args: &[&str]) -> Output {
    hosts.tool("cexec").args(args).output().unwrap()
}

#[test]
fn lines_are_prefixed_and_success_is_0() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["-w", "n[1-3]", "echo hello; printf last"]);
    assert_eq!(
        sorted_out(&output),
        [
            "n1: hello",
            "n1: last",
            "n2: hello",
            "n2: last",
            "n3: hello",
            "n3: last"
        ]
    );
    assert_eq!((err(&output).as_str(), output.status.code()), ("", Some(0)));
}

#[test]
fn exit_status_is_the_largest_of_all_hosts() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["-w", "n[0,3,7]", "exit ${HOST#n}"]);
    assert_eq!(output.status.code(), Some(7));
    let mut said: Vec<String> = err(&output).lines().map(str::to_string).collect();
    said.sort();
    assert_eq!(said, ["cexec: n3: exit status 3", "cexec: n7: exit status 7"]);
}

#[test]
fn unreachable_host_does_not_stop_the_others() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["-w", "n1,down1,nix1,noauth1", "echo ok"]);
    assert_eq!(sorted_out(&output), ["n1: ok"]);
    let said = err(&output);
    assert!(
        said.contains("cexec: down1: cannot connect: connect to host down1 port 22: Connection refused\n"),
        "{said}"
    );
    assert!(said.contains("cexec: nix1: cannot resolve the name: "), "{said}");
    assert!(
        said.contains("cexec: noauth1: login refused: root@noauth1: Permission denied (publickey).\n"),
        "{said}"
    );
    assert_eq!(said.matches("csshsetup").count(), 1, "{said}");
    assert_eq!(output.status.code(), Some(4));
    let pdsh = run(&hosts, &["-S", "-w", "n1,down1", "echo ok"]);
    assert_eq!(pdsh.status.code(), Some(254));
}

#[test]
fn remote_status_255_is_no_ssh_failure() {
    let hosts = Hosts::new();
    let output = run(
        &hosts,
        &[
            "-w",
            "n1",
            "echo 'ssh: connect to host: Connection refused' >&2; exit 255",
        ],
    );
    assert_eq!(output.status.code(), Some(255));
    assert!(err(&output).contains("cexec: n1: exit status 255"));
}

#[test]
fn stderr_is_separate_and_prefix_is_optional() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["-w", "n1", "echo a; echo b >&2"]);
    assert_eq!(
        (sorted_out(&output), err(&output).as_str()),
        (vec!["n1: a".to_string()], "n1: b\n")
    );
    let output = run(&hosts, &["-N", "-w", "n1", "echo", "a"]);
    assert_eq!(output.stdout, b"a\n");
}

#[test]
fn options_after_the_command_belong_to_it() {
    let hosts = Hosts::new();
    let output = run(
        &hosts,
        &["-w", "n1", "echo", "-w", "x  y", "--json", "'it''s'", "$HOST"],
    );
    assert_eq!(sorted_out(&output), ["n1: -w x y --json its n1"]);
}

#[test]
fn gather_shows_equal_output_once() {
    let hosts = Hosts::new();
    let output = run(
        &hosts,
        &["-b", "-w", "n[1-4]", "[ $HOST = n3 ] && echo odd || echo even; echo x"],
    );
    let rule = "----------------";
    assert_eq!(
        output::out(&output),
        format!("{rule}\nn[1-2,4] (3)\n{rule}\neven\nx\n{rule}\nn3\n{rule}\nodd\nx\n")
    );
}

#[test]
fn json_has_one_object_per_host() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["--json", "-w", "n1,down1", "echo a; echo b >&2; exit 3"]);
    let mut objects: Vec<serde_json::Value> = sorted_out(&output)
        .iter()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect();
    objects.sort_by_key(|object| object["host"].to_string());
    assert_eq!(objects[0]["state"], "unreachable");
    assert!(objects[0]["cause"].as_str().unwrap().starts_with("cannot connect: "));
    assert_eq!(objects[1]["status"], 3);
    assert_eq!(
        (&objects[1]["stdout"], &objects[1]["stderr"]),
        (&"a\n".into(), &"b\n".into())
    );
}

#[test]
fn outdir_has_one_file_per_host() {
    let hosts = Hosts::new();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let output = run(&hosts, &["-o", path, "-w", "n[1-2]", "echo $HOST; echo e >&2"]);
    assert_eq!(sorted_out(&output), Vec::<String>::new());
    assert_eq!(std::fs::read(dir.path().join("n2")).unwrap(), b"n2\n");
    assert!(err(&output).contains("n2: e"));
    let output = run(&hosts, &["-o", "/nowhere", "-w", "n1", "true"]);
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn stdin_reaches_hosts_only_with_the_option() {
    let hosts = Hosts::new();
    let with = |args: &[&str]| {
        let output = hosts
            .tool("cexec")
            .args(args)
            .write_stdin("one\ntwo\n")
            .output()
            .unwrap();
        sorted_out(&output)
    };
    assert_eq!(
        with(&["--stdin", "-w", "n[1-2]", "cat"]),
        ["n1: one", "n1: two", "n2: one", "n2: two"]
    );
    assert_eq!(with(&["-w", "n[1-2]", "cat"]), Vec::<String>::new());
    assert_eq!(with(&["-w", "-", "echo x"]), ["one: x", "two: x"]);
}

#[test]
fn command_timeout_kills_the_remote_command() {
    let hosts = Hosts::new();
    let output = run(
        &hosts,
        &[
            "-u",
            "4",
            "-w",
            "n[1-2]",
            "[ $HOST = n1 ] && exit 0; echo $$; sleep 1077",
        ],
    );
    assert_eq!(output.status.code(), Some(124));
    assert!(
        err(&output).contains("cexec: n2: command time-out after 4 s"),
        "{}",
        err(&output)
    );
    let lines = sorted_out(&output);
    let pid = lines[0].strip_prefix("n2: ").unwrap();
    support::wait_for("the end of the remote command", || {
        !std::path::Path::new(&format!("/proc/{pid}")).exists()
    });
}

#[test]
fn control_c_kills_all_remote_commands() {
    let hosts = Hosts::new();
    let mut child = std::process::Command::new(assert_cmd::cargo::cargo_bin("cexec"))
        .env("DSAU_SSH", hosts.dir.path().join("ssh"))
        .env("DSAU_ROOT", hosts.dir.path().join("root"))
        .args([
            "-f",
            "2",
            "-b",
            "-w",
            "n[1-3]",
            "echo started; touch up; exec sleep 1078",
        ])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    support::wait_for("the remote commands", || {
        hosts.home("n1").join("up").exists() && hosts.home("n2").join("up").exists()
    });
    std::thread::sleep(Duration::from_millis(200));
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    child.wait().unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    assert!(output::out(&output).contains("n[1-2] (2): stopped\n----------------\nstarted\n"));
    assert!(
        err(&output).contains("stopped: 0 hosts done, 2 terminated, 1 not started"),
        "{}",
        err(&output)
    );
    assert!(!hosts.called().contains(&"n3".to_string()));
}

#[test]
fn default_hosts_have_a_fixed_precedence() {
    testkit::needs!("login shell");
    let hosts = Hosts::new();
    let file = |name: &str, text: &str| {
        let path = hosts.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    };
    let wcoll = file("wcoll", "# mine\nw1  # one\nw2\n");
    let fanout = file("fanout", "f[1-2]\n");
    let mut tool = hosts.tool("cexec");
    let output = tool
        .args(["echo", "x"])
        .env("WCOLL", &wcoll)
        .env("CFANOUT_HOSTS", &fanout)
        .output()
        .unwrap();
    assert_eq!(sorted_out(&output), ["w1: x", "w2: x"]);
    let output = hosts
        .tool("cexec")
        .args(["echo", "x"])
        .env("CFANOUT_HOSTS", &fanout)
        .output()
        .unwrap();
    assert_eq!(sorted_out(&output), ["f1: x", "f2: x"]);
    let name = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let calls = hosts.called().len();
    assert_eq!(sorted_out(&run(&hosts, &["echo", "x"])), [format!("{name}: x")]);
    assert_eq!(hosts.called().len(), calls, "the local host is not called over ssh");
    file(
        "root/etc/corosync/corosync.conf",
        "nodelist {\nnode {\nname: c1\n}\nnode {\nring0_addr: c2\n}\n}\n",
    );
    assert_eq!(sorted_out(&run(&hosts, &["echo", "x"])), ["c1: x", "c2: x"]);
    assert_eq!(sorted_out(&run(&hosts, &["-w", "@cluster!c1", "echo", "x"])), ["c2: x"]);
}

#[test]
fn dry_run_shows_users_ports_and_exclusions() {
    let hosts = Hosts::new();
    assert_eq!(
        sorted_out(&run(&hosts, &["-q", "-w", "n[1-4]", "-x", "n[2-3]"])),
        ["n1", "n4"]
    );
    assert!(hosts.called().is_empty());
    let output = run(&hosts, &["-l", "joe", "-w", "ann@n1:2222,n2", "echo $SSHUSER $SSHPORT"]);
    assert_eq!(sorted_out(&output), ["n1: ann 2222", "n2: joe 22"]);
}

#[test]
fn wrong_usage_is_one_sentence_and_status_2() {
    let hosts = Hosts::new();
    for (args, said) in [
        (&["-w", "n1"][..], "cexec: no command given"),
        (
            &["-w", "n[1-999999999999]", "true"],
            "cexec: -w: the list names more than 1000000 hosts",
        ),
        (&["-w", "n1", "-x", "n1", "true"], "cexec: no hosts are selected"),
        (
            &["-w", "-oProxyCommand=x", "true"],
            "cexec: '-oProxyCommand=x' only filters ",
        ),
        (&["-w", "@web", "true"], "cexec: -w: there is no group '@web'"),
        (&["--nonsense"], "cexec: "),
        (&["-f", "0", "-w", "n1", "true"], "cexec: "),
    ] {
        let output = run(&hosts, args);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", err(&output));
        assert!(err(&output).starts_with(said), "{args:?}: {}", err(&output));
    }
    assert!(hosts.called().is_empty());
}

#[test]
fn closed_pipe_stops_the_run_silently() {
    let hosts = Hosts::new();
    let text = format!(
        "{} -w n1 yes 2>&1 >/dev/full | head -c 300; {} -w n1 yes | head -1",
        assert_cmd::cargo::cargo_bin("cexec").display(),
        assert_cmd::cargo::cargo_bin("cexec").display()
    );
    let output = std::process::Command::new("/bin/sh")
        .arg("-c")
        .arg(text)
        .env("DSAU_SSH", hosts.dir.path().join("ssh"))
        .env("DSAU_ROOT", hosts.dir.path().join("root"))
        .output()
        .unwrap();
    let said = output::out(&output);
    assert_eq!(said, "cexec: cannot write the output: No space left on device\nn1: y\n");
    assert_eq!(err(&output), "");
}

#[test]
fn retry_repeats_failed_hosts_of_a_report() {
    let hosts = Hosts::new();
    let output = run(
        &hosts,
        &[
            "--report_loc",
            "-l",
            "joe",
            "-w",
            "n[1-3],down1",
            "[ $HOST = n2 ] && exit 3; echo $SSHUSER \"a  b\"",
        ],
    );
    let said = err(&output);
    let path = said
        .lines()
        .find_map(|line| line.strip_prefix("cexec: report: "))
        .unwrap();
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert_eq!(report["hosts"].as_array().unwrap().len(), 4);
    assert_eq!(
        (&report["hosts"][1]["kind"], &report["hosts"][1]["status"]),
        (&"failed".into(), &3.into())
    );
    assert_eq!(report["hosts"][3]["kind"], "unreachable");

    let list = run(&hosts, &["--reports"]);
    assert!(output::out(&list).contains("  2 succeeded, 1 failed, 1 unreachable  [ $HOST"));
    let first = path.to_string();
    let repeat = |which: &str| {
        let before = hosts.called().len();
        let output = run(&hosts, &["--retry", which, "--report", &first]);
        (hosts.called()[before..].to_vec(), output)
    };
    let (called, output) = repeat("failed");
    assert_eq!((called, output.status.code()), (vec!["n2".to_string()], Some(3)));
    assert_eq!(repeat("unreachable").0, ["down1"]);
    let (mut called, output) = repeat("succeeded");
    called.sort();
    assert_eq!(called, ["n1", "n3"]);
    assert_eq!(sorted_out(&output), ["n1: joe a  b", "n3: joe a  b"]);
    // All hosts of the newest report succeeded, so there is nothing to retry.
    let output = run(&hosts, &["--retry", "failed"]);
    assert_eq!(
        (output.status.code(), err(&output).lines().next()),
        (Some(2), Some("cexec: no hosts are selected"))
    );
    let output = run(&hosts, &["--retry", "all", "uptime"]);
    assert_eq!(output.status.code(), Some(2));
    let output = run(&hosts, &["--retry", "all", "--report", "/nowhere"]);
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn kept_connections_are_private_and_optional() {
    let hosts = Hosts::new();
    let show = hosts.dir.path().join("show");
    support::write_program(&show, "#!/bin/sh\necho \"$@\"\n");
    let run = |args: &[&str]| {
        let mut command = hosts.tool("cexec");
        command.env("DSAU_SSH", &show).env("XDG_RUNTIME_DIR", hosts.dir.path());
        let output = command.args(args).output().unwrap();
        (sorted_out(&output).join("\n"), err(&output), output.status.code())
    };
    let (shown, said, code) = run(&["--mux", "-w", "n1", "true"]);
    assert_eq!((said.as_str(), code), ("", Some(0)));
    assert!(
        shown.contains(" -o ControlMaster=auto -o ControlPersist=60 -o ControlPath="),
        "{shown}"
    );
    let path = shown.split("ControlPath=").nth(1).unwrap().split(' ').next().unwrap();
    assert!(path.starts_with(hosts.dir.path().to_str().unwrap()), "{path}");
    let dir = std::path::Path::new(path).parent().unwrap();
    let mode = std::os::unix::fs::MetadataExt::mode(&dir.metadata().unwrap());
    assert_eq!(mode & 0o777, 0o700);
    // Another user or port needs another connection.
    let path_of = |host: &str| {
        let shown = run(&["--mux", "--persist", "5", "-w", host, "true"]).0;
        assert!(shown.contains("ControlPersist=5 "), "{shown}");
        shown
            .split("ControlPath=")
            .nth(1)
            .unwrap()
            .split(' ')
            .next()
            .unwrap()
            .to_string()
    };
    assert_eq!(path_of("n1"), path);
    let others = ["n2", "joe@n1", "n1:222"].map(path_of);
    assert!(others.iter().all(|other| other != path) && others[0] != others[1] && others[1] != others[2]);

    assert!(!run(&["--no-mux", "-w", "n1", "true"]).0.contains("Control"));
    assert!(!run(&["-w", "n[1-65]", "true"]).0.contains("Control"));
    let (all, _, _) = run(&["--mux", "-w", "n[1-65]", "true"]);
    assert_eq!(all.matches("ControlPath").count(), 65);

    // Stale sockets are removed; other files stay.
    drop(std::os::unix::net::UnixListener::bind(path).unwrap());
    std::fs::write(dir.join("note"), "").unwrap();
    assert_eq!(run(&["--mux-exit"]).0, "0 connections closed");
    assert!(!std::path::Path::new(path).exists() && dir.join("note").exists());
}

const RULE: &str = "----------------";

#[test]
fn gather_compares_both_streams_and_the_status() {
    let hosts = Hosts::new();
    let text = "case $HOST in n1|n2) echo a;; n3) echo a; exit 3;; n4) echo a; echo b >&2;; esac";
    let output = run(&hosts, &["-b", "-w", "n[1-5]", text]);
    assert_eq!(
        output::out(&output),
        format!("{RULE}\nn[1-2] (2)\n{RULE}\na\n{RULE}\nn4\n{RULE}\na\n{RULE}\nn3: exit status 3\n{RULE}\na\n")
    );
    assert_eq!(
        err(&output),
        format!("{RULE}\nn4\n{RULE}\nb\ncexec: n3: exit status 3\n")
    );
    let output = run(&hosts, &["-b", "-w", "n[1-3]", "exit 2"]);
    assert_eq!(err(&output), "cexec: n[1-3] (3): exit status 2\n");
}

#[test]
fn diff_compares_with_the_most_common_output() {
    let hosts = Hosts::new();
    let text = "echo one; [ $HOST = n2 ] && echo TWO || echo two; [ $HOST != n4 ] || exit 9";
    let output = run(&hosts, &["--diff", "-w", "n[1-4]", text]);
    let common = format!("{RULE}\nn[1,3] (2)\n{RULE}\none\ntwo\n");
    let other = format!(
        "{RULE}\nn2\n{RULE}\n--- n[1,3] (2)\n+++ n2\n@@ -1,2 +1,2 @@\n one\n-two\n+TWO\n{RULE}\nn4: exit status 9\n{RULE}\n"
    );
    assert_eq!(output::out(&output), common + &other);
    let output = run(
        &hosts,
        &[
            "--diff",
            "--normalize",
            "-w",
            "n[1-3].x",
            "echo I am $HOST, or ${HOST%.x}",
        ],
    );
    assert_eq!(
        output::out(&output),
        format!("{RULE}\nn[1-3].x (3)\n{RULE}\nI am %h, or %h\n")
    );
    let output = run(&hosts, &["-b", "--live", "-w", "n[1-2]", "echo x"]);
    let said = output::out(&output);
    assert!(
        said.contains("n1: x\n") && said.ends_with(&format!("{RULE}\nn[1-2] (2)\n{RULE}\nx\n")),
        "{said}"
    );
}

/// A fake sudo with the password `right`, except on the host `free`. It closes descriptors like the real one.
fn with_sudo(hosts: &Hosts) -> std::ffi::OsString {
    let bin = hosts.home("bin");
    let sudo = bin.join("sudo");
    let text = "#!/bin/bash\ncase \"$1 $2 $3 $4\" in '-A -p '*' --') exec < <($SUDO_ASKPASS $3); shift 4 ;; '-n --'*) shift 2 ;; *) exit 99 ;; esac\n\
        case $HOST in free*) ;; *) for try in 1 2 3; do IFS= read -r p || exit 1\n\
        echo try >>$HOME/tries; [ \"$p\" = 'ri ght\\' ] && break; done\n[ \"$p\" = 'ri ght\\' ] || exit 1;; esac\n\
        exec 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-\nexport AS=root\nexec \"$@\"\n";
    support::write_program(&sudo, text);
    let mut path = std::ffi::OsString::from(bin);
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap());
    path
}

/// As sudo-rs 0.2.5: takes the end of its input for a password, and prints a newline after each.
const SUDO_RS: &str = r#"#!/bin/bash
[ "$1" != -V ] || exec echo sudo-rs 0.2.5 >&2
[ "$1" != -n ] || exit 1
prompt=$3
shift 4
for try in 1 2 3; do
    [ -z "$prompt" ] || printf '[sudo: %s] Password: ' "$prompt" >&2
    IFS= read -r p
    echo >&2
    [ "$p" != right ] || exec "$@" 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-
    echo try >>$HOME/tries
    echo 'sudo: Authentication failed, try again.' >&2
done
exit 1
"#;

#[test]
fn sudo_rs_gets_one_attempt() {
    let hosts = Hosts::new();
    let path = with_sudo(&hosts);
    support::write_program(hosts.home("bin").join("sudo"), SUDO_RS);
    let args = ["--no-gauge", "--sudo", "-w", "n1", "echo said >&2; exit 7"];
    let said = on_terminal_with(&hosts, &path, &args, "right");
    assert_eq!(said.trim(), "n1: said\r\ncexec: n1: exit status 7");
    let said = on_terminal_with(&hosts, &path, &args, "wrong");
    assert!(
        said.contains("n1: dsau: sudo failed") && said.contains("exit status 1\r"),
        "{said}"
    );
    assert!(!said.contains("Killed"), "{said}");
    assert_eq!(
        std::fs::read_to_string(hosts.home("n1").join("tries")).unwrap(),
        "try\n"
    );
}

fn traces() -> Vec<String> {
    let names = std::fs::read_dir("/dev/shm").unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("dsau.")).collect()
}

/// Other tests have such files too, for a moment.
#[track_caller]
fn assert_no_new_traces(before: &[String]) {
    support::wait_for("the removal of /dev/shm/dsau.*", || {
        traces().iter().all(|name| before.contains(name))
    });
}

#[test]
fn local_script_runs_on_hosts_without_a_trace() {
    let traces_before = traces();
    let hosts = Hosts::new();
    let script = hosts.dir.path().join("script");
    let long = "#".repeat(300_000);
    let text = format!(
        "#!/bin/bash -u\n# {long}\nprintf '%s|' \"$@\"; echo; echo $DSAU_HOST $DSAU_RANK $PWD $A; cat; exit 6\n"
    );
    std::fs::write(&script, text).unwrap();
    let home = hosts.home("n1").canonicalize().unwrap();
    let place = home.join("a b'c");
    std::fs::create_dir(&place).unwrap();
    let args = ["--chdir", "a b'c", "--env", "A=it's $HOME", "-w", "n1", "--script"];
    let output = hosts
        .tool("cexec")
        .args(args)
        .arg(&script)
        .args(["x  y", "it's", "$HOME", "\n", "-v"])
        .output()
        .unwrap();
    assert_eq!(
        output::out(&output),
        format!(
            "n1: x  y|it's|$HOME|\nn1: |-v|\nn1: n1 0 {} it's $HOME\n",
            place.display()
        ),
        "{}",
        err(&output)
    );
    assert_eq!(output.status.code(), Some(6));
    assert_no_new_traces(&traces_before);
    // With --stdin the script still gets standard input.
    let output = hosts
        .tool("cexec")
        .args(["--stdin", "--env", "A=1", "-w", "n[1-2]", "cat; echo $A"])
        .write_stdin("one\n")
        .output()
        .unwrap();
    assert_eq!(sorted_out(&output), ["n1: 1", "n1: one", "n2: 1", "n2: one"]);
    let output = run(&hosts, &["--script", "/bin/sh", "-w", "n1"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        err(&output).contains("it is a binary, not a script"),
        "{}",
        err(&output)
    );
}

#[test]
fn retry_of_a_script_needs_its_variables() {
    let hosts = Hosts::new();
    let script = hosts.dir.path().join("script");
    std::fs::write(&script, "echo $1 $A\n[ $DSAU_HOST != n2 ]\n").unwrap();
    let script = script.to_str().unwrap();
    run(&hosts, &["--env", "A=secret", "--script", script, "-w", "n[1-2]", "x"]);
    let list = run(&hosts, &["--reports", "--json"]);
    let object: serde_json::Value = serde_json::from_slice(&list.stdout).unwrap();
    assert_eq!((&object["number"], &object["script"]), (&1.into(), &script.into()));
    assert!(!output::out(&list).contains("secret"));
    let output = run(&hosts, &["--retry", "failed"]);
    assert_eq!(output.status.code(), Some(3));
    assert!(
        err(&output).contains("supply it again with --env A="),
        "{}",
        err(&output)
    );
    let output = run(&hosts, &["--retry", "failed", "--report", "1", "--env", "A=new"]);
    assert_eq!(
        (sorted_out(&output), output.status.code()),
        (vec!["n2: x new".to_string()], Some(1))
    );
    let output = run(&hosts, &["--retry", "failed", "--report", "9"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        err(&output).contains("there is no report 9: valid numbers are 1 to 2"),
        "{}",
        err(&output)
    );
}

#[test]
fn script_timeout_kills_children() {
    let hosts = Hosts::new();
    let script = hosts.dir.path().join("script");
    std::fs::write(&script, "sleep 1076 & echo $!; wait\n").unwrap();
    let output = run(&hosts, &["-u", "4", "-w", "n1", "--script", script.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(124));
    let pid = sorted_out(&output)[0].strip_prefix("n1: ").unwrap().to_string();
    support::wait_for("the end of the script's child", || {
        !std::path::Path::new(&format!("/proc/{pid}")).exists()
    });
}

/// Runs `cexec` on a terminal, answers the password prompt and returns the output.
fn on_terminal(hosts: &Hosts, args: &[&str], password: &str) -> String {
    on_terminal_with(hosts, &with_sudo(hosts), args, password)
}

fn on_terminal_with(hosts: &Hosts, path: &std::ffi::OsStr, args: &[&str], password: &str) -> String {
    let mut command = std::process::Command::new(assert_cmd::cargo::cargo_bin("cexec"));
    command
        .env("DSAU_SSH", hosts.dir.path().join("ssh"))
        .env("DSAU_ROOT", hosts.dir.path().join("root"))
        .env("PATH", path)
        .args(args);
    let mut terminal = rexpect::session::spawn_command(command, Some(300_000)).unwrap();
    terminal.exp_string("password for sudo: ").unwrap();
    terminal.send_line(password).unwrap();
    terminal.exp_eof().unwrap()
}

#[test]
fn sudo_password_is_asked_once_and_stays_secret() {
    let traces_before = traces();
    let hosts = Hosts::new();
    let text = "echo $AS at $DSAU_HOST; tr '\\0' ' ' </proc/$$/cmdline; echo; cat; env";
    let args = ["--no-gauge", "--sudo", "-w", "n[1-2],free1", text];
    let said = on_terminal(&hosts, &args, "ri ght\\");
    for host in ["n1", "n2", "free1"] {
        assert!(said.contains(&format!("{host}: root at {host}")), "{said}");
    }
    assert!(!said.contains("ri ght"), "{said}");
    let said = on_terminal(
        &hosts,
        &["--no-gauge", "--sudo", "-w", "n3,free1", "echo $AS; exit 1"],
        "wrong",
    );
    assert!(
        said.contains("n3: dsau: sudo failed: wrong or missing password"),
        "{said}"
    );
    assert!(said.contains("free1: root"), "{said}");
    assert!(!said.contains("free1: dsau: sudo"), "{said}");
    assert_eq!(
        std::fs::read_to_string(hosts.home("n3").join("tries")).unwrap(),
        "try\n"
    );
    assert_no_new_traces(&traces_before);
}

#[test]
fn script_asks_once_and_only_if_sudo_does() {
    let hosts = Hosts::new();
    let path = with_sudo(&hosts);
    // Returns the number of prompts. Each line of the script must succeed.
    let prompts = |script: &str, answers: &[&str]| {
        let mut shell = std::process::Command::new("sh");
        shell
            .env("DSAU_SSH", hosts.dir.path().join("ssh"))
            .env("DSAU_ROOT", hosts.dir.path().join("root"))
            .env("PATH", &path)
            .env("CEXEC", assert_cmd::cargo::cargo_bin("cexec"))
            .args([
                "-ec",
                &format!("run() {{ $CEXEC --no-gauge --sudo -w $1 true; }}; {script}; echo finished"),
            ]);
        let mut terminal = rexpect::session::spawn_command(shell, Some(300_000)).unwrap();
        let mut count = 0;
        let ends = || ["password for sudo: ", "finished"].map(|text| rexpect::ReadUntil::String(text.into()));
        while terminal.exp_any(ends().into()).unwrap().1 != "finished" {
            terminal.send_line(answers[count]).unwrap();
            count += 1;
        }
        count
    };

    const RIGHT: &str = "ri ght\\";
    assert_eq!(prompts("run free1,free2", &[]), 0);
    assert_eq!(prompts("run n1; x=$(run n2,free1 3>&1); run n1", &[RIGHT]), 1);
    assert_eq!(prompts("run n1 || run n1; run n2", &["wrong", RIGHT]), 2);
    let timed = "timeout 5 $CEXEC --no-gauge --sudo -w n1 true";
    assert_eq!(prompts(&format!("run n1; {}", timed.replace('5', "250")), &[RIGHT]), 1);
    assert_eq!(prompts(&format!("if {timed}; then exit 1; fi"), &[]), 0);
    // With job control, each command is a job of its own, as if it had been typed.
    assert_eq!(prompts("set -m; run n1; run n1", &[RIGHT; 2]), 2);

    let has_keeper = || {
        let root = format!("DSAU_ROOT={}", hosts.dir.path().join("root").display());
        std::fs::read_dir("/proc").unwrap().flatten().any(|process| {
            let read = |name| {
                String::from_utf8_lossy(&std::fs::read(process.path().join(name)).unwrap_or_default()).into_owned()
            };
            read("cmdline").starts_with("dsau-password-keeper") && read("environ").contains(&root)
        })
    };
    support::wait_for("the end of the keepers", || !has_keeper());
}

#[test]
fn progress_line_on_terminal_and_report_on_enter() {
    let hosts = Hosts::new();
    let mut command = std::process::Command::new(assert_cmd::cargo::cargo_bin("cexec"));
    command
        .env("DSAU_SSH", hosts.dir.path().join("ssh"))
        .env("DSAU_ROOT", hosts.dir.path().join("root"))
        .args([
            "-w",
            "n[1-3]",
            "[ $HOST = n2 ] || exit 0; until [ -e go ]; do sleep 0.1; done",
        ]);
    let mut terminal = rexpect::session::spawn_command(command, Some(300_000)).unwrap();
    terminal.exp_string("[2/3] at work: n2").unwrap();
    terminal.send_line("").unwrap();
    terminal
        .exp_string("cexec: 2 of 3 hosts done; running: n2\r\n")
        .unwrap();
    std::fs::write(hosts.home("n2").join("go"), "").unwrap();
    terminal.exp_eof().unwrap();
    let output = run(&hosts, &["-w", "n[1-3]", "sleep 0.2"]);
    assert_eq!(err(&output), "");
}

#[test]
fn retries_skip_hosts_that_refuse_the_login() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["--retries", "2", "-w", "down1,noauth1,n1", "exit 3"]);
    let called = hosts.called();
    let count = |name: &str| called.iter().filter(|host| *host == name).count();
    assert_eq!((count("down1"), count("noauth1"), count("n1")), (3, 1, 1));
    assert_eq!(output.status.code(), Some(4));
}

#[test]
fn halt_and_batch() {
    let hosts = Hosts::new();
    let args = [
        "-f",
        "1",
        "--halt",
        "50%",
        "-w",
        "n[1-4]",
        "[ $HOST = n3 ] && exit 0; exit 7",
    ];
    let output = run(&hosts, &args);
    assert_eq!(hosts.called(), ["n1", "n2"]);
    assert_eq!(output.status.code(), Some(7));
    assert!(
        err(&output).contains("cexec: halted: 2 hosts failed, 0 terminated, 2 not started"),
        "{}",
        err(&output)
    );
    let text = "date +%s%N; sleep 0.3; date +%s%N";
    let started = Instant::now();
    let output = run(&hosts, &["--batch", "2", "--delay", "1", "-w", "m[1-3]", text]);
    assert!(started.elapsed() >= Duration::from_secs(1));
    let mut times = std::collections::HashMap::new();
    for line in output::out(&output).lines() {
        let (host, time) = line.split_once(": ").unwrap();
        times
            .entry(host.to_string())
            .or_insert_with(Vec::new)
            .push(time.parse::<u64>().unwrap());
    }
    assert!(times["m3"][0] > times["m1"][1].max(times["m2"][1]));
    for wrong in ["0", "x", "101%", "0%"] {
        let output = run(&hosts, &["--halt", wrong, "-w", "n1", "true"]);
        assert_eq!(output.status.code(), Some(2), "{wrong}");
    }
}

#[test]
fn subst_and_random_order() {
    let hosts = Hosts::new();
    let output = run(&hosts, &["--subst", "-w", "ann@n1,joe@n2", "echo %h %u %n %% %d 5%"]);
    assert_eq!(sorted_out(&output), ["n1: n1 ann 0 % %d 5%", "n2: n2 joe 1 % %d 5%"]);
    let output = run(&hosts, &["-w", "n1", "echo %h"]);
    assert_eq!(sorted_out(&output), ["n1: %h"]);
    let shown = |_| run(&hosts, &["-q", "--random", "-w", "n[1-30]"]).stdout;
    let orders: std::collections::HashSet<Vec<u8>> = (0..4).map(shown).collect();
    assert!(orders.len() > 1);
    assert!(orders.iter().all(|order| order.split(|&b| b == b'\n').count() == 31));
}

#[test]
fn output_is_kept_byte_for_byte() {
    let hosts = Hosts::new();
    let saved = hosts.dir.path().join("saved");
    std::fs::create_dir(&saved).unwrap();
    // No newline at the end, and a line longer than any buffer.
    let command = "head -c 700000 /dev/zero; printf 'a\\nb'";
    let whole = [vec![0; 700_000], b"a\nb".to_vec()].concat();
    run(&hosts, &["-w", "n1", "-o", saved.to_str().unwrap(), command]);
    assert!(std::fs::read(saved.join("n1")).unwrap() == whole);
    assert!(run(&hosts, &["-N", "-w", "n1", command]).stdout == whole);
    let json = run(&hosts, &["--json", "-w", "n1", "printf key"]);
    assert!(output::out(&json).contains("\"stdout\":\"key\""));
    // Lines of several hosts do not run into each other.
    assert_eq!(
        sorted_out(&run(&hosts, &["-N", "-w", "n[1-2]", "printf key"])),
        ["key", "key"]
    );
}

#[test]
fn list_expanded_by_the_shell_is_noticed() {
    let hosts = Hosts::new();
    let dir = tempfile::tempdir().unwrap();
    for file in ["db1", "db2"] {
        std::fs::write(dir.path().join(file), "").unwrap();
    }
    let run = |args: &[&str]| hosts.tool("cexec").current_dir(dir.path()).args(args).output().unwrap();
    let output = run(&["-w", "db1", "db2", "uptime"]);
    assert!(err(&output).contains("'db2' is treated as the command") && err(&output).contains("quotes"));
    assert_eq!(err(&run(&["-w", "db1", "true"])), "");
}
