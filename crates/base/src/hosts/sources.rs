//! Files, standard input and groups that a host list refers to.

use std::fmt;

use super::error::ListError;
use super::host::Host;

/// A reference to a group, `@source:name`.
#[derive(Clone, Copy, Debug)]
pub struct GroupName<'a> {
    pub source: Option<&'a str>,
    /// The source of the group that contains this reference; it is the default for names without a source.
    pub within: Option<&'a str>,
    pub name: &'a str,
}

/// The content of a group.
#[derive(Clone, Debug)]
pub struct GroupText {
    /// Lists, one on each line.
    pub text: Vec<u8>,
    /// The place for errors: `file:line`, or the source.
    pub place: String,
    /// The source of the group.
    pub source: String,
}

/// A remark on a word that removes hosts. The word includes its sign or option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListNote {
    RemovesNothing(String),
    /// The word removes these hosts, which the list has in another spelling.
    OtherSpelling(String, Vec<Host>),
}

impl fmt::Display for ListNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListNote::RemovesNothing(word) => write!(f, "{word}: no such host in the list"),
            ListNote::OtherSpelling(word, hosts) => write!(f, "{word} excludes {}", super::fold(hosts)),
        }
    }
}

/// Reads what a host list refers to.
pub trait ListSources {
    /// The content of `^file`.
    fn file(&mut self, name: &str) -> Result<Vec<u8>, ListError> {
        Err(ListError::new(format!("'^{name}': files are not supported here")))
    }
    /// Standard input, for `-`.
    fn stdin(&mut self) -> Result<Vec<u8>, ListError> {
        Err(ListError::new("'-': standard input is not supported here"))
    }
    /// The content of `@name`.
    fn group(&mut self, group: GroupName<'_>) -> Result<GroupText, ListError> {
        Err(ListError::new(format!(
            "'@{}': groups are not supported here",
            group.name
        )))
    }
    /// The group names of a source, by default of the default source.
    fn names(&mut self, _source: Option<&str>) -> Result<Vec<String>, ListError> {
        Err(ListError::new("groups are not supported here"))
    }
    /// Decides about an entry of a file or a group that cannot be used. With `Ok` the entry is skipped, and the others are used. By
    /// default the whole list fails.
    fn skip(&mut self, error: ListError) -> Result<(), ListError> {
        Err(error)
    }
    /// All hosts of a source; `None` if they are the union of its groups.
    fn all(&mut self, _source: Option<&str>) -> Result<Option<GroupText>, ListError> {
        Ok(None)
    }
    /// Hosts that one expansion may process. Groups, files and operators can repeat each other's work, so that a short list
    /// could run for hours.
    fn max_work(&self) -> u64 {
        50_000_000
    }
    /// Whether a file exists. It decides where a file name with blanks ends.
    fn is_file(&self, _name: &str) -> bool {
        false
    }
    /// Whether a short name and a full name are different hosts, as in pdsh and ClusterShell.
    fn names_as_written(&self) -> bool {
        false
    }
    /// Whether a short and a full name that are both in a list are one machine.
    fn same_machine(&mut self, _short: &str, _full: &str) -> bool {
        false
    }
    /// Receives a remark for the user. By default it is dropped.
    fn note(&mut self, _note: ListNote) {}
}

/// Refuses lists that refer to files, standard input or groups.
pub struct TextOnly;

impl ListSources for TextOnly {}
