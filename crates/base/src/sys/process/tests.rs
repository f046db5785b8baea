use super::*;

fn sh(line: &str) -> Command {
    Command::new(Argv::Shell(line.into()))
}

fn lines(command: &Command) -> (Vec<String>, Outcome) {
    let mut got = Vec::new();
    let outcome = run(command, &mut |line| {
        got.push(String::from_utf8_lossy(line).into_owned())
    })
    .unwrap();
    (got, outcome)
}

#[test]
fn output_and_errors_keep_their_order() {
    let (got, outcome) = lines(&sh("echo a; echo b >&2; echo c; printf d"));
    assert_eq!(got, ["a", "b", "c", "d"]);
    assert!(outcome.success());
}

#[test]
fn line_without_shell_is_split_at_blanks() {
    assert_eq!(
        split(b"/bin/echo  a 'b c' \"d 'e'\" it's `f g`"),
        ["/bin/echo", "a", "b c", "d 'e'", "it's", "f g"]
    );
    assert_eq!(split(b"/bin/echo \"\" 'open end"), ["/bin/echo", "", "open end"]);
    let (got, _) = lines(&Command::new(Argv::from_line(
        "/bin/echo one; /bin/echo two".into(),
        false,
    )));
    assert_eq!(got, ["one; /bin/echo two"]);
}

#[test]
fn relative_program_needs_the_search_path() {
    let mut command = Command::new(Argv::from_line("echo hi".into(), false));
    let error = run(&command, &mut |_| ()).unwrap_err();
    assert_eq!(error.to_string(), "echo is not an absolute path");
    command.search_path = true;
    assert_eq!(lines(&command).0, ["hi"]);
    let empty = Command::new(Argv::from_line(" ".into(), false));
    assert!(run(&empty, &mut |_| ()).is_err());
}

#[test]
fn status_is_the_one_of_a_shell() {
    assert_eq!(lines(&sh("exit 7")).1.status, 7);
    assert_eq!(lines(&sh("kill -9 $$")).1.status, 128 + 9);
    let missing = Command::new(Argv::from_line("/no/such/program".into(), false));
    assert_eq!(run(&missing, &mut |_| ()).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn time_limit_reaches_children() {
    let dir = tempfile::tempdir().unwrap();
    let mark = dir.path().join("mark");
    let mut command = sh(&format!("(sleep 3; echo late > {}) & sleep 30", mark.display()));
    command.timeout = Some(Duration::from_millis(300));
    let started = Instant::now();
    let (_, outcome) = lines(&command);
    assert!(outcome.timed_out && !outcome.success());
    std::thread::sleep(Duration::from_secs(3).saturating_sub(started.elapsed()) + Duration::from_millis(500));
    assert!(!mark.exists(), "a child outlived its time limit");
}

#[test]
fn time_limit_holds_after_the_output_is_closed() {
    let blocker = testkit::Blocker::default();
    let mut command = sh(&format!("exec >&- 2>&-; {}", blocker.command()));
    command.timeout = Some(Duration::from_millis(200));
    assert!(lines(&command).1.timed_out);
    blocker.assert_not_awaited();
}

#[test]
fn daemon_with_the_pipe_does_not_block() {
    let blocker = testkit::Blocker::default();
    let (got, outcome) = lines(&sh(&format!("{} & echo started", blocker.command())));
    assert_eq!(got, ["started"]);
    assert!(outcome.success());
    blocker.assert_not_awaited();
}

#[test]
fn long_line_is_cut() {
    let mut command = sh("head -c 100000 /dev/zero | tr '\\0' x; echo; echo next");
    command.line_limit = 10;
    assert_eq!(lines(&command).0, ["xxxxxxxxxx", "next"]);
}

#[test]
fn callback_can_stop() {
    let mut got = 0;
    let outcome = run_until(&sh("while echo y; do :; done"), &mut |_| {
        got += 1;
        ControlFlow::Break(())
    });
    assert_eq!(got, 1);
    assert!(outcome.is_ok());
}

#[test]
fn environment_reaches_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = sh("umask; pwd; echo $DSAU_X; cat");
    command.umask = Some(0o027);
    command.chdir = Some(dir.path().canonicalize().unwrap());
    command.env.push(("DSAU_X".into(), "y z".into()));
    let (got, _) = lines(&command);
    assert!(got[0].ends_with("027"), "{got:?}");
    assert_eq!(Path::new(&got[1]), dir.path().canonicalize().unwrap());
    assert_eq!(got[2], "y z");
    assert_eq!(got.len(), 3, "standard input is empty");
}

#[test]
fn no_descriptor_is_inherited() {
    use std::os::fd::AsRawFd;
    let open = std::fs::File::open("/dev/null").unwrap();
    let (got, _) = lines(&Command::new(Argv::from_line("/bin/ls -l /proc/self/fd".into(), false)));
    let ours = format!(" {} -> /dev/null", open.as_raw_fd());
    assert!(got.iter().any(|line| line.contains(" 0 -> /dev/null")), "{got:?}");
    assert!(!got.iter().any(|line| line.ends_with(&ours)), "{got:?}");

    // Only standard output and error are the pipe.
    let target = |fd: &str| {
        let mark = format!(" {fd} -> ");
        got.iter()
            .find_map(|line| line.split_once(&mark))
            .map(|(_, to)| to.to_string())
    };
    let pipe = target("1").unwrap();
    assert_eq!(target("2").as_ref(), Some(&pipe));
    assert_eq!(got.iter().filter(|line| line.ends_with(&pipe)).count(), 2, "{got:?}");
}

#[test]
fn other_user_has_no_groups_of_root() {
    testkit::needs!("root");
    let mut command = sh("id -u; id -g; id -G");
    command.uid = Some(65534);
    command.gid = Some(65534);
    assert_eq!(lines(&command).0, ["65534", "65534", "65534"]);
}

#[test]
fn background_command_is_not_awaited() {
    let blocker = testkit::Blocker::default();
    let dir = tempfile::tempdir().unwrap();
    let mark = dir.path().join("mark");
    let mut command = sh(&format!("{}; echo done > {}", blocker.command(), mark.display()));
    command.background = true;
    assert!(lines(&command).1.success());
    blocker.assert_not_awaited();
    assert!(crate::sys::wait::until(
        testkit::PATIENCE,
        Duration::from_millis(20),
        || mark.exists()
    ));
}
