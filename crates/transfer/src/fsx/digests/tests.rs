use std::fs::FileTimes;
use std::time::{Duration, SystemTime};

use super::*;

fn of(digests: &Digests, top: &Dir) -> Digested {
    let meta = top.meta("f".into()).unwrap();
    digests.of(top, "f".into(), &meta, &mut || Ok(())).unwrap()
}

/// A file that is old enough, and a cache that has it.
fn settled() -> (tempfile::TempDir, Dir, Digests) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("f"), "one").unwrap();
    let top = Dir::open(dir.path()).unwrap();
    let digests = Digests::default();
    std::thread::sleep(Duration::from_millis(150));
    assert_eq!(digests.known(&top.meta("f".into()).unwrap()), None);
    assert!(of(&digests, &top).settled);
    assert_eq!(digests.lock().known.all().len(), 1);
    assert_eq!(
        digests.known(&top.meta("f".into()).unwrap()),
        Some(dsau_base::digest::blake3(b"one"))
    );
    (dir, top, digests)
}

#[test]
fn changed_stamp_drops_the_digest() {
    let (dir, top, digests) = settled();
    let path = dir.path().join("f");
    // Size and mtime stay the same; only ctime tells.
    let times = std::fs::metadata(&path).unwrap().modified().unwrap();
    std::fs::write(&path, "two").unwrap();

    let file = File::options().write(true).open(&path).unwrap();
    file.set_times(FileTimes::new().set_modified(times)).unwrap();
    let two = Digested {
        digest: dsau_base::digest::blake3(b"two"),
        settled: false,
    };
    assert_eq!(digests.known(&top.meta("f".into()).unwrap()), None);
    assert_eq!(of(&digests, &top), two);

    // Anybody can set an mtime in the future.
    let later = SystemTime::now() + Duration::from_secs(10_000);
    file.set_times(FileTimes::new().set_modified(later)).unwrap();
    std::thread::sleep(Duration::from_millis(150));
    assert!(of(&digests, &top).settled);
}

#[test]
fn immediate_change_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let top = Dir::open(dir.path()).unwrap();
    let digests = Digests::default();
    for round in 0..2000 {
        let text = format!("{round:05}");
        std::fs::write(dir.path().join("f"), &text).unwrap();
        assert_eq!(of(&digests, &top).digest, dsau_base::digest::blake3(text.as_bytes()));
    }
}

/// Writes a file under another name, renames it `wait` later, and learns its digest.
fn install(digests: &Digests, top: &Dir, path: &Path, text: &str, wait: u64) {
    std::fs::write(path.join("new"), text).unwrap();
    std::thread::sleep(Duration::from_millis(wait));
    top.rename("new".into(), top, "f".into()).unwrap();
    digests.learn_installed(
        &top.meta("f".into()).unwrap(),
        dsau_base::digest::blake3(text.as_bytes()),
    );
}

#[test]
fn installed_file_is_not_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let top = Dir::open(dir.path()).unwrap();
    let digests = Digests::default();
    install(&digests, &top, dir.path(), "one", 20);
    let meta = top.meta("f".into()).unwrap();
    assert_eq!(digests.known(&meta), Some(dsau_base::digest::blake3(b"one")));
    std::thread::sleep(Duration::from_millis(20));

    let later = Digests::from_files(file(&all(&digests)), None);
    assert_eq!(later.known(&meta), Some(dsau_base::digest::blake3(b"one")));
    // Others can write to this one, and set its times back.
    std::fs::set_permissions(
        dir.path().join("f"),
        std::os::unix::fs::PermissionsExt::from_mode(0o664),
    )
    .unwrap();

    let digests = Digests::default();
    let meta = top.meta("f".into()).unwrap();
    digests.learn_installed(&meta, [1; 32]);
    assert_eq!(digests.known(&meta), None);
}

#[test]
fn change_right_after_the_install_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let top = Dir::open(dir.path()).unwrap();
    let path = dir.path().join("f");
    for round in 0..300 {
        let digests = Digests::default();
        install(&digests, &top, dir.path(), "one", round % 7);
        let times = std::fs::metadata(&path).unwrap().modified().unwrap();
        // The run ends here.
        let saved = saved(&digests);
        let mut changed = File::options().write(true).open(&path).unwrap();
        io::Write::write_all(&mut changed, b"two").unwrap();
        if round % 2 == 0 {
            changed.set_times(FileTimes::new().set_modified(times)).unwrap();
        }

        if let Some((true, bytes)) = saved {
            let later = Digests::from_files(file(&bytes), None);
            assert_eq!(later.known(&top.meta("f".into()).unwrap()), None, "{round}");
        }
    }
}

fn file(bytes: &[u8]) -> Option<File> {
    let mut file = tempfile::tempfile().unwrap();
    io::Write::write_all(&mut file, bytes).unwrap();
    Some(file)
}

/// Whether the whole cache is replaced, and the bytes of the file.
fn saved(digests: &Digests) -> Option<(bool, Vec<u8>)> {
    let unsaved = digests.unsaved()?;
    let mut file = tempfile::tempfile().unwrap();
    let mut bytes = Vec::new();
    unsaved.write_to(&file).unwrap();
    file.read_to_end(&mut bytes).unwrap();
    Some((unsaved.is_whole, bytes))
}

fn all(digests: &Digests) -> Vec<u8> {
    match saved(digests) {
        Some((true, bytes)) => bytes,
        other => panic!("{other:?}"),
    }
}

fn recent(digests: &Digests) -> Vec<u8> {
    match saved(digests) {
        Some((false, bytes)) => bytes,
        other => panic!("{other:?}"),
    }
}

fn count(digests: &Digests) -> usize {
    digests.lock().kept.iter().map(DigestFile::count).sum()
}

#[test]
fn clock_set_back_empties_the_cache() {
    let (_dir, top, digests) = settled();
    let bytes = all(&digests);
    let again = Digests::from_files(file(&bytes), None);
    assert!(of(&again, &top).settled);
    assert_eq!(saved(&again), None, "nothing is new");
    // As if the clock had been ten seconds ahead when the file was written.
    let mut then = Moment::now().to_bytes();
    let real = i128::from_be_bytes(then[36..52].try_into().unwrap()) + 10_000_000_000;
    then[36..52].copy_from_slice(&real.to_be_bytes());
    let late = tempfile::tempfile().unwrap();
    file::write(std::iter::empty(), &Moment::from_bytes(&then).unwrap(), &late).unwrap();
    assert!(Digests::from_files(Some(late), None).lock().kept.is_empty());
    assert_eq!(Digests::from_files(file(&bytes), None).lock().kept.len(), 1);
}

#[test]
fn new_digests_go_to_the_second_file_until_it_is_large() {
    let stamp = |size| Stamp {
        size,
        mtime: -1,
        ctime: 2,
    };
    let first = Digests::default();
    for inode in [7, 300, 5, 1 << 40] {
        first.learn((1, inode), stamp(inode), [1; 32]);
    }

    let base = all(&first);
    let second = Digests::from_files(file(&base), None);
    second.learn((1, 300), stamp(300), [2; 32]);
    second.learn((0, 9), stamp(9), [3; 32]);
    let beside = recent(&second);
    let third = Digests::from_files(file(&base), file(&beside));
    let wanted = [((1, 5), 1), ((1, 7), 1), ((1, 300), 2), ((1, 1 << 40), 1), ((0, 9), 3)];
    let check = |digests: &Digests| {
        let find = |inode, size| digests.lock().find(inode, &stamp(size)).map(|digest| digest[0]);
        for (inode, digest) in wanted {
            assert_eq!(find(inode, inode.1), Some(digest), "{inode:?}");
            assert_eq!(find(inode, inode.1 + 1), None, "another stamp");
        }
        assert_eq!(find((1, 6), 6), None);
    };
    check(&third);
    assert_eq!(count(&third), 6);
    third.learn((2, 1), stamp(1), [4; 32]);
    assert_eq!(count(&Digests::from_files(file(&base), file(&recent(&third)))), 7);
    for inode in 0..MAX_RECENT as u64 {
        third.learn((3, inode), stamp(inode), [5; 32]);
    }

    let fourth = Digests::from_files(file(&all(&third)), None);
    check(&fourth);
    assert_eq!(count(&fourth), wanted.len() + 1 + MAX_RECENT);
}

#[test]
fn unused_digests_are_dropped_first() {
    let stamp = Stamp {
        size: 1,
        mtime: 1,
        ctime: 1,
    };
    let first = Digests::default();
    for inode in 0..MAX_DIGESTS as u64 {
        first.learn((1, inode), stamp, [1; 32]);
    }

    let second = Digests::from_files(file(&all(&first)), None);
    for inode in 0..100 {
        assert!(second.lock().find((1, inode), &stamp).is_some());
    }
    for inode in 0..MAX_DIGESTS as u64 / 2 {
        second.learn((2, inode), stamp, [2; 32]);
    }

    assert_eq!(
        count(&Digests::from_files(file(&all(&second)), None)),
        MAX_DIGESTS / 2 + 100
    );
}

#[test]
fn spilled_digests_are_found_and_saved() {
    let top = tempfile::tempdir().unwrap();
    let stamp = |ctime| Stamp {
        size: 1,
        mtime: 1,
        ctime,
    };
    let inodes = MAX_UNSPILLED as u64 * 3 / 2;
    let future = i64::MAX.into();
    for (dir, files) in [(top.path().to_path_buf(), 2), (top.path().join("missing"), 0)] {
        let first = Digests::default();
        first.spill_into(&dir);
        first.learn((2, 0), stamp(future), [0; 32]);
        for version in [1, 2] {
            for inode in 0..inodes - 1 {
                first.spill_if_large();
                first.learn((1, inode), stamp(version.into()), [version; 32]);
            }
        }

        assert_eq!(first.lock().spilled.len(), files);
        assert_eq!(top.path().read_dir().unwrap().count(), 0);
        let second = Digests::from_files(file(&all(&first)), None);
        assert_eq!(second.lock().find((2, 0), &stamp(future)), None, "it had not settled");
        for digests in [&first, &second] {
            assert!((0..inodes - 1).all(|inode| digests.lock().find((1, inode), &stamp(2)) == Some([2; 32])));
        }
    }
}

#[test]
fn stamp_settles_after_a_tick() {
    let stamp = |ctime| Stamp {
        size: 1,
        mtime: 0,
        ctime,
    };
    let second = 1_000_000_000;
    assert!(stamp(100 * second + 1).settled(101 * second));
    assert!(!stamp(100 * second + 1).settled(100 * second + 50_000_000));
    // Whole milliseconds: the file system may only store seconds.
    assert!(!stamp(100 * second).settled(101 * second));
    assert!(stamp(100 * second).settled(103 * second));
    assert!(!stamp(200 * second + 1).settled(100 * second));
}
