//! Proposals for misspelt words.

/// "did you mean": the most similar candidate, if it is similar enough.
pub fn did_you_mean<'a>(word: &[u8], candidates: impl IntoIterator<Item = &'a str>) -> Option<String> {
    most_similar(word, &mut candidates.into_iter())
}

fn most_similar(word: &[u8], candidates: &mut dyn Iterator<Item = &str>) -> Option<String> {
    let word: Vec<u8> = word.iter().take(64).map(u8::to_ascii_lowercase).collect();
    let max_edits = 1 + word.len() / 4;
    candidates
        .map(|name| (distance(&word, name.to_ascii_lowercase().as_bytes()), name))
        .filter(|(edits, _)| *edits <= max_edits)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, name)| format!("did you mean '{name}'?"))
}

/// Whether `word` is probably `name` mistyped. Stricter than [`did_you_mean`], because it decides whether there is a mistake at all.
/// Names that differ only in their numbers, or in `http` and `https`, are different names.
pub fn is_typo(word: &str, name: &str) -> bool {
    if word == name || word.len().abs_diff(name.len()) > 2 || word.len() > 256 {
        return false;
    }

    let [word, name] = [word, name].map(|text| text.to_ascii_lowercase().replace('-', "_").into_bytes());
    // What remains of a name without its numbers and the `s` of `https`. If that is equal for both, they are different names.
    let letters = |text: &[u8]| {
        String::from_utf8_lossy(text)
            .replace(char::is_numeric, "")
            .replace("https", "http")
    };
    let is_swap = |at: usize| {
        let mut swapped = word.clone();
        swapped.swap(at - 1, at);
        swapped == name
    };

    let max_edits = match word.len().max(name.len()) {
        0..3 => 0,
        // At equal length only one edit is allowed: two replaced letters often give another word, as with `min` and `max`.
        10.. if word.len() != name.len() => 2,
        _ => 1,
    };
    // The two differ only in case, or in `-` and `_`.
    if word == name {
        return true;
    }
    let is_close = distance(&word, &name) <= max_edits || (1..word.len()).any(is_swap);
    is_close && letters(&word) != letters(&name)
}

/// The Levenshtein distance: how many bytes must be inserted, deleted or replaced. Swapping two neighbours costs two.
pub fn distance(a: &[u8], b: &[u8]) -> usize {
    strsim::generic_levenshtein(&a.to_vec(), &b.to_vec())
}
