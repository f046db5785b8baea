//! Cuts a stream of bytes into lines, with bounded memory.

use super::sink::LINE_LIMIT;

/// Holds the beginning of a line that is not complete yet.
#[derive(Default)]
pub(super) struct LineSplitter {
    rest: Vec<u8>,
}

impl LineSplitter {
    /// Takes more bytes, and calls `line` with every line that they complete. Its second argument says whether a newline has followed; it
    /// is false for a piece of a line that is longer than [`LINE_LIMIT`].
    pub fn feed(&mut self, mut bytes: &[u8], line: &mut dyn FnMut(&[u8], bool)) {
        while !bytes.is_empty() {
            let room = LINE_LIMIT - self.rest.len();
            let newline = bytes.iter().take(room + 1).position(|&b| b == b'\n');
            match newline {
                Some(end) if self.rest.is_empty() => {
                    line(&bytes[..end], true);
                    bytes = &bytes[end + 1..];
                }
                Some(end) => {
                    self.rest.extend_from_slice(&bytes[..end]);
                    line(&self.rest, true);
                    self.rest.clear();
                    bytes = &bytes[end + 1..];
                }
                None if bytes.len() <= room => {
                    self.rest.extend_from_slice(bytes);
                    return;
                }
                None => {
                    self.rest.extend_from_slice(&bytes[..room]);
                    line(&self.rest, false);
                    self.rest.clear();
                    bytes = &bytes[room..];
                }
            }
        }
    }

    /// At the end of the stream: gives a last line without newline, with false.
    pub fn finish(&mut self, line: &mut dyn FnMut(&[u8], bool)) {
        if !self.rest.is_empty() {
            line(&self.rest, false);
            self.rest = Vec::new();
        }
    }
}
