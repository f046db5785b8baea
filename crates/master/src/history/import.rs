//! A step of the migration: merges the history that releases up to 0.2 kept in the state directory of each machine. The members of a
//! cluster each have one, with their own numbers.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use super::log::{LOG, PushLog, Pushes, file_of};
use super::{Push, TreeState};
use dsau_transfer::fsx::Dir;

impl PushLog {
    /// Moves the history in a state directory into this one. Its pushes are inserted by their times, under new numbers; known
    /// pushes keep theirs. An interrupted import is completed by the next one. The caller removes the old directory.
    pub(crate) fn import(&self, state: &Path) -> io::Result<()> {
        if !state.join("pushes").join(LOG).exists() {
            return Ok(());
        }

        let old = PushLog::open(state, &self.tree, Default::default())?;
        let mut pushes = self.pushes()?;
        let identity = |push: &Push| (push.at, push.user.clone(), push.outcome.clone());
        let known: BTreeSet<_> = pushes.iter().map(identity).collect();
        let mut imported = old.pushes()?;
        let is_already_imported = imported.iter().all(|push| known.contains(&identity(push)));
        if !is_already_imported {
            // The imported pushes and trees are numbered after all known ones.
            let offset = pushes.iter().map(|push| push.number).max().unwrap_or_default();
            let trees: BTreeSet<u64> = imported.iter().map(|push| push.tree).collect();
            // The numbers of the trees without content. Their pushes get the number 0, which stands for no tree.
            let mut empty = BTreeSet::from([0]);
            for tree in trees {
                match old.tree(tree).ok().flatten() {
                    // Where the master's directory was a link, the tree was recorded as empty.
                    Some(state) if state.objects.is_empty() => {
                        empty.insert(tree);
                    }
                    Some(state) => self.import_tree(&old, tree + offset, state)?,
                    None => {}
                }
            }

            for push in &mut imported {
                push.number += offset;
                if push.restores > 0 {
                    push.restores += offset;
                }
                if empty.contains(&push.tree) {
                    push.tree = 0;
                    push.changes.clear();
                    push.left_out = 0;
                } else {
                    push.tree += offset;
                }
            }

            // Merge by time: each imported push goes before the first known push that is later. The search starts behind the push that was
            // inserted last, so the imported pushes keep their order.
            let mut from = 0;
            for push in imported {
                let later = pushes.iter().skip(from).position(|known| known.at > push.at);
                let place = later.map_or(pushes.len(), |later| from + later);
                pushes.insert(place, push);
                from = place + 1;
            }
            Dir::open(self.store.dir())?.sync_file_system()?;
            self.store.update(LOG, |log: &mut Pushes| log.pushes = pushes)?;
        }
        old.store.remove(LOG)
    }

    fn import_tree(&self, old: &PushLog, number: u64, state: TreeState) -> io::Result<()> {
        fs::create_dir_all(self.contents.path(""))?;
        for object in state.objects.values().filter(|object| !object.digest.is_empty()) {
            let [from, to] = [old, self].map(|log| log.contents.path(&object.digest));
            if !self.contents.has(&object.digest, object.size) && old.contents.open(&object.digest).is_ok() {
                fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
            }
        }
        self.store
            .update(&file_of(number), |tree: &mut TreeState| *tree = state)
    }
}
