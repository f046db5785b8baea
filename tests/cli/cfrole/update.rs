//! `cfrole update` from the library.

use predicates::str::contains;

use super::{RELEASE, Workspace};
use support::output::err;

const CHANGES: &str = "web: 1.0 -> 2.0
    added   files/etc/new/web.conf.cftemplate
    removed files/etc/old/web.conf.cftemplate
    changed role.cf
    changed role.toml\n";

#[test]
fn unedited_copy_is_replaced_whole() {
    let workspace = Workspace::outdated();
    assert_eq!(workspace.state("web"), "older");
    let before = workspace.snapshot("roles");
    workspace.cfrole("update --dry-run").success().stdout(CHANGES);
    assert_eq!(workspace.snapshot("roles"), before);

    workspace.cfrole("update").success().stdout(CHANGES);
    workspace.assert_equals_library();
    assert_eq!(workspace.sh("ls -A roles"), "web\n");
    workspace
        .cfrole("update web")
        .success()
        .stdout("")
        .stderr("cfrole: nothing to update\n");
}

#[test]
fn each_kind_of_edit_is_refused_and_merged() {
    for (edit, named, check) in [
        ("echo mine >README.md", "changed README.md", "grep mine README.md"),
        (
            "touch files/etc/.mine",
            "added   files/etc/.mine",
            "test -f files/etc/.mine",
        ),
        ("rm README.md", "removed README.md", "test ! -e README.md"),
        ("chmod +x README.md", "mode    README.md", "test -x README.md"),
        ("ln -sf role.cf README.md", "changed README.md", "test -h README.md"),
    ] {
        let workspace = Workspace::outdated();
        workspace.sh(&format!("cd roles/web; {edit}"));
        let before = workspace.snapshot("roles");
        let refusal = format!("cannot update web: the copy has local edits\n    {named}\n");
        workspace.cfrole("update").code(1).stdout("").stderr(contains(refusal));
        assert_eq!(workspace.snapshot("roles"), before);

        workspace
            .cfrole("update --merge")
            .success()
            .stdout(contains("(local edit)"));
        workspace.sh(&format!(
            "cd roles/web; {check}; grep more role.cf; test ! -e files/etc/old"
        ));
        assert_eq!(workspace.state("web"), "edited");
        workspace
            .cfrole("update")
            .success()
            .stderr(contains("nothing to update"));
    }
}

#[test]
fn conflict_is_resolved_by_hand() {
    let workspace = Workspace::outdated();
    workspace.sh("cd roles/web; echo mine >>role.cf; echo mine >>files/etc/old/web.conf.cftemplate");
    workspace
        .cfrole("update --merge")
        .code(1)
        .stderr(contains("--resolved FILE web"));
    workspace.sh("echo '# more' >>roles/web/role.cf");
    workspace
        .cfrole("update --resolved role.cf web")
        .code(1)
        .stderr(contains("update\n    changed files/etc/old/web.conf.cftemplate\n "));
    workspace.cfrole("update --resolved role.cf web api").code(2);

    workspace
        .cfrole("update --resolved role.cf --resolved roles/web/files/etc/old/web.conf.cftemplate web")
        .success()
        .stdout(contains("kept    role.cf"));
    assert_eq!(workspace.sh("cat roles/web/role.cf"), "# rules\nmine\n# more\n");
    workspace.sh("cd roles/web; grep 2.0 role.toml; grep mine files/etc/old/*; test -d files/etc/new");
    workspace
        .cfrole("update")
        .success()
        .stderr(contains("nothing to update"));
}

#[test]
fn conflict_needs_force_which_saves_the_copy() {
    let workspace = Workspace::outdated();
    workspace.sh("echo mine >>roles/web/role.cf; mkfifo roles/web/pipe; mkdir roles/web.~1~");
    let edited = workspace.snapshot("roles/web");
    let conflicts = "cannot be merged with the update\n    added   pipe\n    changed role.cf\n";
    workspace.cfrole("update --merge").code(1).stderr(contains(conflicts));
    workspace.cfrole("update --force").code(2);
    assert_eq!(workspace.snapshot("roles/web"), edited);

    workspace
        .cfrole("update --force web")
        .success()
        .stdout(contains("saved as roles/web.~2~"));
    workspace.assert_equals_library();
    assert_eq!(workspace.snapshot("roles/web.~2~"), edited);
}

#[test]
fn refusal_does_not_stop_other_roles() {
    let workspace = Workspace::new();
    workspace.sh("cp -r $LIBRARY/web $LIBRARY/api");
    workspace.cfrole("add api web").success();
    workspace.sh(&format!(
        "touch roles/api/mine; for name in api web; do cd $LIBRARY/$name; {RELEASE}; done"
    ));
    workspace.cfrole("update").code(1).stdout(CHANGES);
}

#[test]
fn clone_with_other_line_ends_is_unedited() {
    testkit::needs!("git");
    let workspace = Workspace::outdated();
    workspace.sh("git init -q; git add .; git commit -qm Site; rm -r roles
        umask 077; git -c core.autocrlf=true checkout -q .; grep -q \"$(printf '\\r')\" roles/web/.cfrole");
    workspace.cfrole("update").success().stdout(CHANGES);
    workspace.assert_equals_library();
}

#[test]
fn modes_backups_and_empty_directories_stay() {
    let workspace = Workspace::outdated();
    workspace.sh(
        "cd roles/web; chmod 640 role.cf; chmod 750 files/usr/bin; mkdir -p files/srv/empty
        echo draft >role.cf~; touch files/etc/old/web.conf.cftemplate~",
    );
    workspace.cfrole("update").success().stdout(CHANGES);
    let found = workspace
        .sh("cd roles/web; test ! -e files/etc/old; stat -c %a role.cf files/usr/bin files/srv/empty; cat role.cf~");
    assert_eq!(found, "640\n750\n755\ndraft\n");
}

#[test]
fn new_version_copied_over_the_old_is_cleaned() {
    let workspace = Workspace::outdated();
    workspace.sh("cp -r $LIBRARY/web roles/");
    let cleaned = "web: 2.0 -> 2.0\n    removed files/etc/old/web.conf.cftemplate\n";
    workspace.cfrole("update").success().stdout(cleaned);
    workspace.assert_equals_library();
}

#[test]
fn older_library_needs_consent() {
    let workspace = Workspace::new();
    workspace.cfrole("add web").success();
    workspace.sh("sed -i s/1.0/0.9/ $LIBRARY/web/role.toml");
    assert_eq!(workspace.state("web"), "newer");
    workspace.cfrole("update").code(1).stderr(contains("older version 0.9"));
    workspace
        .cfrole("update --allow-older web")
        .success()
        .stdout(contains("1.0 -> 0.9"));

    // A copy of a later library without a record looks edited.
    workspace.sh("rm roles/web/.cfrole; sed -i s/0.9/3.0/ roles/web/role.toml");
    workspace
        .cfrole("update --force web")
        .code(1)
        .stderr(contains("has version 3.0"));
}

#[test]
fn other_kinds_of_roles_are_never_replaced() {
    for (setup, name, why) in [
        (
            "rm -r web; mkdir web; echo mine >web/role.cf",
            "web",
            "the site's own role",
        ),
        ("mv web shop", "shop", "a renamed copy of web"),
        (
            "mv web ../elsewhere; ln -s ../elsewhere web",
            "web",
            "is a symbolic link",
        ),
        (
            "echo 'gitdir: ../../.git/modules/web' >web/.git",
            "web",
            "is a submodule",
        ),
    ] {
        let workspace = Workspace::outdated();
        workspace.sh(&format!("cd roles; {setup}"));
        let before = workspace.snapshot(".");
        workspace.cfrole("update").success().stdout("");
        workspace
            .cfrole(&format!("update --force {name}"))
            .code(1)
            .stderr(contains(why));
        assert_eq!(workspace.snapshot("."), before);
    }
}

#[test]
fn damaged_record_or_role_is_refused() {
    for (damage, message) in [
        ("echo '<<<<<<< HEAD' >>roles/web/.cfrole", "invalid record"),
        ("echo 'sumary = 1' >>$LIBRARY/web/role.toml", "role.toml:7:"),
    ] {
        let workspace = Workspace::outdated();
        workspace.sh(damage);
        let before = workspace.snapshot("roles");
        workspace.cfrole("update").code(1).stderr(contains(message));
        assert_eq!(workspace.snapshot("roles"), before);
    }
}

/// The commits are the release 0.6.0 and the one later change of its library.
#[test]
fn copies_of_0_6_0_are_known() {
    testkit::needs!("git");
    let workspace = Workspace::new();
    if workspace
        .sh("git -C $PROJECT cat-file -t f684c783 2>/dev/null || true")
        .is_empty()
    {
        return testkit::skip("the history of the repository");
    }

    workspace.sh("rm -r $LIBRARY; cp -r $PROJECT/share/roles $LIBRARY; for role in $LIBRARY/*; do echo '# later' >>$role/role.cf; done");
    for commit in ["0e0ad0f1", "f684c783"] {
        workspace.sh(&format!(
            "rm -rf roles; git -C $PROJECT archive {commit}:share roles | tar -x; echo mine >>roles/redis/README.md"
        ));
        assert_eq!(workspace.listed("sshd")["version"], "0.6.0");
        let stderr = err(workspace.cfrole("update").code(1).get_output());
        assert!(
            stderr.contains("redis: the copy has local edits\n    changed README.md\n"),
            "{stderr}"
        );
        assert!(stderr.contains("12 roles updated"), "{stderr}");
    }
}
