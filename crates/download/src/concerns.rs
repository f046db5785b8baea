//! Finds the members of a download that cannot work on a host, or that become readable there. The check of a site does the same for golden
//! files, but never sees a member.

use std::collections::BTreeMap;

use bstr::{BStr, BString, ByteSlice};

use crate::entry::{Header, Member};
use crate::error::listed;
use dsau_policy::{Flaw, has_private_key};

/// Why a member deserves a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    PrivateKey,
    PrivateMode,
    Ciphertext,
    LfsPointer,
    InterpreterLine,
    DeadLink,
}

impl Concern {
    /// `start` is the beginning of the content of a file.
    pub fn of_file(header: &Header, start: &[u8]) -> Option<Concern> {
        let name = header.path.rsplit_str("/").next().unwrap_or_default();
        let is_executable = header.mode & 0o111 != 0;
        match Flaw::of(name, start) {
            Some(Flaw::LfsPointer) => Some(Concern::LfsPointer),
            Some(Flaw::Ciphertext(_)) => Some(Concern::Ciphertext),
            Some(Flaw::CarriageReturn | Flaw::ByteOrderMark) if is_executable => Some(Concern::InterpreterLine),
            _ if has_private_key(start) => Some(Concern::PrivateKey),
            _ => Concern::of_mode(header),
        }
    }

    /// An archive from Windows may have no permissions at all.
    pub fn of_mode(header: &Header) -> Option<Concern> {
        (header.mode & 0o404 == 0o400).then_some(Concern::PrivateMode)
    }

    fn text(self) -> &'static str {
        match self {
            Concern::PrivateKey => "has a private key that every user of a host can read",
            Concern::PrivateMode => "has private files that every user of a host can read",
            Concern::Ciphertext => "has encrypted files, which are installed like that",
            Concern::LfsPointer => "has pointers of Git LFS in the place of files",
            Concern::InterpreterLine => "has scripts that were saved as on Windows, and cannot run",
            Concern::DeadLink => "has links to files that it lacks",
        }
    }
}

/// `start` is the beginning of a file.
pub(crate) fn is_web_page(start: &[u8]) -> bool {
    let text = start
        .trim_prefix(b"\xef\xbb\xbf")
        .trim_ascii_start()
        .to_ascii_lowercase();
    text.starts_with(b"<!doctype html") || text.starts_with(b"<html")
}

/// Whether a link leads to a path within the download that has no member. A path through another link is not judged.
fn is_dead(members: &BTreeMap<BString, Member>, link: &BStr, target: &BStr) -> bool {
    if target.starts_with(b"/") {
        return false;
    }

    let mut here: Vec<_> = link.split_str("/").collect();
    here.pop();
    for name in target.split_str("/").filter(|name| !matches!(*name, b"" | b".")) {
        if name == b".." {
            if here.pop().is_none() {
                return false;
            }
            continue;
        }
        here.push(name);
        match members.get(bstr::join("/", &here).as_bstr()) {
            None => return true,
            Some(Member::Link(_)) => return false,
            Some(_) => {}
        }
    }
    false
}

/// A sentence for each kind of concern, with the first of its members.
pub(crate) fn warnings(members: &BTreeMap<BString, Member>, concerns: &BTreeMap<BString, Concern>) -> Vec<String> {
    let mut paths = BTreeMap::<Concern, Vec<&BString>>::new();
    for (path, concern) in concerns {
        paths.entry(*concern).or_default().push(path);
    }
    for (path, member) in members {
        if matches!(member, Member::Link(target) if is_dead(members, path.as_bstr(), target.as_bstr())) {
            paths.entry(Concern::DeadLink).or_default().push(path);
        }
    }

    let sentence = |(concern, paths): (Concern, Vec<&BString>)| match paths[..] {
        [only] if only.is_empty() => format!("the download {}", concern.text()),
        _ => format!("the download {}: {}", concern.text(), listed(paths)),
    };
    paths.into_iter().map(sentence).collect()
}
