//! Properties: after any edit the new file is made of the old one and what is missing. No list of chunks from a server, and
//! no basis file that changes meanwhile, leads to wrong content.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;

use super::*;
use crate::fsx::StagedFile;
use dsau_base::digest::blake3;
use dsau_base::digest::samples::{cut, noise};

/// A server that has the whole file; counts the bytes it is asked for.
struct Whole<'a> {
    bytes: &'a [u8],
    ranges: std::collections::VecDeque<ByteRange>,
    sent: u64,
    asked: usize,
    /// Bytes given at a time.
    piece: usize,
}

impl<'a> Whole<'a> {
    fn new(bytes: &'a [u8], piece: usize) -> Self {
        Whole {
            bytes,
            ranges: Default::default(),
            sent: 0,
            asked: 0,
            piece,
        }
    }
}

impl RangeSource for Whole<'_> {
    fn ask(&mut self, ranges: &[ByteRange]) -> io::Result<()> {
        assert!(self.ranges.is_empty() && !ranges.is_empty() && ranges.len() <= MAX_RANGES);
        let mut end = 0;
        for range in ranges {
            assert!(range.len > 0 && range.at >= end);
            end = range.at + range.len;
            assert!(end <= self.bytes.len() as u64);
        }
        self.ranges.extend(ranges);
        self.asked += 1;
        Ok(())
    }

    /// Pieces do not end where ranges do.
    fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = Vec::new();
        while piece.len() < self.piece
            && let Some(range) = self.ranges.front_mut()
        {
            let len = range.len.min((self.piece - piece.len()) as u64);
            let at = range.at as usize;
            piece.extend_from_slice(&self.bytes[at..at + len as usize]);
            (range.at, range.len) = (range.at + len, range.len - len);
            if range.len == 0 {
                self.ranges.pop_front();
            }
        }
        self.sent += piece.len() as u64;
        Ok(piece)
    }
}

/// Makes a file; gives it and how many bytes were sent for it.
fn make(new: &[u8], olds: &[Vec<u8>], piece: usize) -> (io::Result<Vec<u8>>, u64) {
    let plan = Plan::new(new.len() as u64, cut(new)).unwrap();
    let mut assembly = Assembly::new(plan, olds, blake3(new), Whole::new(new, piece));
    let mut made = Vec::new();
    let result = assembly.read_to_end(&mut made);
    if result.is_ok() {
        assert_eq!(assembly.plan.local_bytes + assembly.afar.sent, new.len() as u64);
        assert_eq!(assembly.bytes_due, 0);
    }
    assert_eq!(result.is_ok(), written(new, olds, piece, assembly.afar.sent));
    (result.map(|_| made), assembly.afar.sent)
}

/// Has the same file written in pieces. The same bytes must be sent for it.
fn written(new: &[u8], olds: &[Vec<u8>], piece: usize, sent: u64) -> bool {
    let plan = Plan::new(new.len() as u64, cut(new)).unwrap();
    let mut assembly = Assembly::new(plan, olds, blake3(new), Whole::new(new, piece));
    let file = Mutex::new(vec![0; new.len()]);
    let write_at = |bytes: &[u8], at: u64| {
        file.lock().unwrap()[at as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    };
    match assembly.write_pieces(&write_at) {
        None => new.is_empty(),
        Some(Ok(size)) => {
            assert_eq!((size, assembly.afar.sent), (new.len() as u64, sent));
            assert!(file.into_inner().unwrap() == new);
            true
        }
        Some(Err(error)) => {
            assert!(RefetchWhole::is(&error), "{error}");
            false
        }
    }
}

/// An edit: where, how many bytes are removed, how many new ones come, and copies of a part of the file.
#[derive(Clone, Debug)]
struct Edit {
    at: usize,
    gone: usize,
    new: usize,
    copied: bool,
}

fn edit() -> impl Strategy<Value = Edit> {
    let small = prop_oneof![Just(0usize), 1usize..100, 1usize..100_000];
    (any::<usize>(), small.clone(), small, any::<bool>()).prop_map(|(at, gone, new, copied)| Edit {
        at,
        gone,
        new,
        copied,
    })
}

fn apply(bytes: &mut Vec<u8>, edits: &[Edit]) {
    for (number, edit) in edits.iter().enumerate() {
        let at = edit.at % (bytes.len() + 1);
        let end = (at + edit.gone).min(bytes.len());
        let new = if edit.copied {
            bytes[..edit.new.min(bytes.len())].to_vec()
        } else {
            noise(number as u64 + 77, edit.new)
        };
        bytes.splice(at..end, new);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn edited_file_is_made_again(seed in any::<u64>(), len in 0usize..1_500_000,
        edits in proptest::collection::vec(edit(), 0..6), piece in 1usize..70_000) {
        let old = noise(seed, len);
        let mut new = old.clone();
        apply(&mut new, &edits);
        // A part from an interrupted transfer is one more basis file.
        let part = new[..new.len() / 2].to_vec();
        let (made, sent) = make(&new, &[old, part.clone()], piece.max(len / 2000 + 1));
        let Ok(made) = made else {
            prop_assert!(part.len() < 300_000, "something is here");
            return Ok(());
        };
        prop_assert!(made == new);
        prop_assert!(sent <= (new.len() - part.len()) as u64 + 300_000);
    }

    #[test]
    fn false_chunk_list_gives_no_false_file(lens in proptest::collection::vec(0u32..200_000, 0..40),
        ids in any::<[u8; 16]>(), wrong in any::<bool>(), off in 0u64..3) {
        // Chunks of the old file, unknown chunks, and invented lengths.
        let old = noise(3, 600_000);
        let mut chunks = cut(&old);
        for (number, len) in lens.iter().enumerate() {
            let id = if wrong { ids } else { chunks[number % chunks.len()].id };
            chunks.insert(number, Chunk { len: *len, id });
        }
        let size: u64 = chunks.iter().map(|chunk| u64::from(chunk.len)).sum();
        let sound = off == 1 && !lens.contains(&0);
        let olds = [old];
        let plan = Plan::new((size + off).saturating_sub(1), chunks);
        prop_assert_eq!(plan.is_some(), sound);
        if let Some(plan) = plan {
            let bytes = vec![5; size as usize];
            let mut assembly = Assembly::new(plan, &olds, [9; 32], Whole::new(&bytes, 50_000));
            let mut made = Vec::new();
            let error = assembly.read_to_end(&mut made).unwrap_err();
            prop_assert!(RefetchWhole::is(&error));
            prop_assert!((made.len() as u64) < size, "the last bytes were handed out");
            let error = assembly.read_to_end(&mut made).unwrap_err();
            prop_assert!(RefetchWhole::is(&error), "and never are");
        }
    }
}

#[test]
fn small_change_in_a_large_file_sends_little() {
    let old = noise(1, 24_000_000);
    let mut new = old.clone();
    new[10_000_000..11_000_000].copy_from_slice(&noise(2, 1_000_000));
    let (made, sent) = make(&new, &[old], 65_536);
    assert!(made.unwrap() == new);
    assert!((1_000_000..1_600_000).contains(&sent), "{sent}");
}

#[test]
fn repeated_chunks() {
    let part = noise(5, 400_000);
    let new = part.repeat(4);
    assert!(make(&new, &[], 10_000).0.unwrap() == new);
    let (made, sent) = make(&new, &[part.repeat(2)], 10_000);
    assert!(made.unwrap() == new);
    assert!(sent < 600_000, "{sent}");
}

/// A file that others write to.
struct SharedFile(Mutex<Vec<u8>>);

impl BasisFile for SharedFile {
    fn size(&self) -> u64 {
        self.0.lock().unwrap().size()
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        self.0.lock().unwrap().read_at(buffer, at)
    }
}

#[test]
fn changed_basis_file_ends_in_refetch() {
    let old = noise(1, 3_000_000);
    let top = tempfile::tempdir().unwrap();
    let dir = crate::fsx::Dir::open(top.path()).unwrap();
    for (shrink, verified_by_writer) in [(true, false), (false, false), (true, true), (false, true)] {
        let olds = [SharedFile(Mutex::new(old.clone()))];
        let mut plan = Plan::new(old.len() as u64, cut(&old)).unwrap();
        plan.search(&olds, None).unwrap();
        assert_eq!(plan.local_bytes, old.len() as u64);
        if shrink {
            olds[0].0.lock().unwrap().truncate(2_000_000)
        } else {
            olds[0].0.lock().unwrap()[2_500_000] ^= 1
        }

        let mut assembly = Assembly::new(plan, &olds, blake3(&old), Whole::new(&old, 1000));
        let error = if verified_by_writer {
            let mut staged = StagedFile::new(&dir).unwrap().vouched();
            staged.fill_verified(&mut assembly).unwrap_err()
        } else {
            let mut made = Vec::new();
            let error = assembly.read_to_end(&mut made).unwrap_err();
            // The bytes so far are useless without the end.
            assert!(made.len() < old.len());
            error
        };
        assert!(RefetchWhole::is(&error), "{error}");
    }
}

/// A file that becomes another one after so many reads.
struct ChangingFile(Vec<u8>, AtomicUsize);

impl BasisFile for ChangingFile {
    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        let count = self.0.read_at(buffer, at)?;
        if self.1.fetch_add(1, Ordering::Relaxed) >= 100 {
            buffer[..count].fill(7);
        }
        Ok(count)
    }
}

#[test]
fn pieces_of_a_changing_basis_file_are_right_or_refetched() {
    let new = noise(1, 6_000_000);
    // Half of it has moved, so that it is read once more after the search.
    let old = [&new[..3_000_000], &[1; 5000], &new[3_000_000..]].concat();
    let mut ended = [0, 0];
    for reads in (0..100).step_by(3) {
        let olds = [ChangingFile(old.clone(), AtomicUsize::new(reads))];
        let plan = Plan::new(new.len() as u64, cut(&new)).unwrap();
        let mut assembly = Assembly::new(plan, &olds, blake3(&new), Whole::new(&new, 50_000));
        let file = Mutex::new(vec![0; new.len()]);
        let result = assembly.write_pieces(&|bytes, at| {
            file.lock().unwrap()[at as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        });
        match result.unwrap() {
            Ok(_) => assert!(file.into_inner().unwrap() == new, "{reads}"),
            Err(ref error) => assert!(RefetchWhole::is(error), "{error}"),
        }
        ended[usize::from(assembly.left > 0)] += 1;
    }
    assert!(!ended.contains(&0), "{ended:?}");
}

#[test]
fn full_disk_ends_the_search() {
    let old = noise(1, 3_000_000);
    let olds = [old.clone()];
    let plan = Plan::new(old.len() as u64, cut(&old)).unwrap();
    let mut assembly = Assembly::new(plan, &olds, blake3(&old), Whole::new(&old, 1000));
    let result = assembly.write_pieces(&|_, _| Err(ErrorKind::StorageFull.into()));
    assert_eq!(result.unwrap().unwrap_err().kind(), ErrorKind::StorageFull);
}

#[test]
fn unchanged_basis_file_is_verified_by_the_writer() {
    let old = noise(1, 3_000_000);
    let top = tempfile::tempdir().unwrap();
    let dir = crate::fsx::Dir::open(top.path()).unwrap();
    let olds = [old.clone()];
    for vouched in [true, false] {
        let plan = Plan::new(old.len() as u64, cut(&old)).unwrap();
        let mut assembly = Assembly::new(plan, &olds, blake3(&old), Whole::new(&old, 1000));
        let mut staged = StagedFile::new(&dir).unwrap();
        if vouched {
            staged = staged.vouched();
        }
        assert_eq!(staged.fill_verified(&mut assembly).unwrap(), old.len() as u64);
        assert_eq!(staged.digest(), (!vouched).then(|| blake3(&old)));
    }
}

#[test]
fn empty_file_needs_the_right_digest() {
    for (digest, good) in [(blake3(b""), true), (blake3(b"something"), false)] {
        let olds = [Vec::new()];
        let plan = Plan::new(0, Vec::new()).unwrap();
        let mut assembly = Assembly::new(plan, &olds, digest, Whole::new(b"", 1000));
        let read = assembly.read_to_end(&mut Vec::new());
        assert_eq!(read.is_ok(), good);
        assert!(read.is_ok() || RefetchWhole::is(&read.unwrap_err()));
    }
}

#[test]
fn wrong_amount_of_bytes_is_refused() {
    struct Bad(usize);
    impl RangeSource for Bad {
        fn ask(&mut self, _: &[ByteRange]) -> io::Result<()> {
            Ok(())
        }
        fn next(&mut self) -> io::Result<Vec<u8>> {
            Ok(vec![1; self.0])
        }
    }

    let new = noise(1, 100_000);
    for bad in [0, 100_001] {
        let olds: [Vec<u8>; 0] = [];
        let plan = Plan::new(new.len() as u64, cut(&new)).unwrap();
        let mut assembly = Assembly::new(plan, &olds, blake3(&new), Bad(bad));
        let error = assembly.read_to_end(&mut Vec::new()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
}

#[test]
fn empty_file_is_made_of_nothing() {
    assert_eq!(make(&[], &[], 1).0.unwrap(), Vec::<u8>::new());
}
