//! Marks the end of a command on its own outputs. sshd ends a session when nobody holds the outputs open any
//! more; with a background process left behind that may be never.

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use dsau_base::digest::hex;

/// The length of each half, in hexadecimal digits.
const HALF: usize = 16;

/// What the commands of a run write at the end of both outputs: a random text, then the exit status and a full stop.
///
/// The text consists of two halves, which the command line has in the reverse order. Otherwise the output of ps(1) on a host would contain
/// the text of the marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndMarker {
    halves: [String; 2],
}

impl EndMarker {
    /// A new random marker; none when the system has no random numbers.
    pub fn new() -> Option<EndMarker> {
        let half = || {
            let mut bytes = [0; HALF / 2];
            getrandom::fill(&mut bytes).ok()?;
            Some(hex(&bytes))
        };
        Some(EndMarker {
            halves: [half()?, half()?],
        })
    }

    /// The last two arguments of the script that writes it. Hexadecimal digits only.
    pub fn arguments(&self) -> [&str; 2] {
        [&self.halves[0], &self.halves[1]]
    }

    /// The text before the status.
    pub fn text(&self) -> Vec<u8> {
        [self.halves[1].as_bytes(), self.halves[0].as_bytes()].concat()
    }
}

/// Takes the marker out of an output.
#[derive(Debug, Default)]
pub struct EndMarkerFilter {
    /// The end of what was read, while it may be the beginning of a marker.
    held: Vec<u8>,
}

impl EndMarkerFilter {
    /// Passes bytes on that are not part of a marker. At the marker: gives the status in it, and drops what follows.
    pub fn feed(&mut self, mark: &[u8], bytes: &[u8], output: &mut dyn FnMut(&[u8])) -> Option<u8> {
        if self.held.is_empty() {
            return self.scan(mark, bytes, output);
        }
        let mut all = std::mem::take(&mut self.held);
        all.extend_from_slice(bytes);
        self.scan(mark, &all, output)
    }

    /// What was held back, at the end of the output.
    pub fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.held)
    }

    fn scan(&mut self, mark: &[u8], bytes: &[u8], output: &mut dyn FnMut(&[u8])) -> Option<u8> {
        let mut from = 0;
        while let Some(at) = bytes[from..].find(mark).map(|at| from + at) {
            match status(&bytes[at + mark.len()..]) {
                Status::Complete(status) => {
                    pass(&bytes[..at], output);
                    return Some(status);
                }
                Status::Incomplete => {
                    pass(&bytes[..at], output);
                    self.held = bytes[at..].to_vec();
                    return None;
                }
                Status::Invalid => from = at + 1,
            }
        }

        // There is no whole marker. If the last bytes are the beginning of one, hold them back: the next read may complete it.
        // `tail` is the first position at which too few bytes are left for a whole marker.
        let tail = bytes.len().saturating_sub(mark.len() - 1).max(from);
        let end = (tail..bytes.len())
            .find(|&at| mark.starts_with(&bytes[at..]))
            .unwrap_or(bytes.len());
        pass(&bytes[..end], output);
        self.held = bytes[end..].to_vec();
        None
    }
}

fn pass(bytes: &[u8], output: &mut dyn FnMut(&[u8])) {
    if !bytes.is_empty() {
        output(bytes);
    }
}

/// What follows the random text of a marker.
enum Status {
    Complete(u8),
    /// Further bytes may complete the status.
    Incomplete,
    /// The text is ordinary output.
    Invalid,
}

/// Reads the digits and the full stop after the random text.
fn status(after: &[u8]) -> Status {
    let digits = after.iter().take_while(|byte| byte.is_ascii_digit()).count();
    match after.get(digits) {
        // An exit status has at most three digits.
        None if digits <= 3 => Status::Incomplete,
        Some(b'.') => after[..digits]
            .to_str()
            .ok()
            .and_then(|text| text.parse().ok())
            .map_or(Status::Invalid, Status::Complete),
        _ => Status::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mark() -> EndMarker {
        EndMarker {
            halves: ["aabb000000000000".into(), "aab0000000000000".into()],
        }
    }

    /// What passes of bytes that come in pieces of these sizes.
    fn filtered(bytes: &[u8], sizes: &[usize]) -> (Vec<u8>, Option<u8>) {
        let mark = mark().text();
        let mut filter = EndMarkerFilter::default();
        let mut out = Vec::new();
        let mut rest = bytes;
        for size in sizes.iter().copied().chain(std::iter::repeat(usize::MAX)) {
            if rest.is_empty() {
                break;
            }
            let (piece, more) = rest.split_at(size.min(rest.len()));
            let status = filter.feed(&mark, piece, &mut |given| out.extend_from_slice(given));
            assert!(filter.held.len() < mark.len() + "255.".len());
            if status.is_some() {
                return (out, status);
            }
            rest = more;
        }
        out.extend(filter.rest());
        (out, None)
    }

    #[test]
    fn marker_is_random_and_not_in_the_arguments() {
        let one = EndMarker::new().unwrap();
        let other = EndMarker::new().unwrap();
        assert_ne!(one, other);
        let said = one.arguments().join(" ").into_bytes();
        assert!(!said.contains_str(one.text()));
        assert!(!one.arguments().concat().as_bytes().contains_str(one.text()));
    }

    #[test]
    fn text_like_a_marker_passes() {
        let text = mark().text();
        for end in [&b"256."[..], b"1234.", b".", b"x1.", b"1", b""] {
            let bytes = [b"a", &text[..], end].concat();
            assert_eq!(filtered(&bytes, &[]), (bytes.clone(), None));
        }
    }

    proptest! {
        #[test]
        fn marker_is_found_in_any_pieces(
            pieces in prop::collection::vec(prop_oneof![
                Just(b"aab".to_vec()),
                Just(mark().text()),
                (0usize..32).prop_map(|n| mark().text()[..n].to_vec()),
                prop::collection::vec(any::<u8>(), 0..9),
            ], 0..9),
            sizes in prop::collection::vec(1usize..40, 0..60),
            status: u8,
            ends: bool,
        ) {
            let said = pieces.concat();
            // A marker by chance counts: digits and a full stop after it.
            prop_assume!(filtered(&said, &[]).1.is_none());
            let mut bytes = said.clone();
            if ends {
                bytes.extend(mark().text());
                bytes.extend(format!("{status}.later").into_bytes());
            }
            prop_assert_eq!(filtered(&bytes, &sizes), (said, ends.then_some(status)));
        }
    }
}
