//! Proposals for misspelt words.

/// "did you mean": the most similar candidate, if it is similar enough.
pub fn did_you_mean<'a>(word: &[u8], candidates: impl IntoIterator<Item = &'a str>) -> Option<String> {
    most_similar(word, &mut candidates.into_iter())
}

fn most_similar(word: &[u8], candidates: &mut dyn Iterator<Item = &str>) -> Option<String> {
    let word: Vec<u8> = word.iter().take(64).map(u8::to_ascii_lowercase).collect();
    let most = 1 + word.len() / 4;
    candidates
        .map(|name| (distance(&word, name.to_ascii_lowercase().as_bytes()), name))
        .filter(|(far, _)| *far <= most)
        .min_by_key(|(far, _)| *far)
        .map(|(_, name)| format!("did you mean '{name}'?"))
}

/// Whether `word` is probably `name` mistyped. Stricter than [`did_you_mean`], because it decides whether there is a mistake at all.
/// Names that differ only in their numbers, or in `http` and `https`, are different names.
pub fn is_typo(word: &str, name: &str) -> bool {
    if word == name || word.len().abs_diff(name.len()) > 2 || word.len() > 256 {
        return false;
    }

    let [word, name] = [word, name].map(|text| text.to_ascii_lowercase().replace('-', "_").into_bytes());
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

    let most = match word.len().max(name.len()) {
        0..3 => 0,
        // Two other letters often give another word, as `min` and `max` are.
        10.. if word.len() != name.len() => 2,
        _ => 1,
    };
    word == name || (distance(&word, &name) <= most || (1..word.len()).any(is_swap)) && letters(&word) != letters(&name)
}

/// Edit distance; swapping two neighbours costs two.
pub fn distance(a: &[u8], b: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let next = if x == y {
                diagonal
            } else {
                1 + diagonal.min(row[j]).min(row[j + 1])
            };
            diagonal = row[j + 1];
            row[j + 1] = next;
        }
    }
    row[b.len()]
}
