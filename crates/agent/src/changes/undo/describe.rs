//! Describes the changes of a run, as text and as JSON, for `cfagent --history`.

use std::collections::BTreeMap;

use bstr::ByteSlice;
use serde_json::{Value, json};

use super::record::{After, ObjectChange, ObjectState, OldContent, Perms, RunRecord};
use crate::rules::owner;
use dsau_base::diag::plain;

pub fn shown(change: &ObjectChange) -> String {
    change.path.to_str_lossy().into_owned()
}

/// A path for JSON; bytes that are not UTF-8 are escaped.
pub fn name(change: &ObjectChange) -> String {
    change
        .path
        .to_str()
        .map_or_else(|_| dsau_transfer::state::key_of(&change.path), str::to_string)
}

/// The changed properties of an object.
pub fn changed_properties(change: &ObjectChange) -> Vec<&'static str> {
    let left = match &change.after {
        After::Unknown => return vec!["unfinished"],
        After::Is(left) => Some(left),
        After::Expected(_) => None,
    };
    match (&change.was, left) {
        (ObjectState::Nothing, Some(ObjectState::Nothing)) => return vec!["nothing"],
        (ObjectState::Nothing, _) => return vec!["created"],
        (_, Some(ObjectState::Nothing)) => return vec!["removed"],
        (ObjectState::Link { .. }, Some(ObjectState::Link { .. })) if !change.rights => return vec!["link"],
        (was, Some(left)) if was.word() != left.word() => return vec!["replaced"],
        (ObjectState::File(_), None) | (_, Some(_)) => {}
        _ => return vec!["replaced"],
    }

    let mut what = Vec::new();
    if !change.rights && matches!(change.was, ObjectState::File(_)) {
        what.push("content");
    }
    if let (Some(was), Some(left)) = (change.was.rights(), rights_after(change)) {
        if was.mode != left.mode {
            what.push("mode");
        }
        if (was.uid, was.gid) != (left.uid, left.gid) {
            what.push("owner");
        }
    }

    if what.is_empty() {
        what.push("nothing");
    }
    what
}

/// Mode and owner after the run, if they were recorded.
fn rights_after(change: &ObjectChange) -> Option<Perms> {
    let was = change.was.rights();
    match &change.after {
        After::Is(left) => left.rights(),
        After::Expected(expected) => was.map(|was| expected.perms_or(was)),
        After::Unknown => None,
    }
}

/// Number of changed objects by property.
pub fn counts(record: &RunRecord) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for word in record.changes.iter().flat_map(changed_properties) {
        *counts.entry(word).or_default() += 1;
    }
    counts
}

/// `content, mode  /etc/motd: mode 644 -> 600`
pub fn described(change: &ObjectChange) -> String {
    let mut notes = Vec::new();
    if let (Some(was), Some(left)) = (change.was.rights(), rights_after(change)) {
        if was.mode != left.mode && !matches!(change.was, ObjectState::Link { .. }) {
            notes.push(format!("mode {:o} -> {:o}", was.mode, left.mode));
        }
        if (was.uid, was.gid) != (left.uid, left.gid) {
            notes.push(format!("owner {} -> {}", owners(was), owners(left)));
        }
    }

    if !change.rights
        && let (ObjectState::Link { target: was, .. }, After::Is(ObjectState::Link { target: left, .. })) =
            (&change.was, &change.after)
    {
        notes.push(format!("{was} -> {left}"));
    }
    match &change.keep {
        OldContent::Lost(why) => notes.push(format!("the old content was not saved: {}", plain(why))),
        OldContent::Moved(to) => notes.push(format!("moved to {to}")),
        OldContent::Whole | OldContent::Content(_) => {}
    }

    let text = format!("{:<8} {}", changed_properties(change).join(", "), shown(change));
    if notes.is_empty() {
        text
    } else {
        format!("{text}: {}", notes.join(", "))
    }
}

/// `user:group`
pub(super) fn owners(rights: Perms) -> String {
    format!("{}:{}", owner::user_name(rights.uid), owner::group_name(rights.gid))
}

pub fn json_of(run: u32, change: &ObjectChange) -> Value {
    let state = |state: &ObjectState| {
        let mut value = json!({"kind": state.word()});
        if let Some(rights) = state.rights() {
            value["mode"] = json!(format!("{:04o}", rights.mode));
            value["uid"] = json!(rights.uid);
            value["gid"] = json!(rights.gid);
        }
        match state {
            ObjectState::File(plain) => value["size"] = json!(plain.size),
            ObjectState::Link { target, .. } if !change.rights => value["target"] = json!(target),
            _ => {}
        }
        value
    };
    let after = match &change.after {
        After::Is(left) => state(left),
        After::Expected(expected) => json!({"kind": "file", "mode": expected.mode.map(|mode| format!("{mode:04o}")),
            "uid": expected.uid, "gid": expected.gid, "digest": expected.digest}),
        After::Unknown => Value::Null,
    };
    let kept = !matches!(change.keep, OldContent::Lost(_));
    json!({"run": run, "path": name(change), "what": changed_properties(change), "before": state(&change.was), "after": after,
        "kept": kept})
}
