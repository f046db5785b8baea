//! Runs any program that deals with packages, without prompts, and collects its output.

use bstr::BString;

use super::error::{Output, PackageError};
use dsau_base::sys::process::{self, Argv, Command};

/// Variables that are set unless the agent's environment has them.
const UNATTENDED: &[(&str, &str)] = &[
    ("DEBIAN_FRONTEND", "noninteractive"),
    // Keeps an edited configuration file. dpkg(1): the variable replaces the defaults, which are the first two.
    ("DPKG_FORCE", "security-mac,downgrade,confdef,confold"),
    // needrestart(1) would restart every service that uses an updated library, Corosync and Pacemaker among them.
    ("NEEDRESTART_SUSPEND", "1"),
];

/// The most lines of output that are kept.
const MAX_LINES: usize = 100_000;

pub(super) fn words(words: &[&str]) -> Vec<BString> {
    words.iter().map(|word| BString::from(*word)).collect()
}

pub(super) fn capture(words: Vec<BString>) -> Result<Output, PackageError> {
    run(words, &mut |_| ())
}

/// Messages are in English, because some of them are parsed.
pub(super) fn run(words: Vec<BString>, line: &mut dyn FnMut(&[u8])) -> Result<Output, PackageError> {
    let program = words.first().cloned().unwrap_or_default();
    let mut command = Command::new(Argv::Direct(words));
    command.env = UNATTENDED
        .iter()
        .filter(|(name, _)| std::env::var_os(name).is_none())
        .chain(&[("LC_ALL", "C.UTF-8"), ("LANGUAGE", "")])
        .map(|(name, value)| (name.into(), value.into()))
        .collect();

    let mut lines = Vec::new();
    let outcome = process::run(&command, &mut |text| {
        // apt runs dpkg on a terminal, where lines end in CR LF and a progress display overwrites itself.
        let text = text
            .rsplit(|byte| *byte == b'\r')
            .find(|part| !part.is_empty())
            .unwrap_or_default();
        line(text);
        if lines.len() < MAX_LINES {
            lines.push(text.into());
        }
    });

    match outcome {
        Ok(outcome) => Ok(Output {
            program,
            status: outcome.status,
            lines,
        }),
        Err(source) => Err(PackageError::Spawn { program, source }),
    }
}
