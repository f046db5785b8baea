//! Whether `deletehome=` may delete a home directory: everything in it must be the account's alone.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::directory::SHARED;
use super::rule::State;
use super::{User, UserError};
use crate::accounts::database::{self, Account, Database};
use crate::{BytesPath, Job};
use dsau_base::sys::mount_table::{Mount, Mounts};

impl User<'_, '_> {
    pub(super) fn check_home_removal(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        let paths = self.run.query.paths;
        let refuse = |why: String| {
            let home = account.home.clone();
            Err(UserError::HomeRemoval { home, why })
        };
        let home = account.home_below(paths);
        let resolved = home.canonicalize().map_err(UserError::file(&home))?;

        // userdel(8) crosses mount points.
        let mounts = Mounts::read().map_err(UserError::file(Path::new("/proc/self/mountinfo")))?;
        let is_inside = |mount: &&Mount| mount.target.as_path().starts_with(&resolved);
        if let Some(mount) = mounts.0.iter().find(is_inside) {
            return refuse(format!("a file system is mounted at {}", mount.target));
        }
        if let Some(mount) = mount_of_part(&mounts, &resolved) {
            return refuse(format!("its files are also mounted at {}", mount.target));
        }

        // Collect the homes of all other accounts: the local ones, and those of the directory service that own something in this home.
        let mut others: Vec<Account> = database.others(account).collect();
        for uid in directory_owners(&resolved) {
            others.extend(database.directory_account(uid)?);
        }

        let homes = others.into_iter().map(|other| (other.home_below(paths), other.name));
        // The local account may hide an account of the directory service that has the same name or user ID. The removal is refused if the
        // home of the hidden account is inside this home. It is also refused if both have the same name, because userdel(8) deletes the
        // mailbox of that name too.
        let mut hidden = self.shared.directory.hidden_by(account)?;
        hidden.retain(|(name, home)| *name == account.name || is_within(&database::below(paths, home), &resolved));
        if let Some((other, _)) = hidden.first() {
            self.shared.directory.remember(self.run, (SHARED, &account.name))?;
            return refuse(format!(
                "the account {other} of the directory service uses it or its mailbox"
            ));
        }

        for (path, other) in homes.chain(self.homes_of_other_rules(database)?) {
            if is_within(&path, &resolved) {
                // Remember an account of the directory service, so that the home is also safe while that service is down.
                if database.account(&other)?.is_some_and(|other| !other.is_local()) {
                    self.shared.directory.remember(self.run, (SHARED, &account.name))?;
                }
                return refuse(format!("it contains the home directory of {other}"));
            }
        }

        // In these two cases userdel(8) would remove the account but leave its home, and no later run would know of it.
        let meta = fs::symlink_metadata(home.components().as_path()).map_err(UserError::file(&home))?;
        if meta.is_symlink() {
            refuse("it is a symbolic link".into())
        } else if meta.uid() != account.uid {
            refuse("it belongs to another user".into())
        } else {
            Ok(())
        }
    }

    /// The home directories that other accounts have or get, by rules that may still apply in this run.
    fn homes_of_other_rules(&self, database: &Database) -> Result<Vec<(PathBuf, BString)>, UserError> {
        let query = &self.run.query;
        let mut homes = Vec::new();
        for (name, rules) in self.shared.rules.iter().filter(|(name, _)| **name != self.job.object) {
            for rule in rules.iter().filter(|rule| query.could_hold(&rule.class)) {
                let job = Job {
                    rule: rule.clone(),
                    object: name.clone(),
                    ..self.job.clone()
                };
                if matches!(State::of(query, &job), Ok(Some(State::Absent))) {
                    continue;
                }

                let home = match query.value(&job, "home") {
                    Some(home) => home,
                    None => database
                        .account(name)?
                        .map_or_else(|| database::default_home(name), |other| other.home),
                };
                homes.push((database::below(query.paths, &home), name.clone()));
            }
        }
        Ok(homes)
    }
}

/// Whether `path` is at or below `directory`, also by way of links or of a bind mount above the directory.
fn is_within(path: &Path, directory: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    let path = path.canonicalize().unwrap_or_else(|_| path.into());
    let wanted = identity(directory);
    path.ancestors().any(|above| identity(above) == wanted)
}

/// A bind mount of the directory, or of something in it.
fn mount_of_part<'a>(mounts: &'a Mounts, directory: &Path) -> Option<&'a Mount> {
    let holder = mounts.holding(directory)?;
    let below_mount_point = directory.strip_prefix(holder.target.as_path()).ok()?;
    // The path of the directory within its file system, which a bind mount has as its root.
    let source = holder.root.as_path().join(below_mount_point);
    let shows_part = |mount: &&Mount| mount.device == holder.device && mount.root.as_path().starts_with(&source);
    mounts.0.iter().find(shows_part)
}

/// The owners of all directories in a tree. A directory service may not list its accounts, so those with a home in the tree are found
/// by these user IDs.
fn directory_owners(top: &Path) -> HashSet<u32> {
    let mut owners = HashSet::new();
    let mut pending = vec![top.to_path_buf()];
    while let Some(directory) = pending.pop() {
        owners.extend(fs::symlink_metadata(&directory).map(|meta| meta.uid()));
        pending.extend(
            fs::read_dir(directory)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(|entry| entry.path()),
        );
    }
    owners
}
