//! Splits a file into lines without their ends, and joins edited lines into a file again. The encoding of the file stays, and so does
//! the line end of each line that the edit leaves alone.

use std::collections::{HashMap, VecDeque};

use bstr::{BStr, BString, ByteSlice};

use dsau_base::text::{TextError, TextFormat};

/// The file as it was read last.
#[derive(Clone, Debug)]
pub struct FileText {
    format: TextFormat,
    pub lines: Vec<BString>,
    /// What ends each line; nothing after a last line without an end.
    ends: Vec<&'static str>,
    bytes: Vec<u8>,
}

impl FileText {
    /// # Errors
    /// The bytes are not text.
    pub fn read(bytes: &[u8]) -> Result<FileText, TextError> {
        let (format, text) = TextFormat::read(bytes)?;
        let mut lines = lines_of(&text);
        // `TextFormat::read` converts a file that has only CRLF. So a CRLF here means that the file mixes both line ends.
        let mixed = text.contains_str("\r\n");
        let mut ends = Vec::with_capacity(lines.len());
        for line in &mut lines {
            ends.push(if mixed && line.ends_with(b"\r") {
                line.pop();
                "\r\n"
            } else {
                "\n"
            });
        }

        // A last line without a line feed has no end, so a `\r` there is part of its text.
        if let Some(last) = ends.last_mut()
            && !text.ends_with(b"\n")
        {
            if *last == "\r\n"
                && let Some(line) = lines.last_mut()
            {
                line.push(b'\r');
            }
            *last = "";
        }

        Ok(FileText {
            format,
            lines,
            ends,
            bytes: bytes.to_vec(),
        })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The bytes of the file with these lines. `dos` is set by `FixEndOfLine`: true for CRLF, false for LF.
    ///
    /// # Errors
    /// The file is UTF-16, and a new line is not UTF-8.
    pub fn write(&self, lines: &[BString], dos: Option<bool>) -> Result<Vec<u8>, TextError> {
        if dos.is_none() && lines == self.lines {
            return Ok(self.bytes.clone());
        }

        let ends = self.ends_for(lines);
        let mut text = Vec::with_capacity(lines.iter().map(|line| line.len() + 2).sum());
        let was_crlf = self.format == self.format.with_line_ends(true);
        let crlf = dos.unwrap_or(was_crlf);
        for (line, end) in lines.iter().zip(ends) {
            // A line that gets a CRLF must not keep a `\r` of its own. With `FixEndOfLine`, all lines get a plain line feed here, and
            // the format converts it below.
            let has_cr = crlf || end == "\r\n";
            text.extend_from_slice(if has_cr { without_cr(line) } else { line });
            text.extend_from_slice(match dos {
                Some(_) if !end.is_empty() => b"\n",
                _ => end.as_bytes(),
            });
        }

        match dos {
            Some(dos) => self.format.with_line_ends(dos).write(&text),
            None => self.format.write(&text),
        }
    }

    /// The line end for each of the edited `lines`. An old line keeps its end, and a new line gets the end that most lines of the file
    /// have.
    fn ends_for(&self, lines: &[BString]) -> Vec<&'static str> {
        let usual_end = self.format.line_end();
        // The lines at the head and the tail are unchanged. Those in between are found again by their text.
        let same = |(edited, original): &(&BString, &BString)| edited == original;
        let head = lines.iter().zip(&self.lines).take_while(same).count();
        let tail = lines[head..]
            .iter()
            .rev()
            .zip(self.lines[head..].iter().rev())
            .take_while(same)
            .count();

        // For each text in the middle of the old file, the ends of the lines with that text, in order.
        let mut old_ends: HashMap<&BStr, VecDeque<&'static str>> = HashMap::new();
        let middle = head..self.lines.len() - tail;
        for (line, end) in self.lines[middle.clone()].iter().zip(&self.ends[middle]) {
            old_ends.entry(line.as_bstr()).or_default().push_back(end);
        }

        let mut ends: Vec<&'static str> = self.ends[..head].to_vec();
        for line in &lines[head..lines.len() - tail] {
            let old = old_ends.get_mut(line.as_bstr()).and_then(VecDeque::pop_front);
            ends.push(old.unwrap_or(usual_end));
        }
        ends.extend_from_slice(&self.ends[self.ends.len() - tail..]);

        // Only the last line may lack its end.
        let last = ends.len().saturating_sub(1);
        for end in ends[..last].iter_mut().filter(|end| end.is_empty()) {
            *end = usual_end;
        }
        ends
    }
}

/// The lines of a file that an edit only reads.
pub fn lines_of_file(content: Vec<u8>) -> std::io::Result<Vec<BString>> {
    Ok(lines_of(
        &dsau_base::text::read(&content).map_err(std::io::Error::other)?,
    ))
}

/// A line, or an argument that stands for one, without the `\r` of a CRLF. Policies write `$(cr)` there for files of DOS.
pub fn without_cr(line: &[u8]) -> &[u8] {
    line.trim_suffix(b"\r")
}

/// Splits text at line feeds. The last line may lack its line feed.
fn lines_of(content: &[u8]) -> Vec<BString> {
    content
        .lines_with_terminator()
        .map(|line| BString::from(line.trim_suffix(b"\n")))
        .collect()
}
