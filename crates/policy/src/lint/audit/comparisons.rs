//! Comparisons in templates that do not ask what they seem to.

use std::collections::BTreeSet;

use crate::Finding;
use dsau_base::hosts::HostName;
use dsau_base::template::{Comparison, Operand, Step};
use dsau_base::text::{is_typo, versions};

/// How many values of each operand are compared with those of the other operand.
const MAX_PAIRED: usize = 100;

/// A value that an operand has.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample {
    pub text: String,
    /// The value is written as a number, and its key is not named like a version. So it is meant to be ordered as a number.
    pub is_quantity: bool,
}

/// `sides` has the values that each of the two operands may have.
pub(super) fn check(comparison: &Comparison, sides: &[BTreeSet<Sample>; 2]) -> Option<Finding> {
    if matches!(comparison.helper.as_str(), "eq" | "ne") {
        // Either operand may be the mistaken one. Below, `side` is its index, and `1 - side` that of the other.
        (0..2).find_map(|side| {
            misspelled_literal(comparison, side, &sides[1 - side]).or_else(|| missing_quotes(comparison, side, sides))
        })
    } else {
        text_order(comparison, sides)
    }
}

/// Finds a misspelled literal, as in `eq stage "prodution"`. The operand at `side` is the literal, and `values` are those that the other
/// operand has on any host. The literal is reported if it is none of these values, but resembles one.
fn misspelled_literal(comparison: &Comparison, side: usize, values: &BTreeSet<Sample>) -> Option<Finding> {
    let [Operand::Literal { text, .. }] = comparison.operands[side].as_slice() else {
        return None;
    };

    // Short words and those with a short suffix, such as `zone_a`, are often alike on purpose, so they do not count as typos.
    let may_be_typo = text
        .rsplit(|c: char| !c.is_alphanumeric())
        .next()
        .is_some_and(|last| last.len() > 3);
    if values.iter().any(|value| value.text == *text) {
        return None;
    }

    // The variable `host` is the short name, so `eq host "web1.example.org"` is never true. Then `web1` is suggested.
    let is_host = comparison.operands[1 - side] == [Operand::Name(vec![Step::Key("host".into())])];
    let meant = values.iter().find(|value| {
        (may_be_typo && is_typo(text, &value.text)) || (is_host && HostName::new(text).short() == value.text)
    })?;
    let message = format!("no host has the value '{text}' here");
    let hint = format!("did you mean '{}'?", meant.text);
    Some(Finding::warning("unknown-name", &comparison.pos, message, Some(hint)))
}

/// Finds a text that lacks its quotes, as `prod` in `eq stage prod`: nothing has this name, but the other operand has it as a value.
fn missing_quotes(comparison: &Comparison, side: usize, sides: &[BTreeSet<Sample>; 2]) -> Option<Finding> {
    let ([Operand::Name(path)], [Operand::Name(_)]) =
        (&comparison.operands[side][..], &comparison.operands[1 - side][..])
    else {
        return None;
    };
    let Step::Key(word) = path.last()? else { return None };

    (sides[side].is_empty() && sides[1 - side].iter().any(|value| value.text == *word)).then(|| {
        let message = format!("{word} is taken for a name, not for a text");
        Finding::warning(
            "unknown-name",
            &comparison.pos,
            message,
            Some(format!("write \"{word}\"")),
        )
    })
}

/// Finds a comparison that orders versions as text or as decimal numbers.
fn text_order(Comparison { helper, pos, .. }: &Comparison, sides: &[BTreeSet<Sample>; 2]) -> Option<Finding> {
    let number = |sample: &Sample| sample.text.trim().parse::<serde_json::Number>().ok()?.as_f64();
    // A version such as `1.2.3` is no number, so it is ordered as text. For a date that order is right.
    let is_text = |sample: &&Sample| {
        let is_date = sample
            .text
            .get(..10)
            .is_some_and(|day| day.parse::<jiff::civil::Date>().is_ok());
        number(sample).is_none() && !is_date && versions::compare(&sample.text, "0").is_some()
    };

    // A pair is ambiguous if its two orders differ: 1.10 is less than 1.9 as a number, but greater as a version.
    let is_ambiguous = |(one, other): &(&Sample, &Sample)| {
        if one.is_quantity && other.is_quantity {
            return false;
        }
        match (number(one), number(other), versions::compare(&one.text, &other.text)) {
            (Some(one), Some(other), Some(version_order)) => one.total_cmp(&other) != version_order,
            _ => false,
        }
    };
    let message = if let Some(sample) = sides.iter().flatten().find(is_text) {
        format!("'{helper}' orders {} as text, where 10 comes before 9", sample.text)
    } else {
        let [left, right] = sides.each_ref().map(|side| side.iter().take(MAX_PAIRED));
        let (one, other) = left
            .flat_map(|one| right.clone().map(move |other| (one, other)))
            .find(is_ambiguous)?;
        format!(
            "'{helper}' orders {} and {} as decimal numbers, not as versions",
            one.text, other.text
        )
    };
    let hint = format!("use version_{helper} for versions; write other numbers without quotes or units");
    Some(Finding::warning("text-order", pos, message, Some(hint)))
}
