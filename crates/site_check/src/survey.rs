//! The survey: the policy with the imports of all classes, as no single host reads it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use bstr::BString;

use dsau_policy::{ClassExpr, Program};

#[derive(Default)]
pub(super) struct Survey {
    /// The policies of update.conf, cfagent.conf and cfservd.conf. There are several sets only if the name of an import depends on the
    /// host.
    pub policies: Vec<[Program; 3]>,
    pub files: HashSet<PathBuf>,
    pub classes: BTreeSet<BString>,
    /// For each class, what may define it during a run.
    pub triggers: HashMap<BString, Vec<Trigger>>,
    /// The classes that affect the rules of a host although no rule need name them: a class with values, and a class with a golden file
    /// whose change defines a class that the policy asks for.
    pub rule_classes: HashSet<BString>,
}

/// Something that may define a class during a run.
pub(super) enum Trigger {
    /// A rule under these classes.
    Rule(ClassExpr),
    /// A change of a golden file in this class directory.
    File(BString),
}

impl Survey {
    /// The policies of cfagent.conf.
    pub fn main(&self) -> impl Iterator<Item = &Program> {
        self.policies.iter().map(|[_, main, _]| main)
    }

    pub fn add(&mut self, policies: [Program; 3]) {
        self.files
            .extend(policies.iter().flat_map(|program| program.files.clone()));
        let [_, main, _] = &policies;
        self.classes.extend(main.defined_classes());
        for rule in &main.rules {
            for class in main.classes_of_rule(rule) {
                self.triggers
                    .entry(class)
                    .or_default()
                    .push(Trigger::Rule(rule.class.clone()));
            }
        }
        self.policies.push(policies);
    }
}
