//! Writes lines of text logs to the journal, and finds out how far a file got there.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bstr::ByteSlice;

use super::{Journal, Line};

/// A client of journald's native protocol.
pub struct Journald {
    socket: UnixDatagram,
    path: PathBuf,
    datagram: Vec<u8>,
}

impl Journald {
    pub const SOCKET: &str = "/run/systemd/journal/socket";

    /// Fails if journald is not listening. Returns when it has stored all lines of an earlier process.
    pub fn connect(path: &Path) -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(path)?;
        journalctl(&["--sync"])?;
        Ok(Journald {
            socket: UnixDatagram::unbound()?,
            path: path.to_path_buf(),
            datagram: Vec::new(),
        })
    }
}

fn journalctl(args: &[&str]) -> io::Result<Vec<u8>> {
    let output = Command::new("journalctl").args(args).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let message = output.stderr.trim().as_bstr();
    Err(io::Error::other(format!("journalctl failed: {message}")))
}

impl Journal for Journald {
    /// Blocks while journald is busy.
    fn send(&mut self, line: &Line<'_>) -> io::Result<()> {
        let (log, end) = (line.log, line.end.to_string());
        let stem = log.path.file_stem().unwrap_or_default().as_bytes();
        let package = log.package.as_deref().map(str::as_bytes);
        let fields = [
            ("MESSAGE", Some(line.text)),
            ("PRIORITY", Some(b"6")),
            // local5, which the distributions' syslog daemons write to no file of its own.
            ("SYSLOG_FACILITY", Some(b"21")),
            ("SYSLOG_IDENTIFIER", package.or(Some(stem))),
            ("CLOG_FILE", Some(log.path.as_os_str().as_bytes())),
            ("CLOG_PACKAGE", package),
            ("CLOG_FILE_ID", Some(line.file_id.as_bytes())),
            ("CLOG_OFFSET", Some(end.as_bytes())),
        ];
        self.datagram.clear();
        for (name, value) in fields {
            let Some(value) = value else { continue };
            // The binary form, because a file name can contain a line feed.
            let length = (value.len() as u64).to_le_bytes();
            for part in [name.as_bytes(), b"\n", &length, value, b"\n"] {
                self.datagram.extend_from_slice(part);
            }
        }
        self.socket.send_to(&self.datagram, &self.path).map(drop)
    }

    fn offset(&mut self, file_id: &str) -> io::Result<Option<u64>> {
        let id = format!("CLOG_FILE_ID={file_id}");
        let output = journalctl(&["-q", "-n1", "-oexport", "--output-fields=CLOG_OFFSET", "_UID=0", &id])?;
        let offset = output.lines().find_map(|line| line.strip_prefix(b"CLOG_OFFSET="));
        Ok(offset.and_then(|offset| offset.to_str().ok()?.parse().ok()))
    }
}
