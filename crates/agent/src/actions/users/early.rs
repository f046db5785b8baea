//! Creates an account ahead of the rest of its rule, so that files can belong to it. It gets neither keys nor a password yet.

use bstr::{BString, ByteSlice};

use super::rule::{self, Attributes, State};
use super::{User, UserError};
use crate::Outcome;
use crate::accounts::database;
use crate::rules::account::is_name;
use crate::rules::owner;
use crate::run::Part;

/// Stands in for a shell that a package or a copy has yet to bring.
const NO_SHELL: &str = "/bin/false";

impl User<'_, '_> {
    /// An error is not reported here: the rest of the rule meets it again, and reports it.
    pub(super) fn create_early(&mut self, part: Part) {
        if let Err(error) = self.create_missing(part) {
            let text = format_args!("user {} cannot be created yet: {error}", self.job.object);
            self.run.effects.report.verbose(text);
        }
        if self.differs {
            self.run.effects.accounts.changed.insert(super::change_of(self.job));
            self.run.record(self.job, Outcome::Repaired);
        }
    }

    fn create_missing(&mut self, part: Part) -> Result<(), UserError> {
        let query = &self.run.query;
        let name = &self.job.object;
        rule::check_action(query, self.job)?;
        rule::check_switches(query, self.job)?;
        let state = State::of(query, self.job)?;
        let mut wanted = Attributes::without_password(query, self.job)?;
        if part == Part::UserId {
            wanted.groups.clear();
        }

        let group_exists = |group: &BString| owner::gid(group.as_bstr()).is_ok();
        let is_complete =
            owner::uid(name.as_bstr()).is_ok() && wanted.group.iter().chain(&wanted.groups).all(group_exists);
        if is_complete || self.warns || state == Some(State::Absent) || !is_name(name) {
            return Ok(());
        }
        if !self.check_conflicts(&self.other_rules()) || !self.claim(state) {
            return Ok(());
        }

        if self.run.effects.dry {
            let home = wanted.home.unwrap_or_else(|| database::default_home(name));
            self.run
                .effects
                .files
                .assume_directory(&database::below(self.run.query.paths, &home), 0o755);
            self.run.effects.plan_unknown_effects();
            return Ok(());
        }

        match self.database()?.account(name)? {
            Some(account) if account.is_local() && part == Part::Account => {
                self.create_groups(&wanted, false).map(drop)
            }
            Some(_) => Ok(()),
            None => {
                self.shared.directory.confirm_missing(("passwd", name))?;
                if self.check_shell(&wanted).is_err() {
                    wanted.shell = Some(NO_SHELL.into());
                }
                self.create(&wanted, state).map(drop)
            }
        }
    }
}
