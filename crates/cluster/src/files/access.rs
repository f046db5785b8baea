//! USER_NAME, USER_HOST and USER_ROLE, which come in threes.

use super::line::{Entry, problem};
use super::{Notes, Problem, needs};
use crate::model::{AccessHost, AccessRole, AccessRule, Spanned};

/// The most login names in one USER_NAME.
const USERS_MAX: usize = 8;

/// Rules while they are read.
#[derive(Default)]
pub(super) struct AccessReader {
    rules: Vec<(Spanned<Vec<String>>, Option<AccessHost>, Option<AccessRole>)>,
}

impl AccessReader {
    /// Reads one of the three keywords.
    pub fn take(&mut self, entry: &Entry) -> Result<(), Problem> {
        if entry.keyword == "USER_NAME" {
            let words: Vec<&str> = entry.text()?.split_whitespace().collect();
            let any = words.iter().any(|word| word.eq_ignore_ascii_case("ANY_USER"));
            if any && words.len() > 1 {
                return Err(entry.wrong("ANY_USER cannot be combined with other names: it already includes them"));
            }
            if words.len() > USERS_MAX {
                return Err(entry.wrong(format!("USER_NAME takes at most {USERS_MAX} names")));
            }

            let users = if any {
                Vec::new()
            } else {
                words.into_iter().map(String::from).collect()
            };
            self.rules.push((entry.spanned(users), None, None));
            return Ok(());
        }

        let (_, host, role) = needs(self.rules.last_mut(), entry, "USER_NAME")?;
        if entry.keyword == "USER_HOST" {
            *host = Some(match entry.word()? {
                word if word.eq_ignore_ascii_case("ANY_SERVICEGUARD_NODE") => AccessHost::Any,
                word if word.eq_ignore_ascii_case("CLUSTER_MEMBER_NODE") => AccessHost::Member,
                word => AccessHost::Named(word.to_string()),
            });
        } else {
            *role = Some(entry.choice(&[
                ("MONITOR", AccessRole::Monitor),
                ("PACKAGE_ADMIN", AccessRole::PackageAdmin),
                ("FULL_ADMIN", AccessRole::FullAdmin),
            ])?);
        }
        Ok(())
    }

    /// The rules; what is missing in one is an error.
    pub fn finish(self, notes: &mut Notes) -> Vec<AccessRule> {
        let mut rules = Vec::new();
        for (users, host, role) in self.rules {
            match (host, role) {
                (Some(host), Some(role)) => rules.push(AccessRule { users, host, role }),
                (None, _) => notes
                    .errors
                    .push(problem(&users.pos, "this USER_NAME has no USER_HOST")),
                (_, None) => notes
                    .errors
                    .push(problem(&users.pos, "this USER_NAME has no USER_ROLE")),
            }
        }
        rules
    }
}
