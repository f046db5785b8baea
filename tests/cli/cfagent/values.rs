//! Values in the rules and templates of an agent, `unless=`, and the modes of `files:` at a copy.

use std::fs;
use std::os::unix::fs::MetadataExt;

use support::agent::{Client, Ran};

pub(super) fn values(client: &Client, name: &str, text: &str) {
    let path = client.work().join("values").join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn client(all: &str, rules: &str) -> Client {
    let client = Client::new();
    values(&client, "all.toml", all);
    let control = "control: actionsequence = ( directories copy editfiles files shellcommands )";
    client.policy("cfagent.conf", &format!("{control}\n{rules}\n"));
    client
}

#[track_caller]
pub(super) fn run(client: &Client, status: i32) -> String {
    let Ran { status: got, out, err } = client.run(&["-K", "-I", "--exit-status"]);
    assert_eq!(got, status, "{out}\n{err}");
    out + &err
}

pub(super) fn names(client: &Client, dir: &str) -> Vec<String> {
    let entries = fs::read_dir(client.w().join(dir)).unwrap();
    let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn more_specific_class_wins() {
    let client = client(
        "t = { a = 1, b = 1, c = 1 }\nlist = [1, 2]\nversion = 1.10",
        "classes: any:: web = ( any )\ncopy: any:: W/t.cftemplate dest=W/out",
    );
    values(&client, "linux.toml", "t = { b = 2, c = 2 }");
    values(&client, "web.toml", "\u{feff}t.c = 3\r\nlist = [3]\r\n");
    values(&client, "other.toml", "t.a = 4");
    client.file("t.cftemplate", "{{json t}} {{join list}} {{version}}", 0o644);
    run(&client, 0);
    assert_eq!(client.read("out"), r#"{"a":1,"b":2,"c":3} 3 1.10"#);
}

#[test]
fn value_stays_one_argument() {
    let texts = [
        "", "a b", "it's", "\"", "$(host)", "${HOME}", "`id`", "a:b", "; false", "*", "\\", "a\nb", "#", "é",
    ];
    for text in texts {
        let client = client(
            &format!("v = {}", serde_json::json!(text)),
            r#"shellcommands: any:: "W/log $(v)"
                                    "W/log '$(v)'"
                                    'W/log "$(v)"'"#,
        );
        client.file("log", "#!/bin/sh\nprintf '%s<%s>' $# \"$1\" >>\"${0%/*}/out\"\n", 0o755);
        run(&client, 0);
        assert_eq!(client.read("out"), format!("1<{text}>").repeat(3));
    }
}

#[test]
fn value_cannot_leave_its_directory() {
    for text in ["..", "../x", "a/../../x", "*", "", "a\nb"] {
        let all = format!("v = [{}]", serde_json::json!(text));
        let client = client(&all, "directories: any:: W/top/$(v)/made");
        assert!(run(&client, 1).contains("cannot be used"), "{text}");
        assert_eq!(client.snapshot(), [""; 0], "{text}");
    }
}

#[test]
fn list_repeats_a_line() {
    let rule = r#"editfiles: any:: { W/out AutoCreate AppendIfNoSuchLine "$(admins.name) $(admins.shell)" }"#;
    let client = client(
        r#"admins = [{ name = "ann", shell = "a:b" }, { name = "bob", shell = "$(host)" }]"#,
        rule,
    );
    run(&client, 0);
    assert_eq!(client.read("out"), "ann a:b\nbob $(host)\n");
}

#[test]
fn file_goes_with_its_element() {
    let client = client(
        "[v.a]\nn = 1\n[v.b]\nn = 2\n[v.c]\nn = 3",
        "copy: any:: W/t.cftemplate dest=W/out/$(v).conf",
    );
    client.file("t.cftemplate", "{{v}} {{v.n}}", 0o644);
    client.file("out/own.conf", "", 0o644);
    run(&client, 0);
    assert_eq!(client.read("out/b.conf"), "b 2");
    client.file("out/c.conf", "edited", 0o644);
    values(&client, "all.toml", "[v.a]\nn = 1");
    client.run(&["-K"]);
    assert_eq!(names(&client, "out"), ["a.conf", "c.conf", "own.conf"]);
    values(&client, "all.toml", "v = {}");
    client.run(&["-K"]);
    assert_eq!(names(&client, "out"), ["c.conf", "own.conf"]);
}

#[test]
fn two_elements_cannot_share_a_file() {
    let rule = "copy: any:: W/t.cftemplate dest=W/out/$(v.name).conf";
    let client = client("[v.a]\nname = 'x'\n[v.b]\nname = 'x'", rule);
    client.file("t.cftemplate", "{{v}}", 0o644);
    assert!(run(&client, 1).contains("two elements"));
    assert!(!client.w().join("out/x.conf").exists());
}

#[test]
fn secret_is_used_and_not_shown() {
    let client = client(
        "",
        r#"copy: any:: W/t.cftemplate dest=W/out
           shellcommands: any:: "/bin/echo $(password) | /usr/bin/tee W/seen""#,
    );
    values(&client, "all/password", "hunter2\n");
    client.file("t.cftemplate", "{{password}}", 0o644);
    let preview = client.run(&["-n", "--diff", "-v", "--json"]);
    let said = run(&client, 0) + &preview.out + &preview.err;
    assert!(!said.contains("hunter2") && said.contains("(secret)"), "{said}");
    assert_eq!([client.read("out"), client.read("seen")], ["hunter2", "hunter2\n"]);
    assert_eq!(fs::metadata(client.w().join("out")).unwrap().mode() & 0o777, 0o600);
}

#[test]
fn secret_is_hidden_whole_beside_a_file_that_has_it() {
    let client = client(
        "",
        r#"copy: any:: W/t.cftemplate dest=W/out
           shellcommands: any:: "/bin/echo $(password)""#,
    );
    values(&client, "all/password", "Xk29fjq8Lm@Tr4il\n");
    client.file("t.cftemplate", "url = postgres://app:{{password}}@db/app", 0o644);
    let said = run(&client, 0);
    assert!(said.contains("(secret)") && !said.contains("Tr4il"), "{said}");
}

#[test]
fn files_rule_decides_the_mode_of_a_copy() {
    let client = client(
        "",
        r#"copy: any:: W/in dest=W/out type=checksum validate="/bin/sh -c '/usr/bin/stat -c %a $0 >W/staged' %s"
           files: any:: W/out mode=640 action=fixplain"#,
    );
    client.file("in", "text", 0o644);
    run(&client, 0);
    assert_eq!(client.read("staged"), "640\n");
    assert_eq!(run(&client, 0), "");
}

#[test]
fn unless_is_observed_before_and_after() {
    let rule = |command: &str| format!(r#"shellcommands: any:: "{command}" unless="/usr/bin/test -e W/done""#);
    let idle = client("", &rule("/bin/true"));
    run(&idle, 1);
    let client = client("", &rule("/bin/mkdir W/done"));
    assert!(client.run(&["-n"]).out.contains("mkdir") && client.snapshot().is_empty());
    run(&client, 0);
    assert_eq!(names(&client, ""), ["done"]);
    assert_eq!([run(&client, 0), client.run(&["-n"]).out], ["", ""]);
}

#[test]
fn value_never_becomes_code_or_a_parent() {
    for (value, rule) in [
        ("a; b", r#"shellcommands: any:: "/bin/sh -c 'echo $(v)'""#),
        (
            "a; b",
            r#"shellcommands: any:: "/bin/sh -ec 'echo $(v)'" useshell=false"#,
        ),
        ("a; b", r#"shellcommands: any:: "/bin/su --command='echo $(v)'""#),
        ("", r#"shellcommands: any:: "/bin/sh -c 'echo $(password)'""#),
        ("a; b", r#"shellcommands: any:: "/bin/sh -c 'echo '$(v)""#),
        ("", r#"shellcommands: any:: "/bin/sh -c echo' '$(password)' done'""#),
        ("a; b", r#"shellcommands: any:: "/bin/sh -c -e 'echo $(v)'""#),
        ("a; b", r#"shellcommands: any:: "/bin/sh -ce 'echo $(v)'""#),
        (
            "a; b",
            r#"shellcommands: any:: "/bin/bash -o pipefail -ce 'echo $(v)'""#,
        ),
        ("a; b", r#"shellcommands: any:: "/bin/echo `echo $(v)`""#),
        (
            "a; b",
            "control: actionsequence = ( methods )\nmethods: any:: M($(v)) action=m",
        ),
        ("", "directories: any:: W/top/.$(v)"),
        ("", r#"editfiles: any:: { W/file DeleteLinesContaining "$(v)" }"#),
        (".", "directories: any:: W/top/$(v)$(v)/made"),
    ] {
        let client = client(&format!("v = '{value}'"), rule);
        values(&client, "all/password", "a; b\n");
        assert!(run(&client, 1).contains("cannot be used"), "{rule}");
    }
}

#[test]
fn query_prints_secrets_only_on_a_test_host() {
    let client = client("db = { hosts = ['a', 'b'], port = 5432, none = [] }", "");
    values(&client, "all/db/password", "hunter2\n");
    let query = || client.run(&["-Q", "db.hosts,db.port,db.none,db.password,db.other"]).out;
    let expected = "db.hosts=a\ndb.hosts=b\ndb.port=5432\ndb.password=(secret)\ndb.other=$(db.other)";
    assert_eq!(query(), expected);

    let marker = client.work().join("../../../../opt/cftest/test-host");
    fs::create_dir_all(marker.parent().unwrap()).unwrap();
    fs::write(marker, "").unwrap();
    assert_eq!(query(), expected.replace("(secret)", "hunter2"));
}

#[test]
fn script_is_not_taken_for_a_shell() {
    let client = client("v = 'a b'", r#"shellcommands: any:: "W/deploy.sh -config '$(v)'""#);
    client.file("deploy.sh", "#!/bin/sh\necho \"$2\" >\"$0.out\"\n", 0o755);
    run(&client, 0);
    assert_eq!(client.read("deploy.sh.out"), "a b\n");
}

#[test]
fn element_does_not_hide_the_host() {
    let client = client(
        "port = 80\nlimit = '9'\n[v.a]\nport = '10'",
        "copy: any:: W/t.cftemplate dest=W/$(v)",
    );
    client.file("t.cftemplate", "{{port}} {{@root.port}} {{gt port limit}}", 0o644);
    run(&client, 0);
    assert_eq!(client.read("a"), "10 80 true");
}

#[test]
fn file_with_a_secret_is_never_quoted() {
    let client = client("", "copy: any:: W/t.cftemplate dest=W/out");
    values(&client, "all/password", "hunter2\n");
    client.file("t.cftemplate", "{{password}}\n", 0o644);
    run(&client, 0);
    fs::remove_dir_all(client.work().join("values/all")).unwrap();
    for rule in [
        r#"editfiles: any:: { W/out Append "x" }"#,
        "copy: any:: W/t.cftemplate dest=W/out",
        "copy: any:: W/out dest=W/second",
        r#"editfiles: any:: { W/joined AutoCreate InsertFile "W/out" }"#,
        r#"copy: any:: W/t.cftemplate dest=W/out validate="/bin/cat W/out %s; false""#,
    ] {
        client.file("t.cftemplate", "plain\n", 0o644);
        let control = "control: actionsequence = ( copy editfiles )";
        client.policy("cfagent.conf", &format!("{control}\n{rule}"));
        let said = client.run(&["-Kn", "--diff"]).out;
        assert!(said.contains("has a secret") && !said.contains("hunter2"), "{said}");
    }
}

#[test]
fn copy_leaves_what_a_files_rule_excludes() {
    let client = client(
        "",
        "copy: any:: W/in dest=W/out recurse=inf\nfiles: any:: W/out mode=644 action=fixall recurse=inf exclude=private",
    );
    client.file("in/private/key", "key", 0o600);
    run(&client, 0);
    let key = fs::metadata(client.w().join("out/private/key")).unwrap();
    assert_eq!(key.mode() & 0o777, 0o600);
}

/// A client on which W/out has a secret that is no value any more.
fn client_with_secret_file(rules: &str) -> Client {
    let client = client("", "copy: any:: W/t.cftemplate dest=W/out");
    values(&client, "all/password", "Hunter-2-hunter\n");
    client.file("t.cftemplate", "{{password}}\n", 0o644);
    run(&client, 0);
    fs::remove_dir_all(client.work().join("values/all")).unwrap();
    std::os::unix::fs::symlink(client.w(), client.w().join("link")).unwrap();
    let control = "control: actionsequence = ( copy editfiles shellcommands )";
    client.policy("cfagent.conf", &format!("{control}\n{rules}"));
    client
}

#[test]
fn secret_file_is_not_shown_by_any_route() {
    for rules in [
        "copy: any:: W/link/out dest=W/second",
        r#"editfiles: any:: { W/link/out Append "x" }"#,
        r#"editfiles: any:: { W/new AutoCreate InsertFile "W/link/out" }"#,
        r#"editfiles: any:: { W/new AutoCreate RunScript "/bin/cat W/out" }"#,
        r#"word = ( ReadFile(W/out,100) ) shellcommands: any:: "/bin/true $(word)""#,
        r#"word = ( ExecResult(/bin/cat W/out) ) shellcommands: any:: "/bin/true $(word)""#,
        "classes: any:: up = ( ReturnsZero(/bin/cat W/out) )",
    ] {
        let client = client_with_secret_file(rules);
        for options in ["-Kvn", "-Kv"] {
            let Ran { out, err, .. } = client.run(&[options, "--diff"]);
            assert!(!(out.clone() + &err).contains("Hunter"), "{rules}: {out}{err}");
        }
    }
}

#[test]
fn edit_does_not_open_a_secret() {
    let client = client_with_secret_file(r#"editfiles: any:: { W/pem EmptyEntireFilePlease InsertFile "W/out" }"#);
    client.file("pem", "old\n", 0o644);
    run(&client, 0);
    assert_eq!(client.read("pem"), "Hunter-2-hunter\n");
    assert_eq!(client.w().join("pem").metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn tree_takes_over_the_file_of_an_element() {
    let rules = "copy: any:: W/t dest=W/sites/$(site)\nW/golden dest=W/sites recurse=inf type=checksum";
    let client = client(r#"site = ["a", "b"]"#, rules);
    client.file("t", "text", 0o644);
    client.file("golden/other", "other", 0o644);
    run(&client, 0);
    client.file("golden/b", "text", 0o644);
    values(&client, "all.toml", r#"site = ["a"]"#);
    for _ in 0..2 {
        run(&client, 0);
        assert_eq!(names(&client, "sites"), ["a", "b", "other"]);
    }
}

#[test]
fn preview_doubts_a_test_of_a_file_that_would_change() {
    let rules = r#"copy: any:: W/a dest=W/b type=checksum
        shellcommands: any:: "/bin/cp W/b W/c" unless="/usr/bin/cmp -s W/b W/c""#;
    let client = client("", rules);
    client.file("a", "one", 0o644);
    run(&client, 0);
    assert!(!client.run(&["-Kn"]).out.contains("/bin/cp"));
    client.file("a", "two", 0o644);
    assert!(client.run(&["-Kn"]).out.contains("/bin/cp"));
}

#[test]
fn field_may_have_the_name_of_a_special_variable() {
    let rules = "control: dir = ( W/$(db.host)-$(db.version) )\ndirectories: $(dir)";
    let client = client("db = { host = 'a', version = 15 }", rules);
    run(&client, 0);
    assert!(client.w().join("a-15").is_dir());
}

#[test]
fn derived_values_reach_rules_and_templates() {
    let all = r#"name = "a"
        dir = { dsau_derive = "app-{{name}}" }
        workers = { dsau_derive = "{{mul dsau_cpus 2}}" }
        dsn = { dsau_derive = "{{name}}:{{password}}" }"#;
    let rules = "directories: W/$(dir)\ncopy: W/t.cftemplate dest=W/out\n W/s.cftemplate dest=W/secret
        shellcommands: \"/bin/echo $(dsn)\"";
    let client = client(all, rules);
    values(&client, "linux.toml", "name = 'b'");
    values(&client, "all/password", "hunter22");
    client.file("t.cftemplate", "{{div workers 2}} {{gt dsau_memory_mb 0}}", 0o644);
    client.file("s.cftemplate", "{{dsn}}", 0o644);
    let said = run(&client, 0);

    let cpus = nix::unistd::sysconf(nix::unistd::SysconfVar::_NPROCESSORS_ONLN)
        .unwrap()
        .unwrap();
    assert_eq!(client.read("out"), format!("{cpus} true"));
    assert!(client.w().join("app-b").is_dir());
    assert_eq!(client.read("secret"), "b:hunter22");
    assert_eq!(client.w().join("secret").metadata().unwrap().mode() & 0o077, 0);
    assert!(!said.contains("hunter22"), "{said}");
}
