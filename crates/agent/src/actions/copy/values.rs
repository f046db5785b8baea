//! The directory `values` comes with the policy, so that no `update.conf` has to name it.

use std::io;
use std::path::Path;
use std::rc::Rc;

use super::options::CopyOptions;
use super::tree;
use crate::changes::At;
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use crate::{BytesPath, Job, Run};
use dsau_policy::data::values_beside;
use dsau_policy::{Attr, Attrs, Phase, Rule};
use dsau_transfer::fsx::{Select, Source, SourceError};

/// In the state directory: the values of this host come from a master. Others are never removed.
const FETCHED: &str = "values-fetched";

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

/// Does nothing unless the job has copied the policy.
pub(super) fn fetch(
    run: &mut Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    from: &Path,
    to: &Path,
) -> Result<(), SourceError> {
    if run.query.phase != Phase::Update || !source.serves_values() {
        return Ok(());
    }
    let inputs = run.query.machine.inputs();
    let is_policy = to == inputs || to.canonicalize().is_ok_and(|to| inputs.canonicalize().ok() == Some(to));
    let [Some(from), Some(to)] = [from, inputs].map(|dir| values_beside(&dir.join("cfagent.conf"))) else {
        return Ok(());
    };
    if !is_policy || from == to && crate::sources::is_local(source.name().into()) {
        return Ok(());
    }
    let store = run.effects.state.store().cloned();
    let was_fetched = store.as_ref().is_some_and(|store| store.dir().join(FETCHED).exists());
    let result = match source.manifest(&from, &Select::default()) {
        Err(SourceError::Missing | SourceError::Refused(_)) if !was_fetched => return Ok(()),
        Err(SourceError::Missing) => remove(run, job, &to).map_err(SourceError::from),
        Err(error) => Err(error),
        Ok(_) => {
            if !was_fetched && let Some(store) = run.effects.state.writable_store() {
                store.update(FETCHED, |fetched: &mut bool| *fetched = true)?;
            }
            copy(run, job, source, (&from, &to))
        }
    };
    match result {
        Err(error) if !matches!(error, SourceError::Unreachable(_)) => {
            tree::report_failure(run, job, source.name(), &from, &error);
            Ok(())
        }
        other => other,
    }
}

fn copy(run: &mut Run<'_>, job: &Job, source: &mut dyn Source, (from, to): (&Path, &Path)) -> Result<(), SourceError> {
    let attr = |(name, value): (&'static str, &str)| Attr {
        name,
        value: value.into(),
        pos: job.rule.pos.clone(),
    };
    let kept = job
        .rule
        .attrs
        .0
        .iter()
        .filter(|attr| matches!(attr.name, "server" | "action" | "failover"));
    let attrs = Attrs(kept.cloned().chain(ATTRIBUTES.map(attr)).collect());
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
    // The owner on the master may be an ordinary user here.
    (options.owners_given, options.groups_given, options.is_values) = (true, true, true);
    tree::copy(run, &job, &options, source, (from, to))?;
    // Without a trace of a secret that the master could not decrypt, templates would take it for one that is not set.
    let unread = source.unread().iter().filter(|(path, _)| path.contains(&b'/'));
    for path in unread.map(|(path, _)| to.join(path.as_path())) {
        if !run.effects.dry && !path.exists() {
            let mut name = path.into_os_string();
            name.push(".age");
            std::fs::write(name, "")?;
        }
    }
    Ok(())
}

/// The master no longer has values.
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
