//! `when=`, commands as in a shell, and ranges in groups, on one host of a strict site.

use std::fs;

use support::agent::{Client, Ran};

use super::values::{names, run, values as write_values};

/// `StrictSite` comes last, where the wizard appends it.
fn client(values: &str, rules: &str) -> Client {
    let client = Client::new();
    if !values.is_empty() {
        write_values(&client, "all.toml", values);
    }
    client.policy(
        "cfagent.conf",
        &format!("{rules}\ncontrol: any:: StrictSite = ( on )\n"),
    );
    client
}

fn made(client: &Client) -> String {
    names(client, "").join(" ")
}

#[test]
fn condition_has_the_truth_of_a_template() {
    let values = [
        "true",
        "false",
        "0",
        "1",
        "0.0",
        "''",
        "'off'",
        "'No'",
        "'0'",
        "'x'",
        "[]",
        "[false]",
        "{}",
        "{ a = 0 }",
    ];
    let lines = values.map(|value| format!("t.v = {value}"));
    for line in lines
        .iter()
        .map(String::as_str)
        .chain(["t.w = 1", "t = {}", "t = 1", "u = 1", ""])
    {
        let rules = "directories: W/yes when=t.v  W/no when=!$(t.v)\ncopy: W/t.cftemplate dest=W/out";
        let client = client(line, rules);
        client.file("t.cftemplate", "{{#if t.v}}yes{{else}}no{{/if}}", 0o644);
        run(&client, 0);
        let expected = client.read("out");
        let exists = |name: &str| client.w().join(name).exists();
        assert_eq!(
            [exists("yes"), exists("no")],
            [expected == "yes", expected == "no"],
            "{line}"
        );
    }
}

#[test]
fn each_element_decides_and_needs_only_its_own_values() {
    let values = "sites.a = { cert = 'x' }\nsites.b = { port = 1 }\nflags = { c = true, d = false }\n\
                  lines = [{ text = 'one', on = true }, { text = 'two' }]";
    let rules = "directories: W/$(sites)-$(sites.cert) when=sites.cert
                              W/plain-$(sites) when=!sites.cert when=sites.port
                              W/$(flags) when=flags
                              W/some when=sites.cert
                              W/none when=sites.cert when=sites.port
                              W/$(absent.name) when=absent.name
                 editfiles: { W/text when=lines.on AutoCreate AppendIfNoSuchLine \"$(lines.text)\" }
                            { W/other when=absent AutoCreate } { W/third when=absent}";
    let client = client(values, rules);
    run(&client, 0);
    assert_eq!(made(&client).replace(" text.cfedited", ""), "a-x c plain-b some text");
    assert_eq!(client.read("text"), "one\n");
}

#[test]
fn rule_stays_when_no_part_is_left() {
    for lines in ["[{ text = 'one' }]", "{ a = { text = 'one' } }", "[]"] {
        let rules = "editfiles: { W/text when=lines.on EmptyEntireFilePlease AppendIfNoSuchLine \"$(lines.text)\" }";
        let client = client(&format!("lines = {lines}"), rules);
        client.file("text", "one\n", 0o644);
        run(&client, 0);
        assert_eq!(client.read("text"), "", "{lines}");
    }
}

#[test]
fn edit_of_a_missing_file_is_reported() {
    let client = client("", "editfiles: { W/text AppendIfNoSuchLine \"x\" }");
    assert!(run(&client, 0).contains("does not exist, and AutoCreate is not set"));
}

#[test]
fn doubt_is_an_error_and_never_false() {
    for (values, rules, expected) in [
        ("x = { dsau_derive = '{{mul host 2}}' }", "when=!x", "cannot derive x"),
        ("x = 1", "when=!secret", "was not decrypted"),
        ("x = 1", "when=!v control: v = ( 1 )", "is a variable"),
        ("x = 1", "when=\"x == 1\"", "takes the name of a value"),
    ] {
        let client = client(values, &format!("directories: W/made {rules}"));
        write_values(&client, "all/secret.age", "age");
        let Ran { status, out, err } = client.run(&["-K"]);
        assert!(
            status != 0 && (out.clone() + &err).contains(expected),
            "{rules}: {out}{err}"
        );
        assert_eq!(made(&client), "");
    }
}

#[test]
fn explanation_names_the_condition() {
    let client = client("x = false", "directories: W/made when=x");
    let path = client.w().join("made");
    let said = client.run(&["--explain", path.to_str().unwrap()]).out;
    assert!(said.contains("switched off by when=x"), "{said}");
}

#[test]
fn programs_are_found_by_a_fixed_path() {
    let rules = r#"classes: found = ( ReturnsZero(test -d W/) )
        control: word = ( ExecResult(echo text) ) names = ( a:b )
        shellcommands: "touch W/$(names)" useshell=false
                       "cd W/ && echo u:g >colon" unless="test -e W/colon"
                       "/bin/echo host:/etc/passwd >W/path"
               found:: "touch W/$(word)"
        copy: any:: W/colon dest=W/valid validate="grep -q u:g %s""#;
    let client = client("", rules);
    let own = client.root().join("bin");
    fs::create_dir(&own).unwrap();
    support::write_program(own.join("touch"), "#!/bin/sh\nexit 1\n");
    for _ in 0..2 {
        client.command(&["-K"]).env("PATH", &own).output().unwrap();
    }
    assert_eq!(made(&client), "a b colon path text valid");
    assert_eq!(
        [client.read("valid"), client.read("path")],
        ["u:g\n", "host:/etc/passwd\n"]
    );
}

#[test]
fn list_of_programs_stays_a_list() {
    let client = client("", r#"shellcommands: "/bin/touch W/one:W/script two""#);
    client.file("script", "#!/bin/sh\ntouch \"${0%/*}/$1\"\n", 0o755);
    run(&client, 0);
    assert_eq!(made(&client), "one script two");
}

#[test]
fn words_that_are_no_command_do_not_run() {
    for rules in [
        "shellcommands: touch W/made",
        "shellcommands: \"touch W/made\" unless=no",
        "control: line = ( \"touch W/made:b c\" ) shellcommands: \"$(line)\"",
    ] {
        let client = client("", rules);
        assert_ne!(client.run(&["-K", "--exit-status"]).status, 0, "{rules}");
        assert_eq!(made(&client), "");
    }
}

#[test]
fn host_expands_ranges_as_its_master_does() {
    let rules = "classes: in = ( web[1-3] ) out = ( web[1-3] -web[2,5] ) directories: in:: W/in out:: W/out";
    for (identity, expected) in [
        ("name web2\nranges on\n", "in"),
        ("name web3\nranges on\n", "in out"),
        ("name web2\n", ""),
    ] {
        let client = client("x = 1", rules);
        write_values(&client, ".host", identity);
        run(&client, 0);
        assert_eq!(made(&client), expected, "{identity}");
    }
}

#[test]
fn ordinary_words_are_not_masked() {
    let rules = r#"copy: W/t.cftemplate dest=W/out
                   shellcommands: "echo Main process exited: no answer from localhost; cat W/out""#;
    let client = client("x = 1", rules);
    write_values(&client, "all/password", "plainwords");
    let comment = "# each process ".repeat(12);
    client.file(
        "t.cftemplate",
        &format!("{comment}\nhost = localhost\nkey = {{{{base64 password}}}}\n"),
        0o644,
    );
    let said = run(&client, 0);
    assert!(
        said.contains("Main process exited: no answer from localhost\n"),
        "{said}"
    );
    assert!(
        client.read("out").contains("cGxhaW53b3Jkcw==") && !said.contains("cGxhaW53"),
        "{said}"
    );
}
