//! Parses and edits a file system table (fstab(5)). Lines that are not changed keep every byte.

use bstr::{BString, ByteSlice, ByteVec};

use dsau_base::sys::mount_table::unescape;

/// A line that mounts something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FstabEntry {
    /// `host:/path`, a device, or a label.
    pub source: BString,
    /// As [`mount_point`] gives it.
    pub target: BString,
    pub kind: BString,
    pub options: BString,
}

/// A path without final slashes, as the kernel lists it; fstab(5) takes both forms.
pub fn mount_point(path: &[u8]) -> BString {
    match path.trim_end_with(|c| c == '/') {
        b"" => path.into(),
        short => short.into(),
    }
}

impl FstabEntry {
    pub fn has_option(&self, name: &str) -> bool {
        self.options.split_str(",").any(|option| option == name.as_bytes())
    }

    fn line(&self) -> BString {
        let mut line = BString::default();
        for field in [&self.source, &self.target, &self.kind, &self.options] {
            line.push_str(escape(field));
            line.push_byte(b' ');
        }
        line.push_str("0 0");
        line
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fstab {
    lines: Vec<BString>,
    /// The last line has no line feed.
    open: bool,
}

impl Fstab {
    pub fn parse(content: &[u8]) -> Fstab {
        let mut lines: Vec<BString> = content.split_str("\n").map(BString::from).collect();
        let open = !content.is_empty() && !content.ends_with(b"\n");
        // After a final line feed, the split has given an empty piece that is no line.
        if !open {
            lines.pop();
        }
        Fstab { lines, open }
    }

    pub fn content(&self) -> Vec<u8> {
        let mut content = bstr::join("\n", &self.lines);
        if !self.open && !self.lines.is_empty() {
            content.push(b'\n');
        }
        content
    }

    /// The lines that mount something, with their indices.
    pub fn entries(&self) -> impl Iterator<Item = (usize, FstabEntry)> + '_ {
        self.lines.iter().enumerate().filter_map(|(at, line)| {
            let mut fields = line.fields();
            let source = fields.next()?;
            let target = fields.next()?;
            let kind = fields.next()?;
            if source.starts_with(b"#") {
                return None;
            }

            let entry = FstabEntry {
                source: unescape(source),
                target: mount_point(&unescape(target)),
                kind: unescape(kind),
                options: fields.next().map_or_else(|| "defaults".into(), unescape),
            };
            Some((at, entry))
        })
    }

    pub fn add(&mut self, entry: &FstabEntry) {
        self.lines.push(entry.line());
        self.open = false;
    }

    /// Changes type and options; the other fields, the blanks and what follows them stay.
    pub fn change(&mut self, at: usize, kind: &[u8], options: &[u8]) {
        const TYPE_FIELD: usize = 2;
        const OPTIONS_FIELD: usize = 3;

        let Some(line) = self.lines.get_mut(at) else { return };
        let mut changed = BString::default();
        let mut rest = line.as_slice();
        let mut field = 0;
        // Each round copies the blanks before a field, and then the field or its replacement.
        while !rest.is_empty() {
            let blank = rest
                .iter()
                .position(|byte| !byte.is_ascii_whitespace())
                .unwrap_or(rest.len());
            changed.push_str(&rest[..blank]);
            rest = &rest[blank..];

            let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
            if end > 0 {
                match field {
                    TYPE_FIELD => changed.push_str(escape(kind)),
                    OPTIONS_FIELD => changed.push_str(escape(options)),
                    _ => changed.push_str(&rest[..end]),
                }
                field += 1;
            }
            rest = &rest[end..];
        }

        // The line has ended before its options.
        if field == OPTIONS_FIELD {
            changed.push_byte(b' ');
            changed.push_str(escape(options));
        }
        *line = changed;
    }

    /// Removes the lines with that source, and returns them.
    pub fn remove(&mut self, source: &[u8]) -> Vec<FstabEntry> {
        let gone: Vec<(usize, FstabEntry)> = self.entries().filter(|(_, entry)| entry.source == source).collect();
        for (at, _) in gone.iter().rev() {
            self.lines.remove(*at);
        }
        gone.into_iter().map(|(_, entry)| entry).collect()
    }
}

/// Escapes blanks and backslashes in octal.
pub fn escape(field: &[u8]) -> BString {
    let mut out = BString::default();
    for byte in field.bytes() {
        if byte.is_ascii_whitespace() || byte == b'\\' {
            out.push_str(format!("\\{byte:03o}"));
        } else {
            out.push_byte(byte);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(source: &str, target: &str) -> FstabEntry {
        FstabEntry {
            source: source.into(),
            target: target.into(),
            kind: "nfs".into(),
            options: "ro,hard".into(),
        }
    }

    const TABLE: &str =
        "# made by hand\nUUID=1-2\t/  ext4\terrors=remount-ro 0 1\n\n  nfs:/home /home nfs4\nbroken line\n";

    #[test]
    fn other_lines_keep_every_byte() {
        for text in ["", "\n", "a", TABLE, "x y z\r\n", TABLE.trim_end()] {
            assert_eq!(Fstab::parse(text.as_bytes()).content(), text.as_bytes());
        }
        let mut table = Fstab::parse(TABLE.as_bytes());
        table.add(&entry("s:/a", "/a"));
        assert_eq!(table.content(), format!("{TABLE}s:/a /a nfs ro,hard 0 0\n").as_bytes());
        assert_eq!(table.remove(b"s:/a"), [entry("s:/a", "/a")]);
        assert_eq!(table.content(), TABLE.as_bytes());
    }

    #[test]
    fn missing_line_feed_is_added() {
        let mut table = Fstab::parse(b"s:/x /x nfs ro");
        table.add(&entry("s:/a", "/a"));
        assert_eq!(table.content(), b"s:/x /x nfs ro\ns:/a /a nfs ro,hard 0 0\n");
    }

    #[test]
    fn blanks_are_escaped() {
        let odd = entry("s:/my files", "/mnt/#1 a\\b\tc\nd");
        let mut table = Fstab::default();
        table.add(&odd);
        assert_eq!(
            table.content().as_bstr(),
            "s:/my\\040files /mnt/#1\\040a\\134b\\011c\\012d nfs ro,hard 0 0\n"
        );
        assert_eq!(table.entries().next().unwrap().1, odd);
        assert_eq!(unescape(b"a\\04x\\900\\"), "a\\04x\\900\\");
    }

    #[test]
    fn only_type_and_options_change() {
        let mut table = Fstab::parse(TABLE.as_bytes());
        table.change(1, b"xfs", b"ro");
        table.change(3, b"nfs", b"soft");
        assert_eq!(
            table.content().as_bstr(),
            TABLE
                .replace("/  ext4\terrors=remount-ro 0", "/  xfs\tro 0")
                .replace("nfs4", "nfs soft")
        );
    }
}
