//! Lets a copy make many directories with few syncs. A journal must have each change on the disk before it is made, so the missing
//! directories are entered ahead, many at a time.

use std::io::ErrorKind;

use super::super::context::CopyContext;
use super::super::source::items::{Item, Items};
use crate::Run;
use crate::changes::undo::Perms;
use dsau_transfer::fsx::{Kind, Meta};

/// Directories that are made one by one before the copy looks ahead. Most copies make no more, and so need not look.
const WITHOUT_LOOKING: usize = 4;
/// Directories that are entered with one sync.
const PER_SYNC: usize = 512;

#[derive(Default)]
pub(super) struct NewDirs {
    made: usize,
    /// The number of the last item that was looked at.
    looked_until: usize,
}

impl NewDirs {
    /// To be called when `item` has just been made, as `meta`.
    pub fn note(&mut self, run: &Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, items: &Items, meta: &Meta) {
        self.made += 1;
        // A service may hold back a directory that it has rejected, and with a link of the host one directory may have two paths.
        let is_predictable = !run.effects.state.services.has_rejections() && copy.followed.is_empty();
        if copy.dry || !is_predictable || self.made < WITHOUT_LOOKING || item.number < self.looked_until {
            return;
        }

        let mut missing = Vec::new();
        for later in items.after(item).filter(|later| later.entry.kind == Kind::Dir) {
            self.looked_until = later.number;
            let path = copy.target_path(later.rel);
            if path
                .symlink_metadata()
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
            {
                let desired = copy.desired_perms(&later.entry);
                let mut perms = Perms::of(meta);
                perms.mode = desired.mode_for(later.entry.mode, true);
                if let Some(owner) = copy.initial_owner(&desired) {
                    perms.uid = owner.uid.unwrap_or(perms.uid);
                    perms.gid = owner.gid.unwrap_or(perms.gid);
                }
                missing.push((path, perms));
            }
            if missing.len() == PER_SYNC {
                break;
            }
        }
        run.effects.state.undo().expect_directories(&missing);
    }
}
