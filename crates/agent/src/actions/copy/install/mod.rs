//! Fetches the files that `compare` has chosen. Each is staged: written under a temporary name, with its final owner and mode. An
//! [`InstallBatch`] then syncs many staged files together and renames them into place.

mod overlay;
mod validate;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bstr::ByteSlice;

use super::compare::files::{Fetch, report_needed};
use super::context::{CopyContext, creation};
use super::held;
use super::host_edits;
use super::options::{Compare, is_in_future};
use super::preview::{diff_with_old, old_digest, preview};
use super::source::items::{Item, Items};
use super::type_change;
use crate::changes::undo::ExpectedFile;
use crate::changes::{At, Operation};
use crate::objects::perms::acl;
use crate::reporting::diff;
use crate::reporting::event::Digest;
use crate::reporting::notice::Notice;
use crate::run::{InstallBatch, InstallReport};
use crate::{Level, Outcome, Run};
use dsau_transfer::fsx::{
    self, ContentReader, FileAttributes, FileList, LARGE, Meta, Place, RefetchWhole, Source, SourceError, StagedFile,
};
use dsau_transfer::sync::is_disconnect;

/// Files up to this many bytes are written by another thread while the next ones arrive.
const BACKGROUND_LIMIT: u64 = 64 * 1024;

/// Fetches the files in one stream for each root, and installs them. Hard links are made last.
pub(super) fn install(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    source: &mut dyn Source,
    items: &Items,
    all: &[Fetch],
) -> Result<(), SourceError> {
    let mut batch = InstallBatch::for_copy(run, &copy.target_path("".into()));
    let item_of = |fetch: &Fetch| items.at(fetch.item as usize);
    for (root, path) in copy.roots.iter().enumerate() {
        let fetches: Vec<&Fetch> = all
            .iter()
            .filter(|fetch| fetch.link_to.is_none() && item_of(fetch).root == root)
            .collect();
        if fetches.is_empty() {
            continue;
        }

        let entry = |number: usize| item_of(fetches[number]).entry;
        let entries = FileList::new(fetches.len(), &entry);
        let mut next = 0;
        let mut basis = |number: usize| match fetches.get(number) {
            Some(fetch) => basis_files(copy, &item_of(fetch), fetch.is_update),
            None => Vec::new(),
        };
        let fetched = source.fetch_over(path, entries, &mut basis, &mut |_, content| {
            // Files come in the order they were asked for.
            let Some(fetch) = fetches.get(next) else {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "received more files than were requested",
                ));
            };
            let is_done = receive(run, copy, &item_of(fetch), fetch.is_update, content, &mut batch);
            if is_done {
                next += 1;
            }

            if batch.is_full() {
                batch.commit(run, copy.job)
            } else {
                Ok(())
            }
        });
        if let Err(error) = fetched {
            // Files that were complete when the connection broke are installed, but never a part of a policy.
            if !batch.is_policy() {
                batch.commit(run, copy.job)?;
            }
            return Err(error);
        }
    }

    batch.commit(run, copy.job)?;
    for fetch in all {
        if let Some(first) = fetch.link_to
            && let Err(error) = hard_link(run, copy, &item_of(fetch), &items.at(first as usize))
        {
            let shown = copy.target_path(item_of(fetch).rel);
            run.effects
                .report
                .error(format_args!("Cannot link {}: {error}", shown.display()));
            run.copy_failed(copy.job);
        }
    }
    Ok(())
}

/// Files of this machine that may have much of the new content: the old file, and parts that an interrupted run left.
fn basis_files(copy: &CopyContext<'_>, item: &Item<'_>, is_update: bool) -> Vec<File> {
    let Ok(Some((dir, name))) = copy.parent_of(item.rel) else {
        return Vec::new();
    };
    let old = if is_update { dir.read(name).ok() } else { None };
    old.into_iter().chain(fsx::parts(&dir, name)).collect()
}

/// Receives the content of one file. An error is reported, and the stream continues. Returns false if the source will send
/// the same file again, as a whole.
fn receive(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    is_update: bool,
    content: Result<&mut dyn ContentReader, SourceError>,
    batch: &mut InstallBatch,
) -> bool {
    let source = copy.source_path(item);
    let result = match content {
        Ok(reader) => stage(run, copy, item, is_update, reader, batch),
        Err(SourceError::Missing) => {
            run.effects
                .report
                .verbose(format_args!("{} disappeared during the copy", source.display()));
            run.record(copy.job, Outcome::Failed);
            return true;
        }
        Err(error) => Err(io::Error::other(error.to_string())),
    };

    match result {
        Ok(()) => {}
        Err(error) if RefetchWhole::is(&error) => return false,
        // The connection is lost. That is reported once for all files, or the copy is tried again.
        Err(error) if is_disconnect(&error) && !run.query.options.copies_locally(copy.host.as_str().into()) => {}
        Err(error) => {
            let source = source.display();
            let to = copy.target_path(item.rel);
            let host = &copy.host;
            run.effects.report.error(format_args!(
                "Cannot copy {host}:{source} to {}: {error}; the old file is unchanged",
                to.display()
            ));
            run.copy_failed(copy.job);
        }
    }
    true
}

/// Content that was received.
enum Received<'a> {
    /// Written to a temporary file.
    Written(Box<StagedFile<'a>>),
    /// In memory, for the thread that writes small files.
    InMemory(Vec<u8>),
}

/// Writes one file under a temporary name, and adds it to the batch.
fn stage(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    is_update: bool,
    reader: &mut dyn ContentReader,
    batch: &mut InstallBatch,
) -> io::Result<()> {
    let place = copy.place_of(item.rel)?;
    let shown = copy.target_path(item.rel);
    if copy.validates_preview(run) {
        let Some(mut content) = validate::preview(run, copy, &shown, reader)? else {
            return Ok(());
        };
        report_needed(run, copy, item, is_update);
        return preview(run, copy, item, place.as_ref(), &shown, &mut content);
    }

    if copy.dry {
        return preview(run, copy, item, place.as_ref(), &shown, reader);
    }

    let Some(place) = place else { return Ok(()) };
    let dir = &place.dir;
    let name = place.name();
    if copy.last_swept.insert(dir) {
        run.effects.remove_stale_temporaries(dir);
    }

    // A name that was free when the copy was planned is not looked up again. A file that has it by now is backed up when
    // the batch is installed.
    let old = if is_update { dir.look(name)? } else { None };
    let attributes = new_attributes(run, copy, item, is_update, &place, old)?;
    let mode = attributes.mode;

    // Receive the content. It is "vouched" if no digest has to be computed here: the source verifies the digest, and no event needs it.
    // A small vouched file is written by another thread, unless more than writing is to be done: replacing an object of another type,
    // setting an ACL, validating the file, looking at its lines or installing a policy.
    let is_vouched = copy.is_verified && item.entry.digest.is_some() && !copy.reports_digests(run, item);
    let in_background = is_vouched
        && old.is_none_or(|old| old.is_file())
        && attributes.attribute.is_none()
        && item.entry.size <= BACKGROUND_LIMIT
        && copy.options.validate.is_none()
        && !copy.shows_diff(run, item)
        && !host_edits::applies(copy, item)
        && !batch.is_policy();
    let received = if in_background {
        let mut content = Vec::with_capacity(item.entry.size as usize + 1);
        reader.read_to_end(&mut content)?;
        Received::InMemory(content)
    } else {
        Received::Written(Box::new(write_temporary(run, copy, item, &place, reader, is_vouched)?))
    };
    let digest = match &received {
        Received::Written(staged) => staged.digest(),
        Received::InMemory(_) => None,
    };

    if copy.is_secret(item) {
        run.effects.state.trial.note_secret(&place.path);
    }

    // Describe the change for events and for `--diff`.
    let digests = match digest {
        Some(digest) if copy.reports_digests(run, item) => Some((old_digest(Some(&place)), Digest(digest))),
        _ => None,
    };
    match old.filter(Meta::is_file) {
        Some(old) => run.effects.show(&shown, diff::mode(old.mode(), mode)),
        None => run.effects.show(&shown, [format!("new file mode {mode:o}")]),
    }

    // Give the file its temporary name and its attributes, validate it, and clear the way.
    let is_dir = old.is_some_and(|old| old.is_dir());
    let temp = match received {
        Received::InMemory(content) => batch.write(&place, content, attributes.clone())?,
        Received::Written(staged) => staged.stage(
            name,
            &FileAttributes {
                fresh: attributes.fresh || is_dir,
                ..attributes.clone()
            },
        )?,
    };
    if is_large(copy, item) {
        fsx::drop_parts(dir, name, Some(temp.as_bstr()));
    }
    if copy.options.validate.is_some() && !validate::staged(run, copy, &place, temp.as_bstr()) {
        return Ok(());
    }
    if is_dir {
        // If the directory cannot be moved away, the staged file is removed.
        type_change::make_way(run, copy, item, &place).inspect_err(|_| drop(dir.unlink(temp.as_bstr())))?;
    }

    // Hand it to the batch, which makes the backup, renames the file and reports it.
    let mut backup = copy.backup_of(run, &shown);
    // There is nothing to back up if the old object has disappeared, or is a directory that has made way.
    if is_update && (old.is_none() || is_dir) {
        backup = None;
    }
    let source = copy.source_path(item);
    let from = format!("{}:{}", copy.host, source.display());
    let messages = if run.effects.report.tells(Level::Inform) {
        messages(run, copy, (&source, &shown), is_update, mode)
    } else {
        Vec::new()
    };
    let new_digest = item.entry.digest.or(digest);
    let report = InstallReport {
        source: from,
        old: if is_update {
            run.effects.object_at(At::of(&place)).map(Box::new)
        } else {
            None
        },
        messages,
        golden_path: copy.options.is_class_dirs().then(|| shown.to_path_buf()),
        restores: matches!(copy.compare, Compare::Content | Compare::Any),
        digests,
        digest: new_digest,
        expected: new_digest.map(|digest| ExpectedFile::of(&attributes, &digest)),
    };
    batch.add(temp, item.entry.size, place.clone(), backup, report);
    Ok(())
}

/// Whether a file is received in a way that lets a later run use its parts, should this one be interrupted.
fn is_large(copy: &CopyContext<'_>, item: &Item<'_>) -> bool {
    copy.is_verified && item.entry.size >= LARGE
}

/// Writes the content to a temporary file beside its destination. With `is_vouched`, the source verifies the digest itself.
fn write_temporary<'p>(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    place: &'p Place,
    reader: &mut dyn ContentReader,
    is_vouched: bool,
) -> io::Result<StagedFile<'p>> {
    let mut staged = if is_large(copy, item) {
        StagedFile::in_parts(&place.dir, place.name())?
    } else {
        StagedFile::new(&place.dir)?
    };
    if is_vouched {
        staged = staged.vouched();
    }

    let shows_diff = copy.shows_diff(run, item) && item.entry.size <= diff::MAX_SIZE;
    let counts_edits = host_edits::applies(copy, item);
    if shows_diff || counts_edits {
        let mut new = Vec::new();
        reader.take(diff::MAX_SIZE + 1).read_to_end(&mut new)?;
        if shows_diff {
            diff_with_old(run, copy, item, Some(place), &new);
        }
        if counts_edits {
            host_edits::examine(run, copy, item, Some(place), &new);
        }
        staged.fill(&mut new.as_slice())?;
    }
    if let Err(error) = staged.fill_verified(reader) {
        if is_large(copy, item) && error.kind() == io::ErrorKind::StorageFull {
            // The disk may be full because of parts that earlier runs left.
            fsx::drop_parts(&place.dir, place.name(), None);
        }
        return Err(error);
    }
    Ok(staged)
}

/// The lines that `-I` prints when a file is installed.
fn messages(
    run: &Run<'_>,
    copy: &CopyContext<'_>,
    (from, to): (&Path, &Path),
    is_update: bool,
    mode: u32,
) -> Vec<String> {
    let from = from.display();
    let to = to.display();
    let host = &copy.host;
    let mut messages = vec![if is_update {
        format!("Updated image {to} from master {from} on {host}")
    } else {
        format!("Copying from {host}:{from}")
    }];

    // cfengine 2 writes a file with mode 600 and then corrects the mode. Here no file ever has the wrong mode, but tools
    // look for the message. It is omitted in runs that cfrun(8) started, because cfengine 2 did not print it there.
    if mode != 0o600 && !run.query.options.pushed {
        messages.push(format!("Object {to} had permission 600, changed it to {mode:o}"));
    }
    messages
}

/// The modification time of the new file; `None` for the present time.
fn new_time(copy: &CopyContext<'_>, item: &Item<'_>, old: Option<Meta>) -> Option<i128> {
    const SECOND: i128 = 1_000_000_000;
    let time = item.entry.mtime;
    if item.entry.download_depth().is_none() {
        return (copy.options.preserve_times || is_in_future(&item.entry)).then_some(time);
    }

    // A member has the time of its push on all hosts. But make(1) notices it only if it is newer than what was built from the old file,
    // which may have come after that push. And the caches of Python and of web servers compare whole seconds.
    let Some(old) = old else { return Some(time) };
    let time = if time > old.ctime() {
        time
    } else {
        dsau_base::sys::clock::now()
    };
    Some(time.max((old.mtime().div_euclid(SECOND) + 1) * SECOND))
}

/// The metadata of the new file.
fn new_attributes(
    run: &Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    is_update: bool,
    place: &Place,
    old: Option<Meta>,
) -> io::Result<FileAttributes> {
    let desired = copy.desired_perms(&item.entry);
    let mode = desired.mode_for(item.entry.mode, false);
    let acl = match &desired.acl {
        Some(acl) => {
            let old = match old {
                Some(old) if old.is_file() => place.dir.object(place.name()).ok(),
                _ => None,
            };
            Some((acl::ACCESS, acl::for_new(acl, old.as_ref(), mode)?))
        }
        None => None,
    };

    // The digest is checked when the file is staged, unless the source has verified it and no event needs it.
    let is_verified = copy.is_verified && !copy.reports_digests(run, item);
    Ok(FileAttributes {
        mode,
        uid: desired.owners.first().copied(),
        gid: desired.groups.first().copied(),
        times: new_time(copy, item, old).map(|time| (time, time)),
        size: None,
        digest: if is_verified { None } else { item.entry.digest },
        carry: true,
        fresh: !is_update,
        attribute: acl,
    })
}

/// Makes `item` a hard link to `first`, an earlier file of the tree, as at the source.
fn hard_link(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, first: &Item<'_>) -> io::Result<()> {
    let (Some(to), Some(from)) = (copy.place_of(item.rel)?, copy.place_of(first.rel)?) else {
        copy.report_missing(run, item, &copy.target_path(item.rel));
        return Ok(());
    };
    let Some(original) = copy.files.look_at(&from)? else {
        // The original is missing. If its creation is held, its service must learn of this name too. Asking `is_held` tells it.
        if run.effects.awaits_held(&from.path) {
            held::is_held(run, copy, item);
        }
        return Ok(());
    };

    let old = copy.files.look_at(&to)?;
    // The link exists already. If a change of the original is held, its service must learn of this name too.
    if old.is_some_and(|old| old.is_same_file(&original)) {
        if run.effects.awaits_held(&from.path) {
            held::is_held(run, copy, item);
        }
        copy.record_kept(run);
        return Ok(());
    }

    if old.is_some_and(|old| !old.is_file()) {
        copy.report_type_mismatch(run, item, &to.path, None);
        return Ok(());
    }
    if held::is_held(run, copy, item) {
        return Ok(());
    }
    if copy.options.warn {
        copy.report_missing(run, item, &to.path);
        return Ok(());
    }

    let done = format!("Hardlinking files {} -> {}", to.path.display(), from.path.display());
    let change = creation(Operation::HardLink {
        place: &to,
        original: &from,
    });
    run.effects.change(change.before(Notice::Done(done)))?;
    run.record(copy.job, Outcome::Repaired);
    Ok(())
}
