//! What `sshd -T` does not show of sshd_config(5): which `Match` blocks exist, and what they set.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use jiff::Timestamp;

use super::database::{Identity, below};
use dsau_base::sys::Paths;
use dsau_base::text::wildcard;

/// The limit of sshd for nested `Include` lines.
const MAX_DEPTH: usize = 16;

/// The criteria of a `Match` line.
#[derive(Clone, Debug, Default)]
pub struct Criteria {
    users: Vec<BString>,
    groups: Vec<BString>,
    /// The block also depends on an address, a port or a host name.
    pub by_connection: bool,
}

impl Criteria {
    fn parse(words: &[BString]) -> Criteria {
        let mut criteria = Criteria::default();
        let mut words = words.iter().flat_map(|word| word.splitn_str(2, "=")).map(BString::from);
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"all" => {}
                b"user" => criteria.users.extend(words.next()),
                b"group" => criteria.groups.extend(words.next()),
                _ => criteria.by_connection = true,
            }
        }
        criteria
    }

    /// Whether the block applies to some connection of this account.
    pub fn admits(&self, identity: &Identity) -> bool {
        let user = std::slice::from_ref(&identity.user);
        self.users.iter().all(|list| list_matches(list, user))
            && self.groups.iter().all(|list| list_matches(list, &identity.groups))
    }
}

/// A pattern list, see PATTERNS in ssh_config(5).
fn list_matches(list: &[u8], names: &[BString]) -> bool {
    let matches = |pattern: &[u8]| names.iter().any(|name| wildcard::matches(pattern, name));
    let mut negated = list.split_str(",").filter_map(|pattern| pattern.strip_prefix(b"!"));
    !negated.any(matches) && list.split_str(",").any(matches)
}

pub struct Line {
    /// The keyword in lower case.
    pub keyword: BString,
    pub words: Vec<BString>,
    pub block: Criteria,
}

#[derive(Default)]
pub struct Config {
    pub lines: Vec<Line>,
    /// A part was not read, so there may be further blocks.
    pub is_partial: bool,
    /// The last change of a file, of a link to one, or of a directory from which files are included.
    pub changed: Timestamp,
}

impl Config {
    pub fn read(paths: &Paths, file: &BString) -> Config {
        let mut config = Config::default();
        config.add(paths, &below(paths, file), Criteria::default(), 0);
        config
    }

    fn add(&mut self, paths: &Paths, file: &Path, mut block: Criteria, depth: usize) {
        let text = match fs::read(file) {
            Ok(text) if depth <= MAX_DEPTH => text,
            _ => {
                self.is_partial = true;
                return;
            }
        };

        self.note_change(file, 0);
        for (keyword, words) in text.lines().filter_map(split) {
            if keyword == "match" {
                block = Criteria::parse(&words);
            } else if keyword == "include" {
                for pattern in &words {
                    self.include(paths, pattern, &block, depth);
                }
            } else {
                let block = block.clone();
                self.lines.push(Line { keyword, words, block });
            }
        }
    }

    /// Advances `changed` to the change time of a file and of each link on the way to it: a link may have been pointed at it later.
    fn note_change(&mut self, path: &Path, depth: usize) {
        self.changed = self.changed.max(change_time(path).unwrap_or_default());
        if depth > MAX_DEPTH {
            return;
        }

        for link in path.ancestors() {
            // If this ancestor is a link, continue with the path in which its target takes its place.
            if let (Ok(target), Some(dir), Ok(rest)) = (link.read_link(), link.parent(), path.strip_prefix(link)) {
                self.changed = self.changed.max(change_time(link).unwrap_or_default());
                self.note_change(&dir.join(target).iter().chain(rest).collect::<PathBuf>(), depth + 1);
            }
        }
    }

    fn include(&mut self, paths: &Paths, pattern: &BString, block: &Criteria, depth: usize) {
        let base = if pattern.starts_with(b"/") { "" } else { "/etc/ssh/" };
        let pattern = below(paths, &bstr::concat([base.as_bytes(), pattern]).into());
        let (Some(dir), Some(name)) = (pattern.parent(), pattern.file_name()) else {
            return;
        };

        self.is_partial |= dir.as_os_str().as_encoded_bytes().find_byteset("*?[").is_some();
        // A file that matched may have been removed. Only the change time of its directory shows that, so with a wildcard or a missing
        // file the nearest existing directory counts too.
        if name.as_encoded_bytes().find_byteset("*?[").is_some() || !pattern.exists() {
            self.note_change(dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir), 0);
        }

        let mut files: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().collect();
        files.retain(|file| wildcard::matches(name.as_encoded_bytes(), file.file_name().as_encoded_bytes()));
        files.sort_by_key(fs::DirEntry::file_name);
        for file in files {
            self.add(paths, &file.path(), block.clone(), depth + 1);
        }
    }
}

/// Unlike the modification time, this also moves when an older file is put in place. Links are not followed.
pub fn change_time(file: &Path) -> Option<Timestamp> {
    let meta = fs::symlink_metadata(file).ok()?;
    Timestamp::new(meta.ctime(), meta.ctime_nsec().try_into().ok()?).ok()
}

/// The keyword of a line and its arguments.
pub fn split(line: &[u8]) -> Option<(BString, Vec<BString>)> {
    let line = line.trim();
    let (keyword, rest) = line.split_at(line.find_byteset(" \t=")?);
    let mut words = dsau_base::sys::process::split(rest.trim_start_with(|c| c == '=' || c.is_whitespace()));
    words.truncate(words.iter().take_while(|word| !word.starts_with(b"#")).count());
    (!keyword.starts_with(b"#")).then(|| (keyword.to_ascii_lowercase().into(), words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_apply_by_user_and_group() {
        let identity = Identity {
            user: "anna".into(),
            groups: vec!["staff".into(), "adm".into()],
        };
        for (line, admits, by_connection) in [
            ("Match all", true, false),
            ("match User bert,a*", true, false),
            ("Match User *,!anna", false, false),
            ("Match Group *,!adm", false, false),
            ("Match User=anna Group \"staff\" # text", true, false),
            ("Match Address 192.0.2.0/24 User anna", true, true),
        ] {
            let block = Criteria::parse(&split(line.as_bytes()).unwrap().1);
            assert_eq!(
                (block.admits(&identity), block.by_connection),
                (admits, by_connection),
                "{line}"
            );
        }
    }
}
