//! The order of the changes that one rule makes to an account and its keys.

use super::authorized_keys::Keys;
use super::rule::{self, Attributes, State};
use super::{User, UserError};
use crate::accounts::Access;
use crate::accounts::database::{self, Account, Database};
use crate::rules::account::is_name;

impl User<'_, '_> {
    /// Makes the account match its rule. Access is taken away first, and a step that fails there does not stop the next. Only then is the
    /// account created or changed, and given its password.
    pub(super) fn converge(&mut self) -> Result<(), UserError> {
        let name = &self.job.object;
        if !is_name(name) {
            return Err(UserError::Name);
        }
        rule::check_action(&self.run.query, self.job)?;

        let database = self.database()?;
        let account = database.account(name)?;
        // Remember an account of a directory service. Make sure that a missing one is not only hidden by an outage of that service.
        match &account {
            Some(account) if account.is_local() => {}
            Some(_) => {
                let remembered = self.shared.directory.remember(self.run, ("passwd", name));
                self.attempt(remembered);
            }
            None => self.shared.directory.confirm_missing(("passwd", name))?,
        }

        // A rule is *agreed* if its `state=` is valid and no other rule contradicts it. A rule that is not agreed may only take access
        // away.
        let state = self.attempt(State::of(&self.run.query, self.job));
        self.attempt(rule::check_switches(&self.run.query, self.job));
        let others = self.other_rules();
        // The outer `None` of `state` is an invalid value; the inner one is a rule without `state=`.
        let is_agreed = self.check_conflicts(&others) && state.is_some_and(|state| self.claim(state));
        let state = state.flatten();
        let closes = matches!(state, Some(State::Locked | State::Absent));
        if closes && account.as_ref().is_some_and(|account| account.uid == 0) {
            return Err(UserError::Superuser);
        }
        if state == Some(State::Absent) {
            return account.map_or(Ok(()), |account| self.keep_absent(&database, &account));
        }

        let keys = self.keys(&others);
        let home = self.run.query.value(self.job, "home");
        let changes_home = matches!((&account, home), (Some(account), Some(home)) if account.home != home);
        // Remove unwanted keys and lock the account. The named keys are added at once only if the rule is agreed and the home stays.
        if let Some(account) = &account {
            if let Some(keys) = keys.as_ref().filter(|keys| keys.is_managed()) {
                self.converge_keys(&database, account, keys, is_agreed && !changes_home);
            }
            if closes {
                self.lock(account)
                    .inspect_err(|_| self.revoke_all(&database, account))?;
            }
        }

        // The remaining steps may give access, so they need an agreed rule whose keys are known.
        let wanted = Attributes::of(self.run, self.job)?;
        let keys = match keys {
            Some(keys) if is_agreed => keys,
            _ => return Ok(()),
        };

        if let Some(account) = account.as_ref()
            && changes_home
            && !keys.named.is_empty()
        {
            self.check_new_home(&database, account, &wanted)?;
        }

        let is_new = account.is_none();
        let account = match account {
            Some(account) => Some(self.modify(account, &wanted, state)?),
            None => self.create(&wanted, state)?,
        };
        if let Some(hash) = &wanted.password {
            // The rule may be applied again after its password file has been removed.
            if let Some(file) = self.inputs.password_file.clone() {
                self.run
                    .effects
                    .accounts
                    .hashes
                    .insert(name.clone(), (file, hash.clone()));
            }
            let set = self.set_password(account.as_ref(), hash, closes);
            self.attempt(set);
        }

        let account = match account {
            Some(account) if self.makes_changes() || !changes_home => account,
            // The account or its new home is only planned, so all keys count as added.
            _ => {
                let added = keys.merge(b"", true).added;
                if added > 0 {
                    self.report_keys(added, 0);
                }
                return Ok(());
            }
        };

        let database = if self.differs { self.database()? } else { database };
        // With a new account, or a new home directory, user ID or group, sshd may read other key files. So the keys are applied again.
        if keys.is_managed() && self.makes_changes() && (is_new || self.differs) {
            self.converge_keys(&database, &account, &keys, true);
        }
        if closes || others.iter().any(|job| self.is_locking(job)) {
            return Ok(());
        }
        self.prepare_logins(&database, &account, keys, &wanted, state)
    }

    /// For an account that stays open: lets its keys in, and notes what the diagnosis at the end of the phase has to find.
    fn prepare_logins(
        &mut self,
        database: &Database,
        account: &Account,
        keys: Keys,
        wanted: &Attributes,
        state: Option<State>,
    ) -> Result<(), UserError> {
        if keys.purge {
            self.mention_certificates(database, account);
        }
        if !keys.named.is_empty() && wanted.password.is_none() {
            let has_pam = !self.settings(database, account).is("usepam", "no");
            self.admit_keys(account, has_pam)?;
        }

        let is_usable = !keys.named.is_empty() || state == Some(State::Present);
        self.expected.access = (is_usable || keys.purge).then_some(Access {
            keys: keys.named,
            is_exclusive: keys.purge,
            is_usable,
            names_shell: wanted.shell.is_some(),
        });
        Ok(())
    }

    /// Fails if the keys are kept in the home, and the new home does not exist. usermod(8) would accept that home, and the account would
    /// be left without its keys.
    fn check_new_home(&mut self, database: &Database, account: &Account, wanted: &Attributes) -> Result<(), UserError> {
        let paths = self.run.query.paths;
        let files = self.key_files(database, account).own;
        let is_needed = files
            .first()
            .is_some_and(|file| file.starts_with(account.home_below(paths)));
        match wanted.home.as_ref().map(|home| database::below(paths, home)) {
            Some(home) if is_needed && !home.exists() && self.run.effects.files.changed(&home).is_none() => {
                Err(UserError::file(&home)(nix::errno::Errno::ENOENT.into()))
            }
            _ => Ok(()),
        }
    }

    /// The home directory may outlive the account, so `purgekeys=` empties its key files.
    fn keep_absent(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        if self.run.query.flag(self.job, "purgekeys", false) {
            self.converge_keys(database, account, &Keys::none(), false);
        }
        self.remove(database, account).inspect_err(|_| {
            // If the account could be neither removed nor locked, at least its keys are revoked.
            let now = self.database().and_then(|database| database.account(&account.name));
            if matches!(now, Ok(Some(now)) if now.login().is_ok_and(|login| !login.is_locked())) {
                self.revoke_all(database, account);
            }
        })
    }

    /// Removes all keys of a local account that cannot be locked, unless another account has the same home.
    fn revoke_all(&mut self, database: &Database, account: &Account) {
        if self.makes_changes()
            && account.is_local()
            && !database.others(account).any(|other| other.home == account.home)
        {
            self.converge_keys(database, account, &Keys::none(), false);
        }
    }
}
