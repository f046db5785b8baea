//! Runs the commands of `secret-commands.toml` where cfrun is typed, and encrypts their output: "Secrets from commands" in cfvalues(5).
//!
//! | file | owns |
//! |---|---|
//! | `caller` | the user who has typed cfrun, and running a command as that user |
//! | `allowed` | the commands that this user has allowed |

mod allowed;
mod caller;

use std::io;
use std::path::Path;

use super::{fetching, question};
use allowed::Allowed;
use caller::Caller;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::at::open_plain;
use dsau_base::text::{counted, error_text, read_to_limit};
use dsau_master::secrets::{self, CommandOutputs};
use dsau_policy::data::MAX_VALUE_FILE;
use dsau_policy::secret_commands::{SECRET_COMMANDS, SecretCommand};

const RECIPIENTS: &str = "recipients";

fn read(dir: &Path) -> Result<Vec<SecretCommand>, Fail> {
    let path = dir.join(SECRET_COMMANDS);
    let text = match path.symlink_metadata() {
        Ok(meta) if !meta.is_file() => Err(io::Error::other("it is not a plain file")),
        _ => open_plain(&path).and_then(|file| read_to_limit(file, MAX_VALUE_FILE as u64)),
    };
    let text =
        text.map_err(|error| Fail::new(Exit::Failed, format!("cannot read {}", path.display())).because(error))?;
    SecretCommand::parse_all(&text).map_err(|error| fetching::failed(&error))
}

/// Control characters could hide a part of a command, so they are escaped.
fn print(commands: &[&SecretCommand]) {
    let visible = |c: char| {
        if matches!(c, ' '..='~') {
            c.to_string()
        } else {
            c.escape_debug().to_string()
        }
    };
    for secret in commands {
        let line = format!("  {}: {}", secret.path, secret.command);
        stderr_line(&String::from_iter(line.chars().map(visible)));
    }
}

/// Fails if a push could not encrypt the output of the commands of the site in `dir`.
pub fn check_recipients(dir: &Path) -> Result<(), Fail> {
    let recipients = dir.join(RECIPIENTS);
    if dir.join(SECRET_COMMANDS).exists() && recipients.exists() {
        secrets::encrypt(&recipients, b"").map_err(|error| {
            Fail::new(Exit::Failed, format!("cannot encrypt to {}", recipients.display())).because(error)
        })?;
    }
    Ok(())
}

/// `--allow-commands`.
pub fn allow(dir: &Path) -> Result<Exit, Fail> {
    let commands = read(dir)?;
    let site = dir.canonicalize().unwrap_or(dir.into());
    let caller = Caller::find()?;
    let mut allowed = Allowed::read(&site, &caller);
    let new: Vec<_> = commands.iter().filter(|secret| !allowed.has(secret)).collect();
    allowed.add(&new)?;
    stderr_line(&format!(
        "cfrun: {} has allowed {}",
        caller.name(),
        counted(new.len(), "new command")
    ));
    print(&new);
    Ok(Exit::Done)
}

/// Runs the commands of the site in `site`. `files` is that directory, or a copy of it. A command that fails is no error here, because
/// only the master knows whether a host of the push needs its secret.
pub fn run_all(site: &Path, files: &Path) -> Result<CommandOutputs, Fail> {
    let commands = read(files)?;
    let caller = Caller::find()?;
    let mut allowed = Allowed::read(site, &caller);
    let new: Vec<_> = commands.iter().filter(|secret| !allowed.has(secret)).collect();
    if !new.is_empty() {
        stderr_line(&format!("cfrun: {SECRET_COMMANDS} has new or changed commands:"));
        print(&new);
        let question = format!(
            "cfrun: run them as {}, now and in later pushes? (yes/no)",
            caller.name()
        );
        if question::can_ask() && question::ask_yes_no(&question) {
            allowed.add(&new)?;
        }
    }

    let recipients = files.join(RECIPIENTS);
    let output = |secret: &SecretCommand| {
        if !allowed.has(secret) {
            return Err(format!(
                "its command is not allowed yet; read it, and run '{} --allow-commands {}'",
                caller.cfrun(),
                site.display()
            ));
        }
        if !recipients.exists() {
            return Err(
                "the site has no file 'recipients'; 'csync_wizard --enable secrets' on the master creates it".into(),
            );
        }
        let text = caller.output(secret)?;
        secrets::encrypt(&recipients, &text).map_err(|error| format!("cannot encrypt it: {}", error_text(&error)))
    };
    Ok(commands
        .iter()
        .map(|secret| (secret.path.clone(), output(secret)))
        .collect())
}
