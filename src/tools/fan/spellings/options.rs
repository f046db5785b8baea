//! Tables of options of other tools, and a getopt-like parser for them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use dsau_base::diag::Fail;

pub struct ForeignOption {
    /// Short and long names, with their dashes.
    pub names: &'static [&'static str],
    pub takes_value: bool,
    pub mapping: Mapping,
}

/// How an option is translated to ours.
pub enum Mapping {
    /// To this option, with the same value if it takes one.
    Same(&'static str),
    /// Accepted without effect: it asks for our default, or has no meaning here.
    Ignored,
    /// Refused with a reason and a hint.
    Unsupported(&'static str, &'static str),
    /// Translated by the code beside the table.
    Custom,
}

pub const fn flag(names: &'static [&'static str], mapping: Mapping) -> ForeignOption {
    ForeignOption {
        names,
        takes_value: false,
        mapping,
    }
}

pub const fn value(names: &'static [&'static str], mapping: Mapping) -> ForeignOption {
    ForeignOption {
        names,
        takes_value: true,
        mapping,
    }
}

#[derive(Clone)]
pub enum ParsedArg {
    /// An option and its value, which is empty for flags.
    Option(&'static ForeignOption, OsString),
    Word(OsString),
}

impl ParsedArg {
    /// Whether it is the option with this name, short or long.
    pub fn is(&self, name: &str) -> bool {
        matches!(self, ParsedArg::Option(opt, _) if opt.names.contains(&name))
    }
}

/// Parses arguments as getopt does. A word is an argument that is not an option. The first word ends the options, unless
/// `options_after_words` returns true for the arguments so far.
pub fn read(
    prog: &str,
    table: &'static [ForeignOption],
    args: &[OsString],
    options_after_words: fn(&[ParsedArg]) -> bool,
) -> Result<Vec<ParsedArg>, Fail> {
    let mut items = Vec::new();
    let mut args = args.iter();
    let mut only_words = false;
    let unknown = |name: &str| {
        Fail::usage(format!("unknown option {name}")).hint(format!("'{prog} -h' lists the supported options"))
    };
    let missing = |name: &str| Fail::usage(format!("{name} needs a value"));
    while let Some(arg) = args.next() {
        let bytes = arg.as_bytes();
        // `-` alone is a word.
        let looks_like_option = bytes.len() >= 2 && bytes[0] == b'-';
        if only_words || !looks_like_option {
            items.push(ParsedArg::Word(arg.clone()));
            only_words = only_words || !options_after_words(&items);
        } else if bytes == b"--" {
            only_words = true;
        } else if bytes.starts_with(b"--") {
            let (name, attached) = match bytes.iter().position(|&b| b == b'=') {
                Some(at) => (&bytes[..at], Some(OsStr::from_bytes(&bytes[at + 1..]).to_os_string())),
                None => (bytes, None),
            };
            let name = String::from_utf8_lossy(name);
            let opt = find_long(table, &name).ok_or_else(|| unknown(&name))?;
            let value = match (opt.takes_value, attached) {
                (true, Some(value)) => value,
                (true, None) => args.next().cloned().ok_or_else(|| missing(&name))?,
                (false, None) => OsString::new(),
                (false, Some(_)) => return Err(Fail::usage(format!("{name} takes no value"))),
            };
            items.push(ParsedArg::Option(opt, value));
        } else {
            // A row of short options, as in `-bw LIST`. One that takes a value gets the rest of the word, or else the next word.
            let mut rest = &bytes[1..];
            while let Some((&letter, more)) = rest.split_first() {
                let name = format!("-{}", char::from(letter));
                let opt = table
                    .iter()
                    .find(|opt| opt.names.contains(&name.as_str()))
                    .ok_or_else(|| unknown(&name))?;
                let value = match (opt.takes_value, more.is_empty()) {
                    (false, _) => OsString::new(),
                    (true, false) => OsString::from_vec(more.to_vec()),
                    (true, true) => args.next().cloned().ok_or_else(|| missing(&name))?,
                };
                rest = if opt.takes_value { &[] } else { more };
                items.push(ParsedArg::Option(opt, value));
            }
        }
    }
    Ok(items)
}

/// Finds a long option by its name or an unambiguous prefix.
fn find_long(table: &'static [ForeignOption], name: &str) -> Option<&'static ForeignOption> {
    if let Some(opt) = table.iter().find(|opt| opt.names.contains(&name)) {
        return Some(opt);
    }
    let has_prefix = |opt: &&ForeignOption| {
        opt.names
            .iter()
            .any(|full_name| full_name.starts_with("--") && full_name.starts_with(name))
    };
    let candidates: Vec<_> = table.iter().filter(has_prefix).collect();
    match candidates[..] {
        [only] => Some(only),
        _ => None,
    }
}

/// Translates an option; `None` for [`Mapping::Custom`].
pub fn translate(opt: &'static ForeignOption, value: &OsStr) -> Result<Option<Vec<OsString>>, Fail> {
    let joined = |name: &str| {
        let mut text = OsString::from(name);
        if opt.takes_value {
            text.push("=");
            text.push(value);
        }
        text
    };
    Ok(match opt.mapping {
        Mapping::Same(name) => Some(vec![joined(name)]),
        Mapping::Ignored => Some(Vec::new()),
        Mapping::Unsupported(why, hint) => {
            let name = opt.names.first().copied().unwrap_or_default();
            return Err(Fail::usage(format!("{name} is not supported: {why}")).hint(hint));
        }
        Mapping::Custom => None,
    })
}

/// The lines of `-h`: each option and its translation.
pub fn help(table: &'static [ForeignOption]) -> Vec<String> {
    let line = |opt: &ForeignOption| {
        let mut left = opt.names.join(", ");
        if opt.takes_value {
            left.push_str(" VALUE");
        }
        let right = match opt.mapping {
            Mapping::Same(name) => name.to_string(),
            Mapping::Ignored => "accepted and ignored".to_string(),
            Mapping::Unsupported(why, _) => format!("not supported: {why}"),
            Mapping::Custom => "same as in the original tool".to_string(),
        };
        format!("  {left:<34} {right}")
    };
    table.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    static TABLE: &[ForeignOption] = &[
        flag(&["-b", "--batch"], Mapping::Ignored),
        flag(&["--bare"], Mapping::Same("--bare")),
        value(&["-w", "--where"], Mapping::Same("--hosts")),
    ];

    fn said(args: &[&str], options_after_words: fn(&[ParsedArg]) -> bool) -> Result<String, String> {
        let args: Vec<OsString> = args.iter().map(OsString::from).collect();
        let items = read("x", TABLE, &args, options_after_words).map_err(|e| e.to_string())?;
        let text = |item: &ParsedArg| match item {
            ParsedArg::Option(opt, value) => format!("{}={}", opt.names[0], value.to_string_lossy()),
            ParsedArg::Word(word) => word.to_string_lossy().into_owned(),
        };
        Ok(items.iter().map(text).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn arguments_are_parsed_like_getopt() {
        let stop = |_: &[ParsedArg]| false;
        let on = |_: &[ParsedArg]| true;
        assert_eq!(
            said(&["-bwn1", "-w", "-n2", "c", "-b"], stop).unwrap(),
            "-b= -w=n1 -w=-n2 c -b"
        );
        assert_eq!(said(&["c", "-b", "--", "-b"], on).unwrap(), "c -b= -b");
        assert_eq!(said(&["--whe=a=b", "--where", "c", "-"], on).unwrap(), "-w=a=b -w=c -");
        assert!(said(&["--ba"], on).is_err(), "two begin so");
        assert_eq!(said(&["--bat"], on).unwrap(), "-b=");
        for wrong in [&["-z"][..], &["--zz"], &["-w"], &["--where"], &["--batch=1"]] {
            assert!(said(wrong, on).is_err(), "{wrong:?}");
        }
    }
}
