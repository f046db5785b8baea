//! Locked and buffered standard output. After the reader of a pipe has exited (`| head`), output is discarded without error.

use std::io::{self, BufWriter, StdoutLock, Write};
use std::sync::Mutex;

/// Standard output.
pub struct Out {
    inner: BufWriter<StdoutLock<'static>>,
    closed: bool,
}

impl Default for Out {
    fn default() -> Self {
        Out::stdout()
    }
}

impl Out {
    /// Locks standard output.
    pub fn stdout() -> Self {
        Out {
            inner: BufWriter::new(io::stdout().lock()),
            closed: false,
        }
    }

    /// The reader of the pipe has exited, so a tool can stop early.
    pub fn closed(&self) -> bool {
        self.closed
    }

    /// Writes one line.
    pub fn line(&mut self, text: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_all(text.as_ref())?;
        self.write_all(b"\n")
    }

    /// Turns a broken pipe into success with the value `done`, and remembers that the reader has exited.
    fn ignore_broken_pipe<T>(&mut self, result: io::Result<T>, done: T) -> io::Result<T> {
        match result {
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(done)
            }
            other => other,
        }
    }
}

impl Write for Out {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        if self.closed {
            return Ok(buf.len());
        }
        let result = self.inner.write(buf);
        self.ignore_broken_pipe(result, buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.closed {
            return Ok(());
        }
        let result = self.inner.flush();
        self.ignore_broken_pipe(result, ())
    }
}

impl Drop for Out {
    fn drop(&mut self) {
        if let Err(error) = self.flush()
            && let Ok(mut lost) = LOST.lock()
        {
            lost.get_or_insert(error);
        }
    }
}

/// The first error of a flush in `drop`.
static LOST: Mutex<Option<io::Error>> = Mutex::new(None);

/// Takes the error of a flush in `drop`, so that a full disk changes the exit status.
pub fn lost_output() -> Option<io::Error> {
    LOST.lock().ok()?.take()
}

/// Writes a message to standard error, without numbers of system errors. Errors are ignored.
pub fn stderr_line(text: &str) {
    relay_line(&super::plain(text));
}

/// Writes a line of another program to standard error unchanged.
pub fn relay_line(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Replaces control characters by `?` in text from a peer or a file name, so that it cannot control the terminal. Covers the
/// C1 range, as UTF-8 and as single bytes.
pub fn harmless(line: &[u8]) -> Vec<u8> {
    if line.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        return line.to_vec();
    }

    let mut out = Vec::new();
    for chunk in line.utf8_chunks() {
        for c in chunk.valid().chars() {
            let shown = if c.is_control() && c != '\t' { '?' } else { c };
            out.extend_from_slice(shown.encode_utf8(&mut [0; 4]).as_bytes());
        }
        // Bytes that are not UTF-8 are at least 0x80, and those below 0xa0 are the C1 controls.
        out.extend(chunk.invalid().iter().map(|b| if *b < 0xa0 { b'?' } else { *b }));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(
            harmless(b"a\tb\x1b[0m\xc2\x9b1m\x9b\xff\xc3\xa4"),
            b"a\tb?[0m?1m?\xff\xc3\xa4"
        );
    }
}
