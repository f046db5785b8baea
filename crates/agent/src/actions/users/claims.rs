//! What the other agents of a run have asked of an account: a policy and its methods must not undo each other's revocations.
//! Each method runs in an agent of its own, so each agent records a *claim* for each of its rules in a shared file.

use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::authorized_keys::Keys;
use super::rule::State;
use super::{User, UserError};
use crate::Run;
use crate::method_call::AgentId;
use dsau_base::sys::at;
use dsau_policy::AccountRule;
use dsau_transfer::fsx;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::ACCOUNT_CLAIMS;

/// What one rule of one agent has asked of an account. `place` is the position of the rule, and `purges` its `purgekeys=`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Claim {
    /// The ID of the run. A claim of an earlier run counts only if [`note_call`] renews it.
    run: String,
    agent: String,
    place: String,
    state: Option<State>,
    purges: bool,
    keys: BTreeSet<String>,
    /// The files of `sshkeyfile=`, with the digests of their contents.
    sources: BTreeMap<String, String>,
    purges_groups: bool,
    groups: BTreeSet<String>,
}

impl Claim {
    /// Why two claims for the same account contradict each other, if they do.
    fn conflict(&self, other: &Claim) -> Option<&'static str> {
        let is_absent = |claim: &Claim| claim.state == Some(State::Absent);
        let states_differ = matches!((self.state, other.state), (Some(own), Some(theirs)) if own != theirs);
        let purges_key = |one: &Claim, other: &Claim| one.purges && !other.keys.is_subset(&one.keys);
        let purges_group = |one: &Claim, other: &Claim| one.purges_groups && !other.groups.is_subset(&one.groups);

        if is_absent(self) != is_absent(other) || states_differ {
            Some("state= differs")
        } else if is_absent(self) {
            None
        } else if purges_key(self, other) || purges_key(other, self) {
            Some("purgekeys= of one removes keys of the other")
        } else if purges_group(self, other) || purges_group(other, self) {
            Some("purgegroups= of one removes a group of the other")
        } else {
            None
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Claims {
    by_account: BTreeMap<String, Vec<Claim>>,
}

impl Claims {
    /// Reads the claims. `None` if there is no other agent to share them with, or no writable state directory, as in a dry run.
    pub fn read(run: &Run<'_>) -> Option<Claims> {
        if !run.has_other_agents() {
            return None;
        }
        let store = run.effects.state.writable_store()?;
        Some(Store::load(&store.dir().join(ACCOUNT_CLAIMS)))
    }

    pub fn save(self, run: &mut Run<'_>) {
        let saved = run
            .effects
            .state
            .store()
            .map(|store| store.update(ACCOUNT_CLAIMS, |stored| *stored = self));
        if let Some(Err(error)) = saved {
            let text = format_args!("Cannot record the rules of accounts: {error}");
            run.effects.report.error(text);
        }
    }
}

fn digest_of(path: &str) -> String {
    let digest = at::open_plain(path.as_ref()).and_then(fsx::digest_of);
    blake3::Hash::from_bytes(digest.unwrap_or_default()).to_string()
}

/// Whether a claim was made by this call, or by a method that it calls.
fn is_reached(claim: &Claim, call: &AgentId) -> bool {
    AgentId::parse(&claim.agent).is_some_and(|agent| agent == *call || call.leads_to(&agent))
}

/// The accounts for which other agents have had a rule in this run.
pub(super) fn claimed_by_others(run: &Run<'_>) -> BTreeSet<String> {
    let mut claims = Claims::read(run).unwrap_or_default();
    let id = run.id();
    let agent = run.agent_id().to_string();
    claims
        .by_account
        .retain(|_, all| all.iter().any(|claim| claim.run == id && claim.agent != agent));
    claims.by_account.into_keys().collect()
}

/// Whether a method must be called although it is not due. That is so if the method shares an account with another agent, and either one
/// of its key files has changed or a rule of this run contradicts its claim.
pub fn needs_call(run: &Run<'_>, call: &AgentId) -> bool {
    let claims = Claims::read(run).unwrap_or_default();
    let id = run.id();
    claims.by_account.values().any(|all| {
        let (of_method, others): (Vec<&Claim>, Vec<&Claim>) = all.iter().partition(|claim| is_reached(claim, call));
        let is_outdated = |claim: &Claim| claim.sources.iter().any(|(path, digest)| digest_of(path) != *digest);
        let contradicts = |claim: &Claim| {
            others
                .iter()
                .any(|other| other.run == id && claim.conflict(other).is_some())
        };
        !others.is_empty() && of_method.iter().any(|claim| contradicts(claim) || is_outdated(claim))
    })
}

/// To be called when the turn of a method comes. If it is due, its claims are dropped, because it will make them anew. Otherwise they
/// are renewed for this run, together with those of the methods that it calls.
pub fn note_call(run: &mut Run<'_>, call: &AgentId, is_due: bool) {
    let Some(mut claims) = Claims::read(run) else { return };
    let before = claims.by_account.clone();
    let id = run.id();
    for all in claims.by_account.values_mut() {
        if is_due {
            all.retain(|claim| claim.agent != call.to_string());
        } else {
            for claim in all.iter_mut().filter(|claim| is_reached(claim, call)) {
                claim.run.clone_from(&id);
            }
        }
    }
    if claims.by_account != before {
        claims.save(run);
    }
}

impl User<'_, '_> {
    /// Fails the rule if another agent names one of its keys with other options.
    pub(super) fn spare_claimed(&mut self, keys: &mut Keys) {
        if self.warns {
            return;
        }
        let Some(claims) = &self.shared.claims else { return };
        let Some(all) = claims.by_account.get(&self.job.object.to_string()) else {
            return;
        };

        let run = self.run.id();
        let agent = self.run.agent_id().to_string();
        for other in all.iter().filter(|other| other.run == run && other.agent != agent) {
            if keys.spare_options(other.keys.iter()) {
                let why = "it names the same key with other options or another comment".into();
                self.errors.push(UserError::Conflict {
                    place: other.place.clone(),
                    why,
                });
            }
        }
    }

    /// Records what this rule asks for. False if a rule of another agent contradicts it.
    pub(super) fn claim(&mut self, state: Option<State>) -> bool {
        if self.warns {
            return true;
        }
        let Some(claims) = self.shared.claims.as_mut() else {
            return true;
        };

        // If the keys cannot be read, the claim has none. `User::keys` reports that error.
        let keys = Keys::of(self.run, self.job).unwrap_or_default();
        let rule = &self.job.rule;
        let context = &self.run.query.context();
        let own = Claim {
            run: self.run.id(),
            purges_groups: self.run.query.flag(self.job, "purgegroups", false),
            groups: AccountRule { rule, context }
                .groups()
                .iter()
                .map(ToString::to_string)
                .collect(),
            agent: self.run.agent_id().to_string(),
            place: self.job.rule.pos.to_string(),
            sources: self
                .run
                .query
                .values(self.job, "sshkeyfile")
                .iter()
                .map(|path| path.replace("%u", &self.job.object).to_str_lossy().into_owned())
                .map(|path| (path.clone(), digest_of(&path)))
                .collect(),
            state,
            purges: keys.purge,
            keys: keys.named.iter().map(|key| key.line.to_string()).collect(),
        };

        let all = claims.by_account.entry(self.job.object.to_string()).or_default();
        // The new claim replaces the previous one of this rule, and those that this agent made in earlier runs.
        all.retain(|other| other.agent != own.agent || (other.run == own.run && other.place != own.place));
        let before = self.errors.len();
        for other in all
            .iter()
            .filter(|other| other.run == own.run && other.agent != own.agent)
        {
            if let Some(why) = own.conflict(other) {
                let place = other.place.clone();
                let why = why.into();
                self.errors.push(UserError::Conflict { place, why });
            }
        }
        all.push(own);
        self.errors.len() == before
    }
}
