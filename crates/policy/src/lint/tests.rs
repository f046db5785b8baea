//! Each check: what it finds, and what it leaves alone.

use super::*;
use crate::tests::{Table, host};
use crate::{CHECKS, Options, Phase, load};

fn judge(policy: &str, phase: Phase) -> Vec<Finding> {
    judge_with_hosts(policy, phase, &[])
}

fn judge_with_hosts(policy: &str, phase: Phase, hosts: &[String]) -> Vec<Finding> {
    let mut world = Table::default();
    world.files.insert("p.cf".into(), policy.into());
    let options = Options {
        any_section: true,
        keep_text: true,
    };
    lint(
        &load("p.cf".into(), phase, &options, host(), &mut world).unwrap(),
        hosts,
    )
}

/// `line:col check`, with `?` behind notes.
fn found(policy: &str) -> Vec<String> {
    let short = |finding: &Finding| {
        let pos = &finding.what.pos;
        let severity = if finding.severity == Severity::Note { "?" } else { "" };
        format!("{}:{} {}{severity}", pos.line, pos.col, finding.check)
    };
    judge(policy, Phase::Main).iter().map(short).collect()
}

/// The same for rules below a sequence that gives every action its turn.
fn in_sequence(rules: &str) -> Vec<String> {
    let all = "copy files directories links editfiles shellcommands tidy disable processes";
    found(&format!("control: actionsequence = ( {all} )\n{rules}"))
}

const NOTHING: [&str; 0] = [];

#[test]
fn impossible_predicate_is_found() {
    for (class, hint) in [
        ("linux.!linux", "it contradicts itself"),
        (
            "linux.hpux",
            "'linux' and 'hpux' are never both true: the system has only one value at a time; use '|' for 'or'",
        ),
        (
            "Hr24",
            "invalid time class 'Hr24': Hr00 to Hr23, or quarter hours Hr00_Q1 to Hr23_Q4",
        ),
        ("linux..orc", "an empty term is false; 'a.b' means 'a and b'"),
    ] {
        let policy =
            format!("control: actionsequence = ( files )\nfiles:\n  {class}::\n  /x mode=600 action=warnall\n");
        let findings = judge(&policy, Phase::Main);
        assert_eq!(findings.len(), 1, "{class}: {findings:?}");
        assert_eq!(findings[0].check, "never-runs");
        assert_eq!((findings[0].what.pos.line, findings[0].what.pos.col), (3, 3));
        assert_eq!(findings[0].what.hint.as_deref(), Some(hint));
        assert!(findings[0].what.excerpt.is_some());
    }

    assert_eq!(
        in_sequence("files:\n linux|hpux::\n /x mode=600 action=warnall\n !linux::\n /y mode=600 action=warnall\n"),
        NOTHING
    );
}

#[test]
fn undefined_class_is_found_with_a_hint() {
    let findings = judge(
        "control: actionsequence = ( files )\ngroups: webservers = ( orc )\nfiles:\n Mondy|webserver::\n /x mode=600 action=warnall\n webservers.needs_it::\n /y mode=600 action=warnall\n mars::\n /z mode=600 action=warnall\n",
        Phase::Main,
    );
    let said: Vec<(String, Option<&str>, Severity)> = findings
        .iter()
        .map(|f| (f.what.to_string(), f.what.hint.as_deref(), f.severity))
        .collect();
    assert_eq!(
        said,
        [
            (
                "p.cf:4:2: undefined class 'Mondy'".to_string(),
                Some("did you mean 'Monday'?"),
                Severity::Warning
            ),
            (
                "p.cf:4:2: undefined class 'webserver'".to_string(),
                Some("did you mean 'webservers'?"),
                Severity::Warning
            ),
            (
                "p.cf:6:2: undefined class 'needs_it'".to_string(),
                None,
                Severity::Warning
            ),
            (
                "p.cf:8:2: undefined class 'mars'; a host or a domain may have that name".to_string(),
                None,
                Severity::Note
            ),
        ]
    );
}

#[test]
fn every_way_to_define_a_class_counts() {
    let policy = "control:\n actionsequence = ( files.entry_x copy editfiles shellcommands )\n AddInstallable = ( later_x )\n AddClasses = ( added_x )\n auto_x:: autodefine = ( /etc/sys* )\n any::\n\
         groups:\n group_x = ( orc )\nstrategies:\n { s\n  drawn_x: \"1\"\n }\n\
         files:\n /a mode=600 define=one_x elsedefine=two_x:three_x\ncopy:\n /b dest=/c failover=four_x server=s\n\
         editfiles:\n { /d\n  DefineClasses \"five_x,six_x\"\n }\nalerts:\n group_x::\n SetState(seven_x,10,Preserve)\n\
         shellcommands:\n entry_x|later_x|added_x|auto_x|group_x|drawn_x|one_x|two_x|three_x|four_x|five_x|six_x|seven_x::\n \"/x\"\n \
         debian_12|ipv4_10_1|Hr03|Yr2030|www_example_org|web1|net_iface_eth0|RootProcs_high_dev1::\n \"/y\"\n";
    let found = found(policy);
    assert_eq!(found, ["27:2 unknown-class?"], "web1 may be a host");
}

#[test]
fn modules_silence_undefined_class() {
    let policy = "control: actionsequence = ( module:x files )\nfiles:\n what_ever::\n /x mode=600 action=warnall\n";
    assert_eq!(found(policy), NOTHING);
    let policy = "control: actionsequence = ( files )\nfiles:\n FAI::\n /x mode=600 action=warnall\n SERVER::\n /y mode=600 action=warnall\n";
    assert_eq!(found(policy), ["3:2 unknown-class?"]);
    let part = "files:\n what_ever::\n $(dir)/x mode=600 action=warnall\n";
    assert_eq!(found(part), NOTHING, "a part of a policy");
}

#[test]
fn class_defined_after_its_use_is_found() {
    assert_eq!(
        found(
            "control:\n actionsequence = ( copy )\n new_x::\n  late = ( yes )\ngroups:\n a = ( b )\n b = ( orc )\ncopy:\n /a dest=/b define=new_x\n a::\n  $(late) dest=/d\n"
        ),
        ["4:3 class-too-late", "6:8 class-too-late"]
    );
    // What is bound to its predicate is judged when it is used.
    assert_eq!(
        found(
            "control:\n actionsequence = ( copy )\n new_x:: actionsequence = ( tidy )\ncopy:\n /a dest=/b define=new_x\n"
        ),
        NOTHING
    );
}

#[test]
fn group_members_count_as_hosts() {
    let rest = "\nfiles:\n web|db::\n /x mode=600 action=warnall\n";
    let policy = |groups: &str| format!("control: actionsequence = ( files )\nclasses:\n{groups}{rest}");
    let hosts = " web = ( alpha Beta gamma_example_org delta.example.org -omega )\n db = ( web.!alpha )";
    assert_eq!(found(&policy(hosts)), NOTHING);
    assert_eq!(
        found(&policy(" web = ( alpha Modnay )\n db = ( Mondax wbe.linux )")),
        ["4:9 unknown-class", "4:16 unknown-class?"],
        "a near miss of a known class, and a part of an expression"
    );
}

#[test]
fn a_class_nobody_asks_for_is_a_note() {
    let policy = "control: actionsequence = ( copy )\ngroups: idle = ( orc )\ncopy:\n /a dest=/b define=done_x\n";
    assert_eq!(found(policy), ["2:9 unused-class?", "4:13 unused-class?"]);
    assert_eq!(found(&format!("{policy}alerts:\n idle.done_x::\n \"x\"\n")), NOTHING);
    assert_eq!(
        found(&format!("{policy}shellcommands:\n")),
        ["2:9 unused-class?", "4:13 unused-class?"]
    );
    assert_eq!(found(&format!("{policy}# $(allclasses)\n")), NOTHING);
}

#[test]
fn rule_missing_from_actionsequence_is_found() {
    let policy = "control: actionsequence = ( copy.x rename )\ntidy:\n /a pattern=* age=1\n /b pattern=* age=1\ncopy:\n /a dest=/b\ndisable:\n /c\n";
    assert_eq!(found(policy), ["3:2 no-turn"]);
    assert_eq!(
        judge(policy, Phase::Main)[0].what.message,
        "these 2 rules in tidy will never run: tidy is not in the action sequence"
    );
}

#[test]
fn unset_variable_is_found() {
    assert_eq!(
        found(
            "control:\n actionsequence = ( copy )\n base = ( /srv )\n hpux:: other = ( /srv )\n any::\ncopy:\n $(bse)/a dest=$(base)/a\n $(other)/b dest=/b server=$(nobody)\n"
        ),
        ["7:2 unset-variable", "8:21 unset-variable"],
    );
    for fine in [
        "shellcommands:\n \"/bin/echo ${HOME_DIR} $(uname -r) $(hostname) ${x:-1} ${#a}\"\n",
        "shellcommands:\n \"/bin/sh -c 'for i in a b; do echo ${i}; done; y=1; echo $(y)'\"\n",
        "editfiles:\n { /a\n  AppendIfNoSuchLine \"PATH=${PATH_OF}:$(prefix)/bin\"\n }\n",
        "copy:\n /a dest=/b/$(this)$(spc)$(class)$(value_users)$(ipv4[eth0])\n",
        "classes: x = ( IsDefined(maybe) )\ncopy:\n x::\n $(maybe) dest=/b\n",
    ] {
        assert_eq!(in_sequence(fine), NOTHING, "{fine}");
    }

    for wrong in [
        "shellcommands:\n \"/bin/echo $(nothing)\"\n",
        "shellcommands:\n \"/bin/echo ${nothing}\"\n",
        "editfiles:\n { /a\n  InsertFile \"$(dir)/x\"\n }\n",
        "files:\n /a owner=$(arr[$(nothing)])\n",
    ] {
        assert!(
            in_sequence(wrong).iter().any(|line| line.ends_with("unset-variable")),
            "{wrong}"
        );
    }
}

#[test]
fn variable_set_after_function_call_is_found() {
    let policy = "control:\n actionsequence = ( files )\n a = ( ExecResult(/bin/echo ${b}) )\n b = ( x )\n c = ( ExecResult(/bin/echo ${b}) )\nfiles:\n /$(a)$(c) mode=600 action=warnall\n";
    assert_eq!(found(policy), ["3:8 variable-too-late"]);
}

#[test]
fn unused_variable_is_a_note() {
    let policy = "control:\n actionsequence = ( files )\n used = ( x )\n idle = ( y )\n arr = ( A(k,v) )\nfiles:\n /$(used)/$(arr[k]) mode=600 action=warnall\n";
    assert_eq!(found(policy), ["4:2 unused-variable?"]);
}

#[test]
fn contradicting_promises_are_found() {
    for (rules, wanted) in [
        (
            "files:\n /x mode=644 action=fixall\n linux::\n /x mode=600 action=fixall\n",
            "5:5 contradiction",
        ),
        (
            "files:\n /x owner=root action=fixall\n /x owner=bin action=fixall\n",
            "4:5 contradiction",
        ),
        ("copy:\n /a dest=/x\n /b dest=/x\n", "4:2 contradiction"),
        ("links:\n /x -> /a\n /x -> /b\n", "4:2 contradiction"),
        (
            "copy:\n /a dest=/x mode=600\ndirectories:\n /x mode=755\n",
            "5:5 contradiction",
        ),
        (
            "copy:\n /a dest=/x type=checksum\neditfiles:\n { /x\n AutoCreate\n }\n",
            "5:4 edited-copy",
        ),
        ("copy:\n /a dest=/x\ndisable:\n /x\n", "5:2 made-and-removed"),
    ] {
        assert_eq!(in_sequence(rules), [wanted], "{rules}");
    }

    for fine in [
        "files:\n linux::\n /x mode=644 action=warnall\n !linux::\n /x mode=600 action=warnall\n",
        "files:\n /x mode=755 action=warnall\n /x mode=644 recurse=inf action=warnall\n",
        "files:\n /x mode=644 recurse=inf include=*.c action=warnall\n /x mode=755 recurse=inf include=*.sh action=warnall\n",
        "files:\n /x mode=u=rwx action=warnall\n /x mode=600 action=warnall\n",
        "copy:\n /a dest=/x recurse=inf\n /b dest=/x recurse=inf\n",
        "copy:\n /a dest=/x\neditfiles:\n { /x\n AutoCreate\n }\n",
        "disable:\n /x rotate=3\ncopy:\n /a dest=/x\n",
        "links:\n /x -> /a\ndisable:\n /x type=file\n",
    ] {
        assert_eq!(in_sequence(fine), NOTHING, "{fine}");
    }

    // Two classes of which nobody knows whether they hold together: a note.
    assert_eq!(
        in_sequence(
            "groups: web = ( orc )\n db = ( orc )\nfiles:\n web::\n /x mode=644 action=warnall\n db::\n /x mode=600 action=warnall\n"
        ),
        ["8:5 contradiction?"]
    );
}

#[test]
fn shadowed_and_open_admits_are_found() {
    let policy = "admit:\n /srv *.example.org\n /srv/sub 10.1.1.1\n /a web.example.org\n /b *\n /etc *\n /var/x/ppkeys any\ndeny:\n /a *\n /c *\n";
    assert_eq!(
        found(policy),
        [
            "3:2 shadowed-admit",
            "4:2 denied-admit",
            "6:2 open-admit",
            "7:2 open-admit"
        ]
    );
    let fine = "admit:\n /srv/sub *\n /srv *.example.org\n linux::\n /x a.b\n hpux::\n /x c.d\n any::\n /srvx *\ndeny:\n /srv bad.example.org\n";
    assert_eq!(found(fine), NOTHING);
}

#[test]
fn world_writable_and_destructive_rules_are_found() {
    for (rules, wanted) in [
        ("files:\n /x mode=666 action=warnall\n", "3:5 world-writable"),
        ("directories:\n /x mode=777\n", "3:5 world-writable"),
        ("copy:\n /a dest=/x mode=a+rw\n", "3:13 world-writable"),
        ("shellcommands:\n \"/tmp/run me\"\n", "3:2 command-in-tmp"),
        ("processes:\n \"x\" restart \"/var/tmp/x\"\n", "3:2 command-in-tmp"),
        ("tidy:\n /etc pattern=* age=0 recurse=inf\n", "3:2 clears-system"),
        (
            "files:\n /etc mode=600 recurse=inf action=fixall\n",
            "3:7 recursive-mode",
        ),
        ("copy:\n /a dest=/usr/lib recurse=inf purge=true\n", "3:5 clears-system"),
    ] {
        assert_eq!(in_sequence(rules), [wanted], "{rules}");
    }

    for fine in [
        "directories:\n /x mode=1777\n",
        "files:\n /dev/null mode=666 action=warnall\n /x mode=o-w action=warnall\n /y mode=775 action=warnall\n /z mode=a+rwxt action=warnall\n",
        "files:\n /etc mode=o-w recurse=inf action=fixall\n /usr mode=755 recurse=inf action=warnall\n /etc mode=755 action=fixall\n",
        "shellcommands:\n \"/bin/ls /tmp\"\n \"/tmpx/y\"\n",
        "tidy:\n /tmp pattern=* age=0 recurse=inf\n /etc pattern=*.bak age=0 recurse=inf\n /etc pattern=* age=30 recurse=inf\n",
        "copy:\n /a dest=/usr/lib/mine recurse=inf purge=true\n",
    ] {
        assert_eq!(in_sequence(fine), NOTHING, "{fine}");
    }
}

#[test]
fn text_of_a_rule_does_not_hide_its_unused_class() {
    for text in ["hello", "action sequence"] {
        let rule = format!("shellcommands:\n \"/bin/echo {text}\"\n  define=done\n");
        assert_eq!(in_sequence(&rule), ["4:3 unused-class?"], "{text}");
    }
}

#[test]
fn names_of_managed_hosts_are_classes() {
    let hosts = ["web-1.example.org", "frontend.example.org"].map(String::from);
    let messages = |class: &str| -> Vec<String> {
        let policy = format!("control: actionsequence = ( files )\nfiles:\n {class}::\n /x mode=600 action=warnall\n");
        judge_with_hosts(&policy, Phase::Main, &hosts)
            .into_iter()
            .map(|finding| format!("{:?} {}", finding.severity, finding.what.hint.unwrap_or_default()))
            .collect()
    };
    for class in ["web_1", "web_1_example_org", "example_org", "!web_1"] {
        assert_eq!(messages(class), NOTHING, "{class}");
    }
    for (class, meant) in [("wbe_1_example_org", "web_1_example_org"), ("fronted", "frontend")] {
        assert_eq!(messages(class), [format!("Warning did you mean '{meant}'?")]);
    }

    let group = |member: &str| {
        let policy = format!("groups: shops = ( {member} )\nfiles:\n shops::\n /x mode=600 action=warnall\n");
        judge_with_hosts(&policy, Phase::Main, &hosts)
            .into_iter()
            .next()
            .and_then(|finding| finding.what.hint)
    };
    assert_eq!(group("fronted").as_deref(), Some("did you mean 'frontend'?"));

    for fine in [
        "frontend",
        "web-1.example.org",
        "web-2",
        "linux",
        "@netgroup",
        "elsewhere",
    ] {
        assert_eq!(group(fine), None, "{fine}");
    }
}

#[test]
fn every_check_has_a_test() {
    let golden_files = include_str!("golden_files/tests.rs");
    let of_sites = concat!(
        include_str!("../../../../tests/cli/cfrole/library.rs"),
        include_str!("../../../../tests/cli/site_check/findings.rs"),
        include_str!("../../../../tests/cli/site_check/roles.rs"),
        include_str!("../../../../tests/cli/revisions/built_releases.rs"),
        include_str!("../../../../tests/cli/revisions/habits.rs"),
        include_str!("../../../../tests/cli/revisions/unusable.rs"),
        include_str!("../../../../tests/lab/master_daily.rs")
    );
    let text = format!("{}{golden_files}{of_sites}", include_str!("tests.rs"));
    for (at, (name, what)) in CHECKS.iter().enumerate() {
        assert!(text.contains(name), "{name}");
        assert!(!what.ends_with('.') && CHECKS[..at].iter().all(|(other, _)| other != name));
    }
}

/// The hint of the first finding about a value.
fn hint_for_value(policy: &str) -> Option<String> {
    judge(policy, Phase::Main)
        .into_iter()
        .find(|finding| finding.check == "unknown-value")?
        .what
        .hint
}

#[test]
fn negated_function_may_hold() {
    let policy = "control: actionsequence = ( shellcommands )\ngroups:\n g = ( linux.!FileExists(/etc/motd) )\nshellcommands:\n g:: \"/bin/x\"\n";
    assert_eq!(judge(policy, Phase::Main).len(), 0);
}

#[test]
fn rule_that_chooses_nothing_is_found() {
    let found = |rules: &str| {
        let policy = format!("control: actionsequence = ( tidy disable )\n{rules}\n");
        judge(&policy, Phase::Main)
            .into_iter()
            .filter(|finding| finding.check == "chooses-nothing")
            .count()
    };
    assert_eq!(found("tidy:\n /srv age=3"), 1);
    assert_eq!(found("disable:\n /srv/*.core"), 1);
    assert_eq!(
        found("tidy:\n /srv/a include=* age=3\n /srv/b pattern=* age=3\ndisable:\n /srv/core"),
        0
    );
}

#[test]
fn value_that_an_attribute_does_not_have_is_found() {
    let hint = |rules: &str| {
        let filters = "filters:\n { big\n FromSize: \"1\"\n Result: \"Size\"\n }\n";
        let sequence = "control: actionsequence = ( processes tidy copy links )\n";
        hint_for_value(&format!("{sequence}{filters}{rules}\n"))
    };
    for (rules, meant) in [
        ("processes:\n \"x\" signal=hub", "did you mean 'hup'?"),
        ("processes:\n \"x\" signal=99", "kill -l lists them"),
        (
            "processes:\n \"*x\" signal=hup",
            "escape special characters with a backslash",
        ),
        ("tidy:\n /x pattern=*.o age=3 filter=bigg", "did you mean 'big'?"),
        ("tidy:\n /x pattern=*.o age=3 rmdirs=subs", "did you mean 'sub'?"),
        ("copy:\n /x dest=/y backup=timestmap", "did you mean 'timestamp'?"),
        ("links:\n /x -> /y nofile=remove", "one of force, kill"),
    ] {
        assert_eq!(hint(rules).as_deref(), Some(meant), "{rules}");
    }

    for fine in [
        "processes:\n \"x\" signal=SIGTERM filter=big\n \"y\" signal=none\n \"z\" signal=$(later)",
        "copy:\n /x dest=/y backup=FALSE timestamps=preserve",
    ] {
        assert_eq!(hint(fine), None, "{fine}");
    }
}

#[test]
fn times_of_the_schedule_are_classes() {
    let found = |times: &str| {
        found(&format!(
            "control: actionsequence = ( files )\n schedule = ( {times} )\n"
        ))
    };
    assert_eq!(found("Min00_05 Hr08.Min30_35 Sunday"), NOTHING);
    assert_eq!(found("Min00_05 Hr24"), ["2:24 never-runs"]);
    assert_eq!(found("Sundy"), ["2:15 unknown-class"]);
}

#[test]
fn value_that_a_setting_does_not_have_is_found() {
    let hint = |setting: &str| hint_for_value(&format!("control: actionsequence = ( files )\n {setting}\n"));
    for (setting, meant) in [
        ("DryRun = ( ture )", "did you mean 'true'?"),
        ("IfElapsed = ( 1h )", "a whole number, without a unit"),
        ("Umask = ( 99 )", "an octal number, such as 077"),
        ("DefaultCopyType = ( cheksum )", "did you mean 'checksum'?"),
    ] {
        assert_eq!(hint(setting).as_deref(), Some(meant), "{setting}");
    }

    for fine in [
        "Inform = ( \"On\" )",
        "SplayTime = ( 10 )",
        "umask = ( 077 )",
        "Verbose = ( $(later) )",
    ] {
        assert_eq!(hint(fine), None, "{fine}");
    }
}

#[test]
fn unfilled_token_is_found() {
    assert_eq!(
        in_sequence("copy:\n /a dest=/b server=<%POLICYHOST_NAME%>\nshellcommands:\n \"/bin/echo <%A_1%>\"\n"),
        ["3:13 unfilled-token", "5:2 unfilled-token"]
    );
    let fine =
        "editfiles:\n { /x\n AppendIfNoSuchLine \"<%NAME%>\"\n }\nshellcommands:\n \"/bin/echo '<%= name %>' <%\"\n";
    assert_eq!(in_sequence(fine), NOTHING);
}

#[test]
fn group_with_the_name_of_a_host_is_found() {
    let checks = |members: &str| -> Vec<&str> {
        let policy = format!(
            "control: actionsequence = ( files )\nclasses: db = ( {members} )\nfiles: db:: /x mode=600 action=warnall\n"
        );
        let hosts = ["db.example.org", "sql1.example.org"].map(String::from);
        judge_with_hosts(&policy, Phase::Main, &hosts)
            .iter()
            .map(|finding| finding.check)
            .collect()
    };
    assert_eq!(checks("sql1"), ["group-is-host"]);
    assert_eq!(checks("sql1 db"), NOTHING);
}

#[test]
fn url_that_becomes_a_list_is_found() {
    let found = |value: &str| {
        in_sequence(&format!(
            "control: url = ( \"{value}\" )\nshellcommands: \"/bin/echo $(url)\"\n"
        ))
    };
    assert_eq!(found("http://example.org/x"), ["3:16 split-url"]);
    assert_eq!(found("http\\://example.org/x"), NOTHING);
    assert_eq!(found("/bin:/sbin"), NOTHING);
}

#[test]
fn rule_that_neither_repairs_nor_tests_is_found() {
    for (rule, action) in [
        ("files: /x mode=600", Some("action=fixall")),
        (
            "files: /x o=root recurse=inf links=tidy inform=true",
            Some("action=fixall"),
        ),
        ("files: /x", Some("action=create")),
        ("packages: nginx", Some("action=install")),
        (
            "control: DefaultPkgMgr = ( dpkg ) packages: nginx cmp=ge version=1",
            Some("action=install"),
        ),
        ("processes: \"nginx\"", Some("action=warn")),
        ("files: /x mode=600 act=warnall", None),
        ("files: /x mode=600 checksum=md5", None),
        ("files: /x recurse=inf links=tidy", None),
        ("packages: nginx define=has_nginx", None),
        ("packages: nginx elsedefine=lacks_nginx", None),
        ("packages: nginx hold=true", None),
        (
            "processes: SetOptionString \"ax\" \"a\" restart \"/bin/a\" \"b\" signal=hup \"c\" matches=1",
            None,
        ),
        ("directories: /x mode=700", None),
    ] {
        let findings = judge(rule, Phase::Main);
        match (findings.iter().find(|one| one.check == "missing-action"), action) {
            (Some(finding), Some(action)) => assert!(finding.hint().contains(action), "{rule}"),
            (None, None) => {}
            other => panic!("{rule}: {other:?}"),
        }
    }
}
