//! Runs a command on a host with a script of this machine, a directory, variables, sudo or a pause of the agent.
//!
//! Everything is sent over standard input and kept there in files without a name. So nothing is visible in a process
//! list, and there is no limit of length.
//!
//! The *payload* is what is sent: the password of sudo if there is one, the *beginning* (shell text that is made here), and the script if
//! there is one. The shell code that reads it on the host is `wrapper/receive.sh`.

mod audit;
mod dialogue;

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;

pub use audit::Audit;
pub use dialogue::Sudo;

use super::spool::Spool;
use crate::ssh::{self, EndMarker, quote};

/// The largest script, in bytes.
pub const SCRIPT_LIMIT: u64 = 64 << 20;

/// What to add to a command.
#[derive(Clone, Debug, Default)]
pub struct CommandWrapper {
    /// The text of a script to run instead of a command.
    pub script: Option<Vec<u8>>,
    /// Variables to set, in this order.
    pub env: Vec<(OsString, OsString)>,
    /// The working directory. None: the home directory.
    pub dir: Option<OsString>,
    /// Run under sudo with this password, which may be empty.
    pub sudo: Option<Vec<u8>>,
    /// The user that root becomes to run the command; only with sudo.
    pub user: Option<OsString>,
    /// Pause the agent for this reason, until the command has succeeded. That needs root.
    pub pause: Option<String>,
    /// Set `DSAU_HOME` to the home directory of the login; only with sudo.
    pub needs_home: bool,
    /// What the host logs; only with sudo.
    pub audit: Audit,
}

/// What becomes of the command when its connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDisconnect {
    /// It is killed, as with [`ssh::tied`]. Needs [`super::Input::SpoolHeld`].
    Kill,
    /// The same for a command on this machine: it is in the process group that the fan-out kills. Needs
    /// [`super::Input::SpoolHeld`].
    KillGroup,
    /// It goes on.
    Continue,
    /// Its standard input ends: it reads what follows the wrapper there. Needs [`super::Input::Spool`].
    EndInput,
}

/// Reads the home directory of the login from the environment of its shell, whose process ID is `$4`. Below sudo, neither `$HOME` nor the
/// working directory need be those of the login.
const LOGIN_HOME: &str = r#"DSAU_HOME=$(tr '\0' '\n' </proc/$4/environ | sed -n 's/^HOME=//p')
export DSAU_HOME="${DSAU_HOME:-/nonexistent}"
"#;

/// Follows the line with the password, which is a comment to a shell. If a start-up file runs another shell in the place of our command,
/// that shell reads both lines and fails with this message.
const WRONG_READER: &str = "echo 'dsau: the login shell does not run commands; check its start-up files' >&2; exit 1\n";

/// Stores `$x` in a file `$f` of the user `$u`. The arguments of sudo are logged, and any user can see them.
const HAND_OVER: &str = r#"f=$(mktemp /dev/shm/dsau.XXXXXXXX 2>/dev/null || mktemp) && printf %s "$x" >"$f" && chown -- "${u#\#}" "$f" ||
    { rm -f "$f"; [ -z "$DSAU_WATCHER" ] || kill -s KILL $DSAU_WATCHER; exit 1; }
"#;

/// Ends the process that watches the connection, and exits with the status of the command.
const END: &str = r#"
s=$?
[ -z "$DSAU_WATCHER" ] || kill -s KILL $DSAU_WATCHER
exit $s
"#;

impl CommandWrapper {
    /// Whether the command needs no wrapper.
    pub fn is_empty(&self) -> bool {
        self.script.is_none()
            && self.env.is_empty()
            && self.dir.is_none()
            && self.sudo.is_none()
            && self.pause.is_none()
    }

    /// The first part of the payload after the password: the shell text that runs the command or the script.
    fn beginning(&self, words: &[OsString]) -> Vec<u8> {
        let mut text = include_bytes!("wrapper/prologue.sh").to_vec();
        text.extend(self.log_line(words));
        if self.needs_home {
            text.extend(LOGIN_HOME.as_bytes());
        }

        if let Some(reason) = &self.pause {
            text.extend([b"pause_reason=", &quote(reason.as_bytes())[..], b"\n"].concat());
            text.extend(ssh::without_comments(include_str!("wrapper/pause.sh")).into_bytes());
        }

        let setting = self.setting();
        let command = self.command(words);
        match &self.user {
            // The subshell keeps the variables of the command from the agent, and lets a missing directory count as a failure.
            None if self.pause.is_some() => text.extend([b"(\n", &setting[..], &command, b"\n)"].concat()),
            None => text.extend([setting, command].concat()),
            // sudo gives the user a fresh environment, so the directory and the variables must be set below it. They are handed over in a
            // file (see `HAND_OVER`), and `as_user.sh` applies them before it runs the command.
            Some(user) => {
                let below = [
                    ssh::without_comments(include_str!("wrapper/as_user.sh")).into_bytes(),
                    command,
                ]
                .concat();
                text.extend([b"u=", &quote(user.as_bytes())[..], b" x=", &quote(&setting), b"\n"].concat());
                text.extend(HAND_OVER.as_bytes());
                text.extend(b"trap 'rm -f \"$f\"' EXIT\nsudo -n -H -u \"$u\" -- /bin/sh -c ");
                text.extend(quote(&below));
                text.extend(b" dsau \"$DSAU_HOST\" \"$DSAU_RANK\" \"$f\" \"$DSAU_HOME\"");
                if self.script.is_some() {
                    text.extend(b" script <&9");
                }
            }
        }
        if self.pause.is_some() {
            text.extend(b"\nend_pause $?");
        }
        text.extend(END.as_bytes());
        text
    }

    /// The shell text that logs the command, if it runs under sudo.
    fn log_line(&self, words: &[OsString]) -> Vec<u8> {
        if self.sudo.is_none() {
            return Vec::new();
        }
        let fields = self.audit.fields(words, self.user.as_deref(), self.dir.as_deref());
        fields.map_or_default(|fields| audit::shell_line(&fields))
    }

    /// The shell text that runs the command in its directory and with its variables. A script must be open as descriptor 9.
    pub(super) fn shell_text(&self, words: &[OsString]) -> Vec<u8> {
        [self.setting(), self.command(words)].concat()
    }

    /// The shell text that sets the directory and the variables.
    fn setting(&self) -> Vec<u8> {
        let mut text = Vec::new();
        let mut add = |parts: &[&[u8]]| text.extend(parts.concat());
        if let Some(dir) = &self.dir {
            // cd would take a name with a leading '-' for an option.
            let dot: &[u8] = if dir.as_bytes().starts_with(b"-") { b"./" } else { b"" };
            add(&[b"cd ", dot, &quote(dir.as_bytes()), b" || exit 1\n"]);
        }
        for (name, value) in &self.env {
            add(&[b"export ", name.as_bytes(), b"=", &quote(value.as_bytes()), b"\n"]);
        }
        text
    }

    /// The shell text that runs the command or the script, and nothing else.
    fn command(&self, words: &[OsString]) -> Vec<u8> {
        let mut text = Vec::new();
        let mut add = |parts: &[&[u8]]| text.extend(parts.concat());
        match &self.script {
            None => add(&[
                b"SHLVL=1 \"${SHELL:-/bin/sh}\" -c ",
                &quote(words.join(OsStr::new(" ")).as_bytes()),
            ]),
            Some(script) => {
                for word in interpreter(script) {
                    add(&[&quote(word), b" "]);
                }
                add(&[b"/dev/fd/9"]);
                for word in words {
                    add(&[b" ", &quote(word.as_bytes())]);
                }
            }
        }
        text
    }

    /// Writes the standard input for all hosts and gives the sizes of its parts. With a password, use
    /// [`Spool::in_memory`].
    pub fn payload(&self, words: &[OsString], spool: &mut Spool) -> io::Result<PayloadSizes> {
        let (bytes, sizes) = self.payload_bytes(words);
        spool.write_all(&bytes)?;
        Ok(sizes)
    }

    fn payload_bytes(&self, words: &[OsString]) -> (Vec<u8>, PayloadSizes) {
        let beginning = self.beginning(words);
        let script = self.script.as_deref().unwrap_or_default();
        let password = self
            .sudo
            .as_ref()
            .map(|password| [b"#", password.as_slice(), b"\n", WRONG_READER.as_bytes()].concat());
        let sizes = PayloadSizes {
            beginning: beginning.len(),
            script: script.len(),
        };
        (
            [password.unwrap_or_default().as_slice(), &beginning, script].concat(),
            sizes,
        )
    }

    /// The command that receives the payload on a host.
    pub fn receive(
        &self,
        sizes: &PayloadSizes,
        host: &str,
        rank: usize,
        on_disconnect: OnDisconnect,
        marker: Option<&EndMarker>,
    ) -> Vec<OsString> {
        let on_disconnect: &[u8] = match on_disconnect {
            OnDisconnect::Kill => b"tied",
            OnDisconnect::KillGroup => b"group",
            OnDisconnect::Continue => b"free",
            OnDisconnect::EndInput => b"input",
        };
        let sudo: &[u8] = if self.sudo.is_some() { b"sudo" } else { b"" };
        let [beginning, script, rank] = [sizes.beginning, sizes.script, rank].map(|n| n.to_string());
        let mut arguments = vec![
            beginning.as_bytes(),
            script.as_bytes(),
            sudo,
            // A host name has no character that `encode` changes.
            host.as_bytes(),
            rank.as_bytes(),
            on_disconnect,
        ];
        arguments.extend(marker.iter().flat_map(|marker| marker.arguments()).map(str::as_bytes));

        let sudo_rs = if self.sudo.is_some() {
            include_str!("wrapper/sudo_rs.sh")
        } else {
            ""
        };
        let program = [ssh::EXIT_IF_ABANDONED, sudo_rs, include_str!("wrapper/receive.sh")].concat();
        ssh::multiline_script(&ssh::without_comments(&program), &arguments)
    }
}

/// The sizes of the parts of a payload, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct PayloadSizes {
    beginning: usize,
    script: usize,
}

/// The interpreter of a script and its argument, from the first line; `/bin/sh` if that names none.
fn interpreter(script: &[u8]) -> Vec<&[u8]> {
    let line = script.split(|&b| b == b'\n').next().unwrap_or_default();
    let named = line
        .strip_prefix(b"#!")
        .map(<[u8]>::trim_ascii)
        .filter(|text| !text.is_empty());
    let Some(text) = named else {
        return vec![b"/bin/sh"];
    };
    // As in execve(2): all that follows the program is one argument.
    match text.iter().position(u8::is_ascii_whitespace) {
        None => vec![text],
        Some(at) => vec![&text[..at], text[at..].trim_ascii_start()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_line_names_the_interpreter() {
        let of = |text: &'static str| -> Vec<String> {
            interpreter(text.as_bytes())
                .into_iter()
                .map(|word| String::from_utf8_lossy(word).into_owned())
                .collect()
        };
        assert_eq!(of("#!/usr/bin/env python3 -u\nx"), ["/usr/bin/env", "python3 -u"]);
        assert_eq!(of("#! /bin/bash\n"), ["/bin/bash"]);
        for plain in ["echo x", "", "#!\n", "# a\n#!/bin/x"] {
            assert_eq!(of(plain), ["/bin/sh"]);
        }
    }
}
