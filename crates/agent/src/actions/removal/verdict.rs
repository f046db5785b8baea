//! Decides whether an object of the ledger may be removed. Nothing is changed here.

use std::io;
use std::path::Path;
use std::rc::Rc;

use bstr::{BString, ByteSlice};
use nix::unistd::User;

use crate::actions::adoption;
use crate::changes::At;
use crate::changes::undo::PackageOwners;
use crate::records::ledger::Copied;
use crate::{BytesPath, Run};
use dsau_policy::adoption::{CHANGED_ON_HOST, EXISTED_BEFORE};
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::Meta;

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is an unchanged copy, an adopted file, or an empty directory.
    Remove { is_dir: bool },
    /// It does not exist, is a directory that has other uses, or now belongs to another action.
    Gone,
    /// It must be looked at again in a later run. Either it is a directory with a file whose removal is held, or it is gone but a
    /// service may still revert that change and so bring it back.
    Pending,
    /// It stays until an instance that has lost its rule is stopped and disabled.
    Needed,
    /// Another rule manages it.
    Managed,
    /// It stays, for this reason.
    Kept(String),
}

/// Decides about the object at `at`, for which the ledger has `entry`. `obstacle` is a reason of the caller to keep the object. For a
/// file, the verdict gives that reason only if there is no other reason to keep it.
pub fn decide(
    run: &Run<'_>,
    packages: &PackageOwners,
    at: At<'_>,
    entry: &Copied,
    obstacle: Option<&str>,
) -> io::Result<Verdict> {
    let At { dir, name, path } = at;
    let Some(meta) = run.effects.files.look(dir, name, path)? else {
        return Ok(decide_missing(run, path));
    };

    if meta.is_dir() {
        let files = &run.effects.files;
        let names = || files.enter(dir, name, path).and_then(|dir| files.names(&dir, path));
        // Only a directory that a copy has created is removed, and only if it is empty and no package owns it.
        let is_made_by_copy = entry.created && (entry.is_dir || entry.is_blank());
        if !is_made_by_copy || obstacle.is_some() {
            return Ok(Verdict::Gone);
        }
        if !names().is_ok_and(|names| names.is_empty()) {
            let is_held = run.effects.state.services.has_held_below(path);
            return Ok(if is_held { Verdict::Pending } else { Verdict::Gone });
        }
        if run.query.site_rules().removes_former && packages.of(path).is_some() {
            return Ok(Verdict::Gone);
        }
    } else if is_taken_over(run, path) {
        return Ok(Verdict::Gone);
    } else if is_managed(run, path) {
        return Ok(Verdict::Managed);
    } else if is_read_by_rule(run, Section::Copy, path) {
        return Ok(Verdict::Kept("a local copy reads it".into()));
    } else if let Some(why) = reason_to_keep(packages, run, at, &meta, entry)?.or(obstacle.map(String::from)) {
        return Ok(Verdict::Kept(why));
    }
    Ok(Verdict::Remove { is_dir: meta.is_dir() })
}

/// Decides about an object that does not exist, whether or not its directory does. The ledger must still know it if it comes back.
pub fn decide_missing(run: &Run<'_>, path: &Path) -> Verdict {
    if run.effects.state.services.may_revert(path) {
        Verdict::Pending
    } else {
        Verdict::Gone
    }
}

fn reason_to_keep(
    packages: &PackageOwners,
    run: &Run<'_>,
    at: At<'_>,
    meta: &Meta,
    entry: &Copied,
) -> io::Result<Option<String>> {
    let At { dir, name, path } = at;
    let owner = || {
        packages
            .of(path)
            .map(|package| format!("it belongs to the package {package}"))
    };
    if is_adopted(run, path, entry) && (meta.is_file() || meta.is_link()) {
        return Ok(owner());
    }
    if !entry.created {
        return Ok(Some(EXISTED_BEFORE.into()));
    }

    // In the preview of a rollback, the file may only be planned. Then there is nothing on the disk to compare.
    if dir.look(name)?.is_some() && !entry.is_unchanged(dir, name, meta)? {
        return Ok(Some(CHANGED_ON_HOST.into()));
    }

    if !run.query.site_rules().removes_former {
        return Ok(None);
    }
    Ok(owner())
}

/// The revision that withdraws a file may also be the first to adopt it.
pub fn is_adopted(run: &Run<'_>, path: &Path, entry: &Copied) -> bool {
    adoption::declared(&run.query).adopts(path, entry.is_adopted)
}

/// Whether a path is the destination of a copy rule that could hold, among the rules that `counts` accepts.
pub fn is_destination(run: &Run<'_>, path: &Path, counts: impl Fn(&Rule) -> bool) -> bool {
    let query = &run.query;
    let provides = |rule: &Rc<Rule>| {
        counts(rule)
            && query.could_hold(&rule.class)
            && rule
                .attrs
                .all("destination")
                .flat_map(|to| query.iterate(to.value.as_bstr()))
                .any(|to| to.as_path() == path)
    };
    query.rules(Section::Copy).iter().any(provides)
}

/// Whether a rule copies to a file or edits it.
fn is_managed(run: &Run<'_>, path: &Path) -> bool {
    is_read_by_rule(run, Section::EditFiles, path) || is_destination(run, path, |_| true)
}

/// Whether an edit, or a copy on this machine, names exactly this file as the one that it reads. A rule for a directory above the file
/// does not count, because it takes whatever is there.
fn is_read_by_rule(run: &Run<'_>, section: Section, path: &Path) -> bool {
    let query = &run.query;
    let names = |rule: &Rc<Rule>| {
        let reads_file = rule.section == Section::EditFiles || rule.destination().is_some();
        let is_local = reads_file && rule.attrs.get("server").is_none() && query.could_hold(&rule.class);
        is_local
            && query
                .iterate(rule.promiser.as_bstr())
                .iter()
                .any(|named| named.as_path() == path)
    };
    query.rules(section).iter().any(names)
}

/// Whether a rule makes a link of the path, or keeps the ssh keys of an account in it.
fn is_taken_over(run: &Run<'_>, path: &Path) -> bool {
    let query = &run.query;
    let names = |section, counts: fn(&Rule) -> bool| {
        query
            .rules(section)
            .into_iter()
            .filter(move |rule| counts(rule) && query.holds(&rule.class))
            .flat_map(|rule| query.iterate(rule.promiser.as_bstr()))
    };

    let has_keys = |rule: &Rule| {
        ["sshkey", "sshkeyfile"]
            .iter()
            .any(|name| rule.attrs.get(name).is_some())
    };
    let is_key_file_of = |name: BString| {
        let account = User::from_name(&name.to_str_lossy()).ok().flatten();
        account.is_some_and(|account| path == account.dir.join(".ssh/authorized_keys"))
            || path.ends_with(Path::new("authorized_keys").join(name.as_path()))
    };
    names(Section::Links, |_| true).any(|link| link.as_path() == path)
        || names(Section::Users, has_keys).any(is_key_file_of)
}
