use super::*;
use crate::fsx::write_whole;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

#[test]
fn wrong_content_leaves_the_old_file() {
    let top = tempfile::tempdir().unwrap();
    fs::write(top.path().join("f"), "old").unwrap();
    let dir = Dir::open(top.path()).unwrap();
    for wanted in [
        FileAttributes {
            digest: Some([7; 32]),
            ..FileAttributes::default()
        },
        FileAttributes {
            size: Some(2),
            ..FileAttributes::default()
        },
    ] {
        let error = write_whole(&dir, "f".into(), b"new", &wanted, None).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
    assert_eq!(fs::read(top.path().join("f")).unwrap(), b"old");
    assert_eq!(dir.names().unwrap(), ["f"]);
}

#[test]
fn metadata_is_set_before_the_rename() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir::open(top.path()).unwrap();
    let wanted = FileAttributes {
        mode: 0o4751,
        times: Some((1_000_000_000, 2_000_000_000_500)),
        ..FileAttributes::default()
    };
    write_whole(&dir, "f".into(), b"x", &wanted, None).unwrap();
    let meta = fs::metadata(top.path().join("f")).unwrap();
    assert_eq!(meta.mode() & 0o7777, 0o4751);
    assert_eq!((meta.mtime(), meta.mtime_nsec()), (2000, 500));
}

#[test]
fn user_attributes_are_copied() {
    let top = tempfile::tempdir().unwrap();
    let path = top.path().join("f");
    fs::write(&path, "old").unwrap();
    if xattr::set(&path, "user.note", b"kept").is_err() {
        testkit::skip("no user attributes on this file system");
        return;
    }
    let dir = Dir::open(top.path()).unwrap();
    write_whole(&dir, "f".into(), b"new", &FileAttributes::default(), None).unwrap();
    assert_eq!(xattr::get(&path, "user.note").unwrap().unwrap(), b"kept");
}

#[test]
fn link_is_replaced_not_its_target() {
    let top = tempfile::tempdir().unwrap();
    fs::write(top.path().join("target"), "old").unwrap();
    std::os::unix::fs::symlink("target", top.path().join("f")).unwrap();
    let dir = Dir::open(top.path()).unwrap();
    write_whole(&dir, "f".into(), b"new", &FileAttributes::default(), None).unwrap();
    assert_eq!(fs::read(top.path().join("target")).unwrap(), b"old");
    let meta = fs::symlink_metadata(top.path().join("f")).unwrap();
    assert!(meta.is_file() && meta.permissions().mode() & 0o777 == 0o600);
}

#[test]
fn verified_content_is_not_digested() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir::open(top.path()).unwrap();
    let begin = || {
        let mut fresh = StagedFile::new(&dir).unwrap().vouched();
        fresh.write_all(b"new").unwrap();
        assert_eq!(fresh.digest(), None);
        fresh
    };

    let asks = FileAttributes {
        digest: Some(*blake3::hash(b"new").as_bytes()),
        ..FileAttributes::default()
    };
    assert!(begin().commit("f".into(), &asks, None).is_err());

    let size = FileAttributes {
        size: Some(4),
        ..FileAttributes::default()
    };
    assert!(begin().commit("f".into(), &size, None).is_err());
    assert!(dir.names().unwrap().is_empty());
    begin().commit("f".into(), &FileAttributes::default(), None).unwrap();
    assert_eq!(fs::read(top.path().join("f")).unwrap(), b"new");
}

/// Gives this many bytes, then an error.
struct BrokenReader(usize);

impl Read for BrokenReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.min(buffer.len());
        self.0 -= count;
        match count {
            0 => Err(io::ErrorKind::ConnectionReset.into()),
            count => Ok(count),
        }
    }
}

#[test]
fn large_part_survives_a_broken_transfer() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir::open(top.path()).unwrap();
    for (len, left) in [(100_000, 0), (1_500_000, 1)] {
        let mut fresh = StagedFile::in_parts(&dir, "f".into()).unwrap();
        assert!(fresh.fill(&mut BrokenReader(len)).is_err());
        drop(fresh);
        assert_eq!(super::super::parts(&dir, "f".into()).len(), left, "{len}");
    }

    let part = &super::super::parts(&dir, "f".into())[0];
    assert_eq!(part.metadata().unwrap().len(), 1_500_000);
    assert!(super::super::parts(&dir, "g".into()).is_empty());
    // Not from a server; and one whose content was refused.
    let mut fresh = StagedFile::new(&dir).unwrap();
    assert!(fresh.fill(&mut BrokenReader(2_000_000)).is_err());
    drop(fresh);

    let mut fresh = StagedFile::in_parts(&dir, "f".into()).unwrap();
    fresh.fill(&mut &vec![1; 2_000_000][..]).unwrap();
    let wanted = FileAttributes {
        size: Some(3),
        ..FileAttributes::default()
    };
    assert!(fresh.stage("f".into(), &wanted).is_err());
    assert_eq!(dir.names().unwrap().len(), 1);
    super::super::drop_parts(&dir, "f".into(), None);
    assert!(dir.names().unwrap().is_empty());
}

#[test]
fn dropped_file_is_removed() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir::open(top.path()).unwrap();
    let mut fresh = StagedFile::new(&dir).unwrap();
    fresh.write_all(b"half").unwrap();
    assert_eq!(dir.names().unwrap().len(), 1);
    drop(fresh);
    assert!(dir.names().unwrap().is_empty());
}

#[test]
fn zeros_at_the_end_belong_to_the_file() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir::open(top.path()).unwrap();
    for len in [
        4096, 32_768, 36_864, 40_960, 65_536, 100_000, 131_072, 200_704, 1_048_576, 1_200_128, 3_145_728,
    ] {
        for zeros in [4096, len / 2, len] {
            let mut content = vec![7; len - zeros];
            content.resize(len, 0);
            let mut staged = StagedFile::new(&dir).unwrap();
            staged.fill(&mut content.as_slice()).unwrap();
            staged.commit("f".into(), &FileAttributes::default(), None).unwrap();
            let found = fs::read(top.path().join("f")).unwrap();
            assert!(
                found == content,
                "{zeros} of {len} bytes are zeros: {} came",
                found.len()
            );
        }
    }
}
