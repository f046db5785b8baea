//! What a program printed, as text.

use std::process::Output;

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub fn out(output: &Output) -> String {
    text(&output.stdout)
}

pub fn err(output: &Output) -> String {
    text(&output.stderr)
}

/// The lines of a text, for output whose order depends on which host is faster.
pub fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

pub fn sorted_out(output: &Output) -> Vec<String> {
    sorted(&out(output)).into_iter().map(str::to_string).collect()
}

/// A text without its line breaks and indentation.
pub fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
