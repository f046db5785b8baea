//! `checksum=`: reports files whose content changed, and new set-uid programs. Their digests are in the state directory.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, BString, ByteVec};

use crate::Run;
use crate::reporting::report::Level;
use crate::rules::promise::{BadAttr, BytesPath};
use dsau_transfer::fsx::{Dir, digest_of};
use dsau_transfer::state::files::SETUID;
use dsau_transfer::state::{Classes, Digests, key_of};

/// Minutes for which the class `checksum_alerts` holds after a change.
const ALERT_MINUTES: i64 = 60;

/// Parses `checksum=`. The names only separate the records and appear in messages; the digest is always blake3, because md5 and
/// sha1 can be forged.
pub fn algorithms(word: &BStr) -> Result<Vec<&'static str>, BadAttr> {
    Ok(match word.to_ascii_lowercase().as_slice() {
        b"" => Vec::new(),
        b"md5" => vec!["md5"],
        b"sha" | b"sha1" => vec!["sha"],
        b"sha224" => vec!["sha224"],
        b"sha256" => vec!["sha256"],
        b"sha384" => vec!["sha384"],
        b"sha512" => vec!["sha512"],
        b"best" => vec!["md5", "sha"],
        _ => return Err(BadAttr(format!("Unknown checksum type {word}"))),
    })
}

/// The recorded digests.
fn known<'a>(run: &'a mut Run<'_>) -> io::Result<&'a Digests> {
    if run.effects.state.watched.known.is_none()
        && let Some(store) = run.effects.state.store()
    {
        let (known, _) = store.read::<Digests>(Digests::FILE)?;
        run.effects.state.watched.known = Some(known);
    }
    Ok(run.effects.state.watched.known.get_or_insert_default())
}

/// Compares a file with its recorded digest.
pub fn check(run: &mut Run<'_>, dir: &Dir, name: &BStr, path: &Path, algorithms: &[&'static str]) -> io::Result<()> {
    let digest = blake3::Hash::from_bytes(digest_of(dir.read(name)?)?)
        .to_hex()
        .to_string();
    if run.effects.state.store().is_none() {
        return Ok(());
    }

    let key = key_of(path.as_os_str().as_bytes());
    // The digests of this file, by the name of their algorithm.
    let known = known(run)?.files.get(&key).cloned().unwrap_or_default();
    let accepts_changes = run.query.is_on("ChecksumUpdates");
    let shown = path.display();
    let mut updated = known.clone();
    for algorithm in algorithms {
        match known.get(*algorithm) {
            None => {
                run.effects.report.say(
                    Level::Silent,
                    format_args!("File {shown} was not in {algorithm} database - new file found"),
                );
                updated.insert((*algorithm).to_string(), digest.clone());
            }
            Some(old) if *old == digest => {}
            Some(_) => {
                // `Exclamation = ( off )`: the same message without emphasis.
                let loud = run.query.is_on_by_default("Exclamation");
                let (line, mark) = if loud {
                    ("!".repeat(46), "!")
                } else {
                    ("-".repeat(46), "")
                };
                run.effects.report.error(&line);
                run.effects.report.error(format_args!(
                    "SECURITY ALERT: Checksum ({algorithm}) for {shown} changed{mark}"
                ));
                run.effects.report.error(&line);
                alert(run)?;
                if accepts_changes {
                    updated.insert((*algorithm).to_string(), digest.clone());
                }
            }
        }
    }

    // Update both the cache of this run, and the list of digests that are still to be saved.
    if updated != known && !run.effects.dry {
        let watched = &mut run.effects.state.watched;
        if let Some(all_known) = &mut watched.known {
            all_known.files.insert(key.clone(), updated.clone());
        }
        watched.fresh.insert(key, updated);
    }
    Ok(())
}

/// `ChecksumPurge`: drops and reports the records of files that are gone.
pub fn purge(run: &mut Run<'_>) {
    if !run.query.is_on("ChecksumPurge") {
        return;
    }

    let Some(store) = run.effects.state.writable_store().cloned() else {
        return;
    };

    let path_of = |key: &str| BString::from(Vec::unescape_bytes(key));
    let is_gone = |key: &str| {
        let found = std::fs::symlink_metadata(path_of(key).as_path());
        found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    let has_stale_record = store
        .read::<Digests>(Digests::FILE)
        .is_ok_and(|(known, _)| known.files.keys().any(|key| is_gone(key)));
    if !has_stale_record {
        return;
    }

    let mut forgotten = Vec::new();
    let written = store.update(Digests::FILE, |known: &mut Digests| {
        forgotten.extend(known.files.keys().filter(|key| is_gone(key)).cloned());
        known.files.retain(|key, _| !forgotten.contains(key));
    });
    match written {
        Ok(()) => {
            for key in forgotten {
                let text = format!("File {} no longer exists; removing its checksum", path_of(&key));
                run.effects.report.say(Level::Silent, text);
            }
        }
        Err(error) => run
            .effects
            .report
            .error(format_args!("Cannot remove checksums: {error}")),
    }
}

/// Sets `checksum_alerts`.
fn alert(run: &mut Run<'_>) -> io::Result<()> {
    run.define("checksum_alerts".into());
    let now = run.query.now.timestamp().as_second();
    if let Some(store) = run.effects.state.writable_store() {
        store.update(Classes::FILE, |classes: &mut Classes| {
            classes.set("checksum_alerts", now, ALERT_MINUTES, false);
        })?;
    }
    Ok(())
}

/// Reports a set-uid program of root, unless an earlier run has recorded it.
pub fn note_setuid(run: &mut Run<'_>, path: &Path) {
    let Some(store) = run.effects.state.store().cloned() else {
        return;
    };

    let key = key_of(path.as_os_str().as_bytes());
    let seen = store
        .read::<Digests>("setuid")
        .is_ok_and(|(seen, _)| seen.files.contains_key(&key));
    if seen {
        return;
    }
    run.effects.report.say(
        Level::Silent,
        format_args!("NEW SETUID root PROGRAM {}", path.display()),
    );

    let Some(store) = run.effects.state.writable_store() else {
        return;
    };

    let written = store.update(SETUID, |seen: &mut Digests| {
        seen.files.entry(key).or_default();
    });
    if let Err(error) = written {
        run.effects
            .report
            .error(format_args!("Cannot record set-uid programs: {error}"));
    }
}
