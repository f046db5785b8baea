//! Warnings about a list of hosts that the shell has cut into several words.
//!
//! `cexec -w n[1-2] uptime` becomes `cexec -w n1 n2 uptime` if the current directory has the files `n1` and `n2`. The same happens to
//! `-w $HOSTS` if the variable contains a blank. Only `n1` is then the list, and `n2` is taken for the command.

use std::ffi::OsStr;
use std::path::Path;

use clap::ArgMatches;

use super::target_options::last_list;
use dsau_base::diag::{Fail, stderr_line};
use dsau_base::hosts::Host;

/// Warns if `word`, the first argument that is not an option, seems to be a part of the list before it. `what` says what the tool takes
/// the word for, such as "the command".
pub fn warn(prog: &str, matches: &ArgMatches, hosts: &[Host], word: &OsStr, what: &str) {
    let Some(list) = last_list(matches) else { return };
    let seems_expanded =
        is_file_here(OsStr::new(list)) && is_file_here(word) && !word.as_encoded_bytes().contains(&b'/');
    let text = word.to_string_lossy();
    let hint = if seems_expanded {
        stderr_line(&format!(
            "{prog}: '{}' is treated as {what}; like '{}', it is the name of a local file",
            text.escape_debug(),
            list.escape_debug()
        ));
        "the shell may have expanded a list with brackets: put it in quotes, -w 'n[1-3]'"
    } else if list.trim_end().ends_with(',') || is_like_one_of(&text, hosts) {
        stderr_line(&format!(
            "{prog}: '{}' is treated as {what}; the list of hosts ends at '{}'",
            text.escape_debug(),
            list.escape_debug()
        ));
        "a list with spaces needs quotes, -w \"$HOSTS\""
    } else {
        return;
    };
    stderr_line(&format!("  hint: {hint}"));
}

/// For a command line without a command: the list may be the command, because a variable before it is empty.
pub fn hint_at_empty_variable(fail: Fail, matches: &ArgMatches) -> Fail {
    match last_list(matches) {
        Some(list) if !list.is_empty() => fail.hint(format!(
            "'{}' is treated as the list of hosts; if you meant it as the command, a variable after -w may be empty",
            list.escape_debug()
        )),
        _ => fail,
    }
}

/// Whether a word differs from the name of a host in its numbers only.
fn is_like_one_of(word: &str, hosts: &[Host]) -> bool {
    let word = word.trim_end_matches(',');
    // Each number becomes a single 0, so `web12` and `web3` both give `web0`.
    let pattern = |name: &str| {
        let mut pattern: String = name.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        while pattern.contains("00") {
            pattern = pattern.replace("00", "0");
        }
        pattern.to_ascii_lowercase()
    };
    word.contains(|c: char| c.is_ascii_digit())
        && word.contains(|c: char| !c.is_ascii_digit())
        && hosts.iter().any(|host| pattern(&host.name) == pattern(word))
}

/// Whether this is the name of something in the current directory.
pub fn is_file_here(name: &OsStr) -> bool {
    !name.is_empty() && !name.as_encoded_bytes().contains(&b'/') && Path::new(name).symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_like_the_hosts_before_them_are_recognized() {
        let hosts = [Host::parse("n1").unwrap(), Host::parse("web-3.example.com").unwrap()];
        for (word, yes) in [
            ("n12", true),
            ("N2,", true),
            ("web-10.example.com", true),
            ("web-10", false),
            ("uptime", false),
            ("7", false),
            ("n", false),
        ] {
            assert_eq!(is_like_one_of(word, &hosts), yes, "{word}");
        }
    }
}
