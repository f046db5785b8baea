//! What a push says with `--changes`, and about files with a secret. The agents are real.

use super::agents::site;
use super::*;

fn output(site: &Site, args: &[&str]) -> String {
    let output = site.cfrun(args).success().get_output().clone();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn append(site: &Site, rules: &str) {
    let policy = fs::read_to_string(site.path("inputs/cfagent.conf")).unwrap();
    site.write("inputs/cfagent.conf", &format!("{policy}{rules}\n"));
}

/// The site without its command, which would count as a change in every run.
fn quiet_site() -> Option<(fs::File, Site)> {
    let (turn, site) = site()?;
    let policy = fs::read_to_string(site.path("inputs/cfagent.conf")).unwrap();
    site.write("inputs/cfagent.conf", policy.split("shellcommands: ").next().unwrap());
    Some((turn, site))
}

#[test]
fn only_what_matters_is_printed() {
    let Some((_turn, site)) = quiet_site() else { return };
    site.clients[0].host.write("copy/motd", "from the package\n");
    let first = output(&site, &["--changes"]);
    assert!(
        first.contains("copy/motd: content updated") && !first.contains("@@"),
        "{first}"
    );

    site.write(MOTD, "two\n");
    let second = output(&site, &["--changes", "127.0.0.2"]);
    assert!(
        second.contains("+two") && second.contains(": 1 host: 1 done (1 changed)"),
        "{second}"
    );

    append(&site, "# A comment.");
    let third = output(&site, &["--changes", "127.0.0.2"]);
    assert!(
        third.starts_with("127.0.0.2 unchanged\n") && !third.contains("comment"),
        "{third}"
    );
    assert!(third.contains("1 done, 0 failed"), "{third}");
    assert!(output(&site, &["--summary", "127.0.0.2"]).contains("1 hosts: 1 done"));

    append(&site, "shellcommands: \"/bin/sh -c 'echo first words'\"");
    let fourth = output(&site, &["--changes", "127.0.0.2", "--", "-D", "dump"]);
    assert!(fourth.contains("executed: /bin/sh -c 'echo first words'"), "{fourth}");
    assert!(site.history(&[]).contains("with -D dump"));
    let back = output(&site, &["--changes", "--rollback", "127.0.0.2"]);
    assert!(
        back.contains("not undone: command /bin/sh -c 'echo first words'"),
        "{back}"
    );
}

#[test]
fn usual_parent_directories_are_left_out() {
    let Some((_turn, site)) = quiet_site() else { return };
    let script =
        "umask 022; cd master_files/all; mkdir -p usual/closed empty; touch usual/closed/file; chmod 750 usual/closed";
    super::checkouts::sh(&site.path(""), script);
    let said = output(&site, &["--changes", "127.0.0.2"]);
    for name in ["usual/closed/file", "usual/closed", "empty"] {
        assert!(said.contains(&format!("/{name}: created")), "{said}");
    }
    assert!(!said.contains("/usual: "), "{said}");
}

#[test]
fn edits_of_a_file_with_a_secret_are_counted() {
    testkit::needs!("age");
    let Some((_turn, site)) = quiet_site() else { return };
    master::secrets::enable(&site.master()).unwrap();
    let encrypt = |text: &str| {
        let mut age = Command::new("age");
        age.current_dir(site.path(""))
            .args(["-R", "recipients", "-o", "master_files/all/key.age"]);
        age.write_stdin(text).assert().success();
    };
    encrypt("user=shop\npassword=first-secret\n");
    site.cfrun(&["--exit-status"]).success();

    // A new secret is no edit, and does not add to the count of one.
    let edited = "user=shop\npassword=first-secret\nhand=made-line\nhand=second-line\n";
    fs::write(site.clients[0].host.root.path().join("copy/key"), edited).unwrap();
    encrypt("user=shop\npassword=second-secret\nnew=line\n");
    assert!(!output(&site, &["--preview", "127.0.0.3"]).contains("edited"));
    for args in [&["--preview", "--show-private"][..], &["--changes"]] {
        let said = output(&site, &[args, &["127.0.0.2"]].concat());
        assert!(said.contains("it was edited on the host, in 2 lines"), "{said}");
        assert!(!said.contains("hand=") && !said.contains("-secret"), "{said}");
    }
}

/// A site with secrets and backups, at revision 2. Its first client has a file of its own at the path of a later secret.
fn site_with_backups() -> Option<(fs::File, Site)> {
    let (turn, site) = quiet_site()?;
    master::secrets::enable(&site.master()).unwrap();
    let policy = fs::read_to_string(site.path("inputs/cfagent.conf")).unwrap();
    site.write("inputs/cfagent.conf", &policy.replace("backup=false", ""));
    append(&site, "control: Repository = ( $(root)/repository )");
    site.clients[0].host.write("copy/key", "its own");
    site.cfrun(&["--exit-status"]).success();
    Some((turn, site))
}

fn copies_of_secrets(site: &Site) -> String {
    super::checkouts::sh(site.clients[0].host.root.path(), "grep -rl hidden- . | sort")
}

fn push_secret(site: &Site, text: &str) {
    for path in ["master_files/all/key.age", "values/all/password.age"] {
        site.write(path, "");
        let mut age = Command::new("age");
        age.current_dir(site.path("")).args(["-R", "recipients", "-o", path]);
        age.write_stdin(format!("{text} {path}")).assert().success();
    }
    site.cfrun(&["--exit-status"]).success();
}

/// Pushes two revisions, each with other secrets.
fn push_secrets(site: &Site) {
    push_secret(site, "hidden-one");
    push_secret(site, "hidden-two");
    let copies = copies_of_secrets(site);
    assert!(copies.contains("/repository/") && copies.contains("/password"));
}

fn key_of_first_client(site: &Site) -> String {
    fs::read_to_string(site.clients[0].host.root.path().join("copy/key")).unwrap()
}

#[test]
fn rollback_leaves_no_copy_of_its_secrets() {
    testkit::needs!("age");
    // With an edit by hand, the host takes a shortcut.
    for has_drift in [false, true] {
        let Some((_turn, site)) = site_with_backups() else {
            return;
        };
        if has_drift {
            site.clients[0].host.write("copy/motd", "edited");
        }
        push_secrets(&site);

        site.cfrun(&["--rollback", "2", "--exit-status"]).success();
        assert_eq!(copies_of_secrets(&site), "", "{has_drift}");
        assert_eq!(key_of_first_client(&site), "its own");
    }
}

#[test]
fn missed_revision_inherits_no_secrets() {
    testkit::needs!("age");
    for (golden_key, is_trial) in [(None, false), (Some("plain"), false), (Some("plain"), true)] {
        let Some((_turn, mut site)) = site_with_backups() else {
            return;
        };
        site.write("master_files/all/other", "");
        if let Some(text) = golden_key {
            site.write("master_files/all/key", text);
            site.chmod("master_files/all/key", 0o600);
        }
        site.cfrun(&["127.0.0.3"]).success();
        if golden_key.is_some() {
            fs::remove_file(site.path("master_files/all/key")).unwrap();
        }
        push_secrets(&site);

        if is_trial {
            // The host misses the rollback too, and gets the next revision on trial.
            site.clients[0].kill();
            site.cfrun(&["--rollback", "3", "--exit-status"]).failure();
            site.clients[0].again();
            site.write(MOTD, "two");
            site.cfrun(&["--batch", "1"]).success();
            site.write(MOTD, "three");
            site.cfrun(&["--batch", "1"]).success();
        } else {
            site.cfrun(&["--rollback", "3", "--exit-status"]).success();
        }
        assert_eq!(copies_of_secrets(&site), "", "{golden_key:?} {is_trial}");
        assert_eq!(key_of_first_client(&site), golden_key.unwrap_or("its own"));

        // The journals still lead back to the file from before them.
        let said = output(&site, &["--rollback", "2", "--exit-status"]);
        assert!(!said.contains("not undone"), "{said}");
        assert_eq!(copies_of_secrets(&site), "");
        assert_eq!(key_of_first_client(&site), "its own");
    }
}

#[test]
fn edit_between_two_secrets_is_kept() {
    testkit::needs!("age");
    let Some((_turn, site)) = site_with_backups() else {
        return;
    };
    site.write("master_files/all/other", "");
    site.cfrun(&["127.0.0.3"]).success();
    push_secret(&site, "hidden-one");
    site.clients[0].host.write("copy/key", "edited");
    push_secret(&site, "hidden-two");

    for push in ["3", "2"] {
        site.cfrun(&["--rollback", push]).success();
        assert_eq!(key_of_first_client(&site), "edited", "{push}");
        assert_eq!(copies_of_secrets(&site), "", "{push}");
    }
}

#[test]
fn secret_that_was_put_back_by_hand_is_withdrawn() {
    testkit::needs!("age");
    let Some((_turn, site)) = site_with_backups() else {
        return;
    };
    push_secret(&site, "hidden-one");
    let first = key_of_first_client(&site);
    push_secret(&site, "hidden-two");
    site.clients[0].host.write("copy/key", &first);
    site.cfrun(&["--no-freeze", "--exit-status"]).success();

    site.cfrun(&["--rollback", "2", "--exit-status"]).success();
    assert_eq!(copies_of_secrets(&site), "");
    assert_eq!(key_of_first_client(&site), "its own");
}

#[test]
fn secret_that_an_expired_trial_brings_back_is_withdrawn() {
    testkit::needs!("age");
    let Some((_turn, mut site)) = site_with_backups() else {
        return;
    };
    site.write("master_files/all/key", "plain");
    site.chmod("master_files/all/key", 0o600);
    site.cfrun(&["127.0.0.3"]).success();
    fs::remove_file(site.path("master_files/all/key")).unwrap();
    push_secrets(&site);
    site.clients[0].kill();
    site.cfrun(&["--rollback", "3", "--exit-status"]).failure();
    site.clients[0].again();

    // The master keeps the revision, but its confirmation does not reach the agent.
    let agent = fs::read_to_string(site.clients[0].host.root.path().join("bin/hook")).unwrap();
    site.hook(0, &format!("case $* in *--confirm*) exit 0; esac\n{agent}"));
    site.write(MOTD, "two");
    site.cfrun(&["--batch", "1", "--confirm-timeout", "3"]).success();
    support::wait_for("the end of the trial", || {
        key_of_first_client(&site).starts_with("hidden-")
    });

    site.cfrun(&["--no-freeze", "--exit-status"]).success();
    assert_eq!(key_of_first_client(&site), "plain");
    assert_eq!(copies_of_secrets(&site), "");
}
