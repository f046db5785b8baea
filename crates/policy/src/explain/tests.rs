//! What is said about paths, classes and variables.

use super::*;
use crate::tests::{Table, host};
use crate::{Options, Phase, load};

fn read(policy: &str) -> Program {
    let mut world = Table::default();
    world.files.insert("p.cf".into(), policy.into());
    let options = Options {
        any_section: true,
        keep_text: true,
    };
    load("p.cf".into(), Phase::Main, &options, host(), &mut world).unwrap()
}

/// `line relation class(holds) turn: does [decides]`.
fn told(policy: &str, word: &str) -> Vec<String> {
    let explained = explain(&read(policy), word.into());
    let mention = |mention: &Mention| {
        let holds = if mention.holds { "+" } else { "-" };
        let turn = mention.turn.map_or("-".to_string(), |turn| turn.to_string());
        let line = mention.pos.line;
        let decides = mention.decides.join(",");
        format!(
            "{line} {} {}{holds} {turn}: {} [{decides}]",
            mention.relation,
            mention.class.text(),
            mention.does
        )
    };
    explained.mentions.iter().map(mention).collect()
}

#[test]
fn rules_for_a_file_are_listed_in_run_order() {
    let policy = "control:\n actionsequence = ( copy files )\nfiles:\n /etc/motd mode=600 action=fixall\n hpux::\n /etc/motd mode=400 action=fixall\n any::\n /etc recurse=inf mode=644 action=fixall\ncopy:\n /src/motd dest=/etc/motd mode=640\ntidy:\n /etc pattern=m* age=9\n";
    assert_eq!(
        told(policy, "/etc/motd"),
        [
            "10 touches any+ 1: copies it from /src/motd: mode=640 [existence,content]",
            "4 touches any+ 2: checks it: mode=600 action=fixall []",
            "6 touches hpux- 2: checks it: mode=400 action=fixall []",
            "8 touches any+ 2: checks it in the recursive scan of /etc: recurse=inf mode=644 action=fixall [mode]",
            "12 touches any+ -: removes it in the recursive scan of /etc: pattern=m* age=9 []",
        ]
    );

    let explained = explain(&read(policy), "/etc/motd".into());
    assert_eq!(
        explained.facts,
        ["mode: files at p.cf:8:2 takes precedence over files at p.cf:4:2"]
    );
    assert!(!explain(&read(policy), "/usr/x".into()).known);
}

#[test]
fn name_of_a_directory_excludes_nothing() {
    let policy = "control:\n actionsequence = ( copy )\ncopy:\n /m dest=\"/old, but good\" recurse=inf\n";
    let lines = told(policy, "/old, but good/x");
    assert!(lines[0].ends_with("[existence,content]"), "{lines:?}");
}

#[test]
fn lists_and_recursion_reach_the_path() {
    let policy = "control:\n actionsequence = ( files copy links tidy )\n dirs = ( \"a:b\" )\nfiles:\n /srv/$(dirs) recurse=1 mode=644 exclude=*.bak\ncopy:\n /m/$(dirs) dest=/d/$(dirs) recurse=inf ignore=CVS server=mars\nlinks:\n /bin/x -> /opt/x\n /usr/local +> /opt/all\ntidy:\n /t* pattern=core age=1\n";
    let lines = |word: &str| -> Vec<String> {
        told(policy, word)
            .iter()
            .map(|line| line.split(": ").nth(1).unwrap().to_string())
            .collect()
    };
    assert_eq!(
        lines("/srv/b/f"),
        ["checks it in the recursive scan of /srv/b:"].map(|s| s.trim_end_matches(':').to_string())
    );
    assert_eq!(
        lines("/srv/b/f.bak"),
        ["checks it in the recursive scan of /srv/b, but exclude=*.bak excludes it"]
    );
    assert!(lines("/srv/b/f/g").is_empty() && lines("/srv/c").is_empty());
    assert_eq!(
        lines("/d/b/x/y"),
        ["copies it from mars:/m/b in the recursive scan of /d/b"]
    );
    assert_eq!(
        lines("/d/b/CVS/y"),
        ["copies it from mars:/m/b in the recursive scan of /d/b, but ignore=CVS skips it"]
    );
    assert_eq!(lines("/bin/x"), ["makes it a link to /opt/x"]);
    assert_eq!(lines("/opt/x"), ["makes /bin/x a link to it"]);
    assert_eq!(
        lines("/usr/local/f"),
        ["makes it a link to the same name in /opt/all, if that exists"]
    );
    assert_eq!(lines("/tmp/core"), ["removes it in the recursive scan of /t*"]);
    assert!(lines("/tmp/x/core").is_empty());
}

#[test]
fn class_shows_definers_and_guarded_rules() {
    let policy = "control:\n actionsequence = ( files copy )\ngroups:\n web = ( orc )\nfiles:\n web::\n /x mode=600 define=fixed\ncopy:\n fixed.!web::\n /a dest=/b\n";
    assert_eq!(
        told(policy, "web"),
        [
            "4 defines any+ -: web = ( orc ) []",
            "7 asks web+ 1: guards /x []",
            "10 asks fixed.!web- 2: guards /a []",
        ]
    );

    let program = read(policy);
    assert_eq!(explain(&program, "web".into()).facts, ["class web is set now"]);
    assert_eq!(
        explain(&program, "fixed".into()).facts,
        ["class fixed is not set now: it can be set while the rules run"]
    );
    assert_eq!(
        explain(&program, "linux".into()).facts,
        ["class linux is set now: it is a machine or time class, or is given with -D"]
    );
    assert_eq!(explain(&program, "web.!fixed".into()).facts[0], "web.!fixed holds now");
    let unknown = explain(&program, "nothing".into());
    assert!(!unknown.known);
    assert_eq!(unknown.facts, ["class nothing is not set now: no statement sets it"]);
}

#[test]
fn variable_shows_value_and_uses() {
    let policy = "control:\n actionsequence = ( files )\n dirs = ( \"a:b\" )\n hpux:: dirs = ( c )\nfiles:\n /$(dirs) mode=600\n";
    for word in ["$(dirs)", "${dirs}", "dirs"] {
        let explained = explain(&read(policy), word.into());
        assert_eq!(explained.about, About::Variable, "{word}");
        assert_eq!(explained.facts, ["$(dirs) is 'a:b' now", "as a list it has 2 elements"]);
        assert_eq!(
            told(policy, word),
            [
                "3 sets any+ -: dirs = ( \"a:b\" ) []",
                "4 sets hpux- -: dirs = ( c ) []",
                "6 uses any+ 1: /$(dirs) []",
            ]
        );
    }
    assert!(!explain(&read(policy), "$(nobody)".into()).known);
}

#[test]
fn wildcards_do_not_cross_slashes() {
    for (pattern, name, fits) in [
        ("/t*", "/tmp", true),
        ("/t*", "/tmp/x", false),
        ("*.c", "a.c", true),
        ("a*b*c", "aXbYbc", true),
        ("a?c", "abc", true),
        ("a?c", "a/c", false),
        ("*", "", true),
        ("", "x", false),
    ] {
        assert_eq!(
            crate::footprint::matches_by_name(pattern.as_bytes(), name.as_bytes()),
            fits,
            "{pattern} {name}"
        );
    }
}
