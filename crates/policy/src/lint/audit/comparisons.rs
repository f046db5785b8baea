//! Comparisons in templates that do not ask what they seem to.

use std::collections::BTreeSet;

use crate::Finding;
use dsau_base::hosts::HostName;
use dsau_base::template::{Comparison, Operand, Step};
use dsau_base::text::{is_typo, versions};

/// Values of one operand that are paired with those of the other.
const MAX_PAIRED: usize = 100;

/// A value that an operand has.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample {
    pub text: String,
    /// It is written as a number, and its name is not that of a version.
    pub is_quantity: bool,
}

/// `sides` has the values that each of the two operands may have.
pub(super) fn check(comparison: &Comparison, sides: &[BTreeSet<Sample>; 2]) -> Option<Finding> {
    if matches!(comparison.helper.as_str(), "eq" | "ne") {
        (0..2).find_map(|side| {
            misspelled_literal(comparison, side, &sides[1 - side]).or_else(|| missing_quotes(comparison, side, sides))
        })
    } else {
        text_order(comparison, sides)
    }
}

/// Finds a literal that no host has as its value, but that resembles such a value.
/// Short words and those with a short suffix, such as `zone_a`, are often alike on purpose.
fn misspelled_literal(comparison: &Comparison, side: usize, values: &BTreeSet<Sample>) -> Option<Finding> {
    let [Operand::Literal { text, .. }] = comparison.operands[side].as_slice() else {
        return None;
    };

    let is_word = text
        .rsplit(|c: char| !c.is_alphanumeric())
        .next()
        .is_some_and(|last| last.len() > 3);
    if values.iter().any(|value| value.text == *text) {
        return None;
    }

    let is_host = comparison.operands[1 - side] == [Operand::Name(vec![Step::Key("host".into())])];
    let meant = values.iter().find(|value| {
        (is_word && is_typo(text, &value.text)) || (is_host && HostName::new(text).short() == value.text)
    })?;
    let message = format!("no host has the value '{text}' here");
    let hint = format!("did you mean '{}'?", meant.text);
    Some(Finding::warning("unknown-name", &comparison.pos, message, Some(hint)))
}

/// A name without a value, which is spelled as a value of the other side.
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
    let is_text = |sample: &&Sample| {
        let is_date = sample
            .text
            .get(..10)
            .is_some_and(|day| day.parse::<jiff::civil::Date>().is_ok());
        number(sample).is_none() && !is_date && versions::compare(&sample.text, "0").is_some()
    };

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
