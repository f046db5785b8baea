//! Whether a class exists, and which one a misspelled name may mean.

use bstr::{BStr, ByteSlice};

use super::Lint;
use crate::classes::hard_classes;
use dsau_base::text::{distance, is_typo};

/// Whether the policy, the machine or the name of a managed host defines the class.
pub(super) fn is_known(lint: &Lint<'_>, name: &BStr) -> bool {
    let context = &lint.program.context;
    lint.host_classes.contains(name)
        || context.has(name)
        || context.negated().iter().any(|known| known == name)
        || lint.definers.knows(name)
        || lint.site.defines_class(name)
}

/// The class that was probably meant. Names that differ only in a number are not suggested.
pub(super) fn near(lint: &Lint<'_>, name: &BStr) -> Option<String> {
    // Very short names all resemble each other, so they get no hint. A survey leaves that decision to `is_typo`.
    if name.len() < 4 && !lint.program.is_survey {
        return None;
    }

    let letters = |text: &[u8]| -> Vec<u8> { text.iter().filter(|byte| !byte.is_ascii_digit()).copied().collect() };
    let known: Vec<&str> = lint
        .definers
        .by_name
        .keys()
        .chain(&lint.host_classes)
        .filter_map(|known| known.to_str().ok())
        .chain(hard_classes::well_known().map(|word| -> &str { word }))
        .collect();
    let alike = |known: &&str| {
        let differs_only_in_digits = letters(known.as_bytes()) == letters(name);
        // Names such as `zone_a` and `zone_b` are alike on purpose.
        let has_short_suffix = |text: &[u8]| {
            text.rsplit(|byte| *byte == b'_')
                .next()
                .is_some_and(|part| part.len() < 2)
        };
        let is_close = if lint.program.is_survey {
            is_typo(&name.to_str_lossy(), known)
        } else {
            close(known, name)
        };
        !differs_only_in_digits && !has_short_suffix(known.as_bytes()) && !has_short_suffix(name) && is_close
    };
    known
        .into_iter()
        .filter(alike)
        .min_by_key(|known| distance(known.as_bytes(), name))
        .map(|known| format!("did you mean '{known}'?"))
}

/// Whether `name` may be a misspelling of `known`. This is stricter than the hints for keywords, because class names are often similar.
fn close(known: &str, name: &BStr) -> bool {
    let max_distance = if name.len() < 9 { 1 } else { 2 };
    known.eq_ignore_ascii_case(&name.to_str_lossy())
        || (known.len().abs_diff(name.len()) <= 1 && distance(known.as_bytes(), name) <= max_distance)
}
