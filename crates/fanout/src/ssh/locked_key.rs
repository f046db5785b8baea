//! Whether a refused login may be due to a passphrase, which ssh cannot ask for in batch mode.

use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use bstr::ByteSlice;
use nix::unistd::{User, getuid};

use dsau_base::sys::child;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether one of the user's default keys has a passphrase, and no agent offers a key.
pub(super) fn has_locked_key() -> bool {
    static ANSWER: LazyLock<bool> = LazyLock::new(|| {
        let Ok(Some(user)) = User::from_uid(getuid()) else {
            return false;
        };
        let is_locked = |name: &&str| {
            let mut command = Command::new("ssh-keygen");
            command
                .args(["-y", "-P", "", "-f"])
                .arg(user.dir.join(".ssh").join(name));
            child::output(&mut command, TIMEOUT).is_ok_and(|output| output.stderr.contains_str("passphrase"))
        };
        let agent_has_key =
            || child::output(Command::new("ssh-add").arg("-l"), TIMEOUT).is_ok_and(|keys| keys.status.success());
        ["id_ed25519", "id_ecdsa", "id_rsa"].iter().any(is_locked) && !agent_has_key()
    });
    *ANSWER
}
