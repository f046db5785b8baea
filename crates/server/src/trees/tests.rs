use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;

use super::*;
use dsau_transfer::fsx::{Bounds, Digests, scan_in};

const SETTLED: Duration = Duration::from_millis(150);

fn all() -> Select {
    Select {
        recurse: u32::MAX,
        digest: true,
        ..Select::default()
    }
}

fn walk(top: &Path) -> TreeSnapshot {
    let clock = Moment::now();
    let digests = Digests::default();
    let mut stable = true;
    let bounds = Bounds {
        limit: 1000,
        tick: &mut || Ok(()),
    };
    let mut digest = |dir: &Dir, name: &BStr, meta: &Meta| {
        let found = digests.of(dir, name, meta, &mut || Ok(()))?;
        stable &= found.settled;
        Ok(found.digest)
    };
    let dir = Dir::open(top).unwrap();
    let entries = scan_in(&dir, None, &all(), bounds, &mut digest, &mut |_, e| panic!("{e}")).unwrap();
    TreeSnapshot::new(entries, Vec::new(), &all(), clock, stable)
}

fn make() -> tempfile::TempDir {
    let top = tempfile::tempdir().unwrap();
    for path in ["a/b/c", "a/d", "e", "empty/x"] {
        let path = top.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "some").unwrap();
    }
    fs::remove_file(top.path().join("empty/x")).unwrap();
    symlink("e", top.path().join("l")).unwrap();
    top
}

#[test]
fn any_change_invalidates_snapshot() {
    let changes: &[fn(&Path)] = &[
        |top| fs::write(top.join("a/b/c"), "same").unwrap(),
        |top| {
            let times = fs::metadata(top.join("a/d")).unwrap().modified().unwrap();
            fs::write(top.join("a/d"), "same").unwrap();
            let file = fs::File::options().write(true).open(top.join("a/d")).unwrap();
            file.set_modified(times).unwrap();
        },
        |top| fs::write(top.join("a/b/new"), "").unwrap(),
        |top| fs::write(top.join("empty/new"), "").unwrap(),
        |top| fs::remove_file(top.join("a/b/c")).unwrap(),
        |top| fs::remove_dir(top.join("empty")).unwrap(),
        |top| fs::set_permissions(top.join("a"), fs::Permissions::from_mode(0o711)).unwrap(),
        |top| fs::set_permissions(top.join("e"), fs::Permissions::from_mode(0o600)).unwrap(),
        |top| {
            fs::remove_file(top.join("l")).unwrap();
            symlink("a", top.join("l")).unwrap();
        },
        |top| {
            fs::rename(top.join("a/b"), top.join("old")).unwrap();
            fs::rename(top.join("old"), top.join("a/b")).unwrap();
        },
        |top| fs::hard_link(top.join("e"), top.join("../other")).unwrap(),
    ];

    for (number, change) in changes.iter().enumerate() {
        let outer = make();
        let top = outer.path().join("a").parent().unwrap().join("t");
        fs::create_dir(&top).unwrap();
        for name in ["a", "e", "empty", "l"] {
            fs::rename(outer.path().join(name), top.join(name)).unwrap();
        }
        sleep(SETTLED);
        let tree = walk(&top);
        let dir = Dir::open(&top).unwrap();
        assert!(tree.is_current(&dir, None), "before change {number}");
        change(&top);
        assert!(!tree.is_current(&dir, None), "change {number}");
    }
}

#[test]
fn snapshot_of_fresh_change_is_not_reused() {
    let top = make();
    let dir = Dir::open(top.path()).unwrap();
    assert!(!walk(top.path()).is_current(&dir, None));
    sleep(SETTLED);
    // One name that was created just before the scan.
    fs::write(top.path().join("a/b/late"), "").unwrap();
    assert!(!walk(top.path()).is_current(&dir, None));
}

#[test]
fn request_shares_only_later_scans() {
    let top = make();
    sleep(SETTLED);
    let trees = Arc::new(TreeCache::default());
    let looks = Arc::new(AtomicUsize::new(0));
    let ask = || {
        let trees = trees.clone();
        let looks = looks.clone();
        let path = top.path().to_path_buf();
        std::thread::spawn(move || {
            let look = |tree: Option<&TreeSnapshot>| {
                looks.fetch_add(1, Ordering::SeqCst);
                sleep(Duration::from_millis(300));
                tree.is_some_and(|tree| tree.is_current(&Dir::open(&path).unwrap(), None))
            };
            let tree = trees.current(
                "/x".into(),
                &all(),
                |tree| look(Some(tree)),
                || {
                    look(None);
                    Ok(walk(&path))
                },
                &mut || Ok(()),
            );
            tree.ok().map(|tree| tree.entries.len())
        })
    };
    let first = ask();
    sleep(Duration::from_millis(100));

    // All arrive during the first scan, so they share the second.
    let others: Vec<_> = (0..8).map(|_| ask()).collect();
    let count = first.join().unwrap();
    assert!(count.is_some());
    for other in others {
        assert_eq!(other.join().unwrap(), count);
    }
    assert_eq!(looks.load(Ordering::SeqCst), 2);
    assert_eq!(ask().join().unwrap(), count);
    assert_eq!(looks.load(Ordering::SeqCst), 3, "who comes later looks again");
}

#[test]
fn tree_cache_has_a_limit() {
    let top = tempfile::tempdir().unwrap();
    fs::write(top.path().join("f"), "x").unwrap();
    let trees = TreeCache::default();
    let ask = |number: usize| {
        let mut known = false;
        let root = format!("/{number}");
        let is_current = |_: &TreeSnapshot| {
            known = true;
            false
        };
        let tree = trees.current(
            root.as_bytes().as_bstr(),
            &all(),
            is_current,
            || Ok(walk(top.path())),
            &mut || Ok(()),
        );
        assert!(tree.is_ok());
        known
    };
    for number in 0..MAX_TREES + 5 {
        assert!(!ask(number));
    }
    assert!(ask(MAX_TREES + 4));
    assert!(!ask(0));
}
