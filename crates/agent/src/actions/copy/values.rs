//! Fetches the directory `values`, and the rules, descriptions and defaults of the host's roles, whenever a rule has copied the policy.
//! No `update.conf` has to name them.

use std::io;
use std::path::Path;
use std::rc::Rc;

use super::options::{CopyKind, CopyOptions};
use super::{listing, tree};
use crate::changes::At;
use crate::records::present_roles;
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use crate::{BytesPath, Job, Run};
use dsau_policy::data::values_beside;
use dsau_policy::role_paths::{ROLES, RolePart, RolePath};
use dsau_policy::{Attr, Attrs, Phase, Rule};
use dsau_transfer::fsx::{Select, Source, SourceError};

/// A marker file in the state directory: the values of this host come from a master. Without it, they are never removed.
const FETCHED: &str = "values-fetched";
/// The same marker for the roles of this host.
const ROLES_FETCHED: &str = "roles-fetched";

/// The attributes with which values and roles are copied.
const ATTRIBUTES: [(&str, &str); 8] = [
    ("recurse", "inf"),
    ("type", "checksum"),
    ("mode", "600"),
    ("purge", "true"),
    ("backup", "false"),
    ("linktype", "copy"),
    ("ignore", ".git"),
    ("exclude", "*~"),
];

/// Fetches the values and then the roles, after `job` has copied `from` to `to`. Does nothing unless that was the copy of the policy.
pub(super) fn fetch(
    run: &mut Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    from: &Path,
    to: &Path,
) -> Result<(), SourceError> {
    if run.query.phase != Phase::Update {
        return Ok(());
    }

    let inputs = run.query.machine.inputs();
    let is_policy = to == inputs || to.canonicalize().is_ok_and(|to| inputs.canonicalize().ok() == Some(to));
    // From here on, `from` and `to` are the directories of the values, on the master and on this host.
    let [Some(from), Some(to)] = [from, inputs].map(|dir| values_beside(&dir.join("cfagent.conf"))) else {
        return Ok(());
    };
    let is_own_source = || from == to && crate::sources::is_local(source.name().into());
    // A master that copies the policy from itself would copy its values onto themselves.
    if !is_policy || is_own_source() {
        return Ok(());
    }

    let was_fetched = is_marked(run, FETCHED);
    let result = match source.manifest(&from, &Select::default()) {
        // A site need not have values. Their absence means something only if this host has had values before.
        Err(SourceError::Missing | SourceError::Refused(_)) if !was_fetched => return Ok(()),
        Err(SourceError::Missing) => remove(run, job, &to).map_err(SourceError::from),
        Err(error) => Err(error),
        Ok(_) => {
            mark(run, FETCHED)?;
            copy(run, job, source, (&from, &to))
        }
    };
    report(run, job, source, &from, result)?;

    let [from, to] = [from, to].map(|values| values.with_file_name(ROLES));
    let result = fetch_roles(run, job, source, (&from, &to));
    report(run, job, source, &from, result)
}

pub(super) fn has_had_roles(run: &Run<'_>) -> bool {
    is_marked(run, ROLES_FETCHED)
}

fn is_marked(run: &Run<'_>, name: &str) -> bool {
    run.effects
        .state
        .store()
        .is_some_and(|store| store.dir().join(name).exists())
}

fn mark(run: &Run<'_>, name: &str) -> io::Result<()> {
    match run.effects.state.writable_store() {
        Some(store) if !is_marked(run, name) => store.update(name, |fetched: &mut bool| *fetched = true),
        _ => Ok(()),
    }
}

/// Reports an error and fails the rule. Only a lost connection is passed on, so that the copy can begin again.
fn report(
    run: &mut Run<'_>,
    job: &Job,
    source: &dyn Source,
    from: &Path,
    result: Result<(), SourceError>,
) -> Result<(), SourceError> {
    match result {
        Err(error) if !matches!(error, SourceError::Unreachable(_)) => {
            tree::report_failure(run, job, source.name(), from, &error);
            Ok(())
        }
        other => other,
    }
}

/// The host's identity, which came with the values, names its roles. A host without roles therefore makes no request.
fn fetch_roles(
    run: &mut Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
) -> Result<(), SourceError> {
    let roles = run
        .effects
        .files
        .identity(run.query.machine.inputs())
        .unwrap_or_default()
        .roles;
    if roles.is_empty() {
        if has_had_roles(run) {
            remove(run, job, to)?;
        }
        return Ok(());
    }

    mark(run, ROLES_FETCHED)?;
    // A role that has run without a description must still count as present once its description is here.
    if run.effects.state.writable_store().is_some() {
        let ledger = &run.effects.ledger;
        present_roles::save(ledger, present_roles::read(run.query.paths, ledger))?;
    }

    let (job, mut options) = implied_copy(run, job, CopyKind::Roles, (from, to))?;
    options.select.recurse = 2;
    let mut listing = listing::list(run, &job, &options, source, (from, to))?;
    // Copy only the top directory, and of each role of this host its directory, its rules, its description and its defaults.
    listing.entries.retain(|entry| match RolePath::below_roles(entry.path) {
        Some(path) => (path.is_policy() || path.part == RolePart::Top) && roles.iter().any(|role| role == path.role),
        None => entry.path.is_empty(),
    });
    tree::apply(run, (&job, &options), source, (from, to), listing, None)
}

/// Makes up the rule that copies a directory beside the policy. `job` is the copy of the policy itself.
fn implied_copy(
    run: &mut Run<'_>,
    job: &Job,
    kind: CopyKind,
    (from, to): (&Path, &Path),
) -> io::Result<(Job, CopyOptions)> {
    let attr = |(name, value): (&'static str, &str)| Attr {
        name,
        value: value.into(),
        pos: job.rule.pos.clone(),
    };
    let attrs = Attrs(
        job.rule
            .attrs
            .0
            .iter()
            .filter(|attr| matches!(attr.name, "server" | "action" | "failover"))
            .cloned()
            .chain(ATTRIBUTES.map(attr))
            .collect(),
    );

    let [object, other] = [from, to].map(|path| path.as_os_str().as_encoded_bytes().into());
    let rule = Rc::new(Rule {
        attrs,
        ..Rule::clone(&job.rule)
    });
    let job = Job {
        rule,
        id: job.id,
        object,
        other,
    };
    let mut options = CopyOptions::of(run, &job).map_err(|bad| io::Error::other(bad.0))?;
    options.kind = kind;
    // The owner on the master is not copied, because that may be an ordinary user here.
    options.perms.has_owner = true;
    options.perms.has_group = true;
    Ok((job, options))
}

fn copy(run: &mut Run<'_>, job: &Job, source: &mut dyn Source, (from, to): (&Path, &Path)) -> Result<(), SourceError> {
    let (job, options) = implied_copy(run, job, CopyKind::Values, (from, to))?;
    tree::copy(run, &job, &options, source, (from, to))?;

    // A secret that the master could not decrypt gets an empty `.age` file. Otherwise templates would take it for one that is not set.
    for (rel, _) in source.unread() {
        // Secrets lie in subdirectories of `values`.
        let is_secret = rel.contains(&b'/');
        let path = to.join(rel.as_path());
        if is_secret && !run.effects.dry && !path.exists() {
            let mut name = path.into_os_string();
            name.push(".age");
            std::fs::write(name, "")?;
        }
    }
    Ok(())
}

/// Removes the directory of values or roles, when the master has none for this host any more.
fn remove(run: &mut Run<'_>, job: &Job, dir: &Path) -> io::Result<()> {
    let place = run.effects.files.place(dir)?;
    let Some(meta) = run.effects.files.look_at(&place)? else {
        return Ok(());
    };
    let done = format!("Removing {}: it is no longer on the master", dir.display());
    let change = FileChange::remove_tree(At::of(&place), meta.is_dir()).never_held();
    run.effects.change(change.before(Notice::Done(done)))?;
    run.record(job, crate::Outcome::Repaired);
    Ok(())
}
