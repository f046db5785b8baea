//! Compares mode and owner of an object with the rule, reports differences and repairs them. It works on a descriptor, so
//! links are never followed.

pub mod acl;

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, ByteSlice};

use crate::changes::undo::Perms;
use crate::changes::{At, Operation};
use crate::reporting::diff;
use crate::reporting::notice::Notice;
use crate::reporting::outcome::Outcome;
use crate::reporting::report::Level;
use crate::rules::mode::ModeChange;
use crate::rules::owner;
use crate::rules::promise::{BadAttr, Job};
use crate::run::{Effects, FileChange, Run};
use acl::DesiredAcl;
use dsau_transfer::fsx::{Meta, Object};

const SET_UID: u32 = 0o4000;
const SET_GID: u32 = 0o2000;

/// The mode, owner, group and access list that a rule asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredPerms {
    pub mode: Option<ModeChange>,
    /// The allowed owners; if the current one is none of them, the first is set. Empty: any owner.
    pub owners: Vec<u32>,
    /// As `owners`.
    pub groups: Vec<u32>,
    /// Whoever may read a directory may search it.
    pub rxdirs: bool,
    pub acl: Option<DesiredAcl>,
}

/// What happens to a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// Reported only.
    Warn,
    /// Repaired. The word names the object in the message: `Object`, `Plain file`, `Directory`.
    Fix(&'static str),
}

impl DesiredPerms {
    /// The desired mode of an object that has `mode` now.
    pub fn mode_for(&self, mode: u32, is_dir: bool) -> u32 {
        match self.mode {
            None => mode,
            Some(change) if is_dir => change.apply_to_dir(mode, self.rxdirs),
            Some(change) => change.apply(mode),
        }
    }

    /// Whether nothing has to be changed.
    pub fn is_met_by(&self, meta: &Meta) -> bool {
        // `meta` does not show the access list, so a rule with such a list never counts as met here.
        self.acl.is_none()
            && self.uid_for(meta.uid()).is_none()
            && self.gid_for(meta.gid()).is_none()
            && (meta.is_link() || self.mode_for(meta.mode(), meta.is_dir()) == meta.mode())
    }

    /// The owner to set; none if the current one fits.
    pub fn uid_for(&self, uid: u32) -> Option<u32> {
        replacement(&self.owners, uid)
    }

    /// As [`DesiredPerms::uid_for`], of the group.
    pub fn gid_for(&self, gid: u32) -> Option<u32> {
        replacement(&self.groups, gid)
    }
}

/// The ID to set in place of `current`. `None` if that is allowed, or if any ID is.
fn replacement(allowed: &[u32], current: u32) -> Option<u32> {
    if allowed.contains(&current) {
        None
    } else {
        allowed.first().copied()
    }
}

impl Run<'_> {
    /// What the rule asks for. A user or group that this machine does not know is reported, and the rest still counts.
    pub fn desired_perms(&mut self, job: &Job) -> Result<DesiredPerms, BadAttr> {
        let mode = self.query.mode(job)?;
        Ok(DesiredPerms {
            mode,
            owners: self.known_ids(job, "owner", owner::uid),
            groups: self.known_ids(job, "group", owner::gid),
            rxdirs: self.query.flag(job, "rxdirs", true),
            acl: self.query.desired_acl(job)?,
        })
    }

    fn known_ids(&mut self, job: &Job, attribute: &str, lookup: fn(&BStr) -> Result<u32, String>) -> Vec<u32> {
        let names = self.query.value(job, attribute).unwrap_or_default();
        let (ids, unknown) = owner::known(names.as_bstr(), lookup);
        // In the early pass of a rule, the accounts may not have been created yet.
        if self.effects.part_of(job).is_some() {
            return ids;
        }

        let object = if job.other.is_empty() { &job.object } else { &job.other };
        // In a dry run, an earlier step might have created them.
        if !unknown.is_empty() && self.may_follow(job, object, format_args!("{attribute} changed to {names}")) {
            return ids;
        }
        for why in &unknown {
            let pos = job.place_of(attribute);
            let text = format_args!("{}:{}: {why}, the {attribute} is unchanged", pos.file, pos.line);
            self.effects.report.error_once(why, text);
        }
        if !unknown.is_empty() {
            self.effects.mark(job, Outcome::Failed);
        }
        ids
    }
}

/// Checks the permissions of an object, and repairs or reports them. Returns whether they differed.
pub fn check_object(
    effects: &mut Effects<'_>,
    At { dir, name, path }: At<'_>,
    meta: &Meta,
    desired: &DesiredPerms,
    enforcement: Enforcement,
) -> io::Result<bool> {
    let planned = if effects.files.is_empty() {
        None
    } else {
        effects.files.node(path)?
    };
    if desired.is_met_by(planned.as_ref().map_or(meta, |node| &node.meta)) {
        return Ok(false);
    }
    // An object that a dry run has planned to change is compared as planned, without a descriptor.
    if let Some(node) = effects.files.changed(path) {
        return check(effects, None, &node.meta, path, desired, enforcement);
    }

    // The descriptor refers to the same object from here on, even if another one gets its name.
    let descriptor = dir.object(name)?;
    if enforcement != Enforcement::Warn && dir.may_be_planted(&descriptor.meta()?)? {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "refusing to change mode or owner: it has other hard links, and other users can write to its directory",
        ));
    }
    let meta = planned.map_or_else(|| descriptor.meta(), |node| Ok(node.meta))?;
    check(effects, Some(&descriptor), &meta, path, desired, enforcement)
}

/// As [`check_object`], for a directory whose descriptor the caller holds. "Held" in the name refers to that descriptor, and not to the
/// changes that a service holds.
pub fn check_held(
    effects: &mut Effects<'_>,
    descriptor: &Object,
    path: &Path,
    desired: &DesiredPerms,
    enforcement: Enforcement,
) -> io::Result<bool> {
    let on_disk = descriptor.meta()?;
    let meta = if effects.files.is_empty() {
        on_disk
    } else {
        effects.files.meta(path)?
    };
    // A dry run may have planned another directory for the path. The descriptor then says nothing about it.
    let descriptor = (meta.inode() == on_disk.inode()).then_some(descriptor);
    check(effects, descriptor, &meta, path, desired, enforcement)
}

/// Does the work of [`check_object`] and [`check_held`]. `descriptor` is `None` for an object that a dry run only plans.
fn check(
    effects: &mut Effects<'_>,
    descriptor: Option<&Object>,
    meta: &Meta,
    path: &Path,
    desired: &DesiredPerms,
    enforcement: Enforcement,
) -> io::Result<bool> {
    // Messages name the path as the rule has it, such as `/dir/.`. Everything else gets `/dir`.
    let normalized: PathBuf = path.components().collect();
    let shown = path.display();
    let uid = desired.uid_for(meta.uid());
    let gid = desired.gid_for(meta.gid());
    let new_uid = uid.unwrap_or(meta.uid());
    let new_gid = gid.unwrap_or(meta.gid());

    // A set-id program of one user must not become a set-id program of another. So a file loses the bit when its owner or group changes,
    // unless the mode of the rule sets the bit again.
    let mut lost_bits = 0;
    if meta.is_file() && uid.is_some() {
        lost_bits |= SET_UID;
    }
    if meta.is_file() && gid.is_some() {
        lost_bits |= SET_GID;
    }

    let wanted = desired.mode_for(meta.mode() & !lost_bits, meta.is_dir());
    let perms = Perms {
        mode: if meta.is_link() { meta.mode() } else { wanted },
        uid: new_uid,
        gid: new_gid,
    };
    let mut differs = perms != Perms::of(meta);
    match enforcement {
        _ if !differs => {}
        Enforcement::Warn => warn(effects, path, meta, perms),
        Enforcement::Fix(what) => {
            let operation = Operation::Permissions {
                object: descriptor,
                path: &normalized,
                old: meta,
                new: perms,
            };
            let mut change = with_notices(FileChange::new(operation), &normalized, meta, perms);
            let mode = meta.mode();
            if perms.mode != mode {
                // A dry run says the same in cfengine 2, and scripts look for it.
                let text = format!("{what} {shown} had permission {mode:o}, changed it to {wanted:o}");
                let lines = diff::about(&normalized, diff::mode(mode, wanted));
                change = change.after(Notice::Either(text)).after(Notice::Diff(lines));
            }

            if !effects.change(change)? {
                return Ok(false);
            }
        }
    }

    if !meta.is_link() {
        differs |= acl::check_acl(effects, (descriptor, meta), path, wanted, desired, enforcement)?;
    }
    Ok(differs)
}

fn warn(effects: &mut Effects<'_>, path: &Path, old: &Meta, new: Perms) {
    let report = &mut effects.report;
    if (old.uid(), old.gid()) != (new.uid, new.gid) {
        let user = owner::user_name(old.uid());
        let group = owner::group_name(old.gid());
        let whole: PathBuf = path.components().collect();
        let text = format!("File {} is owned by [{user}], group [{group}]", whole.display());
        report.say(Level::Silent, text);
    }
    if old.mode() != new.mode {
        report.inform(format_args!("{} has permission {:o}", path.display(), old.mode()));
        report.inform(format_args!("[should be {:o}]", new.mode));
    }
}

/// Announces a new owner or group, and the loss of a set-id bit of root.
fn with_notices<'a>(mut change: FileChange<'a>, path: &Path, old: &Meta, new: Perms) -> FileChange<'a> {
    let shown = path.display();
    let mut lines = Vec::new();
    for (what, old, new, name) in [
        ("Owner", old.uid(), new.uid, owner::user_name as fn(u32) -> String),
        ("Group", old.gid(), new.gid, owner::group_name),
    ] {
        if old != new {
            change = change.before(Notice::Either(format!("{what} of {shown} was {old}, setting to {new}")));
            lines.extend(diff::old_and_new(&what.to_lowercase(), Some((name(old), name(new)))));
        }
    }

    change = change.showing(lines);
    for (flag, id, bit) in [("setuid", old.uid(), SET_UID), ("setgid", old.gid(), SET_GID)] {
        let loses_bit = old.mode() & bit != 0 && new.mode & bit == 0;
        if old.is_file() && id == 0 && loses_bit {
            change = change.before(Notice::Done(format!("Removing {flag} (root) flag from {shown}...")));
        }
    }
    change
}
