//! The criteria of `filters:`.

use crate::{Body, Criterion, Pos, Rule};
use dsau_base::text::did_you_mean;

pub(super) fn check(rule: &Rule, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    let Body::Pairs(pairs) = &rule.body else { return };
    for (name, _, pos) in pairs {
        if Criterion::find(name).is_none() {
            let hint = did_you_mean(name, Criterion::names());
            report(
                pos.clone(),
                format!("Unknown filter criterion '{name}'"),
                hint.as_deref(),
            );
        }
    }

    if !pairs.iter().any(|(name, _, _)| name.eq_ignore_ascii_case(b"Result")) {
        let hint = "Result: combines the criteria, for example \"Owner.Size\"";
        report(
            rule.pos.clone(),
            format!("the filter {} has no Result", rule.promiser),
            Some(hint),
        );
    }
}
