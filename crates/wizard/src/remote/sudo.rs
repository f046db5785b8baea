//! Runs scripts as root for a user with sudo. The password goes only to hosts that have asked for it, on standard input.

use std::cell::{OnceCell, RefCell};
use std::collections::HashSet;
use std::ffi::OsString;

use bstr::ByteSlice;

use super::{RemoteError, ScriptOutput};
use crate::scripts;
use dsau_fanout::ssh;

/// On standard error, once sudo has let the script start.
const STARTED: &str = "dsau-runs-as-root";

/// Asks for the password; `None` if there is nobody to ask.
pub type PasswordPrompt = Box<dyn Fn() -> Option<Vec<u8>>>;

#[derive(Default)]
pub(super) struct Sudo {
    pub prompt: Option<PasswordPrompt>,
    password: OnceCell<Option<Vec<u8>>>,
    /// Those that get the password.
    hosts: RefCell<HashSet<String>>,
}

impl Sudo {
    pub fn password_for(&self, host: &str) -> Option<&[u8]> {
        self.password
            .get()?
            .as_deref()
            .filter(|_| self.hosts.borrow().contains(host))
    }

    /// Whether a host has asked for a password for the first time, and gets one from now on.
    pub fn grants_password(&self, host: &str, result: &Result<ScriptOutput, RemoteError>) -> bool {
        // The words of sudo and of sudo-rs.
        let is_wanted = |why: &str| why.contains("password is required") || why.contains("authentication is required");
        matches!(result, Err(RemoteError::Sudo(why)) if is_wanted(why))
            && self.password.get_or_init(|| self.prompt.as_ref()?()).is_some()
            && self.hosts.borrow_mut().insert(host.to_string())
    }
}

/// The command line for the user's login shell. `words`: the script and its arguments.
pub(super) fn command(words: &[&[u8]], has_password: bool) -> Vec<OsString> {
    let mode = if has_password { "password" } else { "none" };
    let own = [mode, STARTED, scripts::REMOTE_WRAPPER].map(str::as_bytes);
    ssh::multiline_script(scripts::SUDO_WRAPPER, &[&own, words].concat())
}

/// The output of the script alone, or why it has not started.
pub(super) fn result(mut output: ScriptOutput) -> Result<ScriptOutput, RemoteError> {
    let Some(at) = output.stderr.find(STARTED) else {
        return Err(RemoteError::Sudo(dsau_base::log::clean(&output.last_line())));
    };
    output.stderr.drain(..at + STARTED.len());
    Ok(output)
}
