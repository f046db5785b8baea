//! Hosts that have only a shell and the core utilities.

use super::*;
use crate::fan::copy_fixtures::{listing, odd_tree, programs, shell};

#[test]
fn result_is_the_same_as_with_tar() {
    let dir = tempfile::tempdir().unwrap();
    let tree = odd_tree(dir.path());
    let _socket = std::os::unix::net::UnixListener::bind(tree.join("socket")).unwrap();
    let sources = [tree.join("bi[g]"), tree];
    let fetch = |programs: Option<&Path>| {
        let to = tempfile::tempdir().unwrap();
        let (states, said) = get_on_path(&sources, to.path(), true, true, programs);
        assert_eq!(states, vec![State::Exited(0); 2], "{said}");
        assert_eq!(names(to.path()), ["big.h1", "big.h2", "tree.h1", "tree.h2"]);
        listing(&to.path().join("tree.h2"), true)
    };
    let usual = fetch(None);
    for also in ["", "tar"] {
        assert_eq!(fetch(Some(programs(also).path())), usual, "{also}");
    }
}

#[test]
fn file_shorter_than_its_size_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let programs = programs("");
    shell(dir.path(), "mkdir to; echo x >f");
    // Files of sysfs report the size of a page.
    let sources = ["/sys/devices/system/cpu/online".into(), dir.path().join("f")];
    let (_, said) = get_on_path(&sources, &dir.path().join("to"), false, false, Some(programs.path()));
    assert!(
        said.contains("online.h1: file changed while being copied; skipped"),
        "{said}"
    );
    assert_eq!(names(&dir.path().join("to")), ["f.h1", "f.h2"]);
}

#[test]
fn missing_program_is_named() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    fs::write(from.path().join("f"), "x").unwrap();
    for name in ["cat", "head", "readlink", "sha256sum", "stat"] {
        let programs = programs("");
        fs::remove_file(programs.path().join(name)).unwrap();
        let (states, said) = get_on_path(&[from.path().join("f")], to.path(), false, false, Some(programs.path()));
        assert_eq!(states, vec![State::Exited(1); 2]);
        assert!(
            said.lines()
                .all(|line| line.contains(name) && line.contains("not found")),
            "{said}"
        );
        assert_eq!(names(to.path()), [""; 0]);
    }
}

#[test]
fn hostile_plain_archive_is_contained() {
    let outside = tempfile::tempdir().unwrap();
    let place = outside.path().join("place");
    fs::create_dir(&place).unwrap();
    let answer_of = |archive: &str, sums: &str, size| {
        let text = format!("dsau-ccp ready\ndsau-ccp plain archive\n{archive}|{sums}dsau-ccp end\n");
        answer(&place, text.replace('|', "\0").as_bytes(), size)
    };
    for archive in [
        "81a4 1 1|./../evil||x".to_string(),
        format!("a1ff 1 1|./f|{}|81a4 1 1|./f/evil||x", outside.path().display()),
        "81a4 -1 1|./f||".into(),
        "81a4 99999 1|./f||x".into(),
        "nonsense|./f||".into(),
        format!("81a4 1 1|./{}||x", "f".repeat(20_000)),
    ] {
        for size in [100_000, 7] {
            assert!(!answer_of(&archive, "", size).is_empty(), "{archive}");
            assert_eq!(names(outside.path()), ["place"]);
            assert_eq!(names(&place), [""; 0]);
        }
    }

    let sums = format!("{} *./f\n", hex(&sha256(b"x")));
    assert_eq!(answer_of("8ded 1 -5|./f||x", &sums, 1), [""; 0]);
    assert_eq!(place.join("f.h").metadata().unwrap().mode() & 0o7777, 0o755);
}
