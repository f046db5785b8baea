//! What the revert of a service leaves in place: revoked ssh keys, and repairs of edits by hand.

use super::revisions::{golden, push, staged};
use super::*;

fn key(number: u8) -> String {
    format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA{number:0>42} user{number}\n")
}

/// A client that has accepted these further files. Its copy purges.
fn client_with(files: &[(&str, &str)]) -> Client {
    let client = client(&format!("{COPY} purge=true\n{SERVICE}"));
    for (name, content) in files {
        client.file(&format!("golden/{name}"), content, 0o644);
    }
    assert_ran(&run(&client), 0, "Reloaded");
    client
}

#[test]
fn revoked_key_stays_revoked() {
    for word in ["typo", "sick"] {
        let client = client_with(&[("keys", &format!("# staff\n{}no-pty {}", key(1), key(2)))]);
        client.file("golden/keys", &key(1), 0o644);
        client.file("golden/a.conf", &format!("{word}\n"), 0o644);
        // The second run holds the rejected change back.
        for _ in 0..2 {
            assert_eq!(run(&client).status, 1);
            assert_eq!(client.read("etc/keys"), key(1));
            assert_eq!(client.read("loaded"), format!("old\n{}", key(1)));
        }
    }
}

#[test]
fn list_of_revoked_keys_keeps_a_new_entry() {
    for (old, new) in [(String::new(), key(1)), ("SSHKRL\n\0a".into(), "SSHKRL\n\0ab".into())] {
        let client = client_with(&[("revoked", &old)]);
        client.file("golden/revoked", &new, 0o644);
        client.file("golden/a.conf", "typo\n", 0o644);
        assert_ran(&run(&client), 1, "reverted W/etc/a.conf\n");
        assert_eq!(client.read("etc/revoked"), new);
    }
}

#[test]
fn removed_list_returns_empty_even_if_another_account_gets_its_key() {
    let client = client_with(&[("ann", &key(1)), ("bob", &key(2))]);
    fs::remove_file(client.w().join("golden/bob")).unwrap();
    client.file("golden/ann", &(key(1) + &key(2)), 0o644);
    client.file("golden/a.conf", "typo\n", 0o644);
    for _ in 0..2 {
        assert_eq!(run(&client).status, 1);
        assert_eq!(
            (client.read("etc/ann"), client.read("etc/bob")),
            (key(1) + &key(2), String::new())
        );
    }

    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded");
    assert!(!client.w().join("etc/bob").exists());
}

#[test]
fn rejected_move_restores_the_lists_without_the_revoked_keys() {
    let all = key(1) + &key(2) + &key(3);
    let client = client_with(&[
        ("removed", &all),
        ("edited", &all),
        ("sshd_config", "AuthorizedKeysFile /old\n"),
    ]);
    // One key moves to a watched file, and one to a place that the change does not write.
    client.file("golden/moved", &key(1), 0o644);
    client.file("ann.keys", &key(2), 0o644);
    fs::remove_file(client.w().join("golden/removed")).unwrap();
    client.file("golden/edited", "", 0o644);
    let setting = format!("AuthorizedKeysFile {}/%u.keys\ntypo\n", client.w().display());
    client.file("golden/sshd_config", &setting, 0o644);

    assert_ran(&run(&client), 1, "W/etc/removed is restored without its revoked keys");
    for name in ["etc/removed", "etc/edited"] {
        assert_eq!(client.read(name), key(1) + &key(2));
    }
    assert!(!client.w().join("etc/moved").exists());
}

#[test]
fn link_to_another_list_stays() {
    let client = usual();
    client.file("v1", &(key(1) + &key(2)), 0o644);
    client.file("v2", &key(1), 0o644);
    let link = |target: &str| {
        policy(
            &client,
            &format!("{COPY}\n{SERVICE}\nlinks: any:: W/etc/keys ->! W/{target}"),
        )
    };
    link("v1");
    assert_ran(&run(&client), 0, "Reloaded");

    link("v2");
    client.file("golden/a.conf", "typo\n", 0o644);
    assert_ran(&run(&client), 1, "reverted W/etc/a.conf\n");
    assert_eq!(client.read("etc/keys"), key(1));

    policy(&client, &format!("{COPY} purge=true\n{SERVICE}"));
    assert_ran(&run(&client), 1, "reverted W/etc/a.conf\n");
    assert!(!client.w().join("etc/keys").exists());
}

#[test]
fn principals_that_sshd_names_stay() {
    let client = client_with(&[("ann.principals", "ann\nbob\n")]);
    let line = format!("AuthorizedPrincipalsFile {}/etc/%u.principals\n", client.w().display());
    fs::create_dir_all(client.root().join("etc/ssh")).unwrap();
    fs::write(client.root().join("etc/ssh/sshd_config"), line).unwrap();
    policy(
        &client,
        &format!("{COPY}\n{SERVICE}\n sshd optional=true state=stopped action=warn"),
    );

    client.file("golden/ann.principals", "ann\n", 0o644);
    client.file("golden/a.conf", "typo\n", 0o644);
    assert_ran(&run(&client), 1, "reverted W/etc/a.conf\n");
    assert_eq!(client.read("etc/ann.principals"), "ann\n");
}

#[test]
fn filtered_list_is_removed_with_the_next_good_revision() {
    let client = staged(SERVICE);
    golden(&client, "master_files/all/keys", Some(&key(1)));
    push(&client, None, || assert_ran(&run(&client), 0, "Reloaded"));
    golden(&client, "master_files/all/keys", None);
    golden(&client, "master_files/all/a.conf", Some("typo\n"));
    push(&client, None, || assert_ran(&run(&client), 1, "W/etc/keys"));
    assert_eq!(client.read("etc/keys"), "");

    golden(&client, "master_files/all/a.conf", Some("new\n"));
    push(&client, None, || assert_ran(&run(&client), 0, "Reloaded"));
    assert!(!client.w().join("etc/keys").exists());
}

#[test]
fn other_files_with_keys_are_reverted() {
    let settings = |number| format!("port 22\nlog yes\n{}", key(number));
    let client = client_with(&[("id", "first\n"), ("id.pub", &key(1)), ("settings", &settings(1))]);
    let before = client.read("loaded");
    client.file("golden/id", "typo\n", 0o644);
    client.file("golden/id.pub", &key(2), 0o644);
    client.file("golden/settings", &settings(2), 0o644);
    assert_ran(&run(&client), 1, "reverted W/etc/id, W/etc/id.pub, W/etc/settings");
    assert_eq!(client.read("loaded"), before);
}

/// A host with a.conf, b.conf and c.conf from a revision.
fn staged_client() -> Client {
    let client = staged(SERVICE);
    golden(&client, "master_files/all/b.conf", Some("b\n"));
    golden(&client, "master_files/all/c.conf", Some("c\n"));
    push(&client, None, || assert_ran(&run(&client), 0, "Reloaded"));
    client
}

#[test]
fn repairs_outlast_a_rejected_change() {
    for word in ["typo\n", "sick\n"] {
        let client = staged_client();
        client.file("etc/b.conf", "by hand\n", 0o644);
        client.file("loaded", "old\nby hand\nc\n", 0o644);
        fs::remove_file(client.w().join("etc/c.conf")).unwrap();
        golden(&client, "master_files/all/a.conf", Some(word));
        push(&client, None, || {
            assert_ran(&run(&client), 1, "reverted W/etc/a.conf\n")
        });
        assert_eq!(client.read("loaded"), "old\nb\nc\n");

        calls(&client);
        assert_ran(&run(&client), 1, "reverted by an earlier run");
        assert_eq!(calls(&client), "");
    }
}

#[test]
fn repair_is_reverted_if_the_service_fails_with_it() {
    let client = staged_client();
    // Since the file was accepted, the service has come to need the edit.
    let script = SCRIPT.replace("grep -r fatal etc && exit 1", "grep -q hand etc/b.conf || exit 1");
    support::write_program(client.root().join("etc/init.d/app"), &script);
    client.file("etc/b.conf", "by hand\n", 0o644);
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    push(&client, None, || assert_ran(&run(&client), 1, "reverted W/etc/b.conf"));
    assert_eq!(client.read("loaded"), "old\nby hand\nc\n");

    calls(&client);
    assert_ran(&run(&client), 1, "reverted by an earlier run");
    assert_eq!(
        (calls(&client).as_str(), client.read("etc/b.conf").as_str()),
        ("", "by hand\n")
    );
}
