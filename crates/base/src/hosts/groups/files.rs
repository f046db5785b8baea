//! `/etc/dsau/groups.d/*.groups`: one group per line, `name: hosts`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{RESERVED, check_name};
use crate::hosts::ListError;
use crate::text::{self, FileError, read_file};

/// The limit for the number of group files.
const MAX_FILES: usize = 1000;

/// A group as a file defines it.
pub(super) struct Group {
    /// The host list. Continuation lines stay separate lines, and comments between them become empty lines.
    text: String,
    file: PathBuf,
    /// The line of the name, counted from 1.
    line: usize,
    /// The error for a second definition. The group cannot be used then, as either may be meant.
    redefinition: Option<FileError>,
}

/// The groups in the files of a directory.
#[derive(Default)]
pub(super) struct GroupFiles {
    pub groups: BTreeMap<String, Group>,
    /// The files and lines that cannot be read. All others are still used.
    pub errors: Vec<FileError>,
}

impl Group {
    /// `file:line`.
    fn place(&self) -> String {
        format!("{}:{}", self.file.display(), self.line)
    }

    /// Fails for a group that is defined twice.
    pub fn check(&self) -> Result<(), ListError> {
        self.redefinition
            .clone()
            .map_or(Ok(()), |error| Err(ListError::new(error)))
    }

    /// The host list, and the place that errors in it should name.
    ///
    /// If the list has several lines and each can be read alone, they stay separate. Empty lines are put before them, so that line
    /// numbers in errors are those of the file. Otherwise all lines are joined, because an operator, a bracket or a regular
    /// expression may continue on the next line.
    pub fn list(&self) -> (Vec<u8>, String) {
        let has_balanced_brackets = |line: &str| line.matches('[').count() == line.matches(']').count();
        let lines_stand_alone =
            !self.text.contains(['!', '&', '^', '/']) && self.text.lines().all(has_balanced_brackets);
        if self.text.contains('\n') && lines_stand_alone {
            let above = "\n".repeat(self.line - 1);
            ((above + &self.text).into_bytes(), self.file.display().to_string())
        } else {
            (self.text.replace('\n', " ").into_bytes(), self.place())
        }
    }
}

/// Reads all files of a directory in the order of their names. A missing directory has no groups.
pub(super) fn read(dir: &Path) -> Result<GroupFiles, ListError> {
    let fail = |e: &std::io::Error| ListError::new(FileError::unreadable(dir, e));
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(GroupFiles::default()),
        Err(e) => return Err(fail(&e)),
    };
    let mut files: Vec<PathBuf> = Vec::new();
    for entry in entries.take(MAX_FILES * 2) {
        let path = entry.map_err(|e| fail(&e))?.path();
        let hidden = path
            .file_name()
            .is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
        if !hidden && path.extension().is_some_and(|end| end == "groups") {
            files.push(path);
        }
    }

    if files.len() > MAX_FILES {
        return Err(ListError::new(format!(
            "{}: more than {MAX_FILES} files",
            dir.display()
        )));
    }
    files.sort();

    let mut found = GroupFiles::default();
    for file in &files {
        let bytes = read_file(file).and_then(|bytes| match text::read_lines(&bytes) {
            Ok(text) => Ok(text.into_owned()),
            Err(e) => Err(FileError::new(file, e.line(), &e)),
        });
        match bytes {
            Ok(bytes) => found.parse(file, &bytes),
            Err(error) => found.errors.push(error),
        }
    }
    Ok(found)
}

impl GroupFiles {
    /// Parses one file. A line that begins with a blank continues the one above.
    fn parse(&mut self, file: &Path, bytes: &[u8]) {
        let mut last = LastLine::None;
        // Comments and empty lines since the last line of a group.
        let mut skipped = 0;
        for (number, line) in (1..).zip(bytes.split(|&b| b == b'\n')) {
            let invalid = |why: String| FileError::new(file, number, why);
            let line = line.split(|&b| b == b'#').next().unwrap_or_default();
            let line = text::blanks(line);
            if line.trim_ascii().is_empty() {
                skipped += 1;
                continue;
            }

            let skipped_above = std::mem::take(&mut skipped);
            let begins_group = !line.starts_with(b" ") && !line.starts_with(b"\t");
            let decoded = std::str::from_utf8(&line).map_err(|_| {
                let hint = text::hint(&line).map_or_default(|hint| format!(": {hint}"));
                invalid(format!("a group is not UTF-8 text{hint}"))
            });
            // The result is the name of the group that this line begins, or `None` if the line continues a group.
            let new_group = decoded.and_then(|line| match (&last, begins_group) {
                (_, true) => self.begin(file, number, line).map(Some),
                (LastLine::Group(name), false) => {
                    if let Some(group) = self.groups.get_mut(name) {
                        group.text.push_str(&"\n".repeat(skipped_above + 1));
                        group.text.push_str(line.trim());
                    }
                    Ok(None)
                }
                // This line continues one whose error has been reported.
                (LastLine::Bad, false) => Ok(None),
                (LastLine::None, false) => Err(invalid("a group must begin with its name, not with whitespace".into())),
            });

            match new_group {
                Ok(Some(name)) => last = LastLine::Group(name),
                Ok(None) => {}
                Err(error) => {
                    self.errors.push(error);
                    last = LastLine::Bad;
                }
            }
        }
    }

    /// Reads the first line of a group and gives its name.
    fn begin(&mut self, file: &Path, number: usize, line: &str) -> Result<String, FileError> {
        let invalid = |why: String| FileError::new(file, number, why);
        let Some((name, text)) = line.split_once(':') else {
            let shown = text::visible(line.trim().as_bytes());
            return Err(invalid(format!("'{shown}' is not of the form 'name: hosts'")));
        };

        let name = name.trim();
        check_name(name).map_err(invalid)?;
        if RESERVED.contains(&name) {
            return Err(invalid(format!("'{name}' is a reserved name; choose another one")));
        }
        match self.groups.entry(name.to_string()) {
            Entry::Occupied(mut existing) => {
                let why = format!("the group '{name}' is already defined at {}", existing.get().place());
                existing.get_mut().redefinition.get_or_insert(invalid(why));
            }
            Entry::Vacant(place) => {
                place.insert(Group {
                    text: text.trim().to_string(),
                    file: file.to_path_buf(),
                    line: number,
                    redefinition: None,
                });
            }
        }
        Ok(name.to_string())
    }
}

/// The kind of the last line that was neither empty nor a comment. It decides what a line that begins with a blank continues.
enum LastLine {
    None,
    Group(String),
    /// A line with an error.
    Bad,
}
