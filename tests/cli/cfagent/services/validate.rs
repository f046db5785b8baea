//! What `copy` does to make a change safe: `validate=`, purging, editors' files, bind mounts.

use super::*;

#[test]
fn invalid_file_is_never_installed() {
    let rule = r#"copy: any:: "W/golden" dest="W/it's here" recurse=inf type=checksum define=changed
        validate="/bin/grep -Hv typo %s || ! /bin/grep -H typo %s"
        shellcommands: changed:: "/bin/echo followed""#;
    let client = client(rule);
    client.file("it's here/a.conf", "old\n", 0o644);
    client.file("golden/a.conf", "typo\n", 0o644);
    let error = "W/it's here/a.conf was not installed: validation failed (exit status 1): W/it's here/a.conf:typo";
    for mode in ["-n", "-K"] {
        let ran = client.run(&[mode, "--exit-status"]);
        assert_eq!((ran.status, ran.out.as_str()), (1, error));
    }
    assert_eq!(fs::read_dir(client.w().join("it's here")).unwrap().count(), 1);
    client.file("golden/b.conf", "good\n", 0o644);
    assert_ran(&run(&client), 1, "followed");
    assert_eq!(
        [client.read("it's here/a.conf"), client.read("it's here/b.conf")],
        ["old\n", "good\n"]
    );
}

/// The validator accepts only files beside their destination, as under the `AppArmor` profile of chronyd.
#[test]
fn dry_run_validates_beside_the_destination() {
    testkit::needs!("root");
    for dest in ["etc", "etc/a,b c", "etc/new/deeper"] {
        let client = client(&format!(
            r#"copy: any:: W/golden/a.conf dest="W/{dest}/b.conf" validate="/bin/sh W/check %s""#
        ));
        let check = format!(
            "case $1 in '{0}/{dest}'/*) ;; *) echo denied; exit 1 ;; esac\n[ -e '{0}/etc/a.conf' ] && ! grep typo \"$1\"\n",
            client.w().display()
        );
        client.file("check", &check, 0o644);
        client.file("etc/a,b c/other", "", 0o644);
        let modified = || fs::metadata(client.w().join("etc")).unwrap().modified().unwrap();
        let before = (client.snapshot(), modified());
        assert_ran(&client.run(&["-n", "--exit-status"]), 0, "b.conf");
        assert_eq!((client.snapshot(), modified()), before);
        client.file("golden/a.conf", "typo\n", 0o644);
        assert_ran(&client.run(&["-n", "--exit-status"]), 1, "(exit status 1): typo");
    }
}

/// As with `cf.sshd` on a system that keeps its defaults below `/usr/etc`.
#[test]
fn missing_source_creates_nothing_and_a_new_file_is_reverted() {
    let client = client(&format!(
        "copy: any:: W/golden/b.conf dest=W/etc/b.conf type=checksum validate=\"/bin/cat %s\"\n{SERVICE}"
    ));
    assert_ran(&run(&client), 1, "W/golden/b.conf");
    assert!(!client.w().join("etc/b.conf").exists());
    assert_eq!(calls(&client), "");
    client.file("golden/b.conf", "sick\n", 0o644);
    assert_eq!(run(&client).status, 1);
    assert!(!client.w().join("etc/b.conf").exists());
    assert_eq!(client.read("loaded"), "old\n");
}

#[test]
fn validator_must_name_the_file() {
    let ran = run(&client(
        "copy: any:: W/golden dest=W/etc validate=\"/usr/sbin/sshd -t\"",
    ));
    assert!(
        ran.status == 1 && ran.err.contains("validate= must contain %s"),
        "{}",
        ran.err
    );
}

#[test]
fn empty_source_purges_unless_forbidden() {
    let client = client(&format!("control: PurgeEmptySource = ( off )\n{COPY} purge=true"));
    fs::remove_file(client.w().join("golden/a.conf")).unwrap();
    assert_ran(
        &run(&client),
        1,
        "W/etc was not purged: its source W/golden has no files",
    );
    assert_eq!(client.read("etc/a.conf"), "old\n");
    policy(&client, &format!("{COPY} purge=true"));
    assert_ran(&run(&client), 0, "Purging W/etc/a.conf");
}

#[test]
fn purge_alone_defines_the_class() {
    let client = client(&format!(
        "{COPY} purge=true define=changed\nshellcommands: changed:: \"/bin/echo followed\""
    ));
    client.file("etc/dropped.conf", "", 0o644);
    assert_ran(&run(&client), 0, "followed");
    assert!(!run(&client).out.contains("followed"));
}

#[test]
fn bind_mounted_destination_is_overwritten() {
    let fixture = support::policy::PolicyFixture::new();
    fixture.put("source", "new\n", 0o644);
    fixture.put("outside", "old and longer\n", 0o644);
    fixture.put("inside", "", 0o644);
    let policy = "control: actionsequence = ( copy )\ncopy: @T@/source dest=@T@/inside type=checksum backup=false\n";
    let script = r#"mount --bind outside inside; "$@""#;
    let Some(said) = fixture.apart("-rm", script, &["--exit-status"], policy) else {
        return;
    };
    assert_eq!(
        (said.status, fixture.read("outside").as_str()),
        (0, "new\n"),
        "{:?}",
        said.out
    );
    assert_eq!(fixture.names(""), ["inside", "outside", "source"]);
}

#[test]
fn class_directories_leave_out_editors_files() {
    let client = client("copy: any:: W/tree dest=W/etc classdirs=true");
    for name in ["motd", "motd~", ".motd.swp", "#motd#", ".#motd"] {
        client.file(&format!("tree/all/{name}"), "x", 0o644);
    }
    assert_ran(&run(&client), 0, "motd");
    assert_eq!(fs::read_dir(client.w().join("etc")).unwrap().count(), 2);
}
