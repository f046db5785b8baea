//! What the other agents of a run have asked of an account: a policy and its methods must not undo each other's revocations.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::authorized_keys::Keys;
use super::rule::State;
use super::{User, UserError};
use crate::Run;
use dsau_transfer::state::Store;

/// In the state directory.
const FILE: &str = "account-claims";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Claim {
    agent: String,
    place: String,
    state: Option<State>,
    purges: bool,
    /// Digests of the lines.
    keys: BTreeSet<String>,
}

impl Claim {
    fn conflict(&self, other: &Claim) -> Option<&'static str> {
        let is_absent = |claim: &Claim| claim.state == Some(State::Absent);
        let purges = |one: &Claim, other: &Claim| one.purges && !other.keys.is_subset(&one.keys);
        if is_absent(self) != is_absent(other) || self.state.zip(other.state).is_some_and(|(a, b)| a != b) {
            Some("state= differs")
        } else {
            let is_purged = !is_absent(self) && (purges(self, other) || purges(other, self));
            is_purged.then_some("purgekeys= of one removes keys of the other")
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Claims {
    /// Those of earlier runs do not count.
    run: String,
    by_account: BTreeMap<String, Vec<Claim>>,
}

impl Claims {
    /// `None` if no other agent can read them.
    pub fn read(run: &Run<'_>) -> Option<Claims> {
        let store = run.effects.state.store();
        let store = store.filter(|_| run.has_other_agents() && !run.effects.dry)?;
        let known = Store::peek::<Claims>(&store.dir().join(FILE)).ok().flatten();
        Some(known.filter(|known| known.run == run.id()).unwrap_or(Claims {
            run: run.id(),
            by_account: BTreeMap::new(),
        }))
    }

    pub fn save(self, run: &mut Run<'_>) {
        let saved = run
            .effects
            .state
            .store()
            .map(|store| store.update(FILE, |stored| *stored = self));
        if let Some(Err(error)) = saved {
            let text = format_args!("Cannot record the rules of accounts: {error}");
            run.effects.report.error(text);
        }
    }
}

impl User<'_, '_> {
    /// Records what this rule asks for. False if a rule of another agent contradicts it.
    pub(super) fn claim(&mut self, state: Option<State>) -> bool {
        let Some(claims) = self.shared.claims.as_mut().filter(|_| !self.warns) else {
            return true;
        };
        // The rule reports itself why its keys are unknown.
        let keys = Keys::of(self.run, self.job).unwrap_or_default();
        let own = Claim {
            agent: self.run.agent_id().to_string(),
            place: self.job.rule.pos.to_string(),
            state,
            purges: keys.purge,
            keys: keys
                .named
                .iter()
                .map(|key| blake3::hash(&key.line).to_string())
                .collect(),
        };
        let all = claims.by_account.entry(self.job.object.to_string()).or_default();
        all.retain(|other| (&other.agent, &other.place) != (&own.agent, &own.place));
        let before = self.errors.len();
        for other in all.iter().filter(|other| other.agent != own.agent) {
            if let Some(why) = own.conflict(other) {
                let (place, why) = (other.place.clone(), why.into());
                self.errors.push(UserError::Conflict { place, why });
            }
        }
        all.push(own);
        self.errors.len() == before
    }
}
