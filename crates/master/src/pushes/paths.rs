//! The pushes that changed a path.

use std::io;

use super::log::{DRAFT, Push, PushLog};
use super::tree::{path_of, place_of};
use dsau_transfer::state::key_of;

/// Whether a path of the tree is at or below `wanted`, which is one too, or else a path on the hosts.
fn is_meant(path: &[u8], wanted: &[u8]) -> bool {
    let is_below = |path: &[u8]| {
        let rest = path.strip_prefix(wanted);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
    };
    is_below(path) || place_of(path).is_some_and(|place| is_below(place) || is_below(&place[1..]))
}

impl PushLog {
    /// The pushes that changed something at or below a path of the tree or of the hosts, each with only these changes and their hosts.
    /// The changes of a template include those of the values, any of which it may use.
    pub fn pushes_of(&self, wanted: &[u8]) -> io::Result<Vec<Push>> {
        let (pushes, mut found) = (self.pushes()?, Vec::new());
        let is_template = |key: &String| key.contains(".cftemplate") && is_meant(&path_of(key), wanted);
        let uses_values = wanted.starts_with(b"/") && self.newest()?.objects.keys().any(is_template);
        let is_meant = |path: &[u8], wanted| is_meant(path, wanted) || uses_values && path.starts_with(b"values/");
        for mut push in pushes.iter().filter(|push| push.outcome != DRAFT).cloned() {
            let mut moves = self.moves(&push, &pushes);
            push.changes.retain(|(_, key)| is_meant(&path_of(key), wanted));
            // An entry names only its first paths, and not which hosts got each.
            if std::mem::take(&mut push.left_out) > 0 || moves.len() > 1 && !push.changes.is_empty() {
                moves.retain(|step| {
                    let trees = [step.from, step.to].map(|number| self.tree(number).ok().flatten());
                    let ([old, Some(new)], true) = (&trees, trees[0].is_some() || step.from == 0) else {
                        return true;
                    };
                    let mut changes = old.clone().unwrap_or_default().changes(new);
                    changes.retain(|(path, _)| is_meant(path, wanted));
                    push.changes
                        .extend(changes.iter().map(|(path, change)| (change.letter(), key_of(path))));
                    !changes.is_empty()
                });
                push.changes.sort_by(|one, other| one.1.cmp(&other.1));
                push.changes.dedup_by(|one, other| one.1 == other.1);
                push.moves = push.moves.map(|_| moves);
            }
            if !push.changes.is_empty() {
                found.push(push);
            }
        }
        Ok(found)
    }
}
