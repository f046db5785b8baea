use super::command::{FAST_CIPHER, fast_cipher};
use super::*;
use bstr::{BString, ByteSlice};
use dsau_base::hosts::Host;
use proptest::prelude::*;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStringExt;
use std::process::{Command, Stdio};

fn words(launch: &Launch) -> Vec<String> {
    launch.argv.iter().map(|w| w.to_string_lossy().into_owned()).collect()
}

#[test]
fn command_line_is_not_interactive() {
    let ssh = Ssh {
        program: "ssh".into(),
        user: Some("root".into()),
        ..Ssh::default()
    };
    let host = Host::parse("[::1]:2222").unwrap();
    let launch = ssh.launch(&host, &["ls".into(), "-l".into()]);
    let argv = words(&launch);
    assert!(argv.windows(2).any(|w| w == ["-o", "BatchMode=yes"]));
    assert!(argv.windows(2).any(|w| w == ["-o", "ConnectTimeout=10"]));
    assert_eq!(
        argv[argv.len() - 8..],
        ["-p", "2222", "-l", "root", "--", "::1", "ls", "-l"]
    );
    let own = ssh.launch(&Host::parse("joe@h").unwrap(), &[]);
    assert!(words(&own).windows(2).any(|w| w == ["-l", "joe"]));
    assert_eq!(launch.log_to(OsStr::new("/x"))[..3], ["ssh", "-E", "/x"]);
}

#[test]
fn chosen_cipher_is_kept() {
    let host = Host::parse("h").unwrap();
    let mut chosen = Ssh {
        program: "ssh".into(),
        options: vec!["ciphers=aes128-ctr".into()],
        ..Ssh::default()
    };
    let mut other = Ssh {
        program: "/opt/other/ssh".into(),
        ..Ssh::default()
    };
    for ssh in [&mut chosen, &mut other] {
        ssh.prefer_fast_cipher();
        assert_eq!(ssh.ciphers, None);
    }
    other.ciphers = Some("^x");
    assert!(words(&other.launch(&host, &["ls".into()])).contains(&"Ciphers=^x".to_string()));
}

#[test]
fn preferred_cipher_needs_openssh_8_1() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("ssh");
    for (version, cipher) in [
        ("OpenSSH_8.0p1, OpenSSL 1.1.1k  FIPS 25 Mar 2021", None),
        ("OpenSSH_7.9p1 Debian-10+deb10u4", None),
        ("OpenSSH_8.1p1", Some(FAST_CIPHER)),
        ("OpenSSH_10.0p2", Some(FAST_CIPHER)),
        ("Sun_SSH_2.2", None),
    ] {
        dsau_base::sys::samples::write_program(&program, format!("#!/bin/sh\necho '{version}' >&2\n"));
        assert_eq!(fast_cipher(&program), cipher, "{version}");
    }
}

#[test]
fn ssh_errors_are_classified() {
    let cause = |log: &str| explain(log.as_bytes()).unwrap().cause;
    assert_eq!(
        cause("ssh: Could not resolve hostname nix: Name or service not known\r\n"),
        Cause::Resolve
    );
    assert_eq!(
        cause("ssh: connect to host h port 22: Connection refused\r\n"),
        Cause::Connect
    );
    assert_eq!(
        cause("ssh: connect to host h port 22: No route to host\n"),
        Cause::Connect
    );
    assert_eq!(
        cause("ssh: connect to host h port 22: Connection timed out\n"),
        Cause::TimeOut
    );
    assert_eq!(
        cause("Connection timed out during banner exchange\nConnection to 10.0.0.1 port 22 timed out\n"),
        Cause::TimeOut
    );

    assert_eq!(
        cause(
            "No ED25519 host key is known for h and you have requested strict checking.\nHost key verification failed.\n"
        ),
        Cause::HostKeyUnknown
    );
    assert_eq!(cause("Host key verification failed.\n"), Cause::HostKeyUnknown);
    assert_eq!(
        cause(
            "@@@@@@@@\n@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\n@@@\nIT IS POSSIBLE\nHost key verification failed.\n"
        ),
        Cause::HostKeyChanged
    );

    let revoked = explain(
        b"@@@@@@@@\n@       WARNING: REVOKED HOST KEY DETECTED!               @\n@@@\n\
          The ED25519 host key for h is marked as revoked.\nHost key verification failed.\n",
    );
    let hint = revoked.unwrap().hint().unwrap();
    assert!(!hint.contains("--new-host-key"), "{hint}");
    assert_eq!(cause("root@h: Permission denied (publickey,password).\n"), Cause::Auth);
    assert_eq!(
        cause("kex_exchange_identification: Connection closed by remote host\nConnection closed by 10.0.0.1 port 22\n"),
        Cause::Busy
    );
    assert_eq!(cause("client_loop: send disconnect: Broken pipe\n"), Cause::Lost);
    assert_eq!(cause("Connection to h closed by remote host.\n"), Cause::Lost);
    assert_eq!(
        cause("command-line: line 0: Bad configuration option: nonsense\n"),
        Cause::Setup
    );
    assert_eq!(explain(b""), None);
}

#[test]
fn script_has_no_special_characters() {
    let command = script("printf %b \"$1\"", &[b"a b'c\n!$x\\"]);
    let text = command[0].to_str().unwrap();
    assert_eq!(
        text,
        r#"exec /bin/sh -c 'printf %b "$1"' dsau 'a\0040b\0047c\0012\0041\0044x\0134'"#
    );
    let out = Command::new("/bin/sh").arg("-c").arg(text).output().unwrap();
    assert_eq!(out.stdout.as_bstr(), b"a b'c\n!$x\\".as_bstr());
}

#[test]
fn local_command_runs_in_the_login_shell() {
    testkit::needs!("login shell");
    let launch = local(&["echo".into(), "a;".into(), "exit".into(), "3".into()]);
    let out = Command::new(&launch.argv[0]).args(&launch.argv[1..]).output().unwrap();
    assert_eq!((out.stdout.as_slice(), out.status.code()), (b"a\n".as_slice(), Some(3)));
}

/// The shell of a user as sshd starts it. The account that runs the tests may have none.
fn user_shell() -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.env("SHELL", "/bin/sh");
    shell
}

/// Starts a command as sshd does it, as the leader of a group, or not.
fn start_tied(command: &str, leads: bool) -> std::process::Child {
    use std::os::unix::process::CommandExt;
    let line = tied(&[command.into()], None);
    let mut shell = user_shell();
    shell.arg("-c").arg(&line[0]);
    if leads {
        shell.process_group(0);
    }
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn tied_command_keeps_status_and_output() {
    for leads in [true, false] {
        for (command, status) in [
            ("exit 7", 7),
            ("true", 0),
            ("kill -9 $$", 128 + 9),
            ("kill -TERM $$", 128 + 15),
            ("trap '' TERM; kill -TERM $PPID; sleep 0.1; exit 5", 5),
        ] {
            let mut child = start_tied(command, leads);
            let held = child.stdin.take();
            assert_eq!(child.wait().unwrap().code(), Some(status), "{command}");
            drop(held);
        }

        for command in [
            "echo \"a'b!\"; cat; exit 3",
            "printf 'a\\047b!\\n'; exit 3",
            "c='echo a'; echo \"a'b!\"; exit 3",
        ] {
            let mut child = start_tied(command, leads);
            let held = child.stdin.take();
            let out = child.wait_with_output().unwrap();
            assert_eq!((out.stdout.as_slice(), out.status.code()), (&b"a'b!\n"[..], Some(3)));
            drop(held);
        }

        let mut child = start_tied("x=\"a  *\"; echo \"$x\" `echo ^%~` | cat", leads);
        let held = child.stdin.take();
        assert_eq!(child.wait_with_output().unwrap().stdout, b"a  * ^%~\n");
        drop(held);
    }
}

/// Output and status of a tied command, with bash as the user's shell and this directory first in PATH.
fn run_in_bash(command: &str, first: &std::path::Path) -> (Vec<u8>, Option<i32>) {
    let line = tied(&[command.into()], None);
    let mut shell = Command::new("/bin/bash");
    let path = format!("{}:/usr/bin:/bin", first.display());
    shell
        .arg("-c")
        .arg(&line[0])
        .env("PATH", path)
        .env("SHELL", "/bin/bash");

    let mut child = shell
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let held = child.stdin.take();
    let out = child.wait_with_output().unwrap();
    drop(held);
    ([out.stdout, out.stderr].concat(), out.status.code())
}

#[test]
fn plain_command_does_what_the_user_shell_does() {
    let dir = tempfile::tempdir().unwrap();
    // Without `#!`, and in words of bash only.
    let own = dir.path().join("own-tool");
    dsau_base::sys::samples::write_program(&own, "[[ $1 == a ]] && echo \"${BASH_VERSION:+bash} $#\"; exit 4\n");
    for command in [
        "basename /a/b.c .c",
        "expr 1 + 1",
        "expr 1 - 1",
        "ls --no-such-option",
        "no-such-program a",
        "own-tool a b",
        "env -i A=b printenv A",
        "A=b printenv A",
        "seq  2",
        "time",
        "test a = b",
        "readlink /proc/self/fd/0",
    ] {
        let direct = Command::new("/bin/bash")
            .args(["-c", command])
            .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let wanted = ([direct.stdout, direct.stderr].concat(), direct.status.code());
        let (output, status) = run_in_bash(command, dir.path());
        // Two runs need not take equally long.
        let text = |output: Vec<u8>| -> BString {
            let is_same = |byte: &u8| command != "time" || !byte.is_ascii_digit();
            output.into_iter().filter(is_same).collect::<Vec<u8>>().into()
        };
        assert_eq!((text(output), status), (text(wanted.0), wanted.1), "{command}");
    }
}

#[test]
fn tied_command_writes_the_end_marker() {
    let marker = EndMarker::new().unwrap();
    for command in ["echo a; echo b >&2; exit 7", "echo 'a'; echo b >&2; exit 7"] {
        let line = tied(&[command.into()], Some(&marker));
        let mut shell = user_shell();
        shell.arg("-c").arg(&line[0]).stdin(Stdio::piped());
        let mut child = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let held = child.stdin.take();
        let told = child.wait_with_output().unwrap();
        let end = [&marker.text()[..], b"7."].concat();
        assert_eq!(told.status.code(), Some(7));
        assert_eq!(told.stdout.as_bstr(), [b"a\n", &end[..]].concat().as_bstr());
        assert_eq!(told.stderr.as_bstr(), [b"b\n", &end[..]].concat().as_bstr());
        drop(held);
    }
}

#[test]
fn pattern_of_pgrep_is_not_in_the_shell_around_it() {
    for command in ["pgrep -f heartd", "pgrep -f 'heartd'", "pgrep -f \"heartd ~#|^;,:@+%\""] {
        for line in [
            tied(&[command.into()], None),
            tied_with_input(&[command.into()], None, 3),
        ] {
            assert!(!line[0].to_str().unwrap().contains("heart"), "{line:?}");
        }
    }
}

/// Starts a command that gets `input`, and gives the held end of its standard input.
fn start_with_input(command: &str, leads: bool, input: &[u8]) -> (std::process::Child, std::process::ChildStdin) {
    use std::io::Write;
    use std::os::unix::process::CommandExt;
    let line = tied_with_input(&[command.into()], None, input.len() as u64);
    let mut shell = user_shell();
    shell
        .arg("-c")
        .arg(&line[0])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    if leads {
        shell.process_group(0);
    }

    let mut child = shell.spawn().unwrap();
    let mut held = child.stdin.take().unwrap();
    held.write_all(input).unwrap();
    (child, held)
}

#[test]
fn tied_command_reads_its_input_and_ends_with_its_connection() {
    use std::io::{BufRead, BufReader};
    for leads in [true, false] {
        for (command, said) in [
            ("cat; exit 3", "a\nb"),
            ("read -r x; echo \"$x!\"; exit 3", "a!\n"),
            ("exit 3", ""),
        ] {
            let (child, held) = start_with_input(command, leads, b"a\nb");
            let out = child.wait_with_output().unwrap();
            assert_eq!(
                (out.stdout.as_slice(), out.status.code()),
                (said.as_bytes(), Some(3)),
                "{command}"
            );
            drop(held);
        }

        let (mut child, held) = start_with_input("echo $$; sleep 63", leads, b"");
        let mut pid = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut pid)
            .unwrap();
        drop(held);
        child.wait().unwrap();

        let begin = std::time::Instant::now();
        let stat = format!("/proc/{}/stat", pid.trim());
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z")) {
            assert!(begin.elapsed().as_secs() < 10, "the command is still there");
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    }
}

#[test]
fn tied_command_ends_with_its_connection() {
    use std::io::{BufRead, BufReader};
    for (leads, command) in [
        (true, "sleep 61 & echo $!; echo $$; sleep 62"),
        (false, "sleep 61 & echo $!; echo $$; sleep 62"),
        (
            true,
            "trap \"\" TERM; sleep 61 & echo $!; echo $$; while sleep 62; do :; done",
        ),
    ] {
        let mut child = start_tied(command, leads);
        let held = child.stdin.take();
        let out = BufReader::new(child.stdout.take().unwrap());
        let mut pids: Vec<String> = out.lines().take(2).map(Result::unwrap).collect();
        pids.push(child.id().to_string());

        let alive = |pid: &String| {
            // A zombie that nobody waits for has ended as well.
            std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z"))
        };
        assert!(pids.iter().all(alive));
        drop(held);
        child.wait().unwrap();

        let begin = std::time::Instant::now();
        while pids.iter().any(alive) {
            assert!(begin.elapsed().as_secs() < 10, "{command}: {pids:?} are still there");
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn any_bytes_pass_the_shell(word in proptest::collection::vec(1u8..=255, 0..40)) {
        let mut line = b"printf %s. ".to_vec();
        line.extend(quote(&word));
        line.extend(b"; printf %b. '");
        line.extend(encode(&word));
        line.push(b'\'');
        let out = Command::new("/bin/sh").arg("-c").arg(OsString::from_vec(line)).output().unwrap();
        let wanted = [&word[..], b".", &word[..], b"."].concat();
        prop_assert_eq!(out.stdout, wanted);
    }
}
