//! spellings(7) compared with the original tools, where they are installed: the same arguments and fake ssh must give the same
//! output and status.

use std::process::Output;

use assert_cmd::Command;

use support::fake_ssh::Hosts;
use support::output::{err, out};

/// Groups for both sides.
const GROUPS: &str = "web: n[1-3]\ndb: n[5,7]\nrack1: n[1-2,5]\nall: n[1-9],x1\n";

/// The groups.conf of ClusterShell for them.
const GROUPS_CONF: &str = "[Main]\ndefault: files\n\n[files]\n\
    map: sed -n 's/^$GROUP: //p' $CFGDIR/groups\n\
    all: sed -n 's/^all: //p' $CFGDIR/groups\n\
    list: sed -n 's/:.*//p' $CFGDIR/groups\n";

/// A fake ssh that parses all option styles and passes host and command to the one of [`Hosts`].
const SSH: &str = r#"#!/bin/sh
user=
while [ $# -gt 0 ]; do
    case $1 in
    -l) user=$2; shift 2 ;;
    -l*) user=${1#-l}; shift ;;
    -[ioFJpS]) shift 2 ;;
    -*) shift ;;
    *) break ;;
    esac
done
exec "$(dirname "$0")/../ssh" -l "$user" -- "$@"
"#;

struct Both {
    hosts: Hosts,
}

impl Both {
    /// `None` if the tool is not installed.
    fn of(tool: &str) -> Option<Self> {
        testkit::has(&[tool]).then(Both::ours)
    }

    /// Without the original tools.
    fn ours() -> Self {
        let hosts = Hosts::new();
        let at = |path: &str| hosts.dir.path().join(path);
        for dir in ["bin", "config", "root/etc/dsau/groups.d"] {
            std::fs::create_dir_all(at(dir)).unwrap();
        }
        support::write_program(at("bin/ssh"), SSH);
        std::fs::write(at("config/groups"), GROUPS).unwrap();
        std::fs::write(at("config/groups.conf"), GROUPS_CONF).unwrap();
        std::fs::write(at("root/etc/dsau/groups.d/site.groups"), GROUPS).unwrap();
        std::fs::write(at("wcoll"), "n1\nn[2-3]\n").unwrap();
        Both { hosts }
    }

    fn surrounded(&self, mut command: Command, args: &[&str], env: &[(&str, &str)], input: &str) -> Output {
        let dir = self.hosts.dir.path();
        let path = format!("{}:{}", dir.join("bin").display(), std::env::var("PATH").unwrap());
        command
            .env("PATH", path)
            .env("CLUSTERSHELL_CFGDIR", dir.join("config"))
            .env("PDSH_RCMD_TYPE", "ssh")
            .current_dir(dir)
            .args(args)
            .envs(env.iter().copied())
            .write_stdin(input)
            .output()
            .unwrap()
    }

    fn theirs(&self, tool: &str, args: &[&str], env: &[(&str, &str)], input: &str) -> Output {
        let mut command = Command::new(tool);
        command.env_remove("WCOLL").timeout(support::PATIENCE);
        self.surrounded(command, args, env, input)
    }

    fn spelled(&self, tool: &str, args: &[&str], env: &[(&str, &str)], input: &str) -> Output {
        self.surrounded(self.hosts.spelled(tool), args, env, input)
    }

    /// Asserts that both have the same lines, in any order, and the same status.
    fn alike(&self, tool: &str, args: &[&str], env: &[(&str, &str)], input: &str) {
        let theirs = self.theirs(tool, args, env, input);
        let ours = self.spelled(tool, args, env, input);
        let what = format!("{tool} {args:?} {env:?}\n{}", err(&ours));
        assert_eq!(sorted(&ours), sorted(&theirs), "{what}");
        assert_eq!(ours.status.code(), theirs.status.code(), "{what}");
    }
}

fn sorted(output: &Output) -> Vec<String> {
    let text = out(output);
    let lines = text.lines().map(|line| line.trim_end().to_string());
    let mut lines: Vec<String> = lines.filter(|line| !line.is_empty()).collect();
    lines.sort();
    lines
}

/// Splits output at its headers and sorts the blocks.
fn blocks(output: &Output) -> Vec<String> {
    let text = out(output);
    let rule = text.lines().next().unwrap_or("-").to_string();
    let mut parts: Vec<&str> = text.split(&format!("{rule}\n")).skip(1).collect();
    let mut blocks = Vec::new();
    while parts.len() >= 2 {
        blocks.push(format!("{rule} {}: {}", parts[0].trim(), parts[1]));
        parts.drain(..2);
    }
    blocks.sort();
    blocks
}

#[test]
fn pdsh_output_and_status_match() {
    testkit::needs!("login shell");
    let Some(both) = Both::of("pdsh") else { return };
    let three = "echo $HOST; test $HOST != n2 || exit 3";
    for args in [
        &["-w", "n[1-3]", three][..],
        &["-S", "-w", "n[1-3]", three],
        &["-SN", "-f1", "-w", "n[1-3]", three],
        &["-S", "-w", "n1,down1", "echo $HOST"],
        &["-w", "n1,down1", "echo $HOST"],
        &["-S", "-u", "1", "-w", "n1", "sleep 500"],
        &["-b", "-t", "5", "-w", "n[1-5],-n3", "echo", "a", "b"],
        &["-w", "n[1-20],/^n1/", "echo a"],
        &["-w", "n[1-20],-/^n1/", "echo a"],
        &["-w", "n[1-5]", "-x", "n[2-3],n9", "echo a"],
        &["-w", "^wcoll", "echo a"],
        &["-w", "n1", "-w", "n[08-10]", "echo a"],
        &["-w", "n[1-2]-eth0,r[1-2]n[1-2]", "echo $HOST"],
        &["-w", "a.x.org,b.x.org", "echo a"],
        &["-w", "a.x.org,b.y.org,c", "echo a"],
        &["-w", "10.0.0.1,10.0.0.2", "echo a"],
        &["-l", "bob", "-w", "n1,eve@n2", "echo $SSHUSER"],
        &["-w", "ssh:n1", "echo a"],
        &["-R", "ssh", "-w", "n1", "echo", "-w", "x", "--", "-N"],
        &["-R", "exec", "-w", "n[1-2]", "echo", "%h %n %%", "a  b", "$HOME", "*"],
        &[
            "-R",
            "exec",
            "-S",
            "-w",
            "n[1-2]",
            "sh",
            "-c",
            "echo $0 console.%h; exit %n",
        ],
        &["-R", "exec", "-l", "eve", "-w", "n1", "echo", "%u"],
    ] {
        both.alike("pdsh", args, &[], "");
    }
    both.alike("pdsh", &["-x", "n2", "echo a"], &[("WCOLL", "wcoll")], "");
    both.alike("pdsh", &["-w", "-", "echo a"], &[], "n1\nn[2-3]\n");
    both.alike("pdsh", &["-w", "n1", "echo $PATH"], &[("DSHPATH", "/bin:/usr/bin")], "");
    let limits = [
        ("FANOUT", "2"),
        ("PDSH_CONNECT_TIMEOUT", "3"),
        ("PDSH_COMMAND_TIMEOUT", "1"),
    ];
    both.alike("pdsh", &["-S", "-w", "n1", "sleep 500"], &limits, "");
    for (args, env) in [
        (&["echo a"][..], &[][..]),
        (&["echo a"], &[("WCOLL", "/nonexistent")]),
        (&["-w", "n1", "-Z", "echo a"], &[]),
        (&["-w", "n1", "-R", "nosuch", "echo a"], &[]),
        (&["-w", "n[3-1]", "echo a"], &[]),
    ] {
        let (theirs, ours) = (both.theirs("pdsh", args, env, ""), both.spelled("pdsh", args, env, ""));
        assert!(!theirs.status.success() && !ours.status.success(), "{args:?}");
        assert!(
            out(&ours).is_empty() && err(&ours).starts_with("pdsh: "),
            "{args:?} {}",
            err(&ours)
        );
    }
    // The hosts stand on the last line, in their order.
    let args = ["-q", "-w", "n3,a,n[1-2]"];
    assert_eq!(
        out(&both.spelled("pdsh", &args, &[], "")).lines().last(),
        Some("n3,a,n[1-2]")
    );
}

#[test]
fn bugs_of_pdsh_are_not_copied() {
    let both = Both::ours();
    // pdsh loses what follows a NUL byte, and joins long lines of different hosts.
    let output = both.spelled("pdsh", &["-w", "n[1-2]", "printf 'a\\0b'"], &[], "");
    assert_eq!(sorted(&output), ["n1: a\0b", "n2: a\0b"]);
    let long = "head -c 100000 /dev/zero | tr '\\0' x";
    let output = both.spelled("pdsh", &["-w", "n[1-2]", long], &[], "");
    assert!(out(&output).lines().all(|line| line.len() == 100_004));
    // pdsh reports a killed command as success.
    let output = both.spelled("pdsh", &["-S", "-w", "n1", "kill -9 $$"], &[], "");
    assert_eq!(output.status.code(), Some(137));
    // A command that reads standard input gets its end.
    let output = both.spelled("pdsh", &["-w", "n1", "cat; echo end"], &[], "input");
    assert_eq!(out(&output), "n1: end\n");
}

#[test]
fn pdsh_groups_and_unsupported_options() {
    let both = Both::ours();
    let run = |args: &[&str]| both.spelled("pdsh", args, &[], "");
    assert_eq!(sorted(&run(&["-g", "web,db", "echo a"])).len(), 5);
    assert_eq!(sorted(&run(&["-a", "-X", "web", "echo a"])).len(), 7);
    for (args, hint) in [
        (&["-w", "n1", "-R", "rsh", "echo a"][..], "ssh"),
        (&["-w", "rsh:n1", "echo a"], "rsh"),
        (&["-F", "/etc/genders", "-w", "n1", "echo a"], "hostlist(7)"),
        (&["-g", "a=b", "echo a"], "hostlist(7)"),
        (&["-j", "123", "echo a"], "hostlist(7)"),
        (&["-g", "web", "-w", "n1", "echo a"], "&@web"),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(err(&output).contains(hint), "{args:?}: {}", err(&output));
    }
    assert!(
        both.hosts.called().len() == 12,
        "nothing was called for what is refused"
    );
    assert!(out(&run(&["-h"])).contains("--no-prefix"));
    assert!(out(&run(&["-V"])).starts_with("pdsh (dsau "));
}

#[test]
fn dshbak_and_clubak_output_matches() {
    let text = "n10: x\nn9: y\nn2: x\nn2:   indented\nn10:   indented\nweb1: \nweb1: a: b\n n2: leading\nn9:y2\n\
                foo.bar.org: z\nn08: q\nn09: q\n";
    if let Some(both) = Both::of("dshbak") {
        for (args, input) in [
            (&[][..], text),
            (&["-c"], text),
            (&["-c"], ""),
            (&[], "n1: a\n"),
            (&["-c"], "a: x\nstray\n"),
        ] {
            let (theirs, ours) = (
                both.theirs("dshbak", args, &[], input),
                both.spelled("dshbak", args, &[], input),
            );
            assert_eq!(blocks(&ours), blocks(&theirs), "{args:?} {input:?}");
            assert_eq!(ours.status.code(), theirs.status.code(), "{args:?} {input:?}");
        }
        for (args, dir) in [(&["-f", "-d", "t/new"][..], "t/new"), (&["-d", "."], ".")] {
            both.theirs("dshbak", args, &[], "b9: x\nb9: y\n");
            let theirs = std::fs::read(both.hosts.dir.path().join(dir).join("b9")).unwrap();
            std::fs::remove_file(both.hosts.dir.path().join(dir).join("b9")).unwrap();
            both.spelled("dshbak", args, &[], "b9: x\nb9: y\n");
            assert_eq!(
                std::fs::read(both.hosts.dir.path().join(dir).join("b9")).unwrap(),
                theirs
            );
        }
        for args in [&["-d", "nowhere"][..], &["-f"]] {
            assert!(!both.theirs("dshbak", args, &[], "a: b\n").status.success());
            assert!(!both.spelled("dshbak", args, &[], "a: b\n").status.success());
        }
    }
    if let Some(both) = Both::of("clubak") {
        // clubak accepts lines without a blank after the colon.
        let text = "n10:x\nn9:y\nn2:x\nn2:two x\nn10:two x\nn3:y\nn9:b:c\nn3:b:c\n";
        for args in [&[][..], &["-b"], &["-c"], &["-bG"], &["--dshbak", "-F"]] {
            let (theirs, ours) = (
                both.theirs("clubak", args, &[], text),
                both.spelled("clubak", args, &[], text),
            );
            assert_eq!(blocks(&ours), blocks(&theirs), "{args:?}");
            assert_eq!(ours.status.code(), theirs.status.code(), "{args:?}");
        }
        for args in [&["-L"][..], &["-bL"], &["-bLr"]] {
            both.alike("clubak", args, &[], text);
        }
        both.alike("clubak", &["-bL", "-S", "="], &[], "n1=a\nn2=a\nn4=b\n");
    }
}

#[test]
fn clush_output_and_status_match() {
    testkit::needs!("login shell");
    let Some(both) = Both::of("clush") else { return };
    let three = "echo $HOST; test $HOST != n2 || exit 3";
    let some = "test $HOST = n2 && echo other || echo same";
    for args in [
        &["-n", "-w", "n[1-3]", three][..],
        &["-nS", "-w", "n[1-3]", three],
        &["-nqS", "-w", "n[1-3]", three],
        &["-nN", "-w", "n[1-3]", three],
        &["-nb", "-w", "n[1-3]", some],
        &["-nbS", "-w", "n[1-5]", "test $HOST != n2 || exit 3; echo same"],
        &["-nL", "-w", "n[10,9,1]", "echo a; echo $HOST"],
        &["-nbL", "-w", "n[1-3]", some],
        &["-nB", "-w", "n[1-3]", some],
        &["-nS", "-w", "n1,down1", "echo a"],
        &["-nS", "-u", "1", "-w", "n1", "sleep 500"],
        &["-n", "-w", "@web,x1", "-x", "n2", "echo a"],
        &["-n", "-g", "web", "-X", "rack1", "echo a"],
        &["-n", "-a", "echo a"],
        &["-n", "-w", "@web&@rack1", "echo a"],
        &["-n", "-s", "files", "-g", "web", "echo a"],
        &["-n", "--hostfile=wcoll", "echo a"],
        &["-nr", "-b", "-w", "n[1-3],x1", "echo a"],
        &["-n", "-l", "bob", "-w", "n1", "echo $SSHUSER"],
        &["-n", "-O", "maxrc=yes", "-w", "n1", "exit 7"],
        &["-nb", "-O", "node_count=no", "-w", "n[1-2]", "echo a"],
        &["-n", "-o", "-p 22 -i /x", "-t", "5", "-f", "2", "-w", "n1", "echo a"],
        &[
            "-n",
            "-R",
            "exec",
            "-w",
            "n[1-2]",
            "echo %h %host %n %rank %%; echo more",
        ],
        &["-n", "--worker=exec", "-S", "-w", "n[1-2]", "exit 4"],
        &["-n", "-w", "n1", "echo", "-b", "--diff"],
    ] {
        both.alike("clush", args, &[], "");
    }
    both.alike("clush", &["-b", "-w", "n[1-2]", "cat"], &[], "one\ntwo\n");
    both.alike("clush", &["-n", "-b", "-w", "n[1-2]", "cat; echo end"], &[], "one\n");
    for dirs in ["theirs", "ours"] {
        let args = ["-n", "--outdir", dirs, "--errdir", dirs, "-w", "n[1-2]", "echo $HOST"];
        match dirs {
            "theirs" => both.theirs("clush", &args, &[], ""),
            _ => both.spelled("clush", &args, &[], ""),
        };
    }
    let read = |path: &str| std::fs::read_to_string(both.hosts.dir.path().join(path)).unwrap();
    assert_eq!(read("ours/n2"), read("theirs/n2"));
    let output = both.spelled("clush", &["-n", "--pick=2", "-w", "n[1-9]", "echo a"], &[], "");
    assert_eq!(sorted(&output).len(), 2);
    let args = ["-n", "--diff", "-w", "n[1-3]", some];
    assert_eq!(
        out(&both.spelled("clush", &args, &[], "")),
        out(&both.theirs("clush", &args, &[], ""))
    );
    for args in [
        &["echo"][..],
        &["-w", "n1", "--nosuch", "x"],
        &["-w", "n1", "-x", "n1", "true"],
        &["-w", "n[1-", "x"],
    ] {
        let (theirs, ours) = (
            both.theirs("clush", args, &[], ""),
            both.spelled("clush", args, &[], ""),
        );
        assert!(!theirs.status.success(), "{args:?}");
        assert_eq!(ours.status.code(), Some(2), "{args:?}");
    }
    for args in [
        &["-R", "rsh", "-w", "n1", "x"][..],
        &["--topology=x", "-w", "n1", "x"],
        &["-m", "sshpass", "-w", "n1", "x"],
    ] {
        let ours = both.spelled("clush", args, &[], "");
        assert_eq!(ours.status.code(), Some(2), "{args:?}");
        assert!(err(&ours).contains("\n  hint: "), "{args:?}: {}", err(&ours));
    }
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn nodeset_lists_match() {
    let Some(both) = Both::of("nodeset") else { return };
    let lists: &[&[&str]] = &[
        &["n[1-3]"],
        &["n1", "n2", "n9"],
        &["n[1-9]", "-x", "n[3,5-6]"],
        &["n[1-9]", "-x", "n[3-6]", "n5", "-i", "n[1-5]", "-X", "n[5,20-21]"],
        &["-x", "n1", "n[1-3]"],
        &["-X", "n5", "n[1-3]"],
        &["n[08-11]", "n7"],
        &["n[0-10/2]"],
        &["r[1-2]n[1-3]", "r3n1"],
        &["b2", "a1", "a10", "a9", "b1"],
        &["n1-ib", "n2-ib"],
        &["10.0.0.1", "10.0.0.2"],
        &["a.b.c1", "a.b.c2"],
        &["n[1-3]!n2"],
        &["n[1-3]&n[2-5]"],
        &["n[1-3]^n[2-5]"],
        &["n[1-9]!n[2-3]&n[1-5],n20"],
        &["@web"],
        &["@web,@db"],
        &["@web!@rack1"],
        &["@*!@web"],
        &["@files:db"],
        &["n*&@web"],
        &["@@"],
        &["n1", "-x", "n1"],
    ];
    for list in lists {
        for command in ["-f", "-e", "-c"] {
            let mut args = vec![command];
            args.extend_from_slice(list);
            both.alike("nodeset", &args, &[], "");
        }
    }
    for args in [
        &["-e", "-S", ",", "n[1-3]"][..],
        &["-eS", "\\n", "n[1-3]"],
        &["-e", "-O", "x-%s", "n[1-2]"],
        &["-f", "-O", "x-%s", "n[1-2]"],
        &["--split", "3", "-f", "n[1-10]"],
        &["--split=20", "-e", "n[1-3]"],
        &["-c", "--split", "3", "n[1-10]"],
        &["--contiguous", "-e", "n[1-3,5]"],
        &["--contiguous", "-f", "r[1,3]n[1-2,4-5]"],
        &["-c", "--contiguous", "n[1-3,5]"],
        &["-I", "1-2", "-f", "n[1-9]"],
        &["-I", "0-8/3", "-e", "n[1-9]"],
        &["-I", "20", "-f", "n[1-3]"],
        &["-fR", "1-5", "7"],
        &["-eR", "1-5/2"],
        &["-cR", "0-10/2"],
        &["-fR", "1-9", "-x", "3-4"],
        &["--autostep=3", "-f", "n1", "n3", "n5"],
        &["--autostep=50%", "-f", "n1", "n3", "n5", "n6", "n7"],
        &["--autostep=auto", "-f", "n1", "n3", "n5"],
        &["--axis=1", "-f", "dc1n2", "dc2n2", "dc1n1", "dc2n1"],
        &["--axis", "2", "-f", "dc1n2", "dc2n2", "dc1n1", "dc2n1"],
        &["--pick", "2", "-c", "n[1-9]"],
        &["--pick", "20", "-f", "n[1-3]"],
        &["-a", "-f"],
        &["-c", "-a", "-x", "@web"],
        &["-r", "n[1-3]", "x1"],
        &["-rG", "n[1-3]"],
        &["-l"],
        &["-ll"],
        &["-lll"],
        &["-lG"],
        &["-l", "n1"],
        &["-ll", "n1", "n5"],
        &["-lll", "n1", "n5"],
        &["-s", "files", "-f", "@web"],
        &["--fol", "n1", "n2"],
        &["-f", "--", "n1"],
        &["-qd", "-f", "n1"],
    ] {
        both.alike("nodeset", args, &[], "");
    }
    for (args, input) in [
        (&["-f"][..], "n3 n1\nn2 # two\n"),
        (&["-e"], "r[1-2]n[1-2]\n"),
        (&["-f", "-x", "n2"], "n[1-3]\n"),
        (&["-c", "-i", "n[2-9]"], "n[1-3]\n"),
        (&["-f", "n5"], "n[1-3]\n"),
        (&["-f", "n5", "-"], "n[1-3]\n\nn7\n"),
        (&["-f"], ""),
    ] {
        both.alike("cluset", args, &[], input);
    }
    for args in [
        &["n1"][..],
        &["-ef", "n1"],
        &["--zzz"],
        &["-f", "n[1-"],
        &["-f", "n[5-1]"],
        &["-s", "nope", "-f", "@a"],
    ] {
        assert!(!both.theirs("nodeset", args, &[], "").status.success(), "{args:?}");
        let ours = both.spelled("nodeset", args, &[], "");
        assert_eq!(ours.status.code(), Some(2), "{args:?}: {}", err(&ours));
    }
}

#[test]
fn random_lists_match_nodeset() {
    let Some(both) = Both::of("nodeset") else { return };
    // One call folds many lists, which saves processes.
    let mut seed = testkit::seed(20_261_122);
    let mut next = |n: u64| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % n
    };
    for _ in 0..5 {
        let mut names = Vec::new();
        for _ in 0..60 {
            let (a, b) = (next(12), next(30));
            names.push(match next(4) {
                0 => format!("n{b}"),
                1 => format!("n{b:03}"),
                2 => format!("r{a}n{b}"),
                _ => format!("web{a}-ib"),
            });
        }
        // nodeset loses the last byte of input without a final newline.
        let input = names.join("\n") + "\n";
        for args in [
            &["-f"][..],
            &["-c"],
            &["-f", "-x", "n[1-9],r[1-4]n[0-9]"],
            &["--autostep=4", "-f"],
        ] {
            let (theirs, ours) = (
                both.theirs("nodeset", args, &[], &input),
                both.spelled("nodeset", args, &[], &input),
            );
            // The order of names and the choice between equally short folds may differ, so the sets are compared.
            let back = |folded: &Output| {
                let output = both.spelled("nodeset", &["-e", "-S", "\\n"], &[], &out(folded));
                assert!(output.status.success(), "{}", err(&output));
                sorted(&output)
            };
            match args[0] {
                "-c" => assert_eq!(out(&ours), out(&theirs), "{input}"),
                _ => assert_eq!(back(&ours), back(&theirs), "{args:?} {input}"),
            }
            assert!(
                out(&ours).len() <= out(&theirs).len() + 40,
                "{}\n{}",
                out(&ours),
                out(&theirs)
            );
        }
    }
}

#[test]
fn pdcp_and_clush_copy_both_ways() {
    let both = Both::ours();
    let at = |path: &str| both.hosts.dir.path().join(path);
    std::fs::write(at("file"), "text\n").unwrap();
    std::fs::create_dir_all(at("tree/sub")).unwrap();
    std::fs::write(at("tree/sub/leaf"), "leaf\n").unwrap();
    let ok = |tool: &str, args: &[&str]| {
        let output = both.spelled(tool, args, &[], "");
        assert_eq!(output.status.code(), Some(0), "{tool} {args:?}: {}", err(&output));
    };
    let text = |path: &str| std::fs::read_to_string(at(path)).unwrap_or_else(|e| panic!("{path}: {e}"));
    for host in ["n1", "n2"] {
        both.hosts.home(host);
    }
    ok("pdcp", &["-w", "n[1-2]", "file", "copy"]);
    assert_eq!((text("n1/copy"), text("n2/copy")), ("text\n".into(), "text\n".into()));
    ok(
        "pdcp",
        &[
            "-rp",
            "-R",
            "ssh",
            "-e",
            "/usr/bin/pdcp",
            "-w",
            "n1",
            "tree",
            "file",
            ".",
        ],
    );
    assert_eq!(text("n1/tree/sub/leaf"), "leaf\n");
    ok("clush", &["-w", "n[1-2]", "--copy", "file", "--dest", "second"]);
    assert_eq!(text("n2/second"), "text\n");
    // Unlike pdcp, a failed copy sets the exit status.
    let output = both.spelled("pdcp", &["-w", "n1", "file", "nowhere/"], &[], "");
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    std::fs::create_dir(at("back")).unwrap();
    ok("rpdcp", &["-w", "n[1-2]", "copy", "back"]);
    assert_eq!(
        (text("back/copy.n1"), text("back/copy.n2")),
        ("text\n".into(), "text\n".into())
    );
    ok("clush", &["-w", "n[1-2]", "--rcopy", "second", "--dest", "back"]);
    assert_eq!(text("back/second.n2"), "text\n");
}

#[test]
fn missing_command_opens_a_prompt() {
    let both = Both::ours();
    for tool in ["pdsh", "clush"] {
        let output = both.spelled(tool, &["-w", "n[1-2]"], &[], "echo one $HOST\n");
        assert_eq!(
            sorted(&output),
            ["n1: one n1", "n2: one n2"],
            "{tool}: {}",
            err(&output)
        );
    }
}

#[test]
fn clubak_heads_names_and_failures_match() {
    let Some(both) = Both::of("clubak") else { return };
    for (args, text) in [
        (&["-b"][..], "shelf 7 left:a\n"),
        (&["-qb"], "n8:b\nn9:b\n"),
        (&["-r"], "n5:b\nn7:b\n"),
        (&["-qr"], "n5:b\nn7:b\n"),
    ] {
        let (theirs, ours) = (
            both.theirs("clubak", args, &[], text),
            both.spelled("clubak", args, &[], text),
        );
        assert_eq!(blocks(&ours), blocks(&theirs), "{args:?}");
        assert_eq!(ours.status.code(), theirs.status.code(), "{args:?}");
    }
    for args in [&["-N"][..], &["-Nb"], &["-NL"]] {
        both.alike("clubak", args, &[], "n8:b\nn9:c\nn10:b\n");
    }
    let nameless = ":only text\n";
    assert_eq!(both.theirs("clubak", &[], &[], nameless).status.code(), Some(1));
    assert_eq!(both.spelled("clubak", &[], &[], nameless).status.code(), Some(1));
}

#[test]
fn clush_lists_order_and_heads_match() {
    testkit::needs!("login shell");
    let Some(both) = Both::of("clush") else { return };
    for args in [
        &["-n", "-w", "n4", "-w", "n[4-6]!n[4-5]", "echo a"][..],
        &["-n", "-w", "x1,n2", "-w", "n[1-9]&n7", "-g", "db", "echo a"],
        &["-n", "-w", "n[1-3]^n2", "-w", "n2^n9", "echo a"],
        &["-nbN", "-w", "n[6-8]", "echo a"],
        &["-nNL", "-w", "n[6-8]", "echo $HOST"],
        &["-nqb", "-w", "n[6-8]", "echo a"],
        &["-n", "-R", "exec", "-w", "r12s1,r10s4,r01s2", "echo %n"],
        &["-n", "--outdir", "kept", "-w", "n[7-8]", "echo $HOST"],
        &["-nb", "--outdir", "kept", "-w", "n[7-8]", "echo a"],
    ] {
        both.alike("clush", args, &[], "");
    }
    let order = ["-nb", "-R", "exec", "-w", "r12s4,r10s1,a7", "echo %h"];
    assert_eq!(
        out(&both.spelled("clush", &order, &[], "")),
        out(&both.theirs("clush", &order, &[], ""))
    );
    // The home of host n6 lies in the working directory.
    for (args, warned) in [
        (&["-nw", "n6", "echo"][..], true),
        (&["-nqw", "n6", "echo"], false),
        (&["-nw", "n[6-7]", "echo"], false),
    ] {
        for output in [
            both.theirs("clush", args, &[], ""),
            both.spelled("clush", args, &[], ""),
        ] {
            assert_eq!(err(&output).contains("n6"), warned, "{args:?}: {}", err(&output));
        }
    }
}

#[test]
fn nodeset_order_and_formats_match() {
    let Some(both) = Both::of("nodeset") else { return };
    for args in [
        &["-f", "w3", "w02", "w0001", "w11"][..],
        &["-e", "w3", "w02", "w0001", "w11", "v-1", "v1x", "v2"],
        &["-e", "r[1-2]s[1-2],r[5-9]s[7-9]"],
        &["-I", "0-3", "-f", "r[1-2]s[1-2],r[5-9]s[7-9]"],
        &["--split=2", "-f", "r[1-2]s[1-2],r[5-9]s[7-9]"],
        &["-c", "-O", "<%s>", "w[3-7]"],
        &["-fR", "-O", "(%s)", "4-6", "9"],
        &["-eR", "-O", "(%s)", "4-6", "9"],
        &["--contiguous", "-c", "x1&x2"],
        &["--split=3", "-c", "x1&x2"],
        &["--axis=2", "-f", "w[3-5]"],
        &["--axis=2", "-f", "w[3-5],r[1-2]s[1-2]"],
        &["--axis=-2", "-f", "w[3-5]"],
        &["--autostep=2", "-f", "w[4,9]"],
        &["--autostep=1", "-f", "w[4,6,8,20]"],
        &["--autostep=0%", "-f", "w[4,6,8,20]"],
        &["--autostep=66.6%", "-f", "w[4,6,8,20]"],
        &["-f", "w[1-30000]s[1-20]"],
        &["-c", "w[1-30000]s[1-20]", "w[5-9]s[1-20]"],
    ] {
        let (theirs, ours) = (
            both.theirs("nodeset", args, &[], ""),
            both.spelled("nodeset", args, &[], ""),
        );
        assert_eq!(out(&ours), out(&theirs), "{args:?} {}", err(&ours));
        assert_eq!(ours.status.code(), theirs.status.code(), "{args:?}");
    }
    for args in [&["-f", "!w1"][..], &["-c", "!w[1-3],!w9"]] {
        assert!(!both.theirs("nodeset", args, &[], "").status.success());
        let ours = both.spelled("nodeset", args, &[], "");
        assert_eq!((ours.status.code(), out(&ours).as_str()), (Some(2), ""), "{args:?}");
    }
    let sources = |args: &[&str]| out(&both.spelled("nodeset", args, &[], ""));
    assert!(sources(&["--groupsources"]).starts_with("files (default)\ncfrun\n"));
    assert!(sources(&["-q", "--groupsources"]).starts_with("files\ncfrun\n"));
}

#[test]
fn pdsh_reads_included_lists_and_fails_with_k() {
    let both = Both::ours();
    let at = |path: &str| both.hosts.dir.path().join(path);
    std::fs::create_dir(at("lists")).unwrap();
    std::fs::write(at("lists/all"), "n5\n#include more\n#include what is new\n# n9\n").unwrap();
    std::fs::write(at("lists/more"), "n[6-7]\n").unwrap();
    let args = ["-w", "^lists/all", "echo a"];
    assert_eq!(
        sorted(&both.spelled("pdsh", &args, &[], "")),
        ["n5: a", "n6: a", "n7: a"]
    );
    if let Some(both) = Both::of("pdsh") {
        std::fs::write(both.hosts.dir.path().join("all"), "n5\n#include wcoll\n").unwrap();
        both.alike("pdsh", &["-w", "^all", "echo a"], &[], "");
    }
    std::fs::write(at("lists/more"), "#include gone\n").unwrap();
    let output = both.spelled("pdsh", &args, &[], "");
    assert_eq!(output.status.code(), Some(2));
    assert!(err(&output).contains("#include"), "{}", err(&output));
    for (command, status) in [("exit 7", 1), ("true", 0)] {
        let output = both.spelled("pdsh", &["-k", "-w", "n[3-4]", command], &[], "");
        assert_eq!(output.status.code(), Some(status), "{command}");
    }
}

#[test]
fn folded_names_of_groups_are_read() {
    let both = Both::ours();
    let conf = "[main]\ndefault: s\n[s]\nmap: echo \"$GROUP-b\"\nlist: echo 'row[3-4] top'\n";
    std::fs::write(both.hosts.dir.path().join("root/etc/dsau/groups.conf"), conf).unwrap();
    let folded = |list: &str| out(&both.spelled("nodeset", &["-f", list], &[], ""));
    assert_eq!(folded("@@"), "row[3-4],top\n");
    assert_eq!(folded("@*"), "row[3-4]-b,top-b\n");
}
