//! A question on the terminal.

use std::io::{self, BufRead, Write};

/// Asks on standard error. Only `y` and `yes` confirm.
pub fn confirm(question: &str) -> bool {
    let mut err = io::stderr();
    let _ = write!(err, "{question} [n] ").and_then(|()| err.flush());
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}
