//! `-q` of pdsh and pdcp: prints the settings and the hosts, and does nothing.

use std::ffi::OsString;

use super::super::CommandLine;
use crate::tools::fan::cexec;
use crate::tools::fan::target_options::TargetOptions;
use crate::tools::fan::targets::{GroupsOf, Targets};
use dsau_base::diag::{Exit, Fail};

/// `local`: commands run on this machine.
pub fn print(prog: &str, command: CommandLine, local: bool) -> Result<Exit, Fail> {
    let yes = |yes: bool| if yes { "Yes" } else { "No" };
    let has = |name: &str| command.contains(name);
    let recursive = has("--recursive");
    let preserve = has("--preserve");
    let labels = !has("--no-prefix");
    let words: Vec<String> = command
        .words
        .iter()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();

    // Determine the hosts by parsing the translated options as those of cexec, without the ones that do not concern hosts.
    let is_of_targets = |arg: &OsString| {
        !["--recursive", "--preserve", "--no-prefix"]
            .iter()
            .any(|option| *arg == **option)
    };
    let line: Vec<OsString> = command.ours.into_iter().filter(is_of_targets).collect();
    let options: TargetOptions = crate::tools::options(&cexec::TOOL, &line)?;
    let targets = Targets::from_args(&options, &GroupsOf::Pdsh)?;
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
    let local_user = user.as_ref().map_or("?", |user| &user.name);
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.display();
    let command_timeout = targets.options.command_timeout.map_or(0, |limit| limit.as_secs());
    let mut lines = match (prog, words.as_slice()) {
        ("pdsh", words) => vec![
            "-- DSH-specific options --".to_string(),
            "Separate stderr/stdout\tYes".into(),
            "Path prepended to cmd\tnone".into(),
            "Appended to cmd         none".into(),
            format!(
                "Command:\t\t{}",
                if words.is_empty() {
                    "none".into()
                } else {
                    words.join(" ")
                }
            ),
        ],
        (_, words) => {
            let (target, files) = words
                .split_last()
                .map_or(("none", &[][..]), |(last, files)| (last.as_str(), files));
            vec![
                "-- PCP-specific options --".to_string(),
                format!("Infile(s)\t\t{}", files.join(" ")),
                format!("Outfile\t\t\t{target}"),
                format!("Recursive\t\t{}", yes(recursive)),
                format!("Preserve mod time/mode\t{}", yes(preserve)),
            ]
        }
    };
    lines.extend([
        format!("Full program pathname\t{program}"),
        format!("Remote program path\t{program}"),
        String::new(),
        "-- Generic options --".into(),
        format!("Local username\t\t{local_user}"),
        format!("Local uid     \t\t{}", nix::unistd::getuid()),
        format!(
            "Remote username\t\t{}",
            targets.ssh.user.as_deref().unwrap_or(local_user)
        ),
        format!("Rcmd type\t\t{}", if local { "exec" } else { "ssh" }),
        "one ^C will kill pdsh   Yes".into(),
        format!("Connect timeout (secs)\t{}", targets.ssh.connect_seconds),
        format!("Command timeout (secs)\t{command_timeout}"),
        format!("Fanout\t\t\t{}", targets.options.window),
        format!("Display hostname labels\t{}", yes(labels)),
        "Debugging       \tNo".into(),
        String::new(),
        "-- Target nodes --".into(),
        folded(&targets.labels()),
    ]);
    super::print(&lines)
}

/// Consecutive numbers at the end of host names.
struct NumberRange {
    first: u64,
    last: u64,
    /// The width to which leading zeros pad the numbers, or 0.
    width: usize,
}

/// Folds neighbours that differ in the number at their end, in the order in which they were named: `n[3,1-2],m1`.
fn folded(names: &[String]) -> String {
    // Each part is the text before the number, and its ranges. A name without a number has none.
    let mut parts: Vec<(&str, Vec<NumberRange>)> = Vec::new();
    for name in names {
        let text = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let digits = &name[text.len()..];
        let Ok(number) = digits.parse::<u64>() else {
            parts.push((name, Vec::new()));
            continue;
        };

        let single = NumberRange {
            first: number,
            last: number,
            width: width_of(digits),
        };
        // 9 and 10 are neighbours, 09 and 10 too, but not 03 and 4.
        let is_continued = |range: &NumberRange| {
            range.last + 1 == number && format!("{number:0width$}", width = range.width) == digits
        };
        // If the previous name has the same text and a number too, this number extends its last range or adds a range.
        // Otherwise a new part begins.
        match parts.last_mut() {
            Some((last_text, ranges)) if *last_text == text && !ranges.is_empty() => match ranges.last_mut() {
                Some(range) if is_continued(range) => range.last = number,
                _ => ranges.push(single),
            },
            _ => parts.push((text, vec![single])),
        }
    }

    let part = |(text, ranges): &(&str, Vec<NumberRange>)| {
        let range = |&NumberRange { first, last, width }: &NumberRange| {
            if first == last {
                format!("{first:0width$}")
            } else {
                format!("{first:0width$}-{last:0width$}")
            }
        };
        let ranges: Vec<String> = ranges.iter().map(range).collect();
        match ranges.as_slice() {
            [] => text.to_string(),
            [one] if !one.contains('-') => format!("{text}{one}"),
            _ => format!("{text}[{}]", ranges.join(",")),
        }
    };
    parts.iter().map(part).collect::<Vec<_>>().join(",")
}

/// The width that leading zeros give a number.
fn width_of(digits: &str) -> usize {
    if digits.starts_with('0') { digits.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_folded_in_their_order() {
        for (names, wanted) in [
            ("n1", "n1"),
            ("n3 n1 n2", "n[3,1-2]"),
            ("n1 m1 n2", "n1,m1,n2"),
            ("n01 n02 n03 n4", "n[01-03,4]"),
            ("n09 n10 n11", "n[09-11]"),
            ("n9 n10", "n[9-10]"),
            ("a1b1 a1b2 a2b1", "a1b[1-2],a2b1"),
            ("n1.a n2.a 10.0.0.1 10.0.0.2", "n1.a,n2.a,10.0.0.[1-2]"),
        ] {
            let names: Vec<String> = names.split(' ').map(String::from).collect();
            assert_eq!(folded(&names), wanted);
        }
    }
}
