//! Compares mode and owner of an object with the rule, reports differences and repairs them. It works on a descriptor, so
//! links are never followed.

pub mod acl;

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, ByteSlice};

use crate::changes::undo::Perms;
use crate::reporting::diff;
use crate::reporting::outcome::Outcome;
use crate::reporting::report::Level;
use crate::rules::mode::ModeChange;
use crate::rules::owner;
use crate::rules::promise::{BadAttr, Job};
use crate::run::{Effects, Permissions, Run};
use crate::services::Intent;
use acl::DesiredAcl;
use dsau_transfer::fsx::{Dir, Meta, Object};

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
        // An access list must be read to be compared.
        self.acl.is_none()
            && self.uid_for(meta.uid()).is_none()
            && self.gid_for(meta.gid()).is_none()
            && (meta.is_link() || self.mode_for(meta.mode(), meta.is_dir()) == meta.mode())
    }

    /// The owner to set; none if the current one fits.
    pub fn uid_for(&self, uid: u32) -> Option<u32> {
        wrong(&self.owners, uid)
    }

    /// As [`DesiredPerms::uid_for`], of the group.
    pub fn gid_for(&self, gid: u32) -> Option<u32> {
        wrong(&self.groups, gid)
    }
}

fn wrong(wanted: &[u32], is: u32) -> Option<u32> {
    wanted.first().copied().filter(|_| !wanted.contains(&is))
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

    fn known_ids(&mut self, job: &Job, attribute: &str, one: fn(&BStr) -> Result<u32, String>) -> Vec<u32> {
        let names = self.query.value(job, attribute).unwrap_or_default();
        let (ids, unknown) = owner::known(names.as_bstr(), one);
        if self.effects.part_of(job).is_some() {
            return ids;
        }
        let object = if job.other.is_empty() { &job.object } else { &job.other };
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

impl Effects<'_> {
    /// Checks an object and repairs it. True: it differed.
    pub fn check_object(
        &mut self,
        dir: &Dir,
        name: &BStr,
        path: &Path,
        meta: &Meta,
        desired: &DesiredPerms,
        enforcement: Enforcement,
    ) -> io::Result<bool> {
        let planned = if self.files.is_empty() {
            None
        } else {
            self.files.node(path)?
        };
        if desired.is_met_by(planned.as_ref().map_or(meta, |node| &node.meta)) {
            return Ok(false);
        }
        if let Some(node) = self.files.changed(path) {
            return self.check(None, &node.meta, path, desired, enforcement);
        }
        // The descriptor refers to the same object from here on, even if another one gets its name.
        let held = dir.object(name)?;
        if enforcement != Enforcement::Warn && dir.may_be_planted(&held.meta()?)? {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "refusing to change mode or owner: it has other hard links, and other users can write to its directory",
            ));
        }
        let meta = planned.map_or_else(|| held.meta(), |node| Ok(node.meta))?;
        self.check(Some(&held), &meta, path, desired, enforcement)
    }

    /// As [`Effects::check_object`], of a directory that is held.
    pub fn check_held(
        &mut self,
        held: &Object,
        path: &Path,
        desired: &DesiredPerms,
        enforcement: Enforcement,
    ) -> io::Result<bool> {
        let on_disk = held.meta()?;
        let meta = if self.files.is_empty() {
            on_disk
        } else {
            self.files.meta(path)?
        };
        let held = Some(held).filter(|_| meta.inode() == on_disk.inode());
        self.check(held, &meta, path, desired, enforcement)
    }

    /// Nothing is held of an object that a dry run only plans.
    fn check(
        &mut self,
        held: Option<&Object>,
        meta: &Meta,
        path: &Path,
        desired: &DesiredPerms,
        enforcement: Enforcement,
    ) -> io::Result<bool> {
        let changed = held.filter(|_| enforcement != Enforcement::Warn && !self.dry);
        // `/dir/.` in messages is `/dir` everywhere else.
        let whole: PathBuf = path.components().collect();
        let (shown, path) = (path.display(), whole.as_path());
        let (mut differs, mut noted) = (false, None);
        let (uid, gid) = (desired.uid_for(meta.uid()), desired.gid_for(meta.gid()));
        let (new_uid, new_gid) = (uid.unwrap_or(meta.uid()), gid.unwrap_or(meta.gid()));
        // A set-id program of one user must not become one of another, unless the rule says so.
        let mut lost_bits = 0;
        if meta.is_file() && uid.is_some() {
            lost_bits |= 0o4000;
        }
        if meta.is_file() && gid.is_some() {
            lost_bits |= 0o2000;
        }
        let wanted = desired.mode_for(meta.mode() & !lost_bits, meta.is_dir());
        let perms = Perms {
            mode: if meta.is_link() { meta.mode() } else { wanted },
            uid: new_uid,
            gid: new_gid,
        };
        if enforcement != Enforcement::Warn && perms != Perms::of(meta) && self.is_held(path, Intent::Perms(perms)) {
            return Ok(false);
        }
        if uid.is_some() || gid.is_some() {
            differs = true;
            self.say_owner(path, meta, uid, gid, enforcement);
            if enforcement != Enforcement::Warn {
                let pair = |old: u32, new: Option<u32>, name: fn(u32) -> String| new.map(|new| (name(old), name(new)));
                let mut lines = diff::old_and_new("owner", pair(meta.uid(), uid, owner::user_name));
                lines.extend(diff::old_and_new("group", pair(meta.gid(), gid, owner::group_name)));
                self.show(path, lines);
            }
            if let Some(held) = changed {
                // chown(2) clears them.
                if self.state.trial.is_open() && matches!(held.attribute("security.capability"), Ok(Some(_))) {
                    self.state
                        .trial
                        .note_irreversible(|| format!("{shown}: the loss of its capabilities"));
                }
                let begun = noted.insert(self.undo().record_perms(meta, path));
                let done = begun.check().and_then(|()| held.chown(uid, gid));
                self.undo().finish_perms(begun, held.meta());
                done?;
            }
        }
        if meta.is_link() {
            if differs && enforcement != Enforcement::Warn {
                self.attributes_changed(path, meta, Permissions(meta.mode(), new_uid, new_gid));
            }
            return Ok(differs);
        }
        // chown(2) clears the set-id bits, even if the mode was right.
        let lost = differs && enforcement != Enforcement::Warn && wanted & 0o6000 != 0 && meta.is_file();
        if wanted != meta.mode() {
            differs = true;
            match enforcement {
                Enforcement::Warn => {
                    self.report
                        .inform(format_args!("{shown} has permission {:o}", meta.mode()));
                    self.report.inform(format_args!("[should be {wanted:o}]"));
                }
                Enforcement::Fix(_) => self.say_set_id(path, meta, wanted),
            }
        }
        if let Some(held) = changed.filter(|_| wanted != meta.mode() || lost) {
            let begun = noted.get_or_insert_with(|| self.undo().record_perms(meta, path));
            let done = begun.check().and_then(|()| held.chmod(wanted));
            self.undo().finish_perms(begun, held.meta());
            done.map_err(|error| io::Error::new(error.kind(), format!("cannot change its mode: {error}")))?;
        }
        if let (Enforcement::Fix(what), true) = (&enforcement, wanted != meta.mode()) {
            let mode = meta.mode();
            // A dry run says the same in cfengine 2, and scripts look for it.
            let text = format!("{what} {shown} had permission {mode:o}, changed it to {wanted:o}");
            self.report.say(self.doing(), text);
            self.show(path, diff::mode(mode, wanted));
        }
        if differs && enforcement != Enforcement::Warn {
            self.attributes_changed(path, meta, Permissions(wanted, new_uid, new_gid));
        }
        differs |= self.check_acl((held, meta), path, wanted, desired, enforcement)?;
        Ok(differs)
    }

    pub(crate) fn attributes_changed(&mut self, path: &Path, old: &Meta, new: Permissions) {
        let Permissions(mode, uid, gid) = new;
        self.describe_attributes(path, old, (mode, uid, gid));
        if self.dry {
            self.files.set_attributes(old, mode, uid, gid);
            self.state.undo().would_change(path);
        } else {
            self.gave_permissions(path, Permissions(old.mode(), old.uid(), old.gid()), new);
        }
    }

    fn say_owner(&mut self, path: &Path, meta: &Meta, uid: Option<u32>, gid: Option<u32>, enforcement: Enforcement) {
        let shown = path.display();
        if enforcement == Enforcement::Warn {
            let (user, group) = (owner::user_name(meta.uid()), owner::group_name(meta.gid()));
            let text = format!("File {shown} is owned by [{user}], group [{group}]");
            return self.report.say(Level::Silent, text);
        }
        if let Some(uid) = uid {
            let old = meta.uid();
            let text = format!("Owner of {shown} was {old}, setting to {uid}");
            self.report.say(self.doing(), text);
        }
        if let Some(gid) = gid {
            let old = meta.gid();
            let text = format!("Group of {shown} was {old}, setting to {gid}");
            self.report.say(self.doing(), text);
        }
    }

    fn say_set_id(&mut self, path: &Path, meta: &Meta, wanted: u32) {
        if !meta.is_file() {
            return;
        }
        let shown = path.display();
        if self.dry {
            return;
        }
        if meta.uid() == 0 && meta.mode() & !wanted & 0o4000 != 0 {
            self.report
                .inform(format_args!("Removing setuid (root) flag from {shown}..."));
        }
        if meta.gid() == 0 && meta.mode() & !wanted & 0o2000 != 0 {
            self.report
                .inform(format_args!("Removing setgid (root) flag from {shown}..."));
        }
    }
}
