//! Users and groups: IDs of names, and names of IDs for messages.

use std::cell::RefCell;
use std::collections::HashMap;

use bstr::BStr;
use nix::unistd::{Gid, Group, Uid, User};

thread_local! {
    /// A cache. A look-up costs five system calls or a request to a directory server, and a thousand rules may say
    /// `owner=root`.
    static CACHE: RefCell<HashMap<(&'static str, String), u32>> = RefCell::new(HashMap::new());
}

/// Empties the cache. To be called after each action, which may have added a user.
pub(crate) fn forget() {
    CACHE.with_borrow_mut(HashMap::clear);
}

/// The ID of a user, given by name or number; cached until [`forget`].
pub(crate) fn uid(name: &BStr) -> Result<u32, String> {
    number(name, "user", |name| {
        User::from_name(name).ok().flatten().map(|user| user.uid.as_raw())
    })
}

/// The ID of a name, or the name itself if it is a number. `what` is `user` or `group`.
fn number(name: &BStr, what: &'static str, lookup: fn(&str) -> Option<u32>) -> Result<u32, String> {
    let text = text(name, what)?;
    let key = (what, text.to_string());
    if let Some(known) = CACHE.with_borrow(|found| found.get(&key).copied()) {
        return Ok(known);
    }
    if let Some(number) = lookup(text) {
        CACHE.with_borrow_mut(|found| found.insert(key, number));
        return Ok(number);
    }
    text.parse().map_err(|_| format!("Unknown {what} {name}"))
}

/// As [`uid`], of a group.
pub(crate) fn gid(name: &BStr) -> Result<u32, String> {
    number(name, "group", |name| {
        Group::from_name(name).ok().flatten().map(|group| group.gid.as_raw())
    })
}

fn text<'a>(name: &'a BStr, what: &str) -> Result<&'a str, String> {
    std::str::from_utf8(name).map_err(|_| format!("Unknown {what} {name}"))
}

/// The IDs of a comma-separated list. If the current owner is none of them, the first one is set.
pub(crate) fn list(names: &BStr, lookup: fn(&BStr) -> Result<u32, String>) -> Result<Vec<u32>, String> {
    names
        .split(|byte| *byte == b',')
        .filter(|name| !name.is_empty())
        .map(|name| lookup(name.into()))
        .collect()
}

/// As [`list`], but an unknown name is no error. Returns the IDs of the known names, and a message for each unknown one.
pub(crate) fn known(names: &BStr, lookup: fn(&BStr) -> Result<u32, String>) -> (Vec<u32>, Vec<String>) {
    let mut ids = Vec::new();
    let mut unknown = Vec::new();
    for name in names.split(|byte| *byte == b',').filter(|name| !name.is_empty()) {
        match lookup(name.into()) {
            Ok(id) => ids.push(id),
            Err(why) => unknown.push(why),
        }
    }
    (ids, unknown)
}

pub fn user_name(uid: u32) -> String {
    match User::from_uid(Uid::from_raw(uid)) {
        Ok(Some(user)) => user.name,
        _ => uid.to_string(),
    }
}

pub fn group_name(gid: u32) -> String {
    match Group::from_gid(Gid::from_raw(gid)) {
        Ok(Some(group)) => group.name,
        _ => gid.to_string(),
    }
}
