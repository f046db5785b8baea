//! Asks the host's ssh-keygen(1), which reads keys as its sshd does. Versions differ in the types that they know.

use std::path::Path;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use dsau_base::sys::process::{self, Argv, Command};

const PROGRAM: &str = "/usr/bin/ssh-keygen";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The fingerprint of each key in the file that can be read; for a certificate, that of its key. `None` without an answer.
pub fn fingerprints(file: &BString) -> Option<Vec<BString>> {
    ask(vec![PROGRAM.into(), "-lEsha256".into(), "-f".into(), file.clone()])
}

/// Whether the data of an ECDSA key is not a point on its curve. Damage to a key of another type gives another valid key.
pub(super) fn is_damaged_ecdsa(line: BString) -> bool {
    let script = format!("printf '%s\\n' \"$1\" | {PROGRAM} -lEsha256 -f -");
    let words = vec!["/bin/sh".into(), "-c".into(), script.into(), "sh".into(), line];
    ask(words).is_some_and(|found| found.is_empty())
}

/// Runs ssh-keygen, and returns the fingerprints that it prints. `None` if it is missing, or fails for another reason than bad keys.
fn ask(words: Vec<BString>) -> Option<Vec<BString>> {
    if !Path::new(PROGRAM).is_file() {
        return None;
    }

    let mut command = Command::new(Argv::Direct(words));
    command.timeout = Some(TIMEOUT);
    let mut found = Vec::new();
    let mut has_none = false;
    let outcome = process::run(&command, &mut |line| {
        found.extend(
            line.fields()
                .nth(1)
                .filter(|word| word.starts_with(b"SHA256:"))
                .map(BString::from),
        );
        has_none |= line.contains_str("is not a public key file");
    });
    (outcome.ok()?.success() || has_none).then_some(found)
}
