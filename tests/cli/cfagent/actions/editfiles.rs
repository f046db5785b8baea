//! `editfiles` as policies use it.

use std::os::unix::fs::{MetadataExt, symlink};

use support::policy::{PolicyFixture, exists};

const ONE: &str = "control:\n actionsequence = ( editfiles )\neditfiles:\n";

#[test]
fn a_line_is_added_once_and_the_old_file_is_kept_under_a_time_stamp() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\n", 0o640);
    let policy = format!("{ONE} {{ @T@/f\n AppendIfNoSuchLine \"b\"\n }}\n");
    let said = fixture.run(&["-I"], &policy);
    assert_eq!(
        (said.out.as_slice(), said.status),
        (
            ["cfengine:HOST: Saving edit changes to file T/f".to_string()].as_slice(),
            0
        )
    );
    assert_eq!((fixture.read("f").as_str(), fixture.mode("f")), ("a\nb\n", 0o640));
    let names = fixture.names("");
    assert_eq!(names.len(), 2);
    assert!(
        names[1].starts_with("f_1") && names[1].ends_with("_.cfsaved"),
        "{names:?}"
    );
    let before = std::fs::metadata(fixture.path("f")).unwrap().ino();
    let said = fixture.run(&["-I"], &policy);
    assert!(said.out.is_empty() && fixture.names("").len() == 2);
    assert_eq!(
        std::fs::metadata(fixture.path("f")).unwrap().ino(),
        before,
        "an unchanged file is not written"
    );
}

#[test]
fn a_dry_run_says_what_it_would_do_and_shows_the_difference_and_changes_nothing() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\nold\n", 0o644);
    let policy = format!(
        "{ONE} {{ @T@/f\n ReplaceAll \"old\" With \"new\"\n DefineClasses \"changed\"\n }}\n {{ @T@/g\n AutoCreate\n AppendIfNoSuchLine \"x\"\n }}\n"
    );
    let said = fixture.run(&["-n", "--diff"], &policy);
    assert!(said.has("cfengine:HOST: Need to edit file T/f"), "{:?}", said.out);
    assert!(said.has("-old") && said.has("+new") && said.has("+x"), "{:?}", said.out);
    assert_eq!((fixture.read("f").as_str(), fixture.names("").len()), ("a\nold\n", 1));
}

#[test]
fn classes_follow_from_whether_the_file_changed() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\n", 0o644);
    let policy = "control:\n actionsequence = ( editfiles shellcommands )\n addinstallable = ( yes no )\neditfiles:\n { @T@/f\n AppendIfNoSuchLine \"b\"\n DefineClasses \"yes\"\n ElseDefineClasses \"no\"\n }\nshellcommands:\n yes::\n \"/bin/echo changed\"\n no::\n \"/bin/echo same\"\n";
    assert_eq!(fixture.run(&[], policy).out, ["cfengine:HOST:/bin/echo chang: changed"]);
    assert_eq!(fixture.run(&[], policy).out, ["cfengine:HOST:/bin/echo same: same"]);
}

#[test]
fn a_file_that_is_too_big_or_no_file_is_refused() {
    let fixture = PolicyFixture::new();
    fixture.put("big", &"x".repeat(200), 0o644);
    assert!(
        std::process::Command::new("mkfifo")
            .arg(fixture.path("pipe"))
            .status()
            .unwrap()
            .success()
    );
    let policy = "control:\n actionsequence = ( editfiles )\n editfilesize = ( 100 )\neditfiles:\n { @T@/big\n AppendIfNoSuchLine \"b\"\n }\n { @T@/pipe\n AppendIfNoSuchLine \"b\"\n }\n";
    let said = fixture.run(&[], policy);
    assert!(
        said.has("cfengine:HOST: File T/big is bigger than the limit <editfilesize>"),
        "{:?}",
        said.out
    );
    assert!(
        said.has("cfengine:HOST: T/pipe is not a plain file, cannot edit it"),
        "{:?}",
        said.out
    );
    assert_eq!(fixture.read("big").len(), 200);
}

#[test]
fn a_link_of_somebody_else_is_not_followed() {
    let fixture = PolicyFixture::new();
    fixture.put("secret", "a\n", 0o600);
    symlink(fixture.path("secret"), fixture.path("f")).unwrap();
    let policy = format!("{ONE} {{ @T@/f\n AppendIfNoSuchLine \"b\"\n }}\n");
    testkit::needs!("root");
    std::os::unix::fs::lchown(fixture.path("f"), Some(4711), None).unwrap();
    let said = fixture.run(&[], &policy);
    assert_eq!(
        said.out,
        ["cfengine:HOST: Cannot edit T/f: refusing to follow a link that belongs to user 4711"]
    );
    assert_eq!(fixture.read("secret"), "a\n");
    std::os::unix::fs::lchown(fixture.path("f"), Some(0), None).unwrap();
    assert!(fixture.run(&[], &policy).out.is_empty());
    assert_eq!(fixture.read("secret"), "a\nb\n");
    assert!(std::fs::symlink_metadata(fixture.path("f")).unwrap().is_symlink());
}

#[test]
fn a_directory_is_edited_file_by_file_without_its_backups() {
    let fixture = PolicyFixture::new();
    for name in ["d/a.conf", "d/b.txt", "d/s/c.conf", "d/old/d.conf"] {
        fixture.put(name, "x\n", 0o644);
    }
    let policy = format!(
        "{ONE} {{ @T@/d\n Recurse \"inf\"\n Exclude \"*.txt\"\n Ignore \"old\"\n Backup \"single\"\n AppendIfNoSuchLine \"y\"\n }}\n"
    );
    for _ in 0..2 {
        assert_eq!(fixture.run(&[], &policy).status, 0);
    }
    assert_eq!(fixture.names("d"), ["a.conf", "a.conf.cfsaved", "b.txt", "old", "s"]);
    assert_eq!(fixture.names("d/s"), ["c.conf", "c.conf.cfsaved"]);
    assert_eq!(
        (fixture.read("d/s/c.conf"), fixture.read("d/old/d.conf")),
        ("x\ny\n".into(), "x\n".into())
    );
}

#[test]
fn a_repository_takes_the_backups() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\n", 0o644);
    let policy =
        format!("{ONE} {{ @T@/f\n Repository \"@T@/repo\"\n Backup \"single\"\n AppendIfNoSuchLine \"b\"\n }}\n");
    let said = fixture.run(&["-I"], &policy);
    assert!(
        said.out[1].starts_with("cfengine:HOST: Moved T/f.cfsaved to repository location T/repo/_"),
        "{:?}",
        said.out
    );
    assert_eq!(fixture.names(""), ["f", "repo"]);
    assert!(fixture.names("repo")[0].ends_with("_t_f.cfsaved"));
}

#[test]
fn a_script_that_fails_is_told_and_gets_names_with_blanks_whole() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\n", 0o644);
    fixture.put("fix", "#!/bin/sh\necho \"$#:$1:$2\"\necho z >> \"$1\"\nexit 3\n", 0o755);
    let policy =
        format!("{ONE} {{ @T@/f\n AppendIfNoSuchLine \"b\"\n RunScript \"@T@/fix\"\n AppendIfNoSuchLine \"c\"\n }}\n");
    let said = fixture.run(&[], &policy);
    assert!(
        said.out.iter().any(|line| line.ends_with(": 2:T/f:linux")),
        "{:?}",
        said.out
    );
    assert!(
        said.has("cfengine:HOST: Script T/fix ended with status 3"),
        "{:?}",
        said.out
    );
    assert_eq!(fixture.read("f"), "a\nb\nz\nc\n");
}

#[test]
fn a_value_that_means_nothing_is_told_with_its_place() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "a\n", 0o644);
    let said = fixture.run(
        &[],
        &format!("{ONE} {{ @T@/f\n Umask \"9z\"\n AppendIfNoSuchLine \"b\"\n }}\n"),
    );
    let text = format!("{}{}", said.out.join("\n"), said.err);
    assert!(text.contains("p.cf:5:2: invalid value for Umask: \"9z\""), "{text}");
    assert_eq!(said.status, 1);
    assert_eq!(fixture.read("f"), "a\n");
    assert!(!exists(&fixture.path("f.cfsaved")));
}
