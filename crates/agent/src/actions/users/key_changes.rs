//! Brings every place where sshd finds the keys of an account in line with a rule.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::rc::Rc;

use super::authorized_keys::Keys;
use super::key_file::KeyFile;
use super::{CHANGE, User, UserError, current_sshd, managed_files};
use crate::accounts::database::{Account, Database};
use crate::accounts::key_sources::{self, Files};
use crate::accounts::sshd::{self, Settings, Sshd};
use crate::accounts::sshd_reload::Loaded;
use crate::reporting::diff;
use bstr::ByteSlice;

impl User<'_, '_> {
    fn sshd(&mut self) -> &mut Sshd {
        self.shared.sshd.get_or_insert_with(|| current_sshd(self.run))
    }

    pub(super) fn settings(&mut self, database: &Database, account: &Account) -> Rc<Settings> {
        self.sshd().settings(&database.identity(account))
    }

    pub(super) fn key_files(&mut self, database: &Database, account: &Account) -> Files {
        let paths = self.run.query.paths;
        key_sources::files(self.sshd(), paths, database, account)
    }

    /// Removes keys from all files of the account, and with `grants` adds the named ones. A file that fails stops no other.
    pub(super) fn converge_keys(&mut self, database: &Database, account: &Account, keys: &Keys, grants: bool) {
        let settings = self.settings(database, account);
        if let Some(why) = &settings.failure {
            self.fail(UserError::Sshd(why.clone()));
        }
        self.expected.uses_sshd = settings.failure.is_none();
        self.inputs.sshd = Some(self.sshd().digest());

        let mut files = self.key_files(database, account).own;
        let grants = grants && !files.is_empty();
        // An sshd that has not read its current configuration may still use the default files, so they are purged too. That is not done
        // in a home that belongs to another account.
        if keys.purge
            && self.sshd().loaded != Loaded::Proved
            && !database.is_guest_in_home(account, self.run.query.paths)
        {
            let home = account.home_below(self.run.query.paths);
            for path in sshd::default_files().iter().map(|name| home.join(name.to_string())) {
                if !files.contains(&path) {
                    files.push(path);
                }
            }
        }

        let mut done = Vec::new();
        let mut total_added = 0;
        let mut total_removed = 0;
        for (index, path) in files.iter().enumerate() {
            // A link to an earlier file needs no change of its own.
            if fs::canonicalize(path).is_ok_and(|target| done.contains(&target)) {
                continue;
            }

            let file = KeyFile::new(self.run.query.paths, account, path.clone());
            // New keys go to the first file only.
            let grants = grants && index == 0 && !keys.named.is_empty();
            if self.makes_changes() {
                managed_files::note_key_file(self.run, path);
            }

            let result = self.converge_file(&file, keys, grants, !settings.is("strictmodes", "no"));
            if self.makes_changes() {
                self.inputs.note_file(path);
            }
            match result {
                Ok((added, removed)) => {
                    total_added += added;
                    total_removed += removed;
                    done.extend(fs::canonicalize(path));
                }
                // An error in the first file always counts, because that file gets the new keys. An error in a further file counts only if
                // the rule has to purge it.
                Err(error) if index == 0 || keys.purge => self.fail(error),
                Err(_) => {}
            }
        }

        if total_added > 0 || total_removed > 0 {
            self.report_keys(total_added, total_removed);
        }
    }

    pub(super) fn report_keys(&mut self, added: usize, removed: usize) {
        // `report` marks the rule as irreversible, but a journal can revert a change of keys.
        let is_irreversible = self.is_irreversible;
        self.report(CHANGE, &format!("authorized keys: {added} added, {removed} removed"));
        self.is_irreversible = is_irreversible;
    }

    /// Returns how many keys are added and removed.
    fn converge_file(
        &mut self,
        file: &KeyFile<'_>,
        keys: &Keys,
        grants: bool,
        strict_modes: bool,
    ) -> Result<(usize, usize), UserError> {
        let failed = UserError::file(&file.path);
        if grants {
            file.check_base()?;
        }

        let old = file.existing().map_err(&failed)?;
        let content = old.as_ref().map_or(&[][..], |old| &old.content);
        let merged = keys.merge(content, grants);
        self.note_for_shortcut(&file.path, keys, grants, &merged.content);
        let differs = merged.added + merged.removed > 0;
        let has_bad_mode = grants && old.as_ref().is_some_and(|old| file.has_bad_mode(old, strict_modes));
        let directory_mode = if grants {
            file.directory_mode(strict_modes)
        } else {
            None
        };
        if differs && self.run.query.options.diff {
            let lines = diff::unified(&file.path, content, &merged.content);
            self.run.effects.report.diff(&lines);
        }

        if self.makes_changes() {
            if differs || has_bad_mode {
                file.write(self.run, old.as_ref(), &merged.content).map_err(&failed)?;
            }
            if let Some(mode) = directory_mode {
                file.set_directory_mode(mode).map_err(&failed)?;
            }
        }

        if has_bad_mode || directory_mode.is_some() {
            self.report(CHANGE, "permissions of the authorized keys");
        }
        if grants {
            self.converge_labels(file).map_err(&failed)?;
        }
        Ok((merged.added, merged.removed))
    }

    /// In the dry run before a shortcut: notes a file that gets the same keys, `merged`, whether or not it is reverted first. Its revert
    /// would only bring back keys from before dsau for a moment, and take the present ones away.
    fn note_for_shortcut(&mut self, path: &Path, keys: &Keys, grants: bool, merged: &[u8]) {
        let effects = &mut self.run.effects;
        let Some(promised) = &mut effects.state.trial.promised else {
            return;
        };
        let reverted = match effects.files.node(path) {
            Ok(None) => Some(Vec::new()),
            _ => effects.files.planned_content(path),
        };

        let lines = |content: &[u8]| BTreeSet::from_iter(content.lines().map(<[u8]>::to_vec));
        if !self.warns
            && reverted.is_some_and(|reverted| lines(&keys.merge(&reverted, grants).content) == lines(merged))
        {
            promised.key_files.insert(path.into());
        }
    }

    fn converge_labels(&mut self, file: &KeyFile<'_>) -> std::io::Result<()> {
        let labels = file.needed_labels()?;
        if self.makes_changes() {
            for (object, label) in &labels {
                label.set_on(object)?;
            }
        }
        if !labels.is_empty() {
            self.report(CHANGE, "SELinux label of the authorized keys");
        }
        Ok(())
    }

    pub(super) fn mention_certificates(&mut self, database: &Database, account: &Account) {
        let settings = self.settings(database, account);
        if !settings.variants("trustedusercakeys").is_empty() {
            self.run.effects.report.inform(format_args!(
                "user {}: sshd also accepts certificates (TrustedUserCAKeys), which purgekeys= does not revoke",
                account.name
            ));
        }
    }
}
