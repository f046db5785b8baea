//! Takes the secrets of a host out of what programs print.

use std::borrow::Cow;

use bstr::ByteSlice;

/// Shorter lines of a secret would be found everywhere.
const MIN_LENGTH: usize = 4;

#[derive(Default)]
pub struct Redaction {
    /// The longest first.
    lines: Vec<String>,
}

impl Redaction {
    pub fn add<'s>(&mut self, secrets: impl IntoIterator<Item = &'s str>) {
        let lines = secrets.into_iter().flat_map(str::lines).map(str::trim);
        self.lines
            .extend(lines.filter(|line| line.len() >= MIN_LENGTH).map(String::from));
        self.lines.sort_by_key(|line| std::cmp::Reverse(line.len()));
    }

    pub fn bytes<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let mut text = Cow::Borrowed(text);
        for line in &self.lines {
            if text.contains_str(line) {
                text = text.replace(line, "(secret)").into();
            }
        }
        text
    }

    pub fn text(&self, text: String) -> String {
        match self.bytes(text.as_bytes()) {
            Cow::Borrowed(_) => text,
            Cow::Owned(redacted) => redacted.to_str_lossy().into_owned(),
        }
    }
}
