//! Situations from public bug reports of neighbouring tools, each kind with several of its sort.

use std::process::Command;

use support::policy::{PolicyFixture, Said};

/// Runs a policy three times after a script has made its files, and gives the first and the last run.
fn repeated(setup: &str, actions: &str, rules: &str) -> (PolicyFixture, Said, Said) {
    let fixture = PolicyFixture::new();
    let made = Command::new("sh")
        .args(["-ec", setup])
        .current_dir(fixture.path(""))
        .status()
        .unwrap();
    assert!(made.success(), "{setup}");
    let policy = format!("control:\n actionsequence = ( {actions} )\n{rules}\n");
    let first = fixture.run(&["-I"], &policy);
    fixture.run(&["-I"], &policy);
    let last = fixture.run(&["-I"], &policy);
    (fixture, first, last)
}

#[test]
fn last_run_changes_nothing_or_says_why() {
    for (setup, actions, rules, why) in [
        // chown(2) takes the set-id bit away.
        (
            "touch f",
            "files",
            "files:\n @T@/f mode=4755 owner=1 group=1 action=fixall",
            "",
        ),
        (
            "mkdir a b; echo 1 >a/f; echo 2 >b/f",
            "copy",
            "copy:\n @T@/a dest=@T@/d r=inf type=checksum\n @T@/b dest=@T@/d r=inf type=checksum",
            "changed by two rules",
        ),
        (
            "mkdir a; touch -d '2 years' a/f",
            "copy",
            "copy:\n @T@/a dest=@T@/d r=inf",
            "",
        ),
        (
            "mkdir -p a/b; touch a/f",
            "copy",
            "copy:\n @T@/a dest=@T@/a/b r=inf",
            "",
        ),
        ("mkdir d; touch d/x", "links", "links:\n @T@/l -> ./d/../d/x", ""),
        (
            "echo foo >f",
            "editfiles",
            "editfiles:\n { @T@/f\n ReplaceAll \"foo\" With \"foobar\" }",
            "Non-convergent",
        ),
        (
            "printf 'a\\r\\nb\\r\\n' >f",
            "editfiles",
            "editfiles:\n { @T@/f\n AppendIfNoSuchLine \"b\"\n AppendIfNoSuchLine \"c\" }",
            "",
        ),
        (
            "mkdir d",
            "directories files",
            "directories:\n @T@/d mode=700\nfiles:\n @T@/d mode=755 action=fixall",
            "changed by two rules",
        ),
    ] {
        if rules.contains("owner=") && !testkit::has(&["root"]) {
            continue;
        }
        let (_, first, last) = repeated(setup, actions, rules);
        let said = last.out.join("\n");
        match why {
            "" => assert_eq!(said, "", "{rules}"),
            why => assert!(said.contains(why), "{rules}: {said}\nat first {:?}", first.out),
        }
    }
}

#[test]
fn special_things_in_a_tree_are_copied_as_they_are() {
    let setup = "mkdir a; cd a; truncate -s 8M hole; ln -s ../x up; ln -s nowhere dead; mkfifo pipe; echo 1 >one; ln one two; \
                 mkdir 'odd name'; touch 'odd name/-n'";
    let (fixture, _, last) = repeated(setup, "copy", "copy:\n @T@/a dest=@T@/d r=inf");
    assert_eq!(last.out, [""; 0]);
    let look =
        "cd d; stat -c '%F %N' hole up dead pipe 'odd name/-n'; [ one -ef two ]; [ $(du -k hole | cut -f1) -lt 100 ]";
    let seen = Command::new("sh")
        .args(["-ec", look])
        .current_dir(fixture.path(""))
        .output()
        .unwrap();
    assert!(seen.status.success(), "a hard link or a hole is lost");
    let text = String::from_utf8(seen.stdout).unwrap().replace('\'', "");
    assert_eq!(
        text,
        "regular empty file hole\nsymbolic link up -> ../x\nsymbolic link dead -> ./nowhere\nfifo pipe\nregular empty file odd name/-n\n"
            .replace("regular empty file hole", "regular file hole")
    );
}

#[test]
fn clean_up_leaves_what_is_alive() {
    testkit::needs!("python3");
    // Of a daemon that changed its directory or root, the kernel tells only a part of the name.
    for bound in ["s", "./s", "../d/s"] {
        let fixture = PolicyFixture::new();
        std::fs::create_dir(fixture.path("d")).unwrap();
        fixture.put("d/old", "", 0o600);
        let script = format!(
            "import os,socket,sys\ns=socket.socket(socket.AF_UNIX)\ns.bind('{bound}')\nos.utime('s',(0,0))\nprint(flush=True)\nsys.stdin.read()"
        );
        let mut daemon = Command::new("python3")
            .args(["-c", &script])
            .current_dir(fixture.path("d"))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        std::io::Read::read_exact(daemon.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let tidy = "control:\n actionsequence = ( tidy )\ntidy:\n @T@/d pattern=* age=0 r=inf\n";
        let said = fixture.run(&["-I"], tidy).out.join("\n");
        assert!(
            said.contains("T/d/s was not deleted: the socket is in use"),
            "{bound}: {said}"
        );
        assert_eq!(fixture.names("d"), ["s"]);
        std::fs::create_dir(fixture.path("a")).unwrap();
        fixture.run(
            &[],
            "control:\n actionsequence = ( copy )\ncopy:\n @T@/a dest=@T@/d r=inf purge=true\n",
        );
        assert_eq!(fixture.names("d"), ["s"]);
        // Nor goes a directory that holds it.
        std::fs::create_dir(fixture.path("e")).unwrap();
        fixture.run(
            &[],
            "control:\n actionsequence = ( copy )\ncopy:\n @T@/a dest=@T@ r=inf purge=true\n",
        );
        assert_eq!(fixture.names("d"), ["s"], "{bound}");
        assert!(!fixture.path("e").exists());
        drop(daemon.stdin.take());
        daemon.wait().unwrap();
        fixture.run(&[], tidy);
        assert_eq!(fixture.names("d"), [""; 0], "nobody uses it any more");
    }
}

#[test]
fn purge_keeps_the_source_below_its_destination() {
    let rule = "copy:\n @T@/sub/a dest=@T@ r=inf purge=true";
    let (fixture, first, last) = repeated("mkdir -p sub/a old; echo x >sub/a/f", "copy", rule);
    assert!(
        first
            .out
            .join("\n")
            .contains("T/sub was not purged: it is the source of this rule"),
        "{:?}",
        first.out
    );
    assert_eq!(fixture.names(""), ["f", "sub"]);
    assert_eq!(fixture.read("sub/a/f"), "x\n");
    assert_eq!(last.out.len(), 1, "{:?}", last.out);
}

#[test]
fn what_was_not_done_has_a_line() {
    for (actions, rules, told) in [
        ("copy", "copy:\n @T@/none dest=@T@/d", "Can't stat T/none"),
        (
            "copy",
            "copy:\n @T@/none dest=@T@/d r=inf purge=true",
            "Can't stat T/none",
        ),
        (
            "files",
            "files:\n @T@/f owner=nosuchuser action=fixall",
            "Unknown user nosuchuser",
        ),
        ("links", "links:\n @T@/l -> @T@/none", "T/none"),
        ("shellcommands", "shellcommands:\n \"/no/such/program\"", "not found"),
    ] {
        let fixture = PolicyFixture::new();
        fixture.put("f", "", 0o600);
        let said = fixture.run(&[], &format!("control:\n actionsequence = ( {actions} )\n{rules}\n"));
        let said = said.out.join("\n") + &said.err;
        assert!(said.contains(told), "{rules}: {said}");
    }
}

#[test]
fn failed_change_is_not_told_as_done() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "", 0o644);
    let immutable = |flag| {
        Command::new("chattr")
            .arg(flag)
            .arg(fixture.path("f"))
            .status()
            .is_ok_and(|status| status.success())
    };
    if !immutable("+i") {
        return testkit::skip("needs root and a file system with immutable files");
    }
    let said = fixture.run(
        &["-I"],
        "control:\n actionsequence = ( files )\nfiles:\n @T@/f mode=600 action=fixall\n",
    );
    immutable("-i");
    let said = said.out.join("\n") + &said.err;
    assert!(
        said.contains("cannot change its mode") && !said.contains("changed it to"),
        "{said}"
    );
}

#[test]
fn started_commands_have_the_same_environment_everywhere() {
    testkit::needs!("root");
    let fixture = PolicyFixture::new();
    let policy = "control:\n actionsequence = ( shellcommands )\nshellcommands:\n \"/bin/sh -c 'echo $HOME $USER $LOGNAME; command -v mount'\"\n";
    // A terminal, cron, a unit of systemd, a broken profile, another user's shell.
    for given in [
        &[
            ("HOME", "/root"),
            ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            ("USER", "root"),
            ("LOGNAME", "root"),
        ][..],
        &[
            ("HOME", "/root"),
            ("PATH", "/usr/bin:/bin"),
            ("LOGNAME", "root"),
            ("SHELL", "/bin/sh"),
        ],
        &[],
        &[("PATH", ""), ("HOME", "")],
        &[("LC_ALL", "xx_YY.UTF-8"), ("LANG", "C")],
    ] {
        let said = fixture.run_in(given, policy);
        let lines: Vec<&str> = said.out.iter().filter_map(|line| line.rsplit(": ").next()).collect();
        assert!(lines.contains(&"/root root root"), "{given:?}: {lines:?}");
        assert!(
            lines.iter().any(|line| line.ends_with("bin/mount")),
            "{given:?}: {lines:?}"
        );
    }
}

#[test]
fn excluded_patterns_are_those_of_rsync() {
    for (pattern, kept) in [
        ("*.log", &["cache", "keep", "sub"][..]),
        ("cache/", &["keep", "sub", "x.log"]),
        ("keep", &["cache", "sub", "x.log"]),
        ("sub/*.tmp", &["cache", "keep", "sub", "x.log"]),
        ("[kx]*", &["cache", "sub"]),
    ] {
        let (fixture, ..) = repeated(
            "mkdir -p a/cache a/sub; touch a/cache/f a/x.log a/keep a/sub/y.tmp a/sub/z",
            "copy",
            &format!("copy:\n @T@/a dest=@T@/d r=inf exclude={pattern}"),
        );
        assert_eq!(fixture.names("d"), kept, "{pattern}");
        let inside = if pattern == "sub/*.tmp" {
            &["z"][..]
        } else {
            &["y.tmp", "z"]
        };
        assert_eq!(fixture.names("d/sub"), inside, "{pattern}");
    }
}
