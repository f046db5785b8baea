//! One promise: a rule whose promiser is expanded to one value, with typed access to its attributes.

use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use dsau_policy::{Pos, Rule};

#[derive(Clone, Debug)]
pub struct Job {
    pub rule: Rc<Rule>,
    /// The index of the rule, and the number of the expansion.
    pub id: (usize, usize),
    /// The expanded promiser.
    pub object: BString,
    /// A second value, such as the destination of a copy. Empty if the action has none.
    pub other: BString,
}

/// An invalid value of an attribute that is only found when its variables are expanded.
#[derive(Debug)]
pub struct BadAttr(pub String);

impl Job {
    pub fn path(&self) -> &std::path::Path {
        self.object.as_path()
    }

    /// The position of an attribute for messages, or that of the rule.
    pub fn place_of(&self, attribute: &str) -> &Pos {
        self.rule.attrs.get(attribute).map_or(&self.rule.pos, |attr| &attr.pos)
    }
}

/// Paths that may have any bytes.
pub trait BytesPath {
    fn as_path(&self) -> &std::path::Path;
}

impl BytesPath for BString {
    fn as_path(&self) -> &std::path::Path {
        use std::os::unix::ffi::OsStrExt;
        std::path::Path::new(std::ffi::OsStr::from_bytes(self))
    }
}

impl BytesPath for BStr {
    fn as_path(&self) -> &std::path::Path {
        use std::os::unix::ffi::OsStrExt;
        std::path::Path::new(std::ffi::OsStr::from_bytes(self))
    }
}

/// `true`, `on`, `yes` and their opposites, in any case.
pub fn boolean(value: &[u8]) -> Option<bool> {
    match value.to_ascii_lowercase().as_slice() {
        b"true" | b"on" | b"yes" => Some(true),
        b"false" | b"off" | b"no" => Some(false),
        _ => None,
    }
}

/// Parses a size into bytes. A unit is known by its first letter, `b`, `k`, `m` or `g`; a number without one is multiplied by
/// `default_unit`.
pub fn size(text: &[u8], default_unit: u64) -> Option<u64> {
    let text = text.trim();
    let end = text
        .iter()
        .position(|byte| !byte.is_ascii_digit())
        .unwrap_or(text.len());
    let (digits, unit) = text.split_at(end);
    let factor = match unit.first().map(u8::to_ascii_lowercase) {
        None => default_unit,
        Some(b'b') => 1,
        Some(b'k') => 1 << 10,
        Some(b'm') => 1 << 20,
        Some(b'g') => 1 << 30,
        Some(_) => return None,
    };

    if !unit.iter().all(u8::is_ascii_alphabetic) {
        return None;
    }
    let value: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    value.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (text, wanted) in [
            ("100", Some(100)),
            ("2k", Some(2048)),
            ("1M", Some(1 << 20)),
            ("7b", Some(7)),
            ("10mbytes", Some(10 << 20)),
            ("4 m", None),
            ("4m!", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(size(text.as_bytes(), 1), wanted, "{text}");
        }
        assert_eq!(size(b"3", 1024), Some(3072));
    }
}
