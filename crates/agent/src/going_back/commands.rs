//! A command that a changed file has triggered is undone by running it again with the restored file.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use crate::quiet_command::{self, Failed};
use crate::reporting::event::program_of;
use dsau_base::sys::process::Command;

/// A command that a revert may have to repeat.
#[derive(Clone)]
pub struct Repetition {
    pub line: BString,
    command: Command,
    /// The escaped classes that have triggered it; empty if they are not known.
    triggers: BTreeSet<String>,
    /// Its `unless=`.
    pub test: Option<Command>,
    /// The escaped classes that its success defines, which may trigger later commands.
    pub defines: BTreeSet<String>,
    /// Tells the caller which of its commands this is.
    pub number: usize,
}

/// The result of a [`Repetition`].
pub enum Repeated {
    Done,
    /// Its test has found nothing to do.
    Unneeded,
    Failed(Failed),
}

impl Repetition {
    pub fn new(line: BString, command: Command, triggers: BTreeSet<String>) -> Repetition {
        Repetition {
            line,
            command,
            triggers,
            test: None,
            defines: BTreeSet::new(),
            number: 0,
        }
    }

    pub fn program(&self) -> String {
        program_of(&self.line.to_str_lossy()).into()
    }

    /// Whether one of these classes triggers the command. If its triggers are not known, any change does.
    pub(super) fn is_triggered(&self, classes: &BTreeSet<String>) -> bool {
        self.triggers.is_empty() || !self.triggers.is_disjoint(classes)
    }

    /// The same line is another command in another directory, or for another user.
    pub(super) fn is_same(&self, other: &Repetition) -> bool {
        let place = |command: &Command| (command.chdir.clone(), command.chroot.clone(), command.uid);
        self.line == other.line && place(&self.command) == place(&other.command)
    }

    pub fn run(&self) -> Repeated {
        if self.test.as_ref().is_some_and(|test| quiet_command::run(test).is_ok()) {
            return Repeated::Unneeded;
        }
        quiet_command::run(&self.command).map_or_else(Repeated::Failed, |_| Repeated::Done)
    }
}
