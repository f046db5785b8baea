//! Asks whether a service has rejected an edit before. The edit is rehearsed for that, because its commands may define classes
//! and run scripts.

use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::save::{self, Machine};
use super::{Block, EditOptions, EditWorld, MessageLevel, edit};
use crate::Run;
use crate::services::Intent;
use dsau_policy::ClassExpr;

/// Whether a service has rejected the same edit of this file; see `Effects::is_held`. `old` is the content of the file, and `None` if
/// the edit would create it.
pub fn is_held(
    run: &mut Run<'_>,
    path: &Path,
    old: Option<&[u8]>,
    blocks: &[Block<'_>],
    options: &EditOptions,
) -> bool {
    if !run.effects.state.undo().is_watched(path) {
        return false;
    }

    let mut world = Rehearsal {
        machine: Machine::asking(run),
        defined: Vec::new(),
        scripts: Vec::new(),
    };
    let name = save::name_of(path);
    let edited = edit(name.as_bstr(), old.unwrap_or_default(), blocks, options, &mut world);
    // An edit that creates nothing, changes nothing and runs no script cannot be held.
    if old.is_some() && !edited.changed && world.scripts.is_empty() {
        return false;
    }

    // An edit is identified by the content that it produces and the scripts that it runs.
    let mut hasher = blake3::Hasher::new();
    hasher.update(&edited.content);
    hasher.update(format!("{:?}", world.scripts).as_bytes());
    run.effects.is_held(path, Intent::Edit(*hasher.finalize().as_bytes()))
}

/// Answers as the machine does, and changes nothing.
struct Rehearsal<'a, 'r, 'd> {
    machine: Machine<'a, 'r, 'd>,
    defined: Vec<BString>,
    scripts: Vec<BString>,
}

impl EditWorld for Rehearsal<'_, '_, '_> {
    fn expand(&self, text: &BStr) -> BString {
        self.machine.expand(text)
    }

    fn iterate(&self, text: &BStr, separator: u8) -> Vec<BString> {
        self.machine.iterate(text, separator)
    }

    fn holds(&self, class: &ClassExpr) -> bool {
        class.eval(&|name| self.defined.iter().any(|defined| defined == name) || self.machine.has(name))
    }

    fn holds_text(&self, class: &BStr) -> bool {
        ClassExpr::parse(class).is_ok_and(|class| self.holds(&class))
    }

    fn define(&mut self, classes: &BStr) {
        self.defined.extend(save::classes(classes).map(BString::from));
    }

    fn exists(&self, path: &BStr) -> bool {
        self.machine.exists(path)
    }

    /// Times do not identify an edit, so it is rehearsed as for a new file.
    fn newer(&self, _: &BStr) -> bool {
        true
    }

    fn read(&self, path: &BStr) -> io::Result<Vec<u8>> {
        self.machine.read(path)
    }

    fn run_script(&mut self, command: &BStr, _: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.scripts.push(command.into());
        Ok(None)
    }

    fn mountables(&self) -> Vec<BString> {
        self.machine.mountables()
    }

    fn say(&mut self, _: MessageLevel, _: &BStr) {}
}
