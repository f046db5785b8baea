//! JSON lines with output of hosts in them. Output is streamed, as it need not fit into memory.

use std::io::{self, Write};

use serde_json::{Value, json};

use super::OutputSink;
use dsau_fanout::fan::{Report, State, Stream, Transcripts};

impl OutputSink {
    /// The result and the output of one host.
    pub(super) fn print_json(&mut self, job: usize, report: &Report) -> io::Result<()> {
        let Some(transcripts) = &self.transcripts else {
            return Ok(());
        };

        let (kind, status) = match &report.state {
            State::Exited(0) => ("ok", Some(0)),
            State::Exited(code) => ("failed", Some(*code)),
            State::Failed(_) => ("failed", None),
            State::Killed(_) => ("killed", None),
            State::TimedOut(_) => ("timeout", None),
            State::Unreachable(_) => ("unreachable", None),
            State::NotStarted(_) => ("not-started", None),
            State::Cancelled => ("stopped", None),
        };
        let mut object = json!({
            "host": self.labels[job],
            "state": kind,
            "status": status,
            "cause": if status.is_some() { None } else { Some(report.state.to_string()) },
            "seconds": (report.took.as_secs_f64() * 1000.0).round() / 1000.0,
            "attempts": report.attempts,
        });
        if let (Some(extra), Some(object)) = (&self.extra, object.as_object_mut()) {
            object.extend(extra(job));
        }
        let texts = [("stdout", job, Stream::Out), ("stderr", job, Stream::Err)];
        json_line(&mut self.out, &object, transcripts, &texts)
    }
}

/// Writes an object on one line; `texts` (name, job, stream) become further members.
pub fn json_line(
    to: &mut dyn Write,
    object: &Value,
    transcripts: &Transcripts,
    texts: &[(&str, usize, Stream)],
) -> io::Result<()> {
    // The object is written without its closing brace, so that the texts can be streamed into it.
    let object = object.to_string();
    to.write_all(object.trim_suffix('}').as_bytes())?;
    for &(name, job, stream) in texts {
        write!(to, ",\"{name}\":\"")?;
        let mut text = StringWriter {
            to: &mut *to,
            partial: Vec::new(),
        };
        transcripts.write(job, stream, &mut text)?;
        text.end()?;
        to.write_all(b"\"")?;
    }
    to.write_all(b"}\n")
}

/// Writes the inside of a JSON string. Bytes that are not UTF-8 become U+FFFD.
struct StringWriter<'a> {
    to: &'a mut dyn Write,
    /// The first bytes of a character that is not complete.
    partial: Vec<u8>,
}

impl StringWriter<'_> {
    /// Writes text with the escapes of JSON, but without the quotes around it.
    fn put(&mut self, text: &str) -> io::Result<()> {
        let quoted = serde_json::to_string(text)?;
        self.to
            .write_all(quoted.as_bytes().get(1..quoted.len() - 1).unwrap_or_default())
    }

    /// Ends the string. A character that is still incomplete is invalid.
    fn end(mut self) -> io::Result<()> {
        if self.partial.is_empty() {
            Ok(())
        } else {
            self.put("\u{fffd}")
        }
    }
}

impl Write for StringWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let all = [&std::mem::take(&mut self.partial), bytes].concat();
        let mut chunks = all.utf8_chunks().peekable();
        while let Some(chunk) = chunks.next() {
            self.put(chunk.valid())?;
            let wrong = chunk.invalid();
            let incomplete = std::str::from_utf8(wrong).is_err_and(|e| e.error_len().is_none());
            // A character that is cut off at the end of these bytes is completed by the next write.
            match (wrong.is_empty(), chunks.peek()) {
                (true, _) => {}
                (false, None) if incomplete => self.partial = wrong.to_vec(),
                (false, _) => self.put("\u{fffd}")?,
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn split_writes_give_the_whole_string(
            parts in proptest::collection::vec(
                prop_oneof![
                    any::<Vec<u8>>(),
                    "[aä€😀\"\\\\\n\u{1}]{0,4}".prop_map(String::into_bytes),
                    proptest::collection::vec(prop_oneof![Just(0xf0), Just(0x9f), Just(0x98), Just(0x80)], 0..5),
                ],
                0..8,
            ),
        ) {
            let mut out = b"\"".to_vec();
            let mut text = StringWriter { to: &mut out, partial: Vec::new() };
            for part in &parts {
                text.write_all(part).unwrap();
                prop_assert!(text.partial.len() < 4);
            }
            text.end().unwrap();
            out.push(b'"');
            let read: String = serde_json::from_slice(&out).unwrap();
            prop_assert_eq!(read, String::from_utf8_lossy(&parts.concat()).into_owned());
        }
    }
}
