//! What is printed about a change. A real run and a dry run word it differently, and scripts depend on both.

use bstr::BString;

use super::level::Level;

pub enum Notice {
    /// For a real run, at the inform level.
    Done(String),
    DoneAt(Level, String),
    /// For a dry run, which always prints it.
    Needed(String),
    /// As `Needed`, without the prefix of messages.
    NeededBare(String),
    /// Both `Done` and `Needed`.
    Either(String),
    /// For `--diff`.
    Diff(Vec<BString>),
}
