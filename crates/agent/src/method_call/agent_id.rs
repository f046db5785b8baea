//! Identifies an agent by its policy and the calls that have led to it.

use std::fmt;

use bstr::BString;

use super::bundle;

const CALL_MARK: char = '+';
const ARGUMENTS_MARK: char = '-';

/// `POLICY+METHOD-ARGUMENTS+...`, with a short digest for each part. Usable in file names.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AgentId(String);

fn digest(text: &[u8]) -> String {
    blake3::hash(text).to_hex()[..10].into()
}

impl AgentId {
    /// In the environment of a method: its own identifier.
    pub const VARIABLE: &str = "DSAU_METHOD_ID";

    pub fn of_policy(name: &[u8]) -> AgentId {
        AgentId(digest(name))
    }

    pub fn parse(text: &str) -> Option<AgentId> {
        let is_valid = |c: char| c.is_ascii_hexdigit() || [CALL_MARK, ARGUMENTS_MARK].contains(&c);
        (!text.is_empty() && text.chars().all(is_valid)).then(|| AgentId(text.into()))
    }

    /// The identifier of a method that this agent calls.
    pub fn call(&self, name: &[u8], args: &[BString]) -> AgentId {
        let name = digest(name);
        let args = digest(&bundle::join(args));
        AgentId(format!("{self}{CALL_MARK}{name}{ARGUMENTS_MARK}{args}"))
    }

    /// Whether this agent calls `other`, directly or through other methods.
    pub fn leads_to(&self, other: &AgentId) -> bool {
        self.call_towards(other).is_some()
    }

    /// The method that this agent calls directly, and that is `other` or leads to it.
    pub fn call_towards(&self, other: &AgentId) -> Option<AgentId> {
        let rest = other.0.strip_prefix(&self.0)?.strip_prefix(CALL_MARK)?;
        Some(AgentId(format!("{self}{CALL_MARK}{}", rest.split(CALL_MARK).next()?)))
    }

    /// Whether they are different calls of one policy, of which neither leads to the other.
    pub fn is_beside(&self, other: &AgentId) -> bool {
        self.policy() == other.policy() && self != other && !self.leads_to(other) && !other.leads_to(self)
    }

    pub fn is_same_method(&self, other: &AgentId) -> bool {
        self.last_method() == other.last_method()
    }

    fn policy(&self) -> Option<&str> {
        self.0.split(CALL_MARK).next()
    }

    /// The digest of the name in the last call, without its arguments.
    fn last_method(&self) -> Option<&str> {
        self.0.rsplit(CALL_MARK).next()?.split(ARGUMENTS_MARK).next()
    }
}

impl fmt::Display for AgentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
