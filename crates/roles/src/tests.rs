//! Bases, states and plans on small libraries. `tests/cli/cfrole` has the commands.

use std::fs;
use std::path::Path;

use super::*;
use crate::base::Base;
use crate::library::RELEASED;
use crate::tree::Digests;

fn tree(files: &[(&str, &str)]) -> Tree {
    let file = |content: &str| Object::File {
        content: content.into(),
        is_executable: false,
    };
    Tree {
        objects: files
            .iter()
            .map(|(path, content)| ((*path).into(), file(content)))
            .collect(),
    }
}

fn record(files: &[(&str, &str)]) -> Record {
    Upstream::new("web", tree(files), None).unwrap().record
}

/// A library without a directory, whose role `web` has these files.
fn library(files: &'static [(&str, &str)]) -> Library {
    let packaged = files.iter().map(|(path, content)| PackagedFile {
        path: format!("web/{path}").leak(),
        content: content.as_bytes(),
        target: None,
    });
    Library::new("/nonexistent/roles".into(), packaged.collect())
}

fn edits(base: &Base) -> Vec<String> {
    Vec::from_iter(base.edits.iter().map(|(path, change)| format!("{change} {path}")))
}

const ONE: &[(&str, &str)] = &[("role.cf", "rules"), ("role.toml", "version = '1'"), ("old", "text")];
const TWO: &[(&str, &str)] = &[("role.cf", "rules"), ("role.toml", "version = '2'"), ("new", "text")];

#[test]
fn first_release_is_known() {
    let of_release = RELEASED
        .iter()
        .filter(|record| record.version.as_deref() == Some("0.6.0"));
    assert_eq!(of_release.count(), 13);
    assert!(
        RELEASED
            .iter()
            .all(|record| record.digests.contains_key(&b"role.cf"[..]))
    );
}

#[test]
fn record_survives_odd_names_and_crlf() {
    let mut record = record(&[("a b\n\\x41\u{e4}", ""), ("role.toml", "version = 'two words'")]);
    let digest = record.digests.values().next().unwrap().clone();
    record.digests.insert(b"\xff"[..].into(), digest);
    record.git = Some(GitSource {
        address: "/srv/a b".into(),
        reference: Some("v1".into()),
        path: "roles/web".into(),
        commit: "ab".repeat(20),
    });

    let text = format!("{record}later key\n");
    assert_eq!(Record::parse_all(text.as_bytes()).unwrap(), [record.clone()]);
    assert_eq!(
        Record::parse_all(text.replace('\n', "\r\n").as_bytes()).unwrap(),
        [record]
    );
}

#[test]
fn invalid_record_names_its_line() {
    for text in [
        "\nversion 1",
        "role a\n<<<<<<< HEAD",
        "role a\nfile 00",
        "role a\nref v1",
    ] {
        assert_eq!(Record::parse_all(text.as_bytes()), Err(2), "{text}");
    }
    assert_eq!(Record::parse_all(b"role a\ngit /a\ncommit --all"), Err(3));
}

#[test]
fn line_ends_count_only_in_binary_files() {
    let digests = |content| tree(&[("a", content)]).digests();
    assert_eq!(digests("a\r\nb\n"), digests("a\nb\n"));
    assert_ne!(digests("\0\r\n"), digests("\0\n"));
}

#[test]
fn later_version_over_a_recorded_one_is_no_edit() {
    let copy: Digests = tree(&[ONE, TWO].concat()).digests();
    let base = Base::find("web", &copy, Some(&record(ONE)), &library(TWO))
        .unwrap()
        .unwrap();
    assert_eq!(base.record.version.unwrap(), "2");
    assert!(base.edits.is_empty());
    assert_eq!(Vec::from_iter(base.leftovers), ["old"]);
}

#[test]
fn return_to_an_earlier_version_is_an_edit() {
    let base = Base::find("web", &tree(ONE).digests(), Some(&record(TWO)), &library(ONE));
    assert_eq!(
        edits(&base.unwrap().unwrap()),
        ["removed new", "added old", "changed role.toml"]
    );
}

#[test]
fn one_borrowed_file_makes_no_copy() {
    let find = |name, files| Base::find(name, &tree(files).digests(), None, &library(TWO)).unwrap();
    assert!(find("web", &[("role.cf", "mine"), ("role.toml", ""), ("new", "mine")]).is_none());
    assert!(find("shop", &[("role.cf", "mine"), ("role.toml", ""), ("new", "text")]).is_none());
    assert_eq!(find("shop", TWO).unwrap().record.name, "web");
}

/// A site with version 1 of `web`.
fn site_in(dir: &Path) -> Site {
    let site = Site::at(dir);
    let upstream = library(ONE).role("web").unwrap().unwrap();
    site.writer().unwrap().add(&upstream).unwrap();
    site
}

#[test]
fn edit_during_the_update_stays() {
    let dir = tempfile::tempdir().unwrap();
    let site = site_in(dir.path());
    let library = library(TWO);
    let role = site.role("web", &library).unwrap().unwrap();
    let upstream = role.upstream(&library, NewSource::default()).unwrap();
    let update = role.plan(upstream, OnEdits::Refuse, false).unwrap();

    fs::write(role.path.join("old"), "edited").unwrap();
    let error = site.writer().unwrap().update(&role, &update).unwrap_err();
    assert!(matches!(error, RoleError::ChangedMeanwhile), "{error}");
    assert_eq!(fs::read(role.path.join("old")).unwrap(), b"edited");
    assert_eq!(fs::read_dir(site.roles_dir()).unwrap().count(), 1);
}

#[test]
fn local_directory_conflicts_with_a_new_file() {
    let dir = tempfile::tempdir().unwrap();
    let site = site_in(dir.path());
    fs::create_dir(dir.path().join("roles/web/new")).unwrap();
    fs::write(dir.path().join("roles/web/new/mine"), "").unwrap();

    let library = library(TWO);
    let role = site.role("web", &library).unwrap().unwrap();
    let planned = role.plan(
        role.upstream(&library, NewSource::default()).unwrap(),
        OnEdits::Merge { resolved: &[] },
        false,
    );
    assert!(matches!(planned, Err(RoleError::Conflict(paths)) if paths == [(Change::Added, "new/mine".into())]));
}

#[test]
fn unreleased_role_is_recorded_as_installed() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("web")).unwrap();
    for (name, content) in [("role.cf", ""), ("script", "#!/bin/sh"), (".hidden", "")] {
        fs::write(dir.path().join("web").join(name), content).unwrap();
    }

    let [record] = &unreleased(dir.path(), "9.0").unwrap()[..] else {
        panic!("not one record");
    };
    let installed = library(&[("role.cf", ""), ("script", "#!/bin/sh")])
        .role("web")
        .unwrap()
        .unwrap();
    assert_eq!(record.digests, installed.record.digests);
    assert_eq!(record.digests[&b"script"[..]].kind, "program");
    assert_eq!(record.version.as_deref(), Some("9.0"));
}
