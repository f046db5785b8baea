//! Compares a file with the criteria of a filter.

use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::{Condition, Test};
use dsau_base::sys::process::{self, Argv, Command};
use dsau_transfer::fsx::Kind;

/// What is known of a file, on this or another machine.
pub struct Facts<'a> {
    pub kind: Kind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub size: u64,
    pub ctime: i128,
    pub mtime: i128,
    pub atime: Option<i128>,
    pub name: &'a BStr,
    /// None for a file of another machine.
    pub path: Option<&'a Path>,
    /// Reads the target of a symbolic link.
    pub target: &'a dyn Fn() -> Option<BString>,
}

/// The property of a file that a list of IDs, a range or a regular expression is compared with.
#[derive(Clone, Copy, Debug)]
pub enum Property {
    Owner,
    Group,
    Size,
    Ctime,
    Mtime,
    Atime,
    Name,
    LinkTarget,
}

impl Property {
    /// `None` for a criterion of processes, and for one whose test says what it looks at, such as `Mode`.
    pub fn of_criterion(name: &str) -> Option<Property> {
        Some(match name {
            "Owner" => Property::Owner,
            "Group" => Property::Group,
            "Size" => Property::Size,
            "Ctime" => Property::Ctime,
            "Mtime" => Property::Mtime,
            "Atime" => Property::Atime,
            "NameRegex" => Property::Name,
            "IsSymLinkTo" => Property::LinkTarget,
            _ => return None,
        })
    }
}

/// A word of the criterion `Type`.
#[derive(Clone, Copy, Debug)]
pub enum FileType {
    Regular,
    /// `file`: anything but a directory.
    NotDirectory,
    Link,
    Directory,
    Socket,
    Fifo,
    Char,
    Block,
}

impl FileType {
    /// `None` for an unknown word. That is no error; it matches no file.
    pub fn parse(word: &[u8]) -> Option<FileType> {
        Some(match word.trim().to_ascii_lowercase().as_slice() {
            b"reg" => FileType::Regular,
            b"file" => FileType::NotDirectory,
            b"link" => FileType::Link,
            b"dir" => FileType::Directory,
            b"socket" => FileType::Socket,
            b"fifo" => FileType::Fifo,
            b"char" => FileType::Char,
            b"block" => FileType::Block,
            _ => return None,
        })
    }

    fn includes(self, kind: Kind) -> bool {
        match self {
            FileType::Regular => kind == Kind::File,
            FileType::NotDirectory => kind != Kind::Dir,
            FileType::Link => kind == Kind::Link,
            FileType::Directory => kind == Kind::Dir,
            FileType::Socket => kind == Kind::Socket,
            FileType::Fifo => kind == Kind::Fifo,
            FileType::Char => matches!(kind, Kind::Char(_)),
            FileType::Block => matches!(kind, Kind::Block(_)),
        }
    }
}

/// Whether a file meets a condition. No file meets a condition on processes.
pub fn file_fits(condition: &Condition, facts: &Facts<'_>) -> bool {
    match (&condition.test, condition.property) {
        // `None` in the list stands for any ID that has no name.
        (Test::Ids(ids), Some(Property::Owner)) => {
            let user = nix::unistd::User::from_uid(facts.uid.into());
            ids.contains(&Some(facts.uid)) || (ids.contains(&None) && matches!(user, Ok(None)))
        }
        (Test::Ids(ids), Some(Property::Group)) => {
            let group = nix::unistd::Group::from_gid(facts.gid.into());
            ids.contains(&Some(facts.gid)) || (ids.contains(&None) && matches!(group, Ok(None)))
        }
        (Test::Mode(change), _) => facts.mode & change.set == change.set && facts.mode & change.clear == 0,
        (Test::Types(types), _) => types.iter().any(|file_type| file_type.includes(facts.kind)),
        (Test::Range(low, high), Some(property)) => {
            let value = match property {
                Property::Size => Some(i128::from(facts.size)),
                Property::Ctime => Some(facts.ctime),
                Property::Mtime => Some(facts.mtime),
                Property::Atime => facts.atime,
                _ => None,
            };
            value.is_some_and(|value| (*low..=*high).contains(&value))
        }
        (Test::Regex(ere), Some(Property::Name)) => ere.matches(facts.name),
        (Test::Regex(ere), Some(Property::LinkTarget)) => {
            facts.kind == Kind::Link && (facts.target)().is_some_and(|target| ere.matches(&target))
        }
        (Test::Program(command), _) => facts.path.is_some_and(|path| {
            process::run(&command_for(command.as_bstr(), path), &mut |_| ()).is_ok_and(|outcome| outcome.success())
        }),
        (Test::Output(command, ere), _) => facts.path.is_some_and(|path| {
            let command = command_for(command.as_bstr(), path);
            let mut found = false;
            let result = process::run(&command, &mut |line| found |= ere.matches(line));
            result.is_ok() && found
        }),
        _ => false,
    }
}

/// `$(this)` is replaced after the command was split into words, so a name with blanks stays one word.
fn command_for(command: &BStr, path: &Path) -> Command {
    let name = path.as_os_str().as_encoded_bytes();
    let words = process::split(command);
    Command::new(Argv::Direct(
        words
            .iter()
            .map(|word| BString::from(word.replace("$(this)", name).replace("${this}", name)))
            .collect(),
    ))
}
