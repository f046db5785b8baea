//! Programs for tests, also those of other crates.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a program for a test to start. Another process writes it: a child that a thread starts meanwhile would have the file
/// open for a moment, and what is open for writing cannot be started ("Text file busy").
pub fn write_program(path: impl AsRef<Path>, text: impl AsRef<[u8]>) {
    let written = || {
        let mut writer = Command::new("/bin/sh")
            .args(["-c", "rm -f \"$0\" && cat >\"$0\" && chmod 755 \"$0\""])
            .arg(path.as_ref())
            .stdin(Stdio::piped())
            .spawn()?;
        if let Some(mut pipe) = writer.stdin.take() {
            pipe.write_all(text.as_ref())?;
        }
        super::child::wait_or_kill(&mut writer, super::child::QUERY_TIMEOUT)
    };

    let path = path.as_ref().display();
    assert!(
        written().is_ok_and(|status| status.success()),
        "cannot write the program {path}"
    );
}
