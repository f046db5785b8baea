//! `editfiles`: edits text files. The commands are described in cfagent.conf(5).
//!
//! The engine turns content and commands into new content, and reaches the machine only through [`EditWorld`].
//!
//! | file | owns |
//! |---|---|
//! | `table` | the commands and their families |
//! | `flow` | control flow: classes, groups, loops, aborts, lists |
//! | `text` | the lines, the pointer, choosing and deleting lines |
//! | `file_text` | encoding and line ends of the file |
//! | `add`, `delete`, `comment`, `pointer`, `replace`, `whole` | the families of commands |
//! | `binary` | `EditMode "Binary"` |
//! | `convergence` | whether a second run of an edit changes nothing |
//! | `options` | options of the whole edit |
//! | `action` | which files are edited |
//! | `save` | the [`EditWorld`] of this machine; saving, backups, scripts |

mod action;
mod add;
mod binary;
mod comment;
mod convergence;
mod delete;
mod file_text;
mod flow;
mod held;
mod options;
mod pointer;
mod replace;
mod save;
mod table;
mod text;
mod whole;

#[cfg(test)]
mod convergence_tests;
#[cfg(test)]
mod observed;
#[cfg(test)]
mod tests;

use std::io;

use bstr::{BStr, BString};

pub use action::ACTION;
pub use convergence::converges;
pub use options::EditBackup;
pub use options::EditOptions;

use dsau_policy::{ClassExpr, EditCommand};

/// One `{ file … }` group of a policy.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// Its class.
    pub class: &'a ClassExpr,
    /// In text order.
    pub commands: &'a [EditCommand],
}

/// The level of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageLevel {
    /// A failure.
    Error,
    /// A line `Warning, file F …`: always printed, without a prefix.
    Warning,
    /// Printed with `-I`.
    Inform,
    /// Printed with `-v`.
    Verbose,
}

/// The machine as the engine sees it.
pub trait EditWorld {
    /// Expands variables; unknown ones stay as they are.
    fn expand(&self, text: &BStr) -> BString;

    /// Expands variables and lists. `separator` splits the values (`EditSplit`).
    fn iterate(&self, text: &BStr, separator: u8) -> Vec<BString>;

    /// Whether the class of a group holds.
    fn holds(&self, class: &ClassExpr) -> bool;

    /// As [`EditWorld::holds`], for the text of `BeginGroupIfDefined`.
    fn holds_text(&self, class: &BStr) -> bool;

    /// Defines classes, separated by `:`, `,` or `.`.
    fn define(&mut self, classes: &BStr);

    /// Whether a path exists.
    fn exists(&self, path: &BStr) -> bool;

    /// Whether a file changed later than the edited one. True if that is new.
    fn newer(&self, path: &BStr) -> bool;

    /// Reads another file.
    fn read(&self, path: &BStr) -> io::Result<Vec<u8>>;

    /// As [`EditWorld::read`], for a file whose lines go into the edited one.
    fn read_lines_from(&mut self, path: &BStr) -> io::Result<Vec<u8>> {
        self.read(path)
    }

    /// Saves the content if it differs, runs `command FILE HARDCLASS`, and reads the file again. `None`: a dry run did not
    /// run it.
    fn run_script(&mut self, command: &BStr, content: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// The `host:/path` of all `mountables:`, for `AutomountDirectResources`.
    fn mountables(&self) -> Vec<BString>;

    /// Reports a message.
    fn say(&mut self, level: MessageLevel, text: &BStr);
}

/// The result of an edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    /// The new content.
    pub content: Vec<u8>,
    /// The content differs from the file, so it must be saved.
    pub changed: bool,
    /// A script changed the file.
    pub by_script: bool,
    /// A command failed and was reported; the edits before it count.
    pub failed: bool,
}

/// Runs the groups in order on `content`. `file` is the name for messages.
pub fn edit(
    file: &BStr,
    content: &[u8],
    blocks: &[Block<'_>],
    options: &EditOptions,
    world: &mut dyn EditWorld,
) -> Edited {
    if options.binary {
        binary::edit(file, content, blocks, options.padding, world)
    } else {
        flow::edit(file, content, blocks, world)
    }
}

/// `WarnIfFileMissing`, the only command with an effect on a missing file.
pub fn warn_missing(file: &BStr, blocks: &[Block<'_>], world: &mut dyn EditWorld) {
    for block in blocks {
        let warns = block.commands.iter().any(|command| command.name == "WarnIfFileMissing");
        if warns && world.holds(block.class) {
            world.say(
                MessageLevel::Warning,
                BStr::new(&format!("Warning, file {file} does not exist")),
            );
            return;
        }
    }
}
