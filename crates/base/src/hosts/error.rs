//! Errors in host lists, with a pointer to the place.

use std::fmt;

/// Characters of the list shown around the error.
const MAX_SHOWN: usize = 60;

/// An error in a host list: one sentence, and a pointer to the place if it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListError {
    why: String,
    pointer: Option<String>,
    /// The list exceeds a limit, so the error cannot be skipped like that of a single entry.
    limit: bool,
}

impl ListError {
    pub fn new(why: impl fmt::Display) -> Self {
        ListError {
            why: why.to_string(),
            pointer: None,
            limit: false,
        }
    }

    /// The list as a whole is too large or too much work.
    pub(super) fn limit(why: impl fmt::Display) -> Self {
        ListError {
            limit: true,
            ..ListError::new(why)
        }
    }

    pub(super) fn is_limit(&self) -> bool {
        self.limit
    }

    /// Adds the place: `part` is a slice of `text`. An existing place stays, as it is more precise.
    pub(super) fn at(mut self, text: &str, part: &str) -> Self {
        if self.pointer.is_none() {
            self.pointer = pointer(text, part);
        }
        self
    }

    /// Puts the file and line before the sentence.
    pub(super) fn found_in(mut self, place: &str) -> Self {
        self.why = format!("{place}: {}", self.why);
        self
    }

    /// Two lines: the list, and carets below the error.
    pub fn pointer(&self) -> Option<&str> {
        self.pointer.as_deref()
    }
}

impl fmt::Display for ListError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for ListError {}

/// Shows the text around `part`, and carets below `part`. Its place is found from its address, so the result is `None` if `part` is not
/// a slice of `text`.
fn pointer(text: &str, part: &str) -> Option<String> {
    let at = (part.as_ptr() as usize).checked_sub(text.as_ptr() as usize)?;
    let column = text.get(..at)?.chars().count();

    // Show a window of the text, with dots where it is cut. All positions are counted in characters.
    let text: Vec<char> = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let from = column.saturating_sub(MAX_SHOWN / 2);
    let to = text.len().min(from + MAX_SHOWN);
    let left = if from > 0 { "..." } else { "" };
    let right = if to < text.len() { "..." } else { "" };
    let middle: String = text.get(from..to)?.iter().collect();
    let blank = " ".repeat(left.len() + column - from);
    let width = part.chars().count().clamp(1, (to - column).max(1));
    Some(format!("{left}{middle}{right}\n{blank}{}", "^".repeat(width)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, from: usize, to: usize) -> String {
        let error = ListError::new("no").at(text, &text[from..to]);
        error.pointer().unwrap().to_string()
    }

    #[test]
    fn carets_mark_the_place() {
        assert_eq!(shown("a,n[3-1],b", 2, 8), "a,n[3-1],b\n  ^^^^^^");
        assert_eq!(shown("a!", 2, 2), "a!\n  ^");
        assert_eq!(shown("ü\tb", 3, 4), "ü b\n  ^");
    }

    #[test]
    fn long_lists_are_shortened_around_the_place() {
        let text = "n1,".repeat(100) + "X" + &",n2".repeat(100);
        let shown = shown(&text, 300, 301);
        let (list, marks) = shown.split_once('\n').unwrap();
        assert!(list.len() <= MAX_SHOWN + 6 && list.starts_with("...") && list.ends_with("..."));
        assert_eq!(list.find('X'), marks.find('^'));
    }

    #[test]
    fn foreign_text_has_no_pointer() {
        assert_eq!(ListError::new("no").at("abc", &String::from("b")).pointer(), None);
    }
}
