//! Changes of files as findings. A real run looks at the object before and after, a dry run at the object that it plans; both
//! describe the difference in [`Effects::describe`], so that a preview has the words of the run.

use std::io::{self, Read};
use std::path::Path;

use bstr::{BStr, BString};
use nix::libc::{S_IFDIR, S_IFLNK, S_IFREG};

use super::Effects;
use crate::changes::planned::{NewObject, Node};
use crate::reporting::diff;
use crate::reporting::event::ChangeKind;
use crate::rules::owner::{group_name, user_name};
use dsau_transfer::fsx::{Dir, Meta, Place};

/// The lines that a preview shows of a change, and whether not everybody may read them.
pub type ShownDiff = (Vec<BString>, bool);

impl NewObject {
    pub fn directory(mode: u32) -> NewObject {
        NewObject {
            mode: S_IFDIR | mode,
            ..NewObject::default()
        }
    }

    pub fn file(mode: u32, content: Vec<u8>) -> NewObject {
        NewObject {
            mode: S_IFREG | mode,
            size: content.len() as u64,
            content: Some(content),
            ..NewObject::default()
        }
    }

    pub fn link(target: &BStr) -> NewObject {
        NewObject {
            mode: S_IFLNK | 0o777,
            size: target.len() as u64,
            target: target.to_owned(),
            ..NewObject::default()
        }
    }

    pub fn owned_by(self, uid: Option<u32>, gid: Option<u32>) -> NewObject {
        NewObject { uid, gid, ..self }
    }
}

/// `file, mode 644`, `link to /a`
fn what_it_is(node: &Node) -> String {
    let kind = match node.meta {
        meta if meta.is_link() => return format!("link to {}", node.target),
        meta if meta.is_dir() => "directory",
        meta if meta.is_file() => "file",
        _ => "special file",
    };
    format!("{kind}, mode {:o}", node.meta.mode())
}

/// In both kinds of run.
impl Effects<'_> {
    /// As [`Place::with_parents`]. The new directories are reported, and logged for undo or planned.
    pub fn place_with_parents(&mut self, path: &Path) -> io::Result<Place> {
        if self.dry {
            let is_missing = |dir: &&Path| {
                self.files
                    .meta(dir)
                    .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            };
            let missing: Vec<&Path> = path.ancestors().skip(1).take_while(is_missing).collect();
            for dir in missing.into_iter().rev() {
                // A link that leads nowhere.
                if self.files.node(dir)?.is_some() {
                    return Err(io::ErrorKind::NotADirectory.into());
                }
                self.plan_object(dir, NewObject::directory(0o755))?;
            }
            return self.files.place(path);
        }
        let (place, made) = Place::with_parents(path, 0o755)?;
        self.undo().record_new_dirs(&made);
        for dir in made {
            self.changed(dir.display(), ChangeKind::Created, "(directory, mode 755)");
        }
        Ok(place)
    }

    /// Shows how the content of a file changes, with `--diff`. `modes` are those of the file before and after, and of its
    /// source. The result belongs to the finding of a dry run.
    pub fn show_diff(&mut self, path: &Path, lines: Vec<BString>, modes: &[u32]) -> ShownDiff {
        if !lines.is_empty() && self.report.redaction.has_file(path) {
            self.report.diff(&diff::secret(path));
            return (diff::secret(path), false);
        }
        let private = !lines.is_empty() && modes.iter().any(|mode| mode & 0o004 == 0);
        if private && self.hides_private {
            self.report.diff(&diff::private(path));
        } else {
            self.report.diff(&lines);
        }
        (lines, private)
    }

    /// Reports the difference between the old and the new object of a path.
    pub(super) fn describe(&mut self, path: &Path, old: Option<&Node>, new: Option<&Node>, diff: ShownDiff) {
        let shown = path.display();
        match (old, new) {
            (None, None) => {}
            (Some(_), None) => self.changed(shown, ChangeKind::Removed, ""),
            (None, Some(new)) => {
                self.found_change(shown, ChangeKind::Created, format_args!("({})", what_it_is(new)), diff)
            }
            (Some(old), Some(new)) if old.meta.is_file() && new.meta.is_file() => {
                self.found_change(shown, ChangeKind::Updated, "", diff);
                self.describe_attributes(path, &old.meta, (new.meta.mode(), new.meta.uid(), new.meta.gid()));
            }
            (Some(old), Some(new)) => {
                let detail = format!("({}; was {})", what_it_is(new), what_it_is(old));
                self.found_change(shown, ChangeKind::Replaced, detail, diff);
            }
        }
    }

    /// Reports a new mode, owner or group.
    pub(crate) fn describe_attributes(&mut self, path: &Path, old: &Meta, (mode, uid, gid): (u32, u32, u32)) {
        let octal = |mode: u32| format!("{mode:o}");
        for (kind, old, new, name) in [
            (ChangeKind::Mode, old.mode(), mode, octal as fn(u32) -> String),
            (ChangeKind::Owner, old.uid(), uid, user_name),
            (ChangeKind::Group, old.gid(), gid, group_name),
        ] {
            if old != new {
                self.changed(
                    path.display(),
                    kind,
                    format_args!("from {} to {}", name(old), name(new)),
                );
            }
        }
    }

    pub(super) fn describe_move(&mut self, path: &Path, to: &Path) {
        // The name of a backup may have the time of the run.
        if to.extension().is_some_and(|extension| extension == "cfsaved") {
            self.changed(path.display(), ChangeKind::Renamed, "to a backup");
        } else {
            self.changed(path.display(), ChangeKind::Renamed, format_args!("to {}", to.display()));
        }
    }

    /// The object that has a name now, if somebody reads findings.
    pub fn object_at(&self, dir: &Dir, name: &BStr) -> Option<Node> {
        let meta = self.report.listens().then(|| dir.look(name).ok()).flatten().flatten()?;
        Node::of(dir, name, meta).ok()
    }

    /// Reports what has happened to a name since [`Effects::object_at`] gave `old`. `with_undo` and its variants do that.
    pub fn replaced(&mut self, (dir, name, path): (&Dir, &BStr, &Path), old: Option<Node>) {
        let new = self.object_at(dir, name);
        self.describe(path, old.as_ref(), new.as_ref(), ShownDiff::default());
    }

    /// As [`Effects::replaced`], for a plain file whose metadata the caller has.
    pub fn installed(&mut self, path: &Path, old: Option<&Node>, new: Meta) {
        self.describe(path, old, Some(&Node::without_target(new)), ShownDiff::default());
    }
}

/// In a dry run: each reports a change, and makes later rules see it. An error is one that the real run would have.
impl Effects<'_> {
    /// A new object gets this path, whose directory exists.
    pub fn plan_object(&mut self, path: &Path, new: NewObject) -> io::Result<()> {
        self.plan_showing(path, new, ShownDiff::default())
    }

    /// As [`Effects::plan_object`], with the result of [`Effects::show_diff`].
    pub fn plan_showing(&mut self, path: &Path, new: NewObject, diff: ShownDiff) -> io::Result<()> {
        let node = self.files.new_node(path, new)?;
        self.plan_node(path, Some(node), diff)
    }

    /// A file gets a second name.
    pub fn plan_hard_link(&mut self, path: &Path, to: &Path) -> io::Result<()> {
        match self.files.node(to)? {
            None => Err(io::ErrorKind::NotFound.into()),
            Some(node) if node.meta.is_dir() => Err(nix::Error::EPERM.into()),
            node => self.plan_node(path, node, ShownDiff::default()),
        }
    }

    /// An object is removed, with all that is in it.
    pub fn plan_removal(&mut self, path: &Path) {
        if self.dry {
            let _ = self.plan_node(path, None, ShownDiff::default());
        }
    }

    pub fn plan_move(&mut self, path: &Path, to: &Path) -> io::Result<()> {
        self.files.rename(path, to)?;
        [path, to].iter().for_each(|path| self.state.undo().would_change(path));
        self.describe_move(path, to);
        Ok(())
    }

    fn plan_node(&mut self, path: &Path, node: Option<Node>, diff: ShownDiff) -> io::Result<()> {
        let old = self.files.put(path, node.clone())?;
        self.state.undo().would_change(path);
        let new = node.and_then(|_| self.files.node(path).ok().flatten());
        self.describe(path, old.as_ref(), new.as_ref(), diff);
        Ok(())
    }

    /// For an action that reports the change itself: a directory would exist, or with content a file. Does nothing in a real run.
    pub fn plan(&mut self, path: &Path, content: Option<Vec<u8>>) {
        if !self.dry || (content.is_none() && self.files.meta(path).is_ok()) {
            return;
        }
        if let Some(parent) = path.parent() {
            self.plan(parent, None);
        }
        let new = content.map_or(NewObject::directory(0o755), |content| NewObject::file(0o644, content));
        let _ = self
            .files
            .new_node(path, new)
            .and_then(|node| self.files.put(path, Some(node)));
        self.state.undo().would_change(path);
    }

    /// Whether a rule before this one would have made the path.
    pub fn is_planned(&self, path: &Path) -> bool {
        self.files.changed(path).is_some()
    }

    /// The content that a file would have, where a rule before this one would have written it.
    pub fn planned_content(&self, path: &Path) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        self.files.changed(path)?.open().ok()??.read_to_end(&mut content).ok()?;
        Some(content)
    }
}
