//! What the wizard does to staging: it switches it on and off, registers hosts, and edits its settings in all revisions.

use std::collections::BTreeMap;

use super::stack::Entry;
use super::targets::Targets;
use super::update::{Staging, lost};
use super::{KNOWN_HOSTS, PRIVATE, StagingError, mark};
use crate::history::{HostMove, MAX_POLICY, ObjectKind, Outcome, TreeState};
use crate::records::TARGETS;
use crate::registry::Registry;
use crate::{Master, PushLock};
use dsau_policy::secret_commands::SECRET_COMMANDS;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::{Store, key_of};

fn lock(master: &Master) -> Result<PushLock, StagingError> {
    let mut wait = |holder: &str| {
        ::log::warn!("waiting for another push: {holder}");
        true
    };
    Ok(PushLock::acquire(master, "csync_wizard", &mut wait)?)
}

/// Whether hosts get revisions instead of the working tree.
pub fn is_enabled(master: &Master) -> bool {
    master.records().join(TARGETS).exists() || mark::check_disabled(master).is_err()
}

/// Switches staging on, with the working tree as the revision of all hosts; returns the default revision. If staging is on
/// already nothing changes, unless its targets are damaged or lost.
pub fn enable(master: &Master) -> Result<u64, StagingError> {
    let lock = lock(master)?;
    if let Ok(Some(targets)) = Targets::read(master) {
        return Ok(targets.default.revision);
    }

    // `disable` has saved the registry in these two files, if staging has been on before.
    let path = master.records().join(PRIVATE);
    let private = Store::peek(&path).map_err(|source| StagingError::Read { path, source })?;
    let path = master.records().join(KNOWN_HOSTS);
    let (identities, former) = Store::peek(&path)
        .map_err(|source| StagingError::Read { path, source })?
        .unwrap_or_default();
    let targets = Targets {
        registry: Registry {
            private: private.unwrap_or_default(),
            identities,
            former,
        },
        ..Targets::default()
    };
    let mut staging = Staging::with(master, &lock, targets);
    staging.register_listed(&[])?;

    let mut frozen = staging.freeze()?;
    // No command runs here, and the hosts must not lose those secrets when damaged targets are replaced.
    if frozen.objects.contains_key(SECRET_COMMANDS) {
        frozen.take_command_secrets(&master.push_log()?.newest().unwrap_or_default());
    }
    if let Some(refusal) = staging
        .review(&frozen, &[], &|_| Vec::new())?
        .refusals
        .into_iter()
        .next()
    {
        return Err(StagingError::Privacy(refusal));
    }

    let is_partial = false;
    let revision = staging.record(&frozen, Outcome::Finished("staging enabled".into()), is_partial, None)?;
    staging.targets.default.revision = revision.number;
    staging.targets.default.stack = vec![Entry::new(revision.number, revision.number)];
    staging.targets.ids.insert(revision.number, revision.id);
    staging.save()?;
    // The targets hold the hosts from here on. Remove the saved copy, or a later repair of damaged targets would start from outdated hosts.
    Store::open(master.records())?.remove(KNOWN_HOSTS)?;
    Ok(revision.number)
}

/// Switches staging off: all hosts get the working tree again, private directories included.
pub fn disable(master: &Master) -> Result<(), StagingError> {
    let _lock = lock(master)?;
    let records = Store::open(master.records())?;
    if let Ok(Some(targets)) = Targets::read_stored(master) {
        records.put(PRIVATE, &targets.registry.private)?;
        records.put(KNOWN_HOSTS, &(targets.registry.identities, targets.registry.former))?;
    }
    records.remove(TARGETS)?;
    mark::unmark(master)?;
    Ok(Dir::open(master.records())?.sync()?)
}

/// Takes note of hosts that were added, removed or given new keys, and records the names of those in `renewed` anew. Does nothing
/// without staging.
pub fn refresh_hosts(master: &Master, renewed: &[String]) -> Result<(), StagingError> {
    with_staging(master, |staging| {
        staging.register_listed(renewed)?;
        staging.save()
    })
}

/// A file of the revision that a host gets; without `host`, of the default one. `None` if it has no such file, and without staging.
pub fn read(master: &Master, host: Option<&str>, path: &str) -> Result<Option<Vec<u8>>, StagingError> {
    let Some(targets) = Targets::read(master)? else {
        return Ok(None);
    };

    // No host has the empty name, so it gets the default target.
    let number = targets.target_of(host.unwrap_or_default()).revision;
    let log = master.push_log()?;
    let tree = log.tree(number)?.ok_or_else(|| lost("the tree", number))?;
    let file = tree
        .get(path.as_bytes())
        .filter(|object| object.kind == ObjectKind::File);
    let content = file.map(|file| {
        log.contents
            .text(&file.digest, MAX_POLICY)
            .ok_or_else(|| lost(path, number))
    });
    Ok(content.transpose()?)
}

/// Gets the path and content of a file, and returns its new content; `None` leaves it as it is.
pub type Edit<'a> = dyn FnMut(&str, &[u8]) -> Option<Vec<u8>> + 'a;

/// Applies an edit of the files at `paths` to every revision that hosts get now, without publishing anything else from the working
/// tree. `what` describes it in the history. Does nothing without staging.
pub fn amend(master: &Master, what: &str, paths: &[&str], edit: &mut Edit<'_>) -> Result<(), StagingError> {
    with_staging(master, |staging| {
        let mut amended = BTreeMap::new();
        for number in staging.targets.current() {
            if let Some(tree) = edited(master, number, paths, edit)? {
                staging.protect(&tree);
                let moves = HostMove::of(
                    staging
                        .targets
                        .registry
                        .identities
                        .keys()
                        .filter(|host| staging.targets.target_of(host).revision == number)
                        .map(|host| (host.as_str(), number, 0)),
                );

                let is_partial = number != staging.targets.default.revision;
                let revision = staging.record(&tree, Outcome::Settings(what.into()), is_partial, Some(moves))?;
                staging.targets.ids.insert(revision.number, revision.id);
                amended.insert(number, revision.number);
            }
        }

        // Each host gets the edited form of its revision. The entries further down its stack keep the old settings, and are marked so.
        for target in staging.targets.targets_mut(None) {
            if let Some(revision) = amended.get(&target.revision) {
                for entry in &mut target.stack {
                    entry.has_old_settings = true;
                }
                target.amend(*revision);
            }
        }
        staging.save()
    })
}

/// A revision after an edit; `None` if it is unchanged.
fn edited(master: &Master, number: u64, paths: &[&str], edit: &mut Edit<'_>) -> std::io::Result<Option<TreeState>> {
    let log = master.push_log()?;
    let mut tree = log.tree(number)?.ok_or_else(|| lost("the tree", number))?;
    let batch = log.contents.batch(0)?;
    let mut changed = false;
    for path in paths {
        let object = tree.objects.get_mut(&key_of(path.as_bytes()));
        let Some(object) = object.filter(|object| object.kind == ObjectKind::File) else {
            continue;
        };
        let old = log
            .contents
            .text(&object.digest, MAX_POLICY)
            .ok_or_else(|| lost(path, number))?;
        if let Some(new) = edit(path, &old).filter(|new| *new != old) {
            *object = object.with_content(batch.add(&mut new.as_slice())?);
            changed = true;
        }
    }
    batch.commit()?;
    Ok(changed.then_some(tree))
}

fn with_staging(
    master: &Master,
    change: impl FnOnce(&mut Staging<'_>) -> Result<(), StagingError>,
) -> Result<(), StagingError> {
    if !is_enabled(master) {
        return Ok(());
    }
    let lock = lock(master)?;
    Staging::open(master, &lock)?.as_mut().map_or(Ok(()), change)
}
