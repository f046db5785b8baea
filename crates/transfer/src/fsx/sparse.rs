//! Writes blocks of zeros as holes, so that the image of an empty disk takes no room.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;

/// The blocks of most file systems.
const BLOCK: usize = 4096;

/// The length in bytes of the leading blocks of one kind: with `of_zeros` those that have only zeros, and otherwise those with data.
fn run_length(bytes: &[u8], of_zeros: bool) -> usize {
    let is_zero = |block: &[u8]| block.len() == BLOCK && block.iter().all(|byte| *byte == 0);
    bytes
        .chunks(BLOCK)
        .take_while(|block| is_zero(block) == of_zeros)
        .map(<[u8]>::len)
        .sum()
}

/// Writes a piece of a new file at an offset. The file is not made longer for zeros.
pub(super) fn write_sparse_at(file: &File, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let (zeros, rest) = bytes.split_at(run_length(bytes, true));
        let (data, rest) = rest.split_at(run_length(rest, false));
        at += zeros.len() as u64;
        file.write_all_at(data, at)?;
        at += data.len() as u64;
        bytes = rest;
    }
    Ok(())
}

/// Writes a piece at the end of a file.
pub(super) fn write_sparse(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let zeros = run_length(rest, true);
        if zeros > 0 {
            let end = file.seek(SeekFrom::Current(i64::try_from(zeros).unwrap_or(0)))?;
            rest = &rest[zeros..];
            if rest.is_empty() {
                // A seek alone does not make the file longer.
                file.set_len(end)?;
            }
            continue;
        }
        let (data, more) = rest.split_at(run_length(rest, false));
        file.write_all(data)?;
        rest = more;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn zeros_become_holes() {
        let mut file = tempfile::tempfile().unwrap();
        let mut bytes = vec![0; 100 * BLOCK];
        bytes[BLOCK + 1] = 1;
        bytes[60 * BLOCK] = 2;
        let mut pieces = tempfile::tempfile().unwrap();
        for (number, piece) in bytes.chunks(33 * BLOCK).enumerate() {
            write_sparse(&file, piece).unwrap();
            write_sparse_at(&pieces, piece, (number * 33 * BLOCK) as u64).unwrap();
        }
        pieces.set_len(bytes.len() as u64).unwrap();

        for file in [&mut file, &mut pieces] {
            let mut found = Vec::new();
            file.rewind().unwrap();
            file.read_to_end(&mut found).unwrap();
            assert!(found == bytes);
            assert!(file.metadata().unwrap().blocks() * 512 < 50 * BLOCK as u64);
        }
    }
}
