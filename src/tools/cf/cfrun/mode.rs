//! What a call does, and how. Both are decided here from the options.
//!
//! With *staging*, a master freezes its site as a revision before a push. A *rerun* starts the agents without pushing anything new.

use bstr::{BString, ByteSlice};

use super::Options;
use dsau_base::diag::Fail;
use dsau_master::push::{Kind, Pace};
use dsau_master::{Master, staging};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Only runs the agents: this machine is not a master, or cannot write its records.
    Call,
    /// The hosts read the working tree, and the history records it.
    Live { is_rerun: bool },
    /// The hosts get a revision. In a rerun they keep the one that they have.
    Staged { is_rerun: bool },
    /// Withdraws the last push, or all after the push `to`.
    Rollback { to: Option<u64>, is_staged: bool },
}

impl Action {
    /// `master` is this machine if it is a master and holds the push lock. The lock is needed because without it somebody could switch
    /// staging on or off after this decision.
    pub fn of(kind: Kind, master: Option<&Master>) -> Action {
        let is_staged = master.is_some_and(staging::is_enabled);
        let is_rerun = kind == Kind::Rerun;
        match kind {
            Kind::Rollback(to) => Action::Rollback { to, is_staged },
            _ if is_staged => Action::Staged { is_rerun },
            _ if master.is_some() => Action::Live { is_rerun },
            _ => Action::Call,
        }
    }

    pub fn kind(self) -> Kind {
        match self {
            Action::Rollback { to, .. } => Kind::Rollback(to),
            Action::Live { is_rerun: false } | Action::Staged { is_rerun: false } => Kind::Push,
            Action::Live { .. } | Action::Staged { .. } | Action::Call => Kind::Rerun,
        }
    }

    pub fn is_staged(self) -> bool {
        matches!(self, Action::Staged { .. } | Action::Rollback { is_staged: true, .. })
    }
}

/// The batches of `--rebuild`, unless it is given others.
const REBUILD_BATCHES: &str = "1,25%";

/// A preview has no batches, but it can show the order of `--in-order`.
pub fn check_batches(options: &Options) -> Result<(), Fail> {
    match (options.batch.is_some(), options.in_order, options.preview) {
        (false, true, false) => Err(Fail::usage("--in-order needs --batch or --preview")),
        (true, false, true) => Err(Fail::usage(
            "--batch cannot be used with --preview, except with --in-order",
        )),
        _ => Ok(()),
    }
}

/// Sets the options that others stand for.
pub fn add_implied(options: &mut Options, agent_options: &mut Vec<BString>) {
    options.exit_status |= options.fail_paused;
    if options.preview {
        options.batch = None;
    }
    if options.rebuild.is_some() && pace(options, agent_options) == Pace::AtOnce {
        options.batch = REBUILD_BATCHES.parse().ok();
    }
    if let Some(link) = &options.migrate {
        agent_options.push(format!("--migrate={link}").into());
        options.no_freeze = true;
        options.parallel = Some(1);
    }
}

/// What the options ask for, on any machine.
pub fn kind(options: &Options) -> Kind {
    match options.pushes.rollback {
        Some(to) => Kind::Rollback(to),
        None if options.no_freeze || options.retry => Kind::Rerun,
        None => Kind::Push,
    }
}

pub fn pace(options: &Options, agent_options: &[BString]) -> Pace {
    if options.preview || agent_options.iter().any(is_dry_run) {
        Pace::Preview
    } else if options.batch.is_some() {
        Pace::Batches
    } else {
        Pace::AtOnce
    }
}

/// The classes that the options of the agents define, with `-D` or `--define`.
pub fn defines(agent_options: &[BString]) -> Vec<String> {
    let mut classes = Vec::new();
    let mut words = agent_options
        .iter()
        .map(|word| dsau_base::log::clean(&word.to_string()));
    while let Some(word) = words.next() {
        match word.as_str() {
            "-D" | "--define" => classes.extend(words.next()),
            _ => classes.extend(
                word.strip_prefix("-D")
                    .or(word.strip_prefix("--define="))
                    .map(String::from),
            ),
        }
    }
    classes
}

/// Whether an option of the agent makes a dry run: a long option, or `-n`, also in a group of letters such as `-vn`.
fn is_dry_run(option: &BString) -> bool {
    if matches!(option.as_slice(), b"--dry-run" | b"--recon" | b"--just-print") {
        return true;
    }
    match option.strip_prefix(b"-") {
        Some(letters) if !letters.starts_with(b"-") => {
            // -D, -j and the others in this set take a value, so the letters after them are not options: `-Dnis` has no `-n`.
            let end = letters.find_byteset("DjNoQZf").unwrap_or(letters.len());
            letters[..end].contains(&b'n')
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dry_runs_are_recognized() {
        for (option, dry) in [
            ("-n", true),
            ("-vn", true),
            ("--dry-run", true),
            ("-Dnis", false),
            ("--inform", false),
            ("x", false),
        ] {
            assert_eq!(is_dry_run(&option.into()), dry, "{option}");
        }
    }
}
