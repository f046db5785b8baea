//! Runs scripts as root for a user with sudo. The password goes only to hosts that have failed without one.

use std::cell::{OnceCell, RefCell};
use std::collections::HashSet;
use std::ffi::OsString;
use std::io;

use super::{RemoteError, ScriptCall};
use crate::process::ScriptOutput;
use dsau_fanout::fan::{CommandWrapper, OnDisconnect, Spool};

/// The last line of [`CommandWrapper`] if sudo has not let the script start.
const REFUSED: &str = "dsau: sudo failed";

/// Asks for the password; `None` if there is nobody to ask.
pub type PasswordPrompt = Box<dyn Fn() -> Option<Vec<u8>>>;

#[derive(Default)]
pub(super) struct Sudo {
    pub prompt: Option<PasswordPrompt>,
    password: OnceCell<Option<Vec<u8>>>,
    /// The hosts that get the password.
    hosts: RefCell<HashSet<String>>,
}

impl Sudo {
    /// The password to send to a host; empty if the host gets none.
    pub fn password_for(&self, host: &str) -> &[u8] {
        match self.password.get() {
            Some(Some(password)) if self.hosts.borrow().contains(host) => password,
            _ => &[],
        }
    }

    /// If sudo has failed on a host for the first time, lets that host have the password from now on. The first such failure asks for the
    /// password. Returns whether the call is worth repeating.
    pub fn grants_password(&self, host: &str, result: &Result<ScriptOutput, RemoteError>) -> bool {
        if !matches!(result, Err(RemoteError::Sudo(_))) {
            return false;
        }
        let password = self.password.get_or_init(|| self.prompt.as_ref().and_then(|ask| ask()));
        if password.is_none() {
            return false;
        }
        // This is false for a host that has had the password already, so its call is not repeated again.
        self.hosts.borrow_mut().insert(host.to_string())
    }
}

/// Writes password, script and arguments, which the script's own input follows. Returns the command for the user's login shell.
pub(super) fn begin(call: &ScriptCall, password: &[u8], input: &mut Spool) -> io::Result<Vec<OsString>> {
    let wrapper = CommandWrapper {
        script: Some(super::SUDO_WRAPPER.into()),
        // The user's home may be closed to root.
        dir: Some("/".into()),
        sudo: Some(password.to_vec()),
        ..CommandWrapper::default()
    };
    let words = [call.script].into_iter().chain(call.args.iter().map(String::as_str));
    let sizes = wrapper.payload(&words.map(OsString::from).collect::<Vec<_>>(), input)?;
    Ok(wrapper.receive(&sizes, "", 0, OnDisconnect::EndInput, None))
}

/// The output of the script, or the message of sudo as an error if the script has not started.
pub(super) fn result(output: ScriptOutput) -> Result<ScriptOutput, RemoteError> {
    if output.status == 0 || !output.last_line().starts_with(REFUSED) {
        return Ok(output);
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let reason = text
        .lines()
        .map(str::trim)
        .rfind(|line| !line.is_empty() && !line.starts_with(REFUSED))
        .unwrap_or("it gave no reason");
    Err(RemoteError::Sudo(dsau_base::log::clean(reason)))
}
