use super::super::process::run_with_input;
use super::calls::remote_command;
use super::*;

#[test]
fn arguments_survive_the_login_shell() {
    let words = ["a b", "it's", "$(reboot)", "`x`", "!!", "a\nb\n", "", "\\0101"];
    let command = remote_command(&ScriptCall {
        host: "h".into(),
        script: "set -e\nprintf '[%s]' \"$@\" # it's\n",
        args: words.map(String::from).to_vec(),
        stdin: Arc::default(),
    });
    let mut shell = Command::new("/bin/sh");
    shell.env("DSAU_ROOT", "/nonexistent").arg("-c").args(&command);

    let out = run_with_input(&mut shell, b"").unwrap();
    assert_eq!(
        String::from_utf8(out.stdout).unwrap(),
        "[a b][it's][$(reboot)][`x`][!!][a\nb\n][][\\0101]"
    );
}

/// A fake ssh. Arguments: `-E log`, options, `--`, host, command.
fn stand_in(dir: &Path, body: &str) -> SshRemote {
    let program = dir.join("ssh");
    let text = format!(
        "#!/bin/sh\n[ \"$1\" != -E ] || {{ log=$2; shift 2; }}\nwhile [ \"$1\" != -- ]; do shift; done\nhost=$2\nshift 2\n\
         export DSAU_ROOT=/nonexistent\n{body}\n"
    );

    // Written by another process: a fork of a parallel test could hold the file open and make exec fail (ETXTBSY).
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", "cat >\"$1\" && chmod 755 \"$1\"", "sh"])
        .arg(&program);
    assert_eq!(run_with_input(&mut command, text.as_bytes()).unwrap().status, 0);
    let mut ssh = SshRemote::new(None, None);
    ssh.ssh.program = program;
    ssh
}

#[test]
fn each_host_has_its_own_result() {
    let dir = tempfile::tempdir().unwrap();
    let ssh = stand_in(
        dir.path(),
        "case $host in\nh7.*) echo 'ssh: connect to host h7 port 22: No route to host' >\"$log\"; exit 255;;\nesac\n\
         export host; exec /bin/sh -c \"$*\"",
    );
    let scripts: Vec<ScriptCall> = (0..12)
        .map(|n| ScriptCall {
            host: format!("h{n}.example.com"),
            script: "cat; echo \"$1 $host\"; exit \"$2\"",
            args: vec![format!("it's {n}"), n.to_string()],
            stdin: if n % 2 == 0 {
                b"even\n"[..].into()
            } else {
                Arc::default()
            },
        })
        .collect();
    let results = ssh.run_all(&scripts);
    assert_eq!(results.len(), scripts.len());

    for (n, result) in results.into_iter().enumerate() {
        match result {
            Ok(output) => {
                let even = if n % 2 == 0 { "even\n" } else { "" };
                let wanted = format!("{even}it's {n} h{n}.example.com\n");
                assert_eq!(String::from_utf8(output.stdout).unwrap(), wanted);
                assert_eq!(output.status, i32::try_from(n).unwrap());
                assert!(output.first_output.is_some());
            }
            Err(error) => {
                assert_eq!(n, 7, "{error}");
                assert!(matches!(error, RemoteError::Unreachable(_)), "{error}");
            }
        }
    }
}

#[test]
fn silent_end_of_ssh_is_a_lost_connection() {
    let dir = tempfile::tempdir().unwrap();
    let call = ScriptCall {
        host: "h.example.com".into(),
        script: "true",
        ..ScriptCall::default()
    };
    let error = stand_in(dir.path(), "exit 255").run(&call).unwrap_err();
    assert!(
        matches!(&error, RemoteError::Unreachable(trouble) if trouble.cause == Cause::Lost),
        "{error}"
    );
}

#[test]
fn short_name_is_tried_first_if_its_key_is_pinned() {
    let dir = tempfile::tempdir().unwrap();
    let calls = dir.path().join("calls");
    let body = format!(
        "echo $host >>{}\ncase $host in\n*.*) echo 'Host key verification failed.' >\"$log\"; exit 255;;\nesac\n\
         exec /bin/sh -c \"$*\"",
        calls.display()
    );
    let call = ScriptCall {
        host: "h.example.com".into(),
        script: "echo well",
        ..ScriptCall::default()
    };

    for (pinned, wanted) in [
        ("", "h.example.com\nh\nh\n"),
        ("h", "h\nh\n"),
        ("h h.example.com", "h.example.com\nh\nh\n"),
    ] {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".ssh")).unwrap();
        let lines: String = pinned
            .split_whitespace()
            .map(|name| format!("{name} ssh-ed25519 x\n"))
            .collect();
        std::fs::write(home.path().join(".ssh/known_hosts"), lines).unwrap();

        let ssh = stand_in(dir.path(), &body);
        ssh.pinned.set(Pinned::look(home.path())).unwrap();
        for _ in 0..2 {
            assert_eq!(ssh.run(&call).unwrap().stdout, b"well\n", "{pinned}");
        }
        assert_eq!(std::fs::read_to_string(&calls).unwrap(), wanted, "{pinned}");
        std::fs::remove_file(&calls).unwrap();
    }
}

#[test]
fn unknown_key_is_reported_for_the_full_name() {
    let dir = tempfile::tempdir().unwrap();
    let script = "echo \"No ED25519 host key is known for $host\" >\"$log\"; exit 255";
    for short in [false, true] {
        let ssh = stand_in(dir.path(), script);
        let home = tempfile::tempdir().unwrap();
        ssh.pinned.set(Pinned::look(home.path())).unwrap();
        if short {
            ssh.pinned_as_short.borrow_mut().insert("h.example.com".into());
        }
        let call = ScriptCall {
            host: "h.example.com".into(),
            script: "true",
            ..ScriptCall::default()
        };
        let error = ssh.run(&call).unwrap_err().to_string();
        assert!(error.ends_with("known for h.example.com"), "{short}: {error}");
    }
}

#[test]
fn ssh_runs_in_its_own_process_group() {
    let dir = tempfile::tempdir().unwrap();
    let ssh = stand_in(dir.path(), "exec /bin/sh -c \"$*\"");
    let call = ScriptCall {
        host: "h.example.com".into(),
        script: "read -r pid name state parent group rest </proc/$$/stat; echo $group",
        ..ScriptCall::default()
    };
    let group: i32 = String::from_utf8(ssh.run(&call).unwrap().stdout)
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    assert_ne!(group, nix::unistd::getpgrp().as_raw());
}
