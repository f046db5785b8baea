//! Opens or makes the top of the destination: the file or directory that `dest=` names.

use std::io;
use std::path::Path;

use super::context::{CopyContext, FIX};
use super::destination::{Destination, EarlyTop};
use super::source::items::Item;
use crate::Run;
use crate::objects::perms::check_held;
use dsau_transfer::fsx::{Dir, Kind, SourceError};

/// Opens the destination, and makes its directories. Returns whether the copy can go on, which it cannot if something of another type is
/// there and may not be replaced. For a rule that only warns, the destination may stay `Destination::Missing`.
pub(super) fn open(
    run: &mut Run<'_>,
    copy: &mut CopyContext<'_>,
    top: &Item<'_>,
    early: Option<EarlyTop>,
) -> Result<bool, SourceError> {
    let is_tree = top.entry.kind == Kind::Dir;
    let to = copy.destination.path().to_path_buf();
    let (early_place, early_dir) = match early {
        Some(early) => (Some(early.place), Some(early.dir)),
        None => (None, None),
    };
    // Find the parent directory. `/` has none, and a rule that only warns does not create it.
    let place = if let Some(place) = early_place {
        place
    } else if to == Path::new("/") && is_tree {
        copy.destination = Destination::tree(Dir::open(&to)?, to, copy.followed.clone());
        return Ok(true);
    } else if copy.options.warn {
        match copy.files.place(&to) {
            Ok(place) => place,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            Err(error) => return Err(error.into()),
        }
    } else {
        run.effects.place_with_parents(&to)?
    };
    if !is_tree {
        copy.destination = Destination::Object(place);
        return Ok(true);
    }

    // Open the top of the tree. If it is missing, or `forcedirs=` allows replacing what is there, create it.
    let desired = copy.options.desired_perms(&top.entry);
    let opened = match early_dir {
        Some(dir) => Ok(dir),
        None => copy.files.enter_following(&place.dir, place.name(), &to),
    };
    let dir = match opened {
        Ok(dir) => dir,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory && !copy.options.in_the_way.forcedirs => {
            copy.report_type_mismatch(run, top, &to, None);
            return Ok(false);
        }
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Err(error.into());
        }
        Err(_) if copy.options.warn => return Ok(true),
        Err(error) => {
            // If nothing was found behind a name that exists, that name is a dangling link.
            if error.kind() == io::ErrorKind::NotADirectory || copy.files.look_at(&place)?.is_some() {
                copy.set_aside(run, &place, false)?;
            }

            let mode = desired.mode_for(top.entry.mode, true);
            copy.make_directory(run, &place, mode, &desired)?;
            let dir = copy.files.enter(&place.dir, place.name(), &to)?;
            check_held(&mut run.effects, &dir.as_object()?, &to, &desired, FIX)?;
            dir
        }
    };

    if copy.options.perms.checkroot && copy.files.look_at(&place)?.is_some_and(|meta| meta.is_dir()) {
        check_held(&mut run.effects, &dir.as_object()?, &to, &desired, FIX)?;
    }
    copy.destination = Destination::tree(dir, to, copy.followed.clone());
    Ok(true)
}
