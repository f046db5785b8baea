//! Rules whose action is not in the action sequence.

use std::collections::BTreeMap;

use super::{Lint, Severity};
use crate::actions_of;

pub(super) fn check(lint: &mut Lint<'_>) {
    let sequence = &lint.program.sequence;
    if sequence.is_empty() || sequence.iter().any(|entry| entry.text.contains(&b'$')) {
        return;
    }

    let has = |word: &str| {
        sequence
            .iter()
            .any(|entry| entry.text.split(|byte| *byte == b'.').next() == Some(word.as_bytes()))
    };
    // For each section without an action: its first rule, and the number of its rules.
    let mut idle = BTreeMap::new();
    for rule in &lint.program.rules {
        let words = actions_of(rule.section);
        if !words.is_empty() && !words.iter().any(|word| has(word)) {
            let (_, count) = idle.entry(rule.section).or_insert((&rule.pos, 0));
            *count += 1;
        }
    }

    for (section, (pos, count)) in idle {
        let rules = if count == 1 {
            "this rule".to_string()
        } else {
            format!("these {count} rules")
        };
        let message = format!(
            "{rules} in {} will never run: {} is not in the action sequence",
            section.name(),
            actions_of(section).join(" or ")
        );
        let hint = format!("add '{}' to actionsequence in control:", actions_of(section)[0]);
        lint.say("no-turn", Severity::Warning, pos, message, Some(hint));
    }
}
