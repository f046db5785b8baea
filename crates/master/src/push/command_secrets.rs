//! Adds the secrets from commands to the tree of a push, as ordinary encrypted files. The commands have run where `cfrun` was typed.

use std::collections::BTreeSet;
use std::io;

use bstr::ByteSlice;

use super::{Kind, Notice, Operator, Origin, PushError, Request, Source};
use crate::Master;
use crate::history::{
    Contents, MAX_POLICY, ObjectKind, Push, PushLog, RECIPIENTS, SECRET_SUFFIX, TreeObject, TreeState, class_of,
};
use crate::registry::access::Site;
use crate::secrets::{decrypt, in_memory};
use crate::staging::{Staging, StagingError};
use dsau_base::text::normalized_host_name;
use dsau_policy::PolicyError;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::secret_commands::{SECRET_COMMANDS, SecretCommand};
use dsau_transfer::state::key_of;

/// Earlier texts are looked for in the revisions in use, in this many of the newest trees, and in this many that have changed a secret.
const RECENT_TREES: usize = 4;
const CHANGING_TREES: usize = 12;

/// A secret that a push cannot provide.
#[derive(Debug, thiserror::Error)]
#[error("{}: cannot get {}: {cause}", .secret.pos, .secret.path)]
pub struct MissingSecret {
    pub secret: SecretCommand,
    pub cause: String,
    /// The hosts of the push that get it.
    pub hosts: Vec<String>,
}

fn commands_of(tree: &TreeState, contents: &Contents) -> Result<Vec<SecretCommand>, PolicyError> {
    let file = tree.objects.get(SECRET_COMMANDS);
    match file.and_then(|file| contents.text(&file.digest, MAX_POLICY)) {
        Some(text) => SecretCommand::parse_all(&text),
        None => Ok(Vec::new()),
    }
}

pub(super) fn add(
    staging: &Staging<'_>,
    tree: &mut TreeState,
    source: &Source,
    request: &Request<'_>,
    operator: &mut dyn Operator,
) -> Result<(), PushError> {
    let master = staging.master();
    let contents = master.contents();
    let commands = commands_of(tree, &contents).map_err(PushError::SecretCommands)?;
    if commands.is_empty() {
        return Ok(());
    }

    // A promotion gives exactly its revision, so it takes nothing from another.
    let is_promotion = request.kind == Kind::Push && matches!(source.origin(), Origin::Revision(_));
    let earlier = if is_promotion {
        Vec::new()
    } else {
        earlier_trees(staging, &master.push_log().map_err(PushError::History)?)
    };

    for secret in commands {
        let path = secret.encrypted_path();
        if tree.get(path.as_bytes()).is_some_and(|object| object.is_from_command) {
            continue;
        }
        check_place(tree, &secret).map_err(PushError::SecretCommands)?;

        let cause = match source.command_outputs.get(&secret.path) {
            Some(Ok(encrypted)) => {
                let object = stored(master, tree, &earlier, &path, encrypted).map_err(StagingError::Freeze)?;
                insert(tree, &path, object);
                continue;
            }
            Some(Err(cause)) => cause.clone(),
            None if is_promotion => "its command had failed when this revision was made".into(),
            None => "a rollback runs no command".into(),
        };

        // Without a new text, the last one of the same command stays in the revision, for the hosts that may be given it later.
        let has_same_command = |other: &&TreeState| {
            let commands = commands_of(other, &contents).unwrap_or_default();
            commands
                .iter()
                .any(|one| one.path == secret.path && one.command == secret.command)
        };
        let last = earlier
            .iter()
            .filter(has_same_command)
            .find_map(|other| other.get(path.as_bytes()));
        let hosts = receivers(staging, tree, &path, request);
        let missing = MissingSecret { secret, cause, hosts };
        let needs_new_text = request.kind == Kind::Push || last.is_none();
        if needs_new_text && !missing.hosts.is_empty() {
            return Err(PushError::MissingSecret(Box::new(missing)));
        }

        if request.kind == Kind::Push && !is_promotion {
            operator.tell(Notice::MissingSecret(&missing));
        }
        if let Some(last) = last {
            insert(tree, &path, last.clone());
        }
    }
    Ok(())
}

/// The newest first.
fn earlier_trees(staging: &Staging<'_>, log: &PushLog) -> Vec<TreeState> {
    let mut seen = BTreeSet::new();
    let pushes = log.pushes().unwrap_or_default();
    let mut numbers: Vec<_> = pushes
        .iter()
        .rev()
        .map(|push| push.tree)
        .filter(|number| seen.insert(*number))
        .take(RECENT_TREES)
        .collect();
    let has_changed_secret = |push: &&Push| push.changes.iter().any(|(_, path)| path.ends_with(SECRET_SUFFIX));
    let changing = pushes.iter().rev().filter(has_changed_secret).map(|push| push.tree);
    numbers.extend(changing.filter(|number| seen.insert(*number)).take(CHANGING_TREES));
    numbers.extend(
        staging
            .targets()
            .in_use()
            .into_iter()
            .rev()
            .filter(|number| seen.insert(*number)),
    );

    // Only what concerns the secrets is kept in memory.
    let read = |number| {
        let mut tree = log.tree(number).ok()??;
        tree.objects
            .retain(|key, object| object.is_from_command || key == RECIPIENTS || key == SECRET_COMMANDS);
        Some(tree)
    };
    numbers.into_iter().filter_map(read).collect()
}

/// Fails if the site has a file for the same secret, or something other than a directory above it.
fn check_place(tree: &TreeState, secret: &SecretCommand) -> Result<(), PolicyError> {
    let path = &secret.path;
    let twins = [
        secret.encrypted_path(),
        path.clone(),
        format!("{path}{}", TEMPLATE_SUFFIX.as_bstr()),
    ];
    if let Some(twin) = twins.iter().find(|twin| tree.get(twin.as_bytes()).is_some()) {
        return Err(secret.conflict(twin));
    }

    let is_in_the_way = |dir: &&str| {
        tree.get(dir.as_bytes())
            .is_some_and(|found| found.kind != ObjectKind::Dir)
    };
    match directories_above(path).find(is_in_the_way) {
        Some(dir) => Err(PolicyError::new(&secret.pos, format!("{dir} is not a directory"))),
        None => Ok(()),
    }
}

fn directories_above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

/// The object for a new output. age never encrypts a text twice in the same way, so an earlier file with that text is used again.
fn stored(
    master: &Master,
    tree: &TreeState,
    earlier: &[TreeState],
    path: &str,
    encrypted: &str,
) -> io::Result<TreeObject> {
    let contents = master.contents();
    let recipients = |tree: &TreeState| tree.objects.get(RECIPIENTS).map(|file| file.digest.clone());
    // If the master cannot decrypt the output, the check of the secrets says so later.
    if let Ok(text) = decrypt(master, in_memory(encrypted.as_bytes())?) {
        let mut tried = BTreeSet::new();
        for other in earlier.iter().filter(|other| recipients(other) == recipients(tree)) {
            if let Some(object) = other.get(path.as_bytes())
                && tried.insert(&object.digest)
                && let Ok(old) = contents.open(&object.digest).and_then(|file| decrypt(master, file))
                && old == text
            {
                return Ok(object.clone());
            }
        }
    }

    let batch = contents.batch(0)?;
    let content = batch.add(&mut encrypted.as_bytes())?;
    batch.commit()?;
    Ok(tree.objects[SECRET_COMMANDS].with_content(content))
}

/// Adds a secret, and the directories above it that the tree lacks. All get the owner of the file that names the commands.
fn insert(tree: &mut TreeState, path: &str, mut file: TreeObject) {
    let model = &tree.objects[SECRET_COMMANDS];
    (file.uid, file.gid) = (model.uid, model.gid);
    file.mode = 0o644;
    file.is_from_command = true;

    let mut directory = file.with_content((String::new(), 0));
    directory.kind = ObjectKind::Dir;
    directory.mode = 0o755;
    for dir in directories_above(path) {
        tree.objects
            .entry(key_of(dir.as_bytes()))
            .or_insert_with(|| directory.clone());
    }
    tree.objects.insert(key_of(path.as_bytes()), file);
}

/// The hosts of the request that get the secret at this path.
fn receivers(staging: &Staging<'_>, tree: &TreeState, path: &str, request: &Request<'_>) -> Vec<String> {
    let outline = staging.outline(tree);
    let groups = outline.groups();
    let registry = &staging.targets().registry;
    let site = Site::new(&outline, &groups, registry);
    let class = class_of(path.into()).unwrap_or_default();
    let gets_it = |host: &&&str| {
        let name = normalized_host_name(host);
        let host = registry.known_host(&name);
        site.access(host).is_entrusted(class, host)
    };
    request.hosts.iter().filter(gets_it).map(ToString::to_string).collect()
}
