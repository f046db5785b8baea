//! `shellcommands` as policies use it.

use support::policy::{PolicyFixture, exists};

fn policy(rules: &str) -> String {
    format!("control:\n actionsequence = ( shellcommands )\n addinstallable = ( good bad )\nshellcommands:\n{rules}")
}

#[test]
fn output_carries_the_prefix_and_a_label_and_standard_error_is_merged() {
    let fixture = PolicyFixture::new();
    let said = fixture.run(&[], &policy(" \"/bin/echo one; echo two >&2; echo; echo three\"\n"));
    assert_eq!(
        said.out,
        [
            "cfengine:HOST:/bin/echo one; : one",
            "cfengine:HOST:/bin/echo one; : two",
            "cfengine:HOST:/bin/echo one; : three"
        ]
    );
}

#[test]
fn the_status_decides_between_define_and_elsedefine() {
    let fixture = PolicyFixture::new();
    let rules = " \"/bin/sh -c 'exit 0'\" define=good\n \"/bin/sh -c 'exit 3'\" elsedefine=bad\n good.bad::\n \"/bin/echo both\"\n";
    assert_eq!(
        fixture.run(&[], &policy(rules)).out,
        ["cfengine:HOST:/bin/echo both: both"]
    );
}

#[test]
fn inform_frames_the_command_with_its_surroundings() {
    let fixture = PolicyFixture::new();
    let said = fixture.run(&["-I"], &policy(" \"/bin/echo hi\" timeout=7\n"));
    assert_eq!(
        said.out,
        [
            "cfengine:HOST: ",
            "Executing script /bin/echo hi...(timeout=7,uid=-1,gid=-1)",
            "cfengine:HOST:/bin/echo hi: hi",
            "cfengine:HOST: Finished script /bin/echo hi",
        ]
    );
}

#[test]
fn a_command_that_takes_too_long_is_ended_with_its_children() {
    let fixture = PolicyFixture::new();
    let said = fixture.run(
        &[],
        &policy(" \"/bin/sleep 3000; /bin/echo late\" timeout=1 elsedefine=bad\n bad::\n \"/bin/echo bad\"\n"),
    );
    assert!(
        said.has("cfengine:HOST: Shellcommand /bin/sleep 3000; /bin/echo late timed out after 1 s"),
        "{:?}",
        said.out
    );
    assert!(said.has("cfengine:HOST:/bin/echo bad: bad"), "{:?}", said.out);
}

#[test]
fn mask_directory_and_user_are_those_of_the_rule() {
    let fixture = PolicyFixture::new();
    fixture.put("d/x", "", 0o644);
    let said = fixture.run(&[], &policy(" \"/bin/ls; umask\" chdir=@T@/d umask=027\n"));
    assert_eq!(
        said.out,
        ["cfengine:HOST:/bin/ls; umask: x", "cfengine:HOST:/bin/ls; umask: 0027"]
    );
    let said = fixture.run(&[], &policy(" \"/bin/echo x\" owner=nosuchuser\n"));
    assert_eq!(said.status, 1);
    assert!(
        format!("{}{}", said.out.join("\n"), said.err).contains("nosuchuser"),
        "{:?} {}",
        said.out,
        said.err
    );
    if testkit::has(&["root"]) {
        let said = fixture.run(
            &[],
            &policy(" \"/usr/bin/id -u; /usr/bin/id -G\" owner=nobody group=nogroup\n"),
        );
        assert!(
            said.out.iter().all(|line| line.ends_with(": 65534")) && said.out.len() == 2,
            "{:?}",
            said.out
        );
    }
}

#[test]
fn a_dry_run_runs_only_previews_and_their_lines_may_name_a_level() {
    let fixture = PolicyFixture::new();
    fixture.put(
        "say",
        "#!/bin/sh\necho :inform:quiet\necho :silent:loud\necho plain\n",
        0o755,
    );
    let rules = " \"/bin/touch @T@/made\"\n \"@T@/say\" preview=true define=good\n good::\n \"/bin/echo no\"\n";
    let said = fixture.run(&["-n"], &policy(rules));
    assert_eq!(
        said.out[..3],
        [
            "cfengine:HOST: execute script /bin/touch T/made",
            "cfengine:HOST: execute script T/say",
            "cfengine:HOST: loud"
        ]
    );
    assert!(said.out[3].ends_with(": plain"), "{:?}", said.out);
    // The result of a preview decides nothing: the rule behind its class is listed, and not run.
    let listed = "cfengine:HOST: execute script /bin/echo no (may follow)";
    assert_eq!(said.out[4..], [listed]);
    assert!(!exists(&fixture.path("made")));
}

#[test]
fn a_background_command_is_not_awaited() {
    let fixture = PolicyFixture::new();
    let rule = " \"/bin/true; until [ -e @T@/go ]; do sleep 0.1; done; /bin/touch @T@/made\" background=true\n";
    fixture.run(&[], &policy(rule));
    assert!(!exists(&fixture.path("made")));
    fixture.put("go", "", 0o644);
    support::wait_for("the background command", || exists(&fixture.path("made")));
}

#[test]
fn a_missing_program_is_told_and_sets_elsedefine() {
    let fixture = PolicyFixture::new();
    let said = fixture.run(
        &[],
        &policy(" \"/no/such/program\" useshell=false elsedefine=bad\n bad::\n \"/bin/echo bad\"\n"),
    );
    assert!(
        said.out[0].starts_with("cfengine:HOST: Couldn't run /no/such/program: No such file"),
        "{:?}",
        said.out
    );
    assert_eq!(said.out[1], "cfengine:HOST:/bin/echo bad: bad");
}

#[test]
fn more_classes_than_fit_into_the_environment_keep_no_command_from_running() {
    let fixture = PolicyFixture::new();
    let script = "#!/bin/sh\ni=0; while [ $i -lt 3000 ]; do echo +a_class_with_a_name_that_is_rather_long_number_$i; \
                  i=$((i+1)); done\n";
    fixture.put("modules/module:many", script, 0o755);
    let rules = "control:\n actionsequence = ( module:many shellcommands module:many )\n moduledirectory = ( @T@/modules )\n\
                 shellcommands:\n \"/bin/echo ran\"\n";
    let said = fixture.run(&[], rules);
    assert!(said.has("cfengine:HOST:/bin/echo ran: ran"), "{:?}", said.out);
    let told = said
        .out
        .iter()
        .filter(|line| line.contains("CFALLCLASSES is left empty"));
    assert_eq!((told.count(), said.out.len()), (2, 3), "{:?}", said.out);
}
