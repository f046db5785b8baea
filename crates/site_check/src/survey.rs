//! The policy with the files of all classes.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use bstr::BString;

use dsau_policy::{ClassExpr, Program};

#[derive(Default)]
pub(super) struct Survey {
    /// Several only if the name of an import depends on the host.
    pub policies: Vec<[Program; 3]>,
    pub files: HashSet<PathBuf>,
    pub classes: BTreeSet<BString>,
    /// By the class that they define during a run.
    pub triggers: HashMap<BString, Vec<Trigger>>,
    /// The classes that affect rules without being named in them: they have values, or a golden file that is a trigger.
    pub rule_classes: HashSet<BString>,
}

pub(super) enum Trigger {
    /// A rule under these classes.
    Rule(ClassExpr),
    /// A change of a golden file in this class directory.
    File(BString),
}

impl Survey {
    /// Those of cfagent.conf.
    pub fn main(&self) -> impl Iterator<Item = &Program> {
        self.policies.iter().map(|[_, main, _]| main)
    }

    pub fn add(&mut self, policies: [Program; 3]) {
        self.files
            .extend(policies.iter().flat_map(|program| program.files.clone()));
        self.classes.extend(policies[1].defined_classes());
        for rule in &policies[1].rules {
            for class in policies[1].classes_of_rule(rule) {
                self.triggers
                    .entry(class)
                    .or_default()
                    .push(Trigger::Rule(rule.class.clone()));
            }
        }
        self.policies.push(policies);
    }
}
