//! Services and methods: rules for one service in a method and in its caller.

use support::agent::Client;

use super::{COPY, SERVICE, assert_ran, calls, client, policy, run};

const UNCHECKED: &str = "services: any:: app watch=W/etc settle=0";

#[test]
fn change_by_a_method_is_watched() {
    let copy = "copy: W/golden/$(name).conf dest=W/etc/$(name).conf type=checksum";
    let client = with_method("a", SERVICE, ("name", copy));
    assert_ran(&run(&client), 0, "");
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&client.run(&["-n"]), 0, "Need to reload service app");
    assert_ran(&run(&client), 0, "Reloaded service app");
    client.file("golden/a.conf", "typo\n", 0o644);
    for _ in 0..2 {
        assert_ran(&run(&client), 1, "validation failed");
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["new\n"; 2]);
    }
}

/// A client whose default policy calls `Put(ARGUMENT)`, and has `rules`.
fn with_method(argument: &str, rules: &str, (parameter, method): (&str, &str)) -> Client {
    let client = client("");
    let control = "control: moduledirectory = ( W/modules ) actionsequence = ( methods )";
    let call = format!("{control}\nmethods: any:: Put({argument}) action=put\n{rules}");
    client.policy("cfagent.conf", &call);
    let control = format!("control: MethodName = ( Put ) MethodParameters = ( {parameter} ) actionsequence = ( copy )");
    let method = client.with_paths(&format!("{control}\n{method}"));
    client.file("modules/put", &method, 0o600);
    client
}

#[test]
fn method_and_caller_may_name_one_service() {
    let client = with_method("a", SERVICE, ("name", &format!("{COPY}\n{SERVICE}")));
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded service app");
    assert_eq!(client.read("loaded"), "new\n");
    client.file("golden/a.conf", "typo\n", 0o644);
    for _ in 0..2 {
        assert_ran(&run(&client), 1, "validation failed");
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["new\n"; 2]);
    }
}

#[test]
fn service_of_a_method_remembers_its_rejection() {
    let client = with_method("a", "", ("name", &format!("{COPY}\n{SERVICE}")));
    client.file("golden/a.conf", "sick\n", 0o644);
    assert_eq!(run(&client).status, 1);
    assert_eq!(calls(&client), "reload reload");
    assert_eq!(run(&client).status, 1);
    assert_eq!([calls(&client), client.read("loaded")], ["", "old\n"]);
}

#[test]
fn argument_that_is_a_file_is_watched() {
    for (caller, method) in [(SERVICE, ""), ("", SERVICE)] {
        let client = with_method("new", caller, ("W/etc/a.conf", method));
        for expected in ["reload", ""] {
            assert_eq!(run(&client).status, 0);
            assert_eq!([calls(&client), client.read("loaded")], [expected, "new"]);
        }
    }
}

#[test]
fn reload_that_a_method_owes_follows_its_rule() {
    let client = with_method("a", "", ("name", &format!("{COPY}\n{SERVICE}")));
    client.file("golden/a.conf", "new\n", 0o644);
    client.file("kill", "", 0o644);
    assert_eq!(run(&client).status, 1);
    assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["new\n", "old\n"]);
    policy(&client, &format!("{COPY}\n{SERVICE}"));
    assert_eq!(run(&client).status, 0);
    assert_eq!(client.read("loaded"), "new\n");
}

#[test]
fn method_does_not_revert_what_its_caller_has_accepted() {
    let client = with_method("a", SERVICE, ("name", &format!("{COPY}\n{SERVICE}")));
    client.file("golden/a.conf", "new\n", 0o644);
    client.file("kill", "", 0o644);
    run(&client);
    assert_eq!(client.read("loaded"), "new\n");
    client.file("golden/a.conf", "sick\n", 0o644);
    assert_eq!(run(&client).status, 1);
    assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["new\n"; 2]);
}

#[test]
fn each_call_of_a_method_remembers_its_rejection() {
    let copy = "copy: W/golden/$(name).conf dest=W/etc/$(name).conf type=checksum";
    let client = with_method("a", "Put(b) action=put", ("name", &format!("{copy}\n{SERVICE}")));
    client.file("golden/b.conf", "sick\n", 0o644);
    for expected in ["reload reload", ""] {
        assert_eq!(run(&client).status, 1);
        assert_eq!(calls(&client), expected);
    }
}

#[test]
fn argument_file_keeps_the_mode_that_its_method_gave_it() {
    let client = with_method("old", SERVICE, ("W/etc/a.conf", ""));
    client.file("etc/a.conf", "old", 0o644);
    assert_eq!((run(&client).status, calls(&client).as_str()), (0, ""));
}

#[test]
fn method_applies_the_checks_of_its_caller() {
    let client = with_method("a", SERVICE, ("name", &format!("{COPY}\n{UNCHECKED}")));
    client.file("golden/a.conf", "typo\n", 0o644);
    assert_eq!(run(&client).status, 1);
    assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["old\n"; 2]);
}

#[test]
fn locked_method_keeps_its_failure() {
    let client = with_method("a", "", ("name", &format!("{COPY}\n{SERVICE}")));
    client.file("golden/a.conf", "typo\n", 0o644);
    assert_eq!(client.run(&["--exit-status"]).status, 1);
    assert_ran(&client.run(&["--exit-status"]), 1, "not due yet");
}

#[test]
fn method_makes_the_restart_that_its_caller_asks_for() {
    let method = format!("{COPY}\n{SERVICE} onchange=reload");
    let client = with_method(
        "a",
        "services: any:: app watch=W/etc/a.conf onchange=restart",
        ("name", &method),
    );
    client.file("golden/a.conf", "new\n", 0o644);
    assert_eq!(run(&client).status, 0);
    assert!(calls(&client).contains("start"));
}

/// Makes the policy call `Put(a)` within `sequence`.
fn call_within(client: &Client, sequence: &str, rules: &str) {
    let control = format!("control: moduledirectory = ( W/modules ) actionsequence = ( {sequence} )");
    let rules = format!("{control}\nmethods: any:: Put(a) action=put\n{rules}");
    client.policy("cfagent.conf", &rules);
}

fn copy_of(name: &str) -> String {
    format!("copy: W/golden/{name} dest=W/etc/{name} type=checksum")
}

#[test]
fn change_of_a_method_and_its_caller_is_judged_whole() {
    let service = format!(r#"{UNCHECKED} healthtimeout=0 health="/bin/sh -c 'test `sort -u W/loaded | wc -l` = 1'""#);
    let client = with_method("a", "", ("name", &format!("{}\n{service}", copy_of("a.conf"))));
    call_within(&client, "methods copy", &format!("{}\n{service}", copy_of("b.conf")));
    client.file("golden/a.conf", "new\n", 0o644);
    client.file("golden/b.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded service app");
    assert_eq!(client.read("loaded"), "new\nnew\n");
}

#[test]
fn change_of_a_method_is_loaded_once_and_before_the_next_rule() {
    let client = with_method("a", "", ("name", &format!("{COPY}\n{SERVICE}")));
    let commands = r#"shellcommands: any:: "/bin/cp W/loaded W/seen" reloaded:: "/bin/cp W/loaded W/followed""#;
    call_within(
        &client,
        "methods shellcommands",
        &format!("{SERVICE} define=reloaded\n{commands}"),
    );
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "");
    assert_eq!([client.read("seen"), client.read("followed")], ["new\n"; 2]);
    assert_eq!(calls(&client), "reload");
}

#[test]
fn change_of_a_method_that_its_caller_has_rejected_is_not_loaded_again() {
    let client = with_method("a", SERVICE, ("name", &format!("{COPY}\n{UNCHECKED}")));
    client.file("golden/a.conf", "sick\n", 0o644);
    for expected in ["reload reload", ""] {
        assert_eq!(run(&client).status, 1);
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["old\n"; 2]);
        assert_eq!(calls(&client), expected);
    }
}

#[test]
fn checks_of_a_method_count_until_its_call_is_removed() {
    let client = with_method("a", "", ("name", SERVICE));
    call_within(&client, "methods copy", &format!("{COPY}\n{UNCHECKED}"));
    assert_eq!(client.run(&["--exit-status"]).status, 0);
    // The method is not due, but the new rule is.
    client.file("golden/b.conf", "typo\n", 0o644);
    call_within(&client, "methods copy", &format!("{}\n{UNCHECKED}", copy_of("b.conf")));
    assert_ran(&client.run(&["--exit-status"]), 1, "validation failed");
    assert!(!client.w().join("etc/b.conf").exists());
    policy(&client, &format!("{}\n{UNCHECKED}", copy_of("b.conf")));
    run(&client);
    assert_eq!(
        (run(&client).status, client.read("loaded").as_str()),
        (0, "old\ntypo\n")
    );
}

#[test]
fn caller_without_a_rule_that_applies_settles_for_its_method() {
    let rule = UNCHECKED.replace("any::", "late::");
    let client = with_method(
        "a",
        &format!("control: AddInstallable = ( late )\n{rule}"),
        ("name", &format!("{COPY}\n{SERVICE}")),
    );
    for (content, status, loaded) in [
        ("new\n", 0, "new\n"),
        ("typo\n", 1, "new\n"),
        ("typo\n", 1, "new\n"),
        ("next\n", 0, "next\n"),
    ] {
        client.file("golden/a.conf", content, 0o644);
        assert_eq!(run(&client).status, status);
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], [loaded; 2]);
    }
}

#[test]
fn caller_watches_the_paths_of_its_method() {
    let client = with_method("a", "", ("name", SERVICE));
    call_within(
        &client,
        "copy methods",
        &format!("{COPY}\nservices: any:: app settle=0"),
    );
    for (content, status) in [("old\n", 0), ("new\n", 0), ("typo\n", 1)] {
        client.file("golden/a.conf", content, 0o644);
        assert_eq!(run(&client).status, status);
        let expected = content.replace("typo", "new");
        assert_eq!(
            [client.read("etc/a.conf"), client.read("loaded")],
            [expected.as_str(); 2]
        );
    }
}

#[test]
fn lock_of_a_caller_does_not_hide_that_its_method_has_stopped_the_service() {
    let method = "services: any:: app state=stopped ifelapsed=0";
    let client = with_method("a", "", ("name", method));
    let control = "control: moduledirectory = ( W/modules ) actionsequence = ( methods )";
    let call = "methods: any:: Put(a) action=put ifelapsed=0";
    client.policy("cfagent.conf", &format!("{control}\n{call}\n{UNCHECKED} ifelapsed=60"));
    for _ in 0..2 {
        assert_eq!(client.run(&["--exit-status"]).status, 0);
        assert_eq!(calls(&client), "stop start");
    }
}
