//! `--from`, `--revision`, and what the history says about them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use predicates::prelude::{Predicate, PredicateBooleanExt};

use super::*;

pub(super) fn sh(dir: &Path, line: &str) -> String {
    let mut command = std::process::Command::new("sh");
    let git = "git() { command git -c user.name=Alice -c user.email=alice@example.com -c safe.directory='*' \
               -c protocol.file.allow=always \"$@\"; }";
    let output = command
        .args(["-ec", &format!("{git}\n{line}")])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A repository with the working tree as its first commit.
pub(super) fn repository(site: &Site) -> PathBuf {
    let top = site.server.host.root.path();
    sh(
        top,
        &format!(
            "cp -r {} repo; cd repo; git init -q; git add -A; git commit -qm First",
            site.path("").display()
        ),
    );
    top.join("repo")
}

pub(super) fn commit(dir: &Path, motd: &str) {
    sh(
        dir,
        &format!("printf {motd} >{MOTD}; git add -A; git commit -qm 'Say {motd}'"),
    );
}

#[test]
fn commit_goes_to_test_and_then_to_production() {
    testkit::needs!("git");
    let site = Site::strict(3, "");
    let repo = repository(&site);
    sh(
        &repo,
        "echo 'classes: test = ( IPRange(127.0.0.2) )' >>inputs/cfagent.conf",
    );
    commit(&repo, "two");
    let listing = || sh(&repo, "find . -printf '%p %T@ %C@\\n' | sort");
    let before = listing();
    site.deploy(&repo, &["--preview"]).success();
    site.deploy(&repo, &["@test"])
        .success()
        .stderr(contains("pushing revision 2 to 127.0.0.2 ["));
    assert_eq!((site.state(), listing()), ("two one one / one".into(), before));

    commit(&repo, "three");
    site.deploy(&repo, &["@test"]).success();
    site.cfrun(&["--revision", "2", "--preview", "127.0.0.3"]).success();
    assert_eq!(site.motds(), ["three", "one", "one"]);
    site.cfrun(&[
        "--revision",
        "2",
        "--no-check",
        "--batch",
        "1",
        "127.0.0.3",
        "127.0.0.4",
    ])
    .success();
    assert_eq!(site.state(), "three two two / one");
    assert_eq!(site.connect(2).revision().unwrap().number, 2);
    site.cfrun(&["--revision", "9"])
        .code(1)
        .stderr(contains("cannot read revision 9: no such push"));

    let promotion = site.history(&["4"]);
    assert!(
        promotion.contains("# 127.0.0.[3-4]: from revision 1 to 2") && promotion.contains("\n+two"),
        "{promotion}"
    );
    for path in [MOTD, "/motd", "master_files/"] {
        let lines = site.history(&[path]);
        let last = lines.lines().last().unwrap();
        assert!(
            last.contains("M master_files/all/motd") && last.contains(" Say two, by Alice]"),
            "{lines}"
        );
        assert!(
            last.ends_with("; revision 2 on 127.0.0.[3-4]") && lines.lines().count() == 4,
            "{lines}"
        );
    }
    site.cfrun(&["--history", "/mot"])
        .code(1)
        .stderr(contains("no push in the history has changed /mot"));

    assert_eq!(site.roll_back(&["127.0.0.3", "127.0.0.4"]), "three one one / one");
    assert_eq!(sh(&repo, "git status --porcelain"), "");
    let history = site.history(&[]);
    let last = history.lines().last().unwrap();
    assert!(
        last.contains("rollback to 1: ") && last.contains("M master_files/all/motd") && !last.contains("Say"),
        "{last}"
    );
}

#[test]
fn every_clone_gives_the_same_revision() {
    testkit::needs!("root", "git");
    let site = Site::staged(1);
    let repo = repository(&site);
    commit(&repo, "two");
    let top = repo.parent().unwrap();
    fs::set_permissions(top, fs::Permissions::from_mode(0o755)).unwrap();
    for umask in ["002", "077", "022"] {
        sh(
            top,
            &format!("umask {umask}; git clone -q repo {umask}; chown -R 1{umask}:1{umask} {umask}"),
        );
        site.deploy(&top.join(umask), &[])
            .success()
            .stderr(contains("pushing revision 2 to all hosts"));
    }
    let entry = |path| site.connect(0).manifest(&site.path(path), &all()).unwrap().remove(0);
    assert_eq!((entry(MOTD).mode, entry(MOTD).uid, entry(MOTD).gid), (0o644, 0, 0));
    sh(&top.join("022"), "umask 077; echo secret >master_files/all/key");
    site.deploy(&top.join("022"), &[])
        .success()
        .stderr(contains("-dirty Say two]"));
    assert_eq!(entry("master_files/all/key").mode, 0o600);
    assert_eq!(top.join("022/.git/index").metadata().unwrap().uid(), 1022);
}

#[test]
fn stale_clone_locks_nobody_out() {
    testkit::needs!("git");
    let site = Site::staged(2);
    let repo = repository(&site);
    site.deploy(&repo, &[]).success();
    site.write("inputs/update.conf", "control:\n policyhost = ( 127.0.0.9 )\n");
    site.write("inputs/cfservd.conf", "control:\n domain_list = ( \"*.a,*.new\" )\n");
    sh(
        &repo,
        r#"echo gone.example.com >inputs/cfrun.hosts; echo 'control: policyhost = ( 127.0.0.8 )' >inputs/update.conf
        echo 'control: domain_list = ( "*.a,*.own" )' >inputs/cfservd.conf"#,
    );
    commit(&repo, "two");
    site.deploy(&repo, &["--exit-status"]).success();
    assert_eq!(site.motds(), ["two"; 2]);
    let served = |name: &str| site.get(1, &format!("inputs/{name}")).unwrap();
    assert_eq!(
        served("cfrun.hosts"),
        fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap()
    );
    assert!(served("update.conf").contains("127.0.0.9") && served("cfservd.conf").contains("*.a,*.new,*.own"));
}

#[test]
fn older_working_tree_needs_consent() {
    testkit::needs!("git");
    let site = Site::staged(2);
    let repo = repository(&site);
    commit(&repo, "two");
    site.deploy(&repo, &["127.0.0.2"]).success();
    for args in [&[][..], &["127.0.0.3"]] {
        site.cfrun(args)
            .code(1)
            .stderr(contains("the working tree may be older than revision 2"));
    }
    assert_eq!(site.motds(), ["two", "one"]);
    // A working tree that has the commit is not older.
    sh(
        &site.path(""),
        &format!(
            "git init -q; git fetch -q {}; git reset -q --hard FETCH_HEAD",
            repo.display()
        ),
    );
    site.push("three", &[]);
    commit(&repo, "four");
    site.deploy(&repo, &[]).success();
    site.cfrun(&[]).code(1);
    site.cfrun(&["--allow-stale"]).success();
    site.push("five", &[]);
}

#[test]
fn older_working_tree_is_named_before_what_it_deletes() {
    testkit::needs!("git");
    let site = Site::staged(1);
    let repo = repository(&site);
    commit(&repo, "two");
    site.deploy(&repo, &[]).success();
    fs::remove_file(site.path(MOTD)).unwrap();
    site.cfrun(&[]).code(1).stderr(contains("may be older"));
}

#[test]
fn shallow_clones_promote_as_far_as_the_history_is_known() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let (repo, test, production) = (repository(&site), "127.0.0.2", "127.0.0.3");
    site.deploy(&repo, &[]).success();
    let deploy_shallow = || {
        sh(&repo, "rm -rf ../ci; git clone -q --depth 1 file://$PWD ../ci");
        site.deploy(&repo.with_file_name("ci"), &[test]).success()
    };
    let promote = || {
        let revision = site.connect(0).revision().unwrap().number;
        site.cfrun(&["--revision", &revision.to_string(), production])
    };
    for motd in ["two", "three", "four"] {
        commit(&repo, motd);
        deploy_shallow().stderr(contains("warning").not());
    }
    promote().success();

    // No clone has seen the commit in between.
    commit(&repo, "five");
    commit(&repo, "six");
    deploy_shallow().stderr(contains("too shallow"));
    promote()
        .code(1)
        .stderr(contains("too shallow").and(contains("without --depth")));
    assert_eq!(site.motds(), ["six", "four"]);
    site.deploy(&repo, &[test]).success();
    promote().success();

    // Depth is no excuse for a hotfix that was never merged.
    sh(&repo, "git checkout -q -b hotfix");
    commit(&repo, "hotfix");
    site.deploy(&repo, &[production]).success();
    sh(&repo, "git checkout -q -");
    commit(&repo, "seven");
    deploy_shallow();
    promote().code(1);
    site.deploy(&repo, &[test]).success();
    promote().code(1).stderr(contains("merge that commit"));
    assert_eq!(site.motds(), ["seven", "hotfix"]);
}

#[test]
fn checkout_without_a_hotfix_is_noted() {
    testkit::needs!("git");
    let site = Site::staged(1);
    let repo = repository(&site);
    commit(&repo, "hotfix");
    site.deploy(&repo, &[]).success();
    sh(&repo, "git checkout -q -b feature HEAD~");
    commit(&repo, "feature");
    site.deploy(&repo, &["--preview"])
        .success()
        .stderr(contains("lacks the commit of revision 2"));
}

#[test]
fn waiting_pushes_deliver_what_they_were_given() {
    testkit::needs!("git");
    let site = Site::staged(3);
    let repo = repository(&site);
    commit(&repo, "commit");
    let mut first = site.hold(0, &["127.0.0.2"]);
    site.write(MOTD, "reviewed");
    let waiting = [
        &["--allow-stale", "127.0.0.3"][..],
        &["--from", repo.to_str().unwrap(), "127.0.0.4"],
    ]
    .map(|args| {
        let log = repo.with_file_name(args[0]);
        let child = site
            .command(args)
            .stderr(fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        support::wait_for("the message", || {
            fs::read_to_string(&log).unwrap().contains("waiting for")
        });
        child
    });
    site.write(MOTD, "draft");
    fs::remove_dir_all(&repo).unwrap();
    site.release(0);
    assert!(first.wait().unwrap().success());
    waiting
        .into_iter()
        .for_each(|mut child| assert!(child.wait().unwrap().success()));
    assert_eq!(site.motds(), ["one", "reviewed", "commit"]);
    assert!(site.history(&[]).contains(" Say commit]"));
    assert!(!sh(site.master().records(), "ls").contains("snapshot"));
}

#[test]
fn rollback_leaves_a_repository_alone() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    sh(&site.path(""), "git init -q");
    commit(&site.path(""), "bad");
    site.cfrun(&[]).success();
    assert_eq!(site.roll_back(&[]), "one / bad");
    site.cfrun(&[]).code(1);
    site.cfrun(&["--rollback"])
        .code(1)
        .stderr(contains("nothing was rolled back"));
}

#[test]
fn bad_sources_are_refused() {
    let site = Site::staged(1);
    let top = site.server.host.root.path();
    site.deploy(top, &[])
        .code(1)
        .stderr(contains("has no inputs/cfagent.conf"));
    site.server.host.write("other/inputs/cfagent.conf", "bogus: ((");
    let other = top.join("other");
    site.deploy(&other, &[])
        .code(3)
        .stderr(contains(format!("the site in {} has", other.display())));
    staging::disable(&site.master()).unwrap();
    site.deploy(&other, &[])
        .code(2)
        .stderr(contains("need a master with staging"));
    assert!(site.calls(0).is_empty());
}

#[test]
fn promotion_does_not_lose_a_hotfix() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let repo = repository(&site);
    site.deploy(&repo, &[]).success();
    commit(&repo, "feature");
    site.deploy(&repo, &["127.0.0.2"]).success();
    sh(
        &repo,
        "git branch feature; git checkout -q -b hotfix HEAD~; echo x >master_files/all/fix; git add -A; git commit -qm Fix",
    );
    site.deploy(&repo, &["127.0.0.3"]).success();
    sh(&repo, "git checkout -q feature");
    commit(&repo, "more");
    site.deploy(&repo, &["127.0.0.2"]).success();
    for tested in ["3", "5"] {
        site.cfrun(&["--revision", tested, "127.0.0.3"])
            .code(1)
            .stderr(contains("may lack the commit of revision 4"));
    }
    sh(&repo, "git merge -q --no-edit hotfix");
    site.deploy(&repo, &["127.0.0.2"]).success();
    site.cfrun(&["--revision", "6", "127.0.0.3"]).success();
    assert_eq!(
        (site.motds(), site.get(1, "master_files/all/fix").unwrap()),
        (vec!["more".to_string(); 2], "x\n".into())
    );
}

#[test]
fn failed_deployment_concerns_only_its_own_hosts() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let repo = repository(&site);
    commit(&repo, "bad");
    site.deploy(&repo, &[]).success();
    commit(&repo, "worse");
    for host in ["127.0.0.2", "127.0.0.3"] {
        site.hook(0, "rm hook; exit 1");
        site.deploy(&repo, &["--batch", "1", "127.0.0.2"]).code(1);
        site.cfrun(&["--rollback", host]).code(i32::from(host == "127.0.0.2"));
    }
    assert_eq!(site.motds(), ["bad", "one"]);
    site.cfrun(&["--rollback", "2"])
        .code(1)
        .stderr(contains("which was rolled back"));
}

#[test]
fn refusal_is_remembered_while_other_hosts_are_deployed() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let repo = repository(&site);
    commit(&repo, "good");
    site.deploy(&repo, &[]).success();
    sh(&repo, "echo 'bogus: ((' >>inputs/cfagent.conf");
    site.deploy(&repo, &["127.0.0.3"]).code(3);
    sh(&repo, "git checkout -q .");
    commit(&repo, "next");
    site.deploy(&repo, &["127.0.0.2"]).success();
    site.cfrun(&["--rollback", "127.0.0.3"]).code(1);
    assert_eq!(site.motds(), ["next", "good"]);
    site.cfrun(&["--rollback", "127.0.0.3"]).success();
    assert_eq!(site.motds(), ["next", "one"]);
}

#[test]
fn what_no_host_gets_does_not_hide_a_rolled_back_change() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let repo = repository(&site);
    site.deploy(&repo, &[]).success();
    sh(
        &repo,
        "mkdir master_files/all/empty; echo one | tee NEWS >master_files/README",
    );
    commit(&repo, "bad");
    site.deploy(&repo, &[])
        .success()
        .stderr(contains("from the commit:\n  master_files/all/empty\n"));
    site.cfrun(&["--rollback"]).success();
    sh(
        &repo,
        "rmdir master_files/all/empty; echo two | tee NEWS >master_files/README; git commit -qam News",
    );
    site.deploy(&repo, &[]).code(1);
    assert_eq!(site.motds(), ["one"]);
}

#[test]
fn only_edits_that_hosts_got_block_a_promotion() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let repo = repository(&site);
    for (file, status) in [("notes.txt", 0), ("master_files/all/fix", 1)] {
        sh(&repo, &format!("echo x >{file}"));
        site.deploy(&repo, &["127.0.0.3"]).success();
        sh(&repo, &format!("rm {file}"));
        commit(&repo, &status.to_string());
        site.deploy(&repo, &["127.0.0.2"]).success();
        let revision = site.connect(0).revision().unwrap().number.to_string();
        let promotion = site.cfrun(&["--revision", &revision, "127.0.0.3"]).code(status);
        assert_eq!(
            contains("uncommitted edits").eval(&String::from_utf8_lossy(&promotion.get_output().stderr)),
            status == 1
        );
    }
}

#[test]
fn hotfix_that_is_committed_afterwards_blocks_no_promotion() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let repo = repository(&site);
    sh(&repo, &format!("printf fix >{MOTD}"));
    site.deploy(&repo, &[]).success();
    commit(&repo, "fix");
    site.deploy(&repo, &[]).success();
    commit(&repo, "next");
    site.deploy(&repo, &["127.0.0.2"]).success();
    site.cfrun(&["--revision", "4"]).success();
    assert_eq!(site.motds(), ["next"; 2]);
}

#[test]
fn ignored_files_are_left_out() {
    testkit::needs!("git");
    let site = Site::staged(1);
    let repo = repository(&site);
    sh(
        &repo,
        r#"printf '*.plain\n.env\n' >.gitignore; mkdir .env; touch .env/token 'master_files/all/a "b".plain'"#,
    );
    commit(&repo, "two");
    let push = site.deploy(&repo, &[]).success();
    push.stderr(contains("left out:\n  master_files/all/a \"b\".plain\ncfrun: pushing"));
    for path in [".env", "master_files/all/a \"b\".plain"] {
        assert!(matches!(site.get(0, path), Err(SourceError::Missing)), "{path}");
    }
}
