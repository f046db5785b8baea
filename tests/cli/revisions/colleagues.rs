//! Clones that are behind, belong to another site, or have met another umask.

use std::path::Path;

use predicates::prelude::PredicateBooleanExt;

use super::checkouts::{commit, repository, sh};
use super::*;

const QUESTION: &str = "(yes/no)";

/// Returns all that the terminal has shown. Any question gets this answer.
pub(super) fn on_terminal(command: std::process::Command, answer: &str) -> String {
    let mut terminal = rexpect::session::spawn_command(command, Some(300_000)).unwrap();
    let ends = || vec![rexpect::ReadUntil::String(QUESTION.into()), rexpect::ReadUntil::EOF];
    let mut shown = String::new();
    loop {
        let (before, end) = terminal.exp_any(ends()).unwrap();
        shown += &(before + &end);
        if end != QUESTION {
            return shown;
        }
        terminal.send_line(answer).unwrap();
    }
}

fn push_typed(site: &Site, dir: &Path, answer: &str) -> String {
    on_terminal(site.command(&["--from", dir.to_str().unwrap()]), answer)
}

#[test]
fn person_is_asked_before_a_deployed_commit_goes() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let first = repository(&site);
    let second = first.with_file_name("second");
    sh(&first, "git clone -q . ../second");
    commit(&first, "fix");
    assert!(!push_typed(&site, &first, "no").contains(QUESTION));

    commit(&second, "other");
    let shown = push_typed(&site, &second, "no");
    assert!(shown.contains("takes away the work of Alice, deployed by"), "{shown}");
    assert_eq!(site.motds(), ["fix"]);
    push_typed(&site, &second, "yes");
    assert_eq!(site.motds(), ["other"]);
    site.deploy(&first, &[])
        .success()
        .stderr(contains("warning: this checkout lacks"));

    // Her own uncommitted edits are no reason to ask, but those of a colleague are.
    for text in ["draft", "second draft"] {
        fs::write(first.join(MOTD), text).unwrap();
        push_typed(&site, &first, "no");
        assert_eq!(site.motds(), [text]);
    }
    sh(&second, "git fetch -q; git reset -q --hard @{u}");
    assert!(push_typed(&site, &second, "no").contains(QUESTION));
}

#[test]
fn commit_of_the_working_tree_counts_too() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let tree = site.path("");
    let clone = site.server.host.root.path().join("clone");
    sh(
        &tree,
        &format!(
            "git init -q; git add -A; git commit -qm First; git clone -q . {}",
            clone.display()
        ),
    );
    commit(&tree, "fix");
    site.cfrun(&[]).success();
    assert!(push_typed(&site, &clone, "no").contains(QUESTION));
    sh(&clone, "git pull -q");
    commit(&clone, "later");
    push_typed(&site, &clone, "no");
    assert_eq!(site.motds(), ["later"]);
}

#[test]
fn clone_of_another_site_is_refused() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let clone = repository(&site);
    sh(&clone, "echo mail.example.org >inputs/cfrun.hosts");
    commit(&clone, "foreign");
    site.deploy(&clone, &["--preview"])
        .success()
        .stderr(contains("seems to be another site"));
    site.deploy(&clone, &[])
        .code(1)
        .stderr(contains("another site").and(contains("--allow-stale")));
    push_typed(&site, &clone, "yes");
    assert_eq!(site.motds(), ["one"]);

    site.deploy(&clone, &["--allow-stale"]).success();
    commit(&clone, "shares");
    assert!(!push_typed(&site, &clone, "no").contains(QUESTION));

    let fork = clone.with_file_name("fork");
    sh(&clone, "git clone -q . ../fork");
    commit(&fork, "fork");
    assert!(push_typed(&site, &fork, "no").contains("names another master and other hosts"));
    assert_eq!(site.motds(), ["shares"]);
    site.deploy(&fork, &[]).success();
}

#[test]
fn only_chmod_decides_a_mode() {
    testkit::needs!("git");
    let site = Site::staged(1);
    let repo = repository(&site);
    sh(
        &repo,
        "umask 022; git clone -q . ../clone; cd master_files/all; mkdir dir; echo >dir/pulled; echo >run; chmod +x run",
    );
    commit(&repo, "two");
    let clone = repo.with_file_name("clone");
    let private_after = |script: &str| {
        sh(&clone, &format!("cd master_files/all; umask 022; {script}"));
        site.deploy(&clone, &["--allow-readable"]).success();
        let entries = site
            .connect(0)
            .manifest(&site.path("master_files/all"), &all())
            .unwrap();
        let private = entries.iter().filter(|entry| ![0o644, 0o755].contains(&entry.mode));
        Vec::from_iter(private.map(|entry| format!("{}={:o}", entry.path, entry.mode))).join(" ")
    };

    let private = "copied=600 key=600";
    let add_private =
        "echo 1 >key; chmod 600 key; install -m 600 /dev/stdin copied </dev/null; git add -A; git commit -qm Keys";
    assert_eq!(private_after(add_private), private);
    for script in [
        "umask 077; git pull -q --no-rebase --no-edit",
        "sleep 1.1; echo edit >>dir/pulled; git commit -qam Edit",
        "git status; git commit -q --allow-empty -m Later",
        "umask 077; git checkout -q -b topic; echo new >written; sleep 0.1; git add -A; git commit -qm New",
        "umask 027; git checkout -q -; git merge -q topic",
    ] {
        assert_eq!(private_after(script), private, "{script}");
    }
    // A copy of a private file looks like any other under such a umask, so a person is asked.
    sh(
        &clone,
        "umask 077; cd master_files/all; echo 2 >twin; git add -A; git commit -qm Twin",
    );
    assert!(push_typed(&site, &clone, "no").contains("master_files/all/twin seems private only by your umask"));
    assert!(site.get(0, "master_files/all/twin").is_err());
    assert_eq!(private_after("chmod go-rwx twin"), format!("{private} twin=600"));
    sh(
        &clone,
        "git rm -q master_files/all/twin; chmod 600 master_files/all/motd",
    );
    assert!(push_typed(&site, &clone, "no").contains("master_files/all/motd is private only in this checkout"));
    assert_eq!(
        private_after("chmod 600 motd; chmod 700 dir"),
        "copied=600 dir=700 key=600 motd=600"
    );
}
