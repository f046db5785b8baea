//! What cexec says about its hosts: odd entries, exclusions without effect, lists that the shell has cut into pieces.

use std::process::Output;

use support::fake_ssh::Hosts;
use support::output::{err, sorted_out};

fn run(hosts: &Hosts, args: &[&str]) -> Output {
    let dir = hosts.dir.path();
    hosts.tool("cexec").current_dir(dir).args(args).output().unwrap()
}

fn write(hosts: &Hosts, path: &str, text: &str) {
    let path = hosts.dir.path().join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

#[test]
fn one_odd_entry_of_a_file_leaves_the_others() {
    let hosts = Hosts::new();
    for (entry, line) in [
        ("n;2", 2),
        ("n[2-", 2),
        ("<td>n2</td>", 2),
        ("@nobody", 2),
        ("n[5-3]", 2),
    ] {
        write(&hosts, "list", &format!("n1\n{entry}\nn3 # last\n"));
        let output = run(&hosts, &["-w", "^list", "echo x"]);
        assert_eq!(sorted_out(&output), ["n1: x", "n3: x"], "{entry}");
        assert_eq!(output.status.code(), Some(1), "{entry}");
        assert!(
            err(&output).contains(&format!("list:{line}: ")),
            "{entry}: {}",
            err(&output)
        );
        // Nobody is served whom the entry could have taken away.
        let output = run(&hosts, &["-w", "n[1-3]", "-x", "^list", "echo x"]);
        assert_eq!(
            (output.status.code(), sorted_out(&output).len()),
            (Some(2), 0),
            "{entry}"
        );
    }
    write(&hosts, "list", "n1\n-n;2\nn3\n");
    assert_eq!(run(&hosts, &["-w", "^list", "echo x"]).status.code(), Some(2));
    // On the command line it can be corrected at once.
    assert_eq!(run(&hosts, &["-w", "n1,n;2", "echo x"]).status.code(), Some(2));
}

#[test]
fn one_odd_group_leaves_the_others() {
    let hosts = Hosts::new();
    let groups = "web: n[1-2]\nno colon\n  n9\nd b: n3\nup: n4\nhalf: n[1-\ndb: n5 n;6 n7\n";
    write(&hosts, "root/etc/dsau/groups.d/a.groups", groups);
    let output = run(&hosts, &["-w", "@web", "echo x"]);
    assert_eq!(sorted_out(&output), ["n1: x", "n2: x"]);
    assert!(err(&output).contains("a.groups:2: ") && err(&output).contains("a.groups:4: "));
    assert_eq!(sorted_out(&run(&hosts, &["-w", "@db", "echo x"])), ["n5: x", "n7: x"]);
    let output = run(&hosts, &["-w", "@*", "echo x"]);
    assert_eq!(sorted_out(&output), ["n1: x", "n2: x", "n5: x", "n7: x"]);
    assert!(err(&output).contains("a.groups:6: "), "{}", err(&output));
}

#[test]
fn exclusion_that_matches_nobody_is_told() {
    let hosts = Hosts::new();
    for (list, exclusion, told, served) in [
        ("n[1-2]", "n3", "-x n3: no such host in the list", 2),
        ("n[1-2]", "n2,m[1-9]", "-x m[1-9]: no such host", 1),
        ("n[1-2].x.org", "n1", "-x n1 excludes n1.x.org", 1),
        ("joe@n[1-2]", "n1", "", 1),
        ("n[1-2]:22", "N1.", "", 1),
        ("n[1-2]", "/9/", "-x /9/: no such host", 2),
        ("n[1-2]", "n[2-9]", "", 1),
    ] {
        let output = run(&hosts, &["-w", list, "-x", exclusion, "echo x"]);
        assert_eq!(sorted_out(&output).len(), served, "{list} -x {exclusion}");
        assert_eq!(output.status.code(), Some(0));
        match told {
            "" => assert_eq!(err(&output), "", "{list} -x {exclusion}"),
            told => assert!(err(&output).contains(told), "{list} -x {exclusion}: {}", err(&output)),
        }
    }
}

#[test]
fn list_cut_by_a_variable_is_noticed() {
    let hosts = Hosts::new();
    for (args, told) in [
        (&["-w", "n1", "n2", "n3", "true"][..], "'n2' is treated as the command"),
        (&["-w", "web,", "db", "true"], "'db' is treated as the command"),
        (
            &["-w", "n[1-9]", "-x", "n1", "n2", "true"],
            "'n2' is treated as the command",
        ),
        (&["-w", "uptime"], "'uptime' is treated as the list of hosts"),
        (&["-w", "n1.x.org", "n2.x.org", "true"], "quotes"),
    ] {
        let output = run(&hosts, args);
        assert!(err(&output).contains(told), "{args:?}: {}", err(&output));
        assert_ne!(output.status.code(), Some(0), "{args:?}");
    }
    assert_eq!(err(&run(&hosts, &["-w", "n1", "true", "n2"])), "");
}

#[test]
fn run_without_hosts_says_where() {
    testkit::needs!("login shell");
    let hosts = Hosts::new();
    let output = run(&hosts, &["true"]);
    assert!(err(&output).contains("this machine only"), "{}", err(&output));
    assert!(!err(&output).contains("@cfrun"));
    write(&hosts, "root/var/opt/dsau/cfengine_master/inputs/cfrun.hosts", "n1\n");
    assert_eq!(err(&run(&hosts, &["--local", "-w", "n1", "true"])), "");
}

#[test]
fn retried_hosts_keep_their_numbers() {
    testkit::needs!("login shell");
    let hosts = Hosts::new();
    let script = "test -e ok || exit 1; echo $DSAU_RANK";
    write(&hosts, "script", script);
    let args = ["--script", "script", "-w", "n[0-4]"];
    for host in ["n0", "n2", "n3"] {
        std::fs::write(hosts.home(host).join("ok"), "").unwrap();
    }
    assert_eq!(sorted_out(&run(&hosts, &args)), ["n0: 0", "n2: 2", "n3: 3"]);
    std::fs::write(hosts.home("n4").join("ok"), "").unwrap();
    assert_eq!(sorted_out(&run(&hosts, &["--retry", "failed"])), ["n4: 4"]);
    // A repetition can be repeated.
    assert_eq!(sorted_out(&run(&hosts, &["--retry", "all"])), ["n4: 4"]);
    assert_eq!(
        sorted_out(&run(&hosts, &["--local", "--subst", "-w", "n[1-2]", "echo %n of %H"])),
        ["n1: 0 of n[1-2]", "n2: 1 of n[1-2]"]
    );
}

#[test]
fn sudo_user_has_the_command_and_its_variables() {
    let hosts = Hosts::new();
    let bin = hosts.home("bin");
    let sudo = "#!/bin/sh\nuser=root\nwhile [ \"$1\" != -- ]; do [ \"$1\" != -u ] || user=$2; shift; done; shift\n\
                [ $user != root ] || IFS= read -r p\nAS=$AS$user, exec env -i PATH=\"$PATH\" HOST=$HOST AS=\"$AS$user,\" \"$@\"\n";
    support::write_program(bin.join("sudo"), sudo);
    support::write_program(
        bin.join("chown"),
        "#!/bin/sh\n[ \"$2\" = 'db admin' ] && grep -q A= \"$3\"\n",
    );
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let args = [
        "--sudo-user",
        "db admin",
        "--env",
        "A=it's",
        "-w",
        "n1",
        "echo $AS $A $DSAU_HOST; exit 3",
    ];
    let output = hosts.tool("cexec").env("PATH", path).args(args).output().unwrap();
    assert_eq!(sorted_out(&output), ["n1: root,db admin, it's n1"], "{}", err(&output));
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn typed_lines_stay_for_the_shell() {
    let hosts = Hosts::new();
    let cexec = assert_cmd::cargo::cargo_bin("cexec");
    let dir = hosts.dir.path().display();
    let line = format!(
        "export DSAU_SSH={dir}/ssh DSAU_ROOT={dir}/root; {} --no-gauge -w n[1-2] 'echo here; until [ -e ../go ]; do sleep 0.1; done'; \
         read -r typed; echo \"the shell has: $typed\"",
        cexec.display()
    );
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", &line]);
    let mut terminal = rexpect::session::spawn_command(shell, Some(30_000)).unwrap();
    for _ in 0..2 {
        terminal.exp_string(": here").unwrap();
    }
    terminal.send_line("next command").unwrap();
    std::fs::write(hosts.dir.path().join("go"), "").unwrap();
    terminal.exp_string("the shell has: next command").unwrap();
}

#[test]
fn exclusion_without_effect_is_reported() {
    let hosts = Hosts::new();
    write(
        &hosts,
        "root/etc/dsau/groups.d/a.groups",
        "db: db1\nweb: web[1-2] !web9\n",
    );
    for (args, word) in [
        (&["-w", "@web!web3"][..], "!web3"),
        (&["-w", "@web,-db*"], "-db*"),
        (&["-w", "@web", "-x", "web1,@db"], "-x @db"),
        (&["-w", "@web", "-x", "/^db/"], "-x /^db/"),
    ] {
        let output = run(&hosts, &[args, &["-q"]].concat());
        assert_eq!(err(&output), format!("cexec: {word}: no such host in the list\n"));
    }
}

#[test]
fn host_file_may_have_blanks_in_its_path() {
    let hosts = Hosts::new();
    write(&hosts, "my hosts/web servers", "web[1-3]\n");
    write(&hosts, "my hosts/down", "web2\n");
    let output = run(
        &hosts,
        &["-q", "-w", "^my hosts/web servers db1", "-x", "^my hosts/down"],
    );
    assert_eq!(sorted_out(&output), ["db1", "web1", "web3"]);
}

#[test]
fn max_failures_lets_running_hosts_finish() {
    let hosts = Hosts::new();
    // n2 ends only after n1 has failed, and the third host has had time to start.
    let command = "case $HOST in n1) [ -e fixed ] || { touch ../failed; exit 7; } ;; \
                   n2) until [ -e ../failed ]; do sleep 0.1; done; sleep 1 ;; esac; touch done";
    let done = || [1, 2, 3, 4].map(|n| hosts.home(&format!("n{n}")).join("done").exists());
    let output = run(
        &hosts,
        &["-w", "n[1-4]", "--batch", "2", "--max-failures", "1", command],
    );
    assert_eq!((output.status.code(), done()), (Some(7), [false, true, false, false]));
    assert!(err(&output).contains("0 terminated, 2 not started"), "{}", err(&output));

    // The resumed run keeps its batches and its limit.
    let output = run(&hosts, &["--retry", "unfinished"]);
    assert_eq!((output.status.code(), done()), (Some(7), [false, true, true, false]));
    write(&hosts, "n1/fixed", "");
    let output = run(&hosts, &["--retry", "unfinished"]);
    assert_eq!((output.status.code(), done()), (Some(0), [true; 4]));
    assert_eq!(hosts.called().iter().filter(|host| *host == "n2").count(), 1);

    let output = run(&hosts, &["-w", "m[1-3]", "-f", "1", "--max-failures", "30%", "false"]);
    assert!(err(&output).contains("2 not started"), "{}", err(&output));
}

#[test]
fn rcopy_expands_wildcards_on_the_hosts() {
    let hosts = Hosts::new();
    for name in [
        "n1/log/a.log",
        "n1/log/b $(c).log",
        "n1/log/d.txt",
        "n2/log/e.log",
        "n3/log/x",
        "in/.keep",
    ] {
        write(&hosts, name, name);
    }
    write(&hosts, "n1/old/a.log", "older");
    let fetch = |list: &str, pattern: &str| {
        let mut ccp = hosts.tool("ccp");
        ccp.current_dir(hosts.dir.path())
            .args(["--rcopy", "-w", list, pattern, "in"])
            .output()
            .unwrap()
    };
    let output = fetch("n[1-3]", "log/*.log");
    assert!(!output.status.success() && err(&output).contains("n3: log/*.log: No such file"));
    let names = std::fs::read_dir(hosts.dir.path().join("in")).unwrap();
    let mut names: Vec<_> = names.map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, [".keep", "a.log.n1", "b $(c).log.n1", "e.log.n2"]);
    let output = fetch("n1", "*/a.log");
    assert!(!output.status.success() && err(&output).contains("old/a.log: not copied"));
}

mod spellings {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn spelled((number, form): (u8, usize)) -> String {
        let forms = [
            "web#",
            "WEB#",
            "web#.",
            "web#.site.invalid",
            "Web#.Site.Invalid.",
            "web[#].site.invalid",
        ];
        forms[form].replace('#', &number.to_string())
    }

    fn names() -> impl Strategy<Value = Vec<(u8, usize)>> {
        prop::collection::vec((1..6u8, 0..6usize), 1..6)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn excluded_host_is_never_contacted(left in names(), right in names(), form in 0..10usize) {
            let hosts = Hosts::new();
            let list = |names: &[(u8, usize)]| names.iter().copied().map(spelled).collect::<Vec<_>>().join(",");
            let numbers = |names: &[(u8, usize)]| names.iter().map(|name| name.0).collect::<BTreeSet<u8>>();
            let (l, r, a, b) = (list(&left), list(&right), numbers(&left), numbers(&right));
            write(&hosts, "root/etc/dsau/groups.d/a.groups", &format!("l: {l}\nr: {r}\nrest: @l !@r\n"));
            write(&hosts, "down", &r.replace(',', "\r\n"));
            let wildcards: Vec<String> = b.iter().map(|number| format!("W?b{number}")).collect();
            let (lists, wanted) = match form {
                0 => (vec![l, "-x".into(), r], &a - &b),
                1 => (vec![format!("{l}!{}", r.replace(',', "!"))], &a - &b),
                2 => (vec![format!("-{},{l}", r.replace(',', ",-"))], &a - &b),
                3 => (vec!["@l!^down".into()], &a - &b),
                4 => (vec!["@rest".into()], &a - &b),
                5 => (vec!["@l".into(), "-x".into(), wildcards.join(",")], &a - &b),
                6 => (vec![format!("op@{}!@r", l.replace(',', ",op@"))], &a - &b),
                7 => (vec!["@l&@r".into()], &a & &b),
                8 => (vec!["@l^@r".into()], &a ^ &b),
                _ => (vec!["@l,@r".into()], &a | &b),
            };
            let lists: Vec<&str> = lists.iter().map(String::as_str).collect();
            run(&hosts, &[&["-w"], &lists[..], &["--no-mux", "true"]].concat());
            let mut called: Vec<u8> = hosts.called().iter().map(|name| name.as_bytes()[3] - b'0').collect();
            called.sort_unstable();
            prop_assert_eq!(called, Vec::from_iter(wanted), "{:?}", lists);
        }
    }
}

#[test]
fn groups_of_the_policy_are_host_groups() {
    let hosts = Hosts::new();
    let inputs = "root/var/opt/dsau/cfengine_master/inputs";
    write(
        &hosts,
        &format!("{inputs}/cfrun.hosts"),
        "domain=site.invalid\nweb1\nweb2\ndb1\n",
    );
    let policy = "classes:\n web = ( web1 web2 )\n db = ( db1 )\n local = ( FileExists(/etc/x) )\n";
    write(&hosts, &format!("{inputs}/cfagent.conf"), policy);
    write(&hosts, "root/etc/dsau/groups.d/a.groups", "db: db9\n");
    assert_eq!(
        sorted_out(&run(&hosts, &["-q", "-w", "@web!web2,@db"])),
        ["db9", "web1.site.invalid"]
    );
    let output = run(&hosts, &["-q", "-w", "@local"]);
    assert!(
        !output.status.success() && err(&output).contains("cannot determine"),
        "{}",
        err(&output)
    );
}
