//! The rules that a policy and its methods have for one service. Each agent keeps the rules that apply to it in `rule-ID`
//! beside the journal. The file outlasts the call, so the checks of a method also count while it is not due.
//!
//! A *method* is a policy that another one calls, and it runs in an agent of its own. An [`AgentId`] is the chain of calls that leads to
//! an agent.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::method_call::AgentId;
use crate::services::decisions::spec::{PathRules, Spec};
use dsau_base::sys::Paths;
use dsau_transfer::state::Store;

const PREFIX: &str = "rule-";

/// The content of a file `rule-ID`: the spec, and its [`Spec::onchange`].
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Stored(Option<(Spec, PathRules)>);

/// The rules for one service, as one agent sees them.
#[derive(Debug)]
pub struct OtherRules {
    dir: PathBuf,
    own: AgentId,
}

impl OtherRules {
    pub fn new(dir: &Path, own: &AgentId) -> OtherRules {
        OtherRules {
            dir: dir.into(),
            own: own.clone(),
        }
    }

    /// Makes the agent's own rule known to the others, or withdraws it.
    pub fn publish(&self, spec: Option<&Spec>) -> io::Result<()> {
        let Some(spec) = spec else {
            return self.remove(&self.own);
        };
        if self.read(&self.own).as_ref() == Some(spec) {
            return Ok(());
        }
        let write = |stored: &mut Stored| stored.0 = Some((spec.clone(), spec.onchange.clone()));
        Store::open(&self.dir)?.update(&file_name(&self.own), write)
    }

    /// Removes the rules of each call of this agent for which `is_obsolete` returns true, and of the methods that such a call has called
    /// in turn.
    pub fn forget_calls(&self, is_obsolete: &dyn Fn(&AgentId) -> bool) -> io::Result<()> {
        let is_obsolete = |id: &&AgentId| self.own.call_towards(id).is_some_and(|call| is_obsolete(&call));
        self.agents()
            .iter()
            .filter(is_obsolete)
            .try_for_each(|id| self.remove(id))
    }

    pub fn of_callers(&self) -> Vec<Spec> {
        self.select(|id| id.leads_to(&self.own))
    }

    /// The rules of `calls`, and of the methods that these call.
    pub fn of_methods(&self, calls: &BTreeSet<AgentId>) -> Vec<Spec> {
        self.select(|id| self.own.call_towards(id).is_some_and(|call| calls.contains(&call)))
    }

    /// The rules of the agent's methods, even if it has not come to their calls yet.
    pub fn of_all_methods(&self) -> Vec<Spec> {
        self.select(|id| self.own.leads_to(id))
    }

    /// The rules of other calls that watch one of the paths which an interrupted run has `left`.
    pub fn of_interrupted(&self, left: &BTreeSet<PathBuf>, paths: &Paths) -> Vec<Spec> {
        let mut specs = self.select(|id| id.is_beside(&self.own));
        specs.retain(|spec| {
            let scope = spec.scope(paths);
            left.iter().any(|path| scope.contains(path))
        });
        specs
    }

    /// The rules of all other agents.
    pub fn all(&self) -> Vec<Spec> {
        self.select(|id| *id != self.own)
    }

    /// A digest of the rules of the agent's methods; empty if there are none.
    pub fn digest_of_methods(&self) -> String {
        let specs = self.of_all_methods();
        let digest = |spec: &Spec| blake3::hash(&serde_json::to_vec(spec).unwrap_or_default()).to_string();
        specs.iter().map(digest).collect()
    }

    fn select(&self, is_wanted: impl Fn(&AgentId) -> bool) -> Vec<Spec> {
        self.agents()
            .into_iter()
            .filter(is_wanted)
            .filter_map(|id| self.read(&id))
            .collect()
    }

    fn agents(&self) -> BTreeSet<AgentId> {
        fs::read_dir(&self.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| AgentId::parse(entry.file_name().to_str()?.strip_prefix(PREFIX)?))
            .collect()
    }

    fn read(&self, id: &AgentId) -> Option<Spec> {
        let (spec, onchange) = Store::load::<Option<Stored>>(&self.dir.join(file_name(id)))?.0?;
        Some(Spec { onchange, ..spec })
    }

    fn remove(&self, id: &AgentId) -> io::Result<()> {
        for name in [file_name(id), file_name(id) + ".lock"] {
            match fs::remove_file(self.dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }
}

fn file_name(id: &AgentId) -> String {
    format!("{PREFIX}{id}")
}
