use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn entry() -> impl Strategy<Value = Entry> {
    let kind = prop_oneof![
        proptest::sample::select(vec![Kind::File, Kind::Dir, Kind::Link, Kind::Fifo, Kind::Socket]),
        any::<u64>().prop_map(Kind::Char),
        any::<u64>().prop_map(Kind::Block),
    ];
    let time = || (any::<i64>(), 0..NANOS).prop_map(|(s, n)| i128::from(s) * i128::from(NANOS) + i128::from(n));
    let texts = ("[ab.]{1,2}(/[ab]){0,2}", "[a-z]{0,40}");
    let numbers = any::<([u32; 3], [u64; 4], Option<[u8; 32]>)>();
    (texts, kind, (time(), time()), numbers).prop_map(|((path, target), kind, (mtime, ctime), numbers)| {
        let ([mode, uid, gid], [size, device, inode, nlink], digest) = numbers;
        Entry {
            path: path.into(),
            kind,
            mode,
            uid,
            gid,
            size,
            mtime,
            ctime,
            inode: (device, inode),
            nlink,
            target: target.into(),
            digest,
        }
    })
}

fn sorted(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by(|one, other| one.path.split_str("/").cmp(other.path.split_str("/")));
    entries
}

fn of(entries: &[Entry]) -> Manifest {
    Manifest::of(entries).unwrap()
}

proptest! {
    #[test]
    fn entries_are_read_back(entries in vec(entry(), 0..12)) {
        let manifest = of(&entries);
        prop_assert_eq!(manifest.get(entries.len()), None);
        prop_assert_eq!(manifest.to_vec(), entries);
    }

    #[test]
    fn retain_is_that_of_a_vector(mut entries in vec(entry(), 0..12)) {
        let mut manifest = of(&entries);
        manifest.retain(|entry| entry.uid % 3 > 0);
        entries.retain(|entry| entry.uid % 3 > 0);
        prop_assert_eq!(manifest, of(&entries));
    }

    #[test]
    fn merge_is_a_stable_sort(old in vec(entry(), 0..12), added in vec(entry(), 0..12)) {
        let (old, added) = (sorted(old), sorted(added));
        let mut manifest = of(&old);
        manifest.merge(&of(&added)).unwrap();
        prop_assert_eq!(manifest, of(&sorted([old, added].concat())));
    }

    #[test]
    fn unsorted_merge_keeps_all_entries(old in vec(entry(), 0..12), added in vec(entry(), 0..12)) {
        let mut manifest = of(&old);
        manifest.merge(&of(&added)).unwrap();
        let merged = manifest.to_vec();
        prop_assert!(old.iter().chain(&added).all(|entry| merged.contains(entry)));
        prop_assert_eq!(merged.len(), old.len() + added.len());
        prop_assert_eq!(manifest, of(&merged));
    }

    #[test]
    fn edits_change_only_their_fields(mut entries in vec(entry(), 1..6), number in 0..6usize) {
        let mut manifest = of(&entries);
        manifest.set_perms(number, 1, 2, 3);
        manifest.replace_digest(number, &[4; 32]);
        if let Some(entry) = entries.get_mut(number) {
            (entry.mode, entry.uid, entry.gid) = (1, 2, 3);
            entry.digest = entry.digest.and(Some([4; 32]));
        }
        prop_assert_eq!(manifest, of(&entries));
    }
}

#[test]
fn oversized_path_is_refused() {
    let entry = |length| Entry::bare(&"x".repeat(length), Kind::File);
    let mut manifest = of(&[entry(65_535)]);
    assert!(manifest.push(entry(65_536).as_ref()).is_err());
    assert_eq!(manifest.to_vec(), [entry(65_535)]);
}

#[test]
fn entry_has_its_documented_size() {
    let manifest = of(&[Entry::bare("", Kind::File)]);
    assert_eq!(manifest.as_bytes().len(), MIN_ENTRY);
    assert_eq!(MIN_ENTRY + size_of::<u32>(), 78);
}

#[test]
fn paths_are_found_in_the_order_of_components() {
    let paths = ["", "a", "a/b", "a/b/c", "a-b", "a.b", "ab"];
    let manifest = Manifest::of(&paths.map(|path| Entry::bare(path, Kind::Dir))).unwrap();
    for (number, path) in paths.into_iter().enumerate() {
        assert_eq!(manifest.position(path.into()), Some(number), "{path}");
    }
    assert_eq!(["a/", "a/c", "b"].map(|path| manifest.position(path.into())), [None; 3]);
    assert_eq!(manifest.partition_point(2, |path| path.starts_with(b"a/")), 4);
}
