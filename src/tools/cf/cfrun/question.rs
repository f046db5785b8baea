//! Questions to the administrator, who sits at a terminal of this machine or, with `--master`, of another.

use std::io::{self, BufRead, IsTerminal};

use super::remote::job;
use dsau_base::diag::stderr_line;

pub fn can_ask() -> bool {
    io::stdin().is_terminal() || job::can_ask()
}

/// Repeats the question until the answer is yes or no. End of input means no.
pub fn ask_yes_no(question: &str) -> bool {
    if job::is_relayed() {
        return job::Client::open().is_ok_and(|mut client| client.ask(question));
    }

    stderr_line(question);
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        match line.trim() {
            "yes" => return true,
            "no" => return false,
            _ => {
                stderr_line("Answer with the whole word, yes or no.");
                stderr_line(question);
            }
        }
    }
    false
}
