//! Adopted files: those that dsau removes when they no longer apply, whoever has made or changed them. Each content that dsau has not
//! delivered is first copied to the directory of originals, from which nothing is ever removed.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::geteuid;

use crate::records::ledger::Copied;
use crate::{BytesPath, Query, Run};
use dsau_policy::adoption::{ADOPT_PATHS, AdoptedPaths};
use dsau_transfer::fsx::{self, Backup, Dir, FileAttributes, Place, StagedFile, canonical, place_symlink};

/// What the site and the roles of this host adopt.
pub fn declared(query: &Query<'_>) -> AdoptedPaths {
    let descriptions = query.described_roles.descriptions.values();
    let of_roles = descriptions
        .flat_map(|role| &role.adopt)
        .map(|path| path.as_str().into());
    AdoptedPaths::of(query.list(ADOPT_PATHS).into_iter().chain(of_roles))
}

/// Keeps the original of a file that is being adopted. `entry` is what the ledger has for it so far.
pub fn begin(run: &Run<'_>, path: &Path, entry: &Copied) -> io::Result<()> {
    if entry.created {
        return Ok(());
    }

    // If a copy has replaced the file before its adoption, the original may still be among the backups.
    let mut versions = backups_of(&run.query, path);
    versions.push(path.into());
    for version in versions {
        match Place::of(&version) {
            Ok(place) => keep(run, &place.dir, place.name(), path)?,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The places at which a copy may have left a backup of a file.
pub fn backups_of(query: &Query<'_>, path: &Path) -> Vec<PathBuf> {
    let beside = Backup::beside(path).path_beside();
    let in_repository = match (query.repository(None), &beside) {
        (Some((dir, separator)), Some(beside)) => Some(dir.join(canonical(beside, separator).as_path())),
        _ => None,
    };
    let hidden = Backup::beside(path).hidden_path();
    beside.into_iter().chain(in_repository).chain([hidden]).collect()
}

/// Copies the file or link `name` to the originals of `path`, unless they have its content already.
pub fn keep(run: &Run<'_>, dir: &Dir, name: &BStr, path: &Path) -> io::Result<()> {
    if run.effects.dry {
        return Ok(());
    }

    let top = run.query.paths.adopted();
    let kept = store(dir, name, &top, path).map_err(|error| {
        let text = format!(
            "cannot keep the original of {} in {}: {error}",
            path.display(),
            top.display()
        );
        io::Error::new(error.kind(), text)
    })?;
    if let Some(kept) = kept {
        let text = format!("The original of {} is kept as {}", path.display(), kept.display());
        dsau_base::log::notice(c"cfagent", &text);
    }
    Ok(())
}

/// What tells two versions apart.
#[derive(PartialEq)]
enum Content {
    File([u8; 32]),
    Link(BString),
}

fn content_at(dir: &Dir, name: &BStr) -> io::Result<Option<Content>> {
    Ok(match dir.look(name)? {
        Some(meta) if meta.is_file() => Some(Content::File(fsx::digest_of(dir.read(name)?)?)),
        Some(meta) if meta.is_link() => Some(Content::Link(dir.read_link(name)?)),
        _ => None,
    })
}

/// Stores an object as `TOP/PATH.1`, or under the next free number. Returns that path if the version is new.
fn store(dir: &Dir, name: &BStr, top: &Path, path: &Path) -> io::Result<Option<PathBuf>> {
    let Some(content) = content_at(dir, name)? else {
        return Ok(None);
    };

    let first = top.join(path.trim_prefix("/"));
    let parent = first.parent().unwrap_or(top);
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let originals = Dir::open(parent)?;
    let base = first.file_name().unwrap_or_default().as_encoded_bytes();
    let mut number = 0;
    let free = loop {
        number += 1;
        let candidate = BString::from([base, format!(".{number}").as_bytes()].concat());
        if originals.look(candidate.as_bstr())?.is_none() {
            break candidate;
        }
        if content_at(&originals, candidate.as_bstr())?.as_ref() == Some(&content) {
            return Ok(None);
        }
    };

    let meta = dir.look(name)?.ok_or(io::ErrorKind::NotFound)?;
    match content {
        Content::Link(target) => place_symlink(&originals, free.as_bstr(), target.as_bstr()).map(drop)?,
        Content::File(digest) => {
            let attributes = FileAttributes {
                mode: meta.mode() & 0o777,
                uid: geteuid().is_root().then(|| meta.uid()),
                gid: geteuid().is_root().then(|| meta.gid()),
                digest: Some(digest),
                ..FileAttributes::default()
            };
            let mut staged = StagedFile::new(&originals)?;
            staged.fill(&mut dir.read(name)?)?;
            staged.install(free.as_bstr(), &attributes, fsx::Sync::Rename)?;
        }
    }

    // The directories above may be new too.
    for dir in parent
        .ancestors()
        .take_while(|dir| dir.starts_with(top) || Some(*dir) == top.parent())
    {
        File::open(dir)?.sync_all()?;
    }
    Ok(Some(parent.join(free.as_path())))
}
