//! The policy of one of the two revisions that are compared.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bstr::{BStr, BString};

use crate::history::{Contents, Inputs, TreeState};
use dsau_policy::footprint::{below_site, starts_like};
use dsau_policy::{ClassExpr, HostClasses, Membership, Outline, Rule};

/// Identifies a rule in both revisions. It is a digest of the text of the rule, without its position and its class.
pub(super) type RuleId = u64;

pub(super) struct Side {
    pub outline: Arc<Outline>,
    /// The files of `inputs` that the outline has read.
    pub policy_files: BTreeSet<BString>,
    /// In the order of [`Outline::all_rules`].
    ids: Vec<RuleId>,
}

/// Paths that rules name, each with its rule.
pub(super) struct RulePaths(Vec<(BString, RuleId)>);

fn id_of(rule: &Rule) -> RuleId {
    let rule = Rule {
        class: ClassExpr::any(),
        ..rule.clone()
    };
    let mut hasher = DefaultHasher::new();
    format!("{:?}", rule.without_positions()).hash(&mut hasher);
    hasher.finish()
}

impl Side {
    pub fn of(tree: &TreeState, contents: &Contents) -> Side {
        let mut inputs = Inputs::frozen(tree, contents);
        let outline = inputs.outline("cfagent.conf");
        Side {
            ids: outline.all_rules().map(id_of).collect(),
            policy_files: inputs.texts.into_keys().collect(),
            outline,
        }
    }

    /// The rules that a host has or may have.
    pub fn rules<'a>(&'a self, host: &'a HostClasses<'_>) -> impl Iterator<Item = (&'a Rule, RuleId, Membership)> {
        self.outline
            .all_rules()
            .zip(&self.ids)
            .zip(self.outline.memberships_of_rules(host))
            .map(|((rule, id), applies)| (rule, *id, applies))
            .filter(|(.., applies)| *applies != Membership::No)
    }

    /// The paths that `paths_of` finds in each rule. A path in the master's tree becomes relative to the top of that tree.
    pub fn paths(&self, paths_of: impl Fn(&Rule) -> Vec<&BStr>) -> RulePaths {
        let mut paths = Vec::new();
        for (rule, id) in self.outline.all_rules().zip(&self.ids) {
            for path in paths_of(rule) {
                paths.push((below_site(&self.outline.expand(path)).into(), *id));
            }
        }
        RulePaths(paths)
    }
}

impl RulePaths {
    /// The rules that may name `path`, or a directory above it.
    pub fn covering(&self, path: &[u8]) -> impl Iterator<Item = RuleId> {
        self.0
            .iter()
            .filter(move |(named, _)| starts_like(named, path))
            .map(|(_, id)| *id)
    }

    /// The rules that name something below `dir`.
    pub fn below(&self, dir: &[u8]) -> impl Iterator<Item = RuleId> {
        self.0
            .iter()
            .filter(move |(named, _)| matches!(named.strip_prefix(dir), Some([b'/', ..])))
            .map(|(_, id)| *id)
    }
}
