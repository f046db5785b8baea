//! Roles from a git repository.

use predicates::str::contains;

use super::{RELEASE, Workspace};

/// `../upstream` has the role in `roles/web`, with the tag v1. Its branch has one commit more.
fn with_repository(change: &str) -> Workspace {
    let workspace = Workspace::new();
    workspace.sh(&format!(
        "mkdir -p ../upstream/roles; cd ../upstream; mv $LIBRARY/web roles/; ln -s health roles/web/files/usr/bin/link
        git init -q -b main; git add .; git commit -qm One; git tag v1
        cd roles/web; {change}; git add -A; git commit -qm Two"
    ));
    workspace
}

#[test]
fn copy_follows_its_ref() {
    testkit::needs!("git");
    let workspace = with_repository(RELEASE);
    workspace.cfrole("add --git ../upstream --ref v1 web").success();
    let listed = workspace.listed("web");
    assert_eq!(
        [&listed["state"], &listed["ref"], &listed["path"]],
        ["unedited", "v1", "roles/web"]
    );
    assert_eq!(listed["commit"], workspace.sh("git -C ../upstream rev-parse v1").trim());
    workspace.cfrole("diff").success();
    workspace
        .cfrole("diff -q --ref main web")
        .code(1)
        .stdout(contains("role.cf: changed by the update"));

    workspace
        .cfrole("update --ref main web")
        .success()
        .stdout(contains("1.0 -> 2.0"));
    workspace.sh("cd ../upstream; echo new >roles/web/README.md; git commit -qam Three");
    workspace
        .cfrole("update")
        .success()
        .stdout("web: 2.0 -> 2.0\n    changed README.md\n");
    workspace.sh(
        "diff -r --no-dereference -x .cfrole ../upstream/roles/web roles/web; test -x roles/web/files/usr/bin/health",
    );
    workspace
        .cfrole("update --ref v1 web")
        .code(1)
        .stderr(contains("older version 1.0"));
}

#[test]
fn history_decides_between_equal_versions() {
    testkit::needs!("git");
    let workspace = with_repository("echo new >README.md");
    workspace
        .cfrole("add --git ../upstream --path roles/web/ shop")
        .success();
    workspace
        .cfrole("update --ref v1 shop")
        .code(1)
        .stderr(contains("not in the history"));
    workspace.cfrole("update --ref v1 --allow-older shop").success();
    workspace.sh("grep 'The web' roles/shop/README.md");
}

#[test]
fn library_does_not_replace_a_namesake_from_git() {
    testkit::needs!("git");
    let workspace = with_repository(RELEASE);
    workspace.cfrole("add --git ../upstream --ref v1 web").success();
    workspace.sh("cp -r ../upstream/roles/web $LIBRARY/");
    workspace.cfrole("update").success().stdout("");

    workspace.sh("rm -rf ../upstream");
    workspace.cfrole("update").code(1).stderr(contains("cannot fetch"));
    workspace.cfrole("diff").code(2);
    assert_eq!(workspace.state("web"), "unedited");
}

#[test]
fn mistakes_add_nothing() {
    testkit::needs!("git");
    let workspace =
        with_repository("printf 'version https://git-lfs.github.com/spec/v1\\noid sha256:%064d\\nsize 9\\n' 0 >large");
    for (args, code, message) in [
        ("../upstream shop", 1, "it has roles in roles/web"),
        (
            "../upstream --ref v9 web",
            1,
            "no tag or branch named v9\n  hint: push it to that repository\n",
        ),
        ("../upstream web", 1, "is stored with Git LFS"),
        ("../upstream --path roles/web one two", 2, "takes one name"),
        ("file://token@/nonexistent web", 2, "has a user name"),
        ("upstream web", 2, "unsupported address"),
    ] {
        workspace
            .cfrole(&format!("add --git {args}"))
            .code(code)
            .stderr(contains(message));
        assert!(!workspace.path("roles").exists());
    }
}

#[test]
fn role_is_pinned_to_a_commit() {
    testkit::needs!("git");
    let workspace = with_repository(RELEASE);
    // The commit is neither a tip nor on the default branch, and a branch has its ID as a name.
    let id = workspace.sh(
        "cd ../upstream; git checkout -q -b side v1; echo reviewed >roles/web/README.md; git commit -qam Three; git rev-parse HEAD
        git branch -q $(git rev-parse HEAD) main 2>/dev/null; echo later >roles/web/README.md; git commit -qam Four; git checkout -q main",
    );
    let id = id.trim();
    for (reference, message) in [
        (&id[..10], "its whole ID"),
        (&"1".repeat(40), "no branch or tag has the commit"),
    ] {
        workspace
            .cfrole(&format!("add --git ../upstream --ref {reference} web"))
            .code(1)
            .stderr(contains(message));
    }

    workspace
        .cfrole(&format!("add --git ../upstream --ref {id} web"))
        .success();
    workspace.cfrole("update").success().stdout("");
    workspace.sh("grep reviewed roles/web/README.md");
    assert_eq!(workspace.listed("web")["commit"], id);

    workspace.cfrole("update --ref side web").success();
    workspace
        .cfrole(&format!("update --ref {id} web"))
        .code(1)
        .stderr(contains("not in the history"));
}

#[test]
fn repository_and_directory_can_move() {
    testkit::needs!("git");
    let workspace = with_repository("echo new >README.md");
    workspace.cfrole("add --git ../upstream web").success();
    workspace.sh("echo mine >>roles/web/defaults.toml; mv ../upstream ../moved");
    workspace.cfrole("update --git ../moved web").success();
    workspace.cfrole("update").success().stdout("");

    workspace.sh("cd ../moved; git mv roles library; echo newer >library/web/README.md; git commit -qam Three");
    workspace
        .cfrole("update --merge")
        .code(1)
        .stderr(contains("--path DIR"));
    workspace
        .cfrole("diff -q --path library web")
        .code(1)
        .stdout(contains("README.md: changed by the update"));
    workspace.cfrole("update --merge --path library web").success();
    workspace.sh("grep mine roles/web/defaults.toml; grep newer roles/web/README.md");
    assert_eq!(workspace.listed("web")["path"], "library/web");
}

#[test]
fn new_line_ends_of_the_source_arrive() {
    testkit::needs!("git");
    let to_crlf = r"sed -i 's/$/\r/' README.md";
    let to_lf = r"sed -i 's/\r//' README.md";
    let commit = |change: &str| format!("cd ../upstream/roles/web; {change}; git commit -q --allow-empty -am More");
    let arrives = |workspace: &Workspace, change: &str| {
        workspace.sh(&commit(change));
        workspace
            .cfrole("diff")
            .code(1)
            .stdout(contains("differ only in their line ends"));
        workspace
            .cfrole("update")
            .success()
            .stdout(contains("changed README.md"));
        workspace.sh("cmp roles/web/README.md ../upstream/roles/web/README.md");
    };
    let workspace = with_repository(to_crlf);
    workspace.cfrole("add --git ../upstream web").success();
    arrives(&workspace, to_lf);
    arrives(&workspace, to_crlf);
    // Version 0.7 has not recorded line ends.
    workspace.sh("sed -i /^crlf/d roles/web/.cfrole");
    arrives(&workspace, to_lf);

    // A clone that git has converted needs no update.
    workspace.sh(r"cd roles/web; sed -i 's/$/\r/' README.md .cfrole");
    workspace.sh(&commit("true"));
    workspace.cfrole("update").success().stdout("");

    workspace.sh("echo mine >roles/web/README.md");
    workspace.sh(&commit(to_crlf));
    workspace
        .cfrole("update --merge")
        .code(1)
        .stderr(contains("cannot be merged"));
}
