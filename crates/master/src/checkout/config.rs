//! The settings of git.

use std::collections::HashMap;

use bstr::{BString, ByteSlice};

use super::git::{GitError, Repository, records};

/// The configuration of a repository. Sections and names are in lower case.
pub(super) struct Config(HashMap<BString, BString>);

impl Config {
    pub fn read(repository: &Repository) -> Result<Config, GitError> {
        let list = repository.ask(&["config", "-z", "--list"], b"")?;
        let pairs = records(&list).map(|record| record.split_once_str("\n").unwrap_or((record, b"true")));
        Ok(Config(pairs.map(|(name, value)| (name.into(), value.into())).collect()))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name.as_bytes().as_bstr())
    }

    pub fn is_false(&self, name: &str) -> bool {
        let value = self.0.get(name.to_ascii_lowercase().as_bytes().as_bstr());
        value.is_some_and(|value| matches!(&value.to_ascii_lowercase()[..], b"false" | b"no" | b"off" | b"0" | b""))
    }
}
