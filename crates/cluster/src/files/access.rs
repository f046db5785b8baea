//! Reads the access rules of a cluster or package file. A rule is a USER_NAME line, followed by USER_HOST and USER_ROLE.

use super::line::{Entry, problem};
use super::{Notes, Problem, needs};
use crate::model::{AccessHost, AccessRole, AccessRule, Spanned};

/// The most login names in one USER_NAME.
const USERS_MAX: usize = 8;

/// Rules while they are read.
#[derive(Default)]
pub(super) struct AccessReader {
    rules: Vec<UnfinishedRule>,
}

struct UnfinishedRule {
    users: Spanned<Vec<String>>,
    host: Option<AccessHost>,
    role: Option<AccessRole>,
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
            self.rules.push(UnfinishedRule {
                users: entry.spanned(users),
                host: None,
                role: None,
            });
            return Ok(());
        }

        let UnfinishedRule { host, role, .. } = needs(self.rules.last_mut(), entry, "USER_NAME")?;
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

    /// Returns the complete rules, and notes an error for each incomplete one.
    pub fn finish(self, notes: &mut Notes) -> Vec<AccessRule> {
        let mut rules = Vec::new();
        for UnfinishedRule { users, host, role } in self.rules {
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
