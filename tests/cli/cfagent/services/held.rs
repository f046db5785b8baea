//! A rejected change of any kind is not made again, and triggers nothing.

use super::*;

/// Counts its runs in W/calls, and rejects everything until W/allow exists.
const STRICT: &str = r#"services: any:: app watch=W/etc settle=0 validate="/bin/sh -c 'echo validate >>W/calls; test -e W/allow'"
    shellcommands: changed:: "/bin/sh -c 'echo triggered >>W/calls'"
                   unchanged:: "/bin/sh -c 'echo unchanged >>W/calls'""#;

/// Each changes W/etc, and defines `changed`.
const CHANGES: &[&str] = &[
    "copy: any:: W/golden dest=W/etc recurse=inf type=checksum purge=true define=changed",
    "copy: any:: W/tree dest=W/etc recurse=inf define=changed",
    "copy: any:: W/tree dest=W/etc/new/top recurse=inf type=checksum define=changed",
    "copy: any:: W/golden/a.conf dest=W/etc/new/a.conf define=changed",
    "copy: any:: W/golden/a.conf dest=W/etc/a.conf type=checksum mode=600 define=changed",
    "links: any:: W/etc/new/link -> W/golden/a.conf define=changed",
    "links: any:: W/etc/a.conf ->! W/golden/a.conf define=changed",
    "links: any:: W/etc/dead -> W/nowhere nofile=kill define=changed",
    "links: any:: W/etc +> W/tree recurse=inf define=changed",
    "files: any:: W/etc/a.conf mode=600 action=fixall define=changed elsedefine=unchanged",
    "files: any:: W/etc/new/file action=create define=changed elsedefine=unchanged",
    "files: any:: W/etc recurse=inf links=tidy action=fixall define=changed",
    "directories: any:: W/etc/new/dir define=changed elsedefine=unchanged",
    "directories: any:: W/etc/sub mode=700 define=changed",
    "tidy: any:: W/etc/sub pattern=* age=0 recurse=inf rmdirs=sub define=changed elsedefine=unchanged",
    "disable: any:: W/etc/a.conf define=changed elsedefine=unchanged",
    "disable: any:: W/etc/dead define=changed",
    "disable: any:: W/etc/a.conf rotate=empty define=changed",
    r#"editfiles: any:: { W/etc/a.conf AppendIfNoSuchLine "x" DefineClasses "changed" ElseDefineClasses "unchanged" }"#,
    r#"editfiles: any:: { W/etc/new.conf AutoCreate BeginGroupIfNoSuchLine "x" Append "x" DefineInGroup "changed" EndGroup }"#,
    r#"editfiles: any:: { W/etc/a.conf RunScript "/bin/sed -i s/old/new/ W/etc/a.conf; :" DefineClasses "changed" }"#,
    // Later rules build on the held change.
    r#"directories: any:: W/etc/new define=changed
       copy: any:: W/tree dest=W/etc/new recurse=inf type=checksum
       editfiles: any:: { W/etc/new/own AutoCreate AppendIfNoSuchLine "x" }
       files: any:: W/etc/new/own mode=600 action=fixall
       links: any:: W/etc/enabled -> W/etc/new/own"#,
    r#"links: any:: W/etc/link -> W/golden/a.conf define=changed
       files: changed:: W/etc/a.conf mode=600 action=fixall"#,
];

fn client_with(change: &str) -> Client {
    let client = client(&format!("{change}\n{STRICT}"));
    support::write_program(
        client.root().join("etc/init.d/app"),
        SCRIPT.replace("cat etc/* >loaded &&", ""),
    );
    client.file("etc/sub/deep/file", "file\n", 0o644);
    client.file("tree/dir/inner/file", "file\n", 0o644);
    fs::hard_link(client.w().join("tree/dir/inner/file"), client.w().join("tree/second")).unwrap();
    std::os::unix::fs::symlink("dir", client.w().join("tree/link")).unwrap();
    std::os::unix::fs::symlink("nowhere", client.w().join("etc/dead")).unwrap();
    client
}

#[test]
fn rejected_change_is_not_repeated() {
    for change in CHANGES {
        let client = client_with(change);
        assert_ran(&run(&client), 1, "Service app: reverted");
        assert_eq!(calls(&client), "triggered validate", "{change}");
        let before = client.snapshot();
        for _ in 0..2 {
            let ran = run(&client);
            assert_eq!(calls(&client), "", "{change}\n{}", ran.out);
            assert_ran(&ran, 1, "reverted by an earlier run");
            assert_eq!(ran.out.lines().count(), 2, "{change}\n{}", ran.out);
        }
        assert_eq!(client.snapshot(), before, "{change}");
    }
}

#[test]
fn held_change_comes_with_another_one() {
    for change in CHANGES {
        let other = "copy: any:: W/other dest=W/etc2 recurse=inf type=checksum\nservices: any:: app watch=W/etc2";
        let [held, direct] = [(); 2].map(|()| client_with(&format!("{change}\n{other}")));
        for client in [&held, &direct] {
            fs::create_dir(client.w().join("other")).unwrap();
            fs::create_dir(client.w().join("etc2")).unwrap();
        }
        assert_ran(&run(&held), 1, "Service app: reverted");
        let [held, direct] = [held, direct].map(|client| {
            client.file("allow", "", 0o644);
            client.file("other/file", "", 0o644);
            assert_ran(&run(&client), 0, "Reloaded service app");
            let mut find = std::process::Command::new("sh");
            find.args(["-c", "find . -printf '%p %y %m\\n' -type f -printf '%p %s\\n' | sort"]);
            String::from_utf8(find.current_dir(client.w().join("etc")).output().unwrap().stdout).unwrap()
        });
        assert_eq!(held, direct, "{change}");
    }
}

#[test]
fn correction_below_a_held_directory_is_tried() {
    let corrections: [fn(&Client); 3] = [
        |client| drop(client.file("golden/new/bad", "fine\n", 0o644)),
        |client| fs::remove_file(client.w().join("golden/new/bad")).unwrap(),
        |client| fs::remove_dir_all(client.w().join("golden/new")).unwrap(),
    ];
    for correct in corrections {
        let client = usual();
        support::write_program(
            client.root().join("etc/init.d/app"),
            SCRIPT.replace("cat etc/* >loaded &&", ""),
        );
        client.file("golden/new/bad", "typo\n", 0o644);
        client.file("golden/new/good", "good\n", 0o644);
        assert_ran(&run(&client), 1, "Service app: reverted");
        assert_ran(&run(&client), 1, "reverted by an earlier run");
        correct(&client);
        assert_ran(&run(&client), 0, "");
        assert_eq!(
            client.w().join("etc/new/good").exists(),
            client.w().join("golden/new").exists()
        );
    }
}

#[test]
fn corrected_edit_of_a_held_file_is_tried() {
    let rules = |line| {
        format!(
            r#"control: line = ( {line} )
               files: any:: W/etc/new action=create define=made
               editfiles: made:: {{ W/etc/new AppendIfNoSuchLine "$(line)" }}
               {SERVICE}"#
        )
    };
    let client = client(&rules("typo"));
    assert_ran(&run(&client), 1, "Service app: reverted");
    assert_ran(&run(&client), 1, "reverted by an earlier run");
    policy(&client, &rules("fine"));
    assert_ran(&run(&client), 0, "Reloaded service app");
    assert_eq!(client.read("etc/new"), "fine\n");
}

#[test]
fn corrected_file_is_installed_before_the_commands() {
    let command = r#"shellcommands: any:: "/bin/cp W/etc/new/file W/seen""#;
    let client = client(&format!("{COPY}\n{SERVICE}\n{command}"));
    for content in ["typo\n", "second typo\n"] {
        client.file("golden/new/file", content, 0o644);
        assert_ran(&run(&client), 1, "Service app: reverted");
        assert_eq!(client.read("seen"), content);
    }
}
