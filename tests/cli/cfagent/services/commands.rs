//! Commands that a change triggered, and that failed or were cut off.

use super::*;

fn triggered(more: &str) -> Client {
    let client = client(&format!(
        "{COPY} define=changed\nshellcommands:\n{more}\nchanged:: \"$(DSAU_ROOT)/etc/init.d/app reload\""
    ));
    client.file("golden/a.conf", "new\n", 0o644);
    client
}

#[test]
fn failed_command_is_reported_until_it_succeeds() {
    let client = triggered("");
    client.file("etc/z.conf", "fatal\n", 0o644);
    assert_eq!(run(&client).status, 1);
    fs::remove_file(client.w().join("etc/z.conf")).unwrap();
    assert_ran(&run(&client), 1, "failed (exit status 1): etc/z.conf:fatal");
    assert_eq!(calls(&client), "reload");
    assert_eq!(client.run(&["-K", "-Dchanged", "--exit-status"]).status, 0);
    assert_eq!(run(&client).status, 0);
}

#[test]
fn command_that_never_started_is_reported_until_dismissed() {
    let client = triggered("first:: \"/bin/true; kill -9 $PPID\"");
    assert_eq!(client.command(&["-K", "-Dfirst"]).output().unwrap().status.code(), None);
    assert_ran(&run(&client), 1, "did not finish");
    assert_ran(&client.run(&["--dismiss"]), 0, "Dismissed command");
    assert_eq!((run(&client).status, calls(&client).as_str()), (0, ""));
}

#[test]
fn only_triggered_commands_are_owed() {
    let client = triggered("once:: \"/bin/false\"\nchanged:: \"/bin/false test\" elsedefine=no");
    assert_eq!(client.run(&["-K", "-Donce", "--exit-status"]).status, 1);
    assert_eq!(run(&client).status, 0);
}
