//! `~/.ssh/authorized_keys`. The directory belongs to the user, so no link in it is followed.

use std::io::{self, Read};
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::database::Account;
use super::key::{Key, is_comment};
use super::{CHANGE, User, UserError};
use crate::{BytesPath, Job, Run, diff};
use dsau_base::sys::at;
use dsau_transfer::fsx::{self, Dir, Meta, Wanted};

const DIRECTORY: &str = ".ssh";
const FILE: &str = "authorized_keys";
const MAX_SIZE: u64 = 4 << 20;

/// The keys of a rule.
pub(super) struct Keys {
    keys: Vec<Key>,
    /// `purgekeys=`
    purge: bool,
}

/// The content that a file must have.
#[derive(Debug, Default, PartialEq, Eq)]
struct Merged {
    content: Vec<u8>,
    added: usize,
    removed: usize,
}

/// `None` if the rule says nothing about keys.
pub(super) fn wanted(run: &Run<'_>, job: &Job) -> Result<Option<Keys>, UserError> {
    let parse = |line: &[u8], place: String| Key::parse(line).map_err(|why| UserError::Key { place, why });
    let mut keys = Vec::new();
    for line in run.query.values(job, "sshkey") {
        keys.push(parse(&line, "sshkey".into())?);
    }
    let mut purge = run.query.flag(job, "purgekeys", false);
    for value in run.query.values(job, "sshkeyfile") {
        if !value.starts_with(b"/") {
            let attribute = "sshkeyfile";
            return Err(UserError::Attribute { attribute, value });
        }
        let name = BString::from(value.replace("%u", &job.object));
        let path = name.as_path();
        let content = match run.effects.planned_content(path) {
            Some(content) => content.to_vec(),
            // A dry run that does not know the keys does not know which others would go.
            None if run.effects.is_planned(path) && !path.exists() => {
                purge = false;
                continue;
            }
            None => at::open_plain(path).and_then(read).map_err(UserError::file(path))?,
        };
        let text = dsau_base::text::read(&content).map_err(|why| UserError::file(path)(io::Error::other(why)))?;
        for (index, line) in text.lines().enumerate().filter(|(_, line)| !is_comment(line)) {
            keys.push(parse(line, format!("{name}:{}", index + 1))?);
        }
    }
    Ok((purge || !keys.is_empty()).then_some(Keys { keys, purge }))
}

fn read(file: std::fs::File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if file.take(MAX_SIZE + 1).read_to_end(&mut content)? as u64 > MAX_SIZE {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(content)
}

impl Keys {
    /// How many keys a new file gets.
    pub fn count(&self) -> usize {
        self.merge(b"").added
    }

    /// A key of the rule replaces the same key with other options; comments and the order of the lines stay.
    fn merge(&self, old: &[u8]) -> Merged {
        let mut merged = Merged::default();
        let mut lines: Vec<&[u8]> = Vec::new();
        for line in old.lines() {
            let is_listed = self.keys.iter().any(|key| key.line == line.trim());
            let is_outdated = || Key::parse(line).is_ok_and(|old| self.keys.iter().any(|key| key.is_same(&old)));
            if is_comment(line) || is_listed || !(self.purge || is_outdated()) {
                lines.push(line);
            } else {
                merged.removed += 1;
            }
        }
        for key in &self.keys {
            if !lines.iter().any(|line| key.line == line.trim()) {
                lines.push(&key.line);
                merged.added += 1;
            }
        }
        merged.content = lines
            .iter()
            .flat_map(|line| [*line, b"\n"])
            .flatten()
            .copied()
            .collect();
        merged
    }
}

pub(super) fn converge(user: &mut User<'_, '_>, account: &Account, keys: &Keys) -> Result<(), UserError> {
    let home = account.home_below(user.run.query.paths);
    let path = home.join(DIRECTORY).join(FILE);
    let home = Dir::open(&home).map_err(UserError::file(&home))?;
    let old = existing(&home, account).map_err(UserError::file(&path))?;
    let content = old.as_ref().map_or(&[][..], |(_, content)| content);
    let merged = keys.merge(content);
    if merged.added + merged.removed == 0 {
        return Ok(());
    }
    if user.run.query.options.diff {
        let lines = diff::unified(&path, content, &merged.content);
        user.run.effects.report.diff(&lines);
    }
    if user.changes() {
        let meta = old.as_ref().map(|(meta, _)| meta);
        write(user.run, &home, &path, account, meta, &merged.content).map_err(UserError::file(&path))?;
    }
    report(user, merged.added, merged.removed);
    Ok(())
}

pub(super) fn report(user: &mut User<'_, '_>, added: usize, removed: usize) {
    user.report(CHANGE, &format!("authorized keys: {added} added, {removed} removed"));
}

/// The file with its content, if there is one.
fn existing(home: &Dir, account: &Account) -> io::Result<Option<(Meta, Vec<u8>)>> {
    let check = |meta: Meta, name: &str| {
        let why = if meta.is_link() {
            "is a symbolic link"
        } else if meta.uid() != account.uid && meta.uid() != 0 {
            "belongs to another user"
        } else {
            return Ok(meta);
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{name} {why}")))
    };
    let Some(meta) = home.look(DIRECTORY.into())? else {
        return Ok(None);
    };
    check(meta, DIRECTORY)?;
    let dir = home.dir(DIRECTORY.into())?;
    let Some(meta) = dir.look(FILE.into())? else {
        return Ok(None);
    };
    check(meta, FILE)?;
    let file = dir.read(FILE.into())?;
    let meta = check(at::file_meta(&file)?, FILE)?;
    if dir.may_be_planted(&meta)? {
        return Err(io::Error::other("the file has other hard links"));
    }
    Ok(Some((meta, read(file)?)))
}

/// An existing file keeps its owner, so that one that belongs to root stays out of the user's reach.
fn write(
    run: &mut Run<'_>,
    home: &Dir,
    path: &Path,
    account: &Account,
    old: Option<&Meta>,
    content: &[u8],
) -> io::Result<()> {
    let is_new = home.look(DIRECTORY.into())?.is_none();
    if is_new {
        home.mkdir(DIRECTORY.into(), 0o700)?;
    }
    let dir = home.dir(DIRECTORY.into())?;
    // The user could have put another directory in its place.
    if is_new && dir.names()?.is_empty() {
        dir.as_object()?.chown(Some(account.uid), Some(account.gid))?;
    }
    let wanted = Wanted {
        // sshd ignores a file that others can write.
        mode: old.map_or(0o600, |old| old.mode() & 0o644),
        uid: Some(old.map_or(account.uid, Meta::uid)),
        gid: Some(old.map_or(account.gid, Meta::gid)),
        ..Wanted::default()
    };
    run.effects.sweep(&dir);
    run.effects.with_undo((&dir, FILE.into(), path), || {
        fsx::write_whole(&dir, FILE.into(), content, &wanted, None).map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::super::key::tests::sample;
    use super::*;

    #[test]
    fn merging_converges_and_keeps_other_lines() {
        let (one, two, three) = (sample(1), sample(2), sample(3));
        let restricted = format!("from=\"192.0.2.1\" {one}");
        let old = format!("# mine\n{one} old\n{three}\nnot a key");
        for (purge, kept, removed) in [(false, format!("{three}\nnot a key\n"), 1), (true, String::new(), 3)] {
            let keys = [&restricted, &two, &two].map(|line| Key::parse(line.as_bytes()).unwrap());
            let keys = Keys {
                keys: keys.to_vec(),
                purge,
            };
            let merged = keys.merge(old.as_bytes());
            assert_eq!(merged.content.as_bstr(), format!("# mine\n{kept}{restricted}\n{two}\n"));
            assert_eq!((merged.added, merged.removed), (2, removed));
            let again = keys.merge(&merged.content);
            assert_eq!((again.added, again.removed), (0, 0));
        }
    }
}
