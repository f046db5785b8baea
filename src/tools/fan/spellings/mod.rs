//! Command lines of other tools (pdsh, ClusterShell), translated to ours. Each such tool is called a spelling of one of our tools.
//!
//! Each tool has a table of its options; code beside it translates what a table cannot express. Behaviour follows the
//! manual pages of these tools and runs of them; `share/doc/fanout-compared.md` compares them.

mod clush;
mod dshbak;
mod nodeset;
mod options;
mod pdsh;
mod percent;
mod ssh_args;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use options::{ForeignOption, ParsedArg};

use dsau_base::diag::{Exit, Fail, Out};

/// Another tool whose command line is understood.
pub struct Spelling {
    /// The name it is called by.
    pub name: &'static str,
    /// The tool of ours that does the work, as in `cexec(1)`.
    pub ours: &'static str,
    table: &'static [ForeignOption],
    /// Decides from the arguments so far whether options are still accepted after a word that is not an option.
    options_after_words: fn(&[ParsedArg]) -> bool,
    info: InfoOptions,
    run: fn(&Spelling, Vec<ParsedArg>) -> Result<Exit, Fail>,
}

/// The names of the options for help and version.
struct InfoOptions {
    help: &'static str,
    version: &'static str,
}

/// All tools whose command lines are understood.
pub static ALL: &[&Spelling] = &[
    &pdsh::PDSH,
    &pdsh::PDCP,
    &pdsh::RPDCP,
    &dshbak::DSHBAK,
    &clush::CLUSH,
    &dshbak::CLUBAK,
    &nodeset::NODESET,
    &nodeset::CLUSET,
];

/// Finds a spelling by program name, with or without a path.
pub fn find(name: &OsStr) -> Option<&'static Spelling> {
    let base = Path::new(name).file_name()?;
    ALL.iter().copied().find(|spelling| base == spelling.name)
}

/// Runs a spelling, reports its failure and returns the exit status. `args[0]` is the program name.
pub fn call(spelling: &Spelling, args: &[OsString]) -> Exit {
    match run(spelling, args) {
        Ok(exit) => exit,
        Err(fail) => {
            fail.report(spelling.name);
            fail.exit()
        }
    }
}

fn run(spelling: &Spelling, args: &[OsString]) -> Result<Exit, Fail> {
    let args = args.get(1..).unwrap_or_default();
    let items = options::read(spelling.name, spelling.table, args, spelling.options_after_words)?;
    let mut out = Out::stdout();
    let has = |name: &str| items.iter().any(|item| item.is(name));
    let lines = if has(spelling.info.help) {
        let mut lines = vec![
            format!(
                "{}, provided by {}. Options and their equivalents:",
                spelling.name, spelling.ours
            ),
            String::new(),
        ];
        lines.extend(options::help(spelling.table));
        lines
    } else if has(spelling.info.version) {
        vec![format!("{} (dsau {})", spelling.name, env!("CARGO_PKG_VERSION"))]
    } else {
        return (spelling.run)(spelling, items);
    };
    for line in lines {
        out.line(line)
            .map_err(|e| Fail::new(Exit::Failed, "cannot write the output").because(e))?;
    }
    Ok(Exit::Done)
}

/// A command line of ours while it is translated. `has`, `value` and `values` ask about the foreign options in `custom`, such as `-w`.
/// `push`, `push_value` and `contains` work on our options in `ours`, such as `--hosts`.
struct CommandLine {
    /// Program name and options of ours.
    ours: Vec<OsString>,
    /// The foreign options that the table leaves to code ([`Mapping::Custom`]): the first name of each in the table, and its value.
    custom: Vec<(&'static str, OsString)>,
    /// The arguments that are not options: the command, or the files.
    words: Vec<OsString>,
}

impl CommandLine {
    /// Translates all options that the table covers; `tool` is the name of our tool.
    fn translate(tool: &str, items: Vec<ParsedArg>) -> Result<Self, Fail> {
        let mut command = CommandLine {
            ours: vec![OsString::from(tool)],
            custom: Vec::new(),
            words: Vec::new(),
        };
        for item in items {
            match item {
                ParsedArg::Word(word) => command.words.push(word),
                ParsedArg::Option(opt, value) => match options::translate(opt, &value)? {
                    Some(ours) => command.ours.extend(ours),
                    None => command
                        .custom
                        .push((opt.names.first().copied().unwrap_or_default(), value)),
                },
            }
        }
        Ok(command)
    }

    /// Whether a custom option was given, by its first name.
    fn has(&self, name: &str) -> bool {
        self.custom.iter().any(|(option, _)| *option == name)
    }

    /// All values of a custom option.
    fn values(&self, name: &str) -> Vec<String> {
        self.custom
            .iter()
            .filter(|(option, _)| *option == name)
            .map(|(_, value)| value.to_string_lossy().into_owned())
            .collect()
    }

    /// The last value of a custom option, which wins.
    fn value(&self, name: &str) -> Option<String> {
        self.values(name).pop()
    }

    fn push(&mut self, text: impl Into<OsString>) {
        self.ours.push(text.into());
    }

    fn push_value(&mut self, name: &str, value: impl AsRef<OsStr>) {
        let mut text = OsString::from(name);
        text.push("=");
        text.push(value);
        self.ours.push(text);
    }

    /// Whether this option of ours has been added, with or without a value.
    fn contains(&self, name: &str) -> bool {
        use std::os::unix::ffi::OsStrExt;
        let is_named = |arg: &OsString| {
            let rest = arg.as_bytes().strip_prefix(name.as_bytes());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"="))
        };
        self.ours.iter().any(is_named)
    }

    fn into_args(mut self) -> Vec<OsString> {
        if !self.words.is_empty() {
            self.ours.push("--".into());
            self.ours.append(&mut self.words);
        }
        self.ours
    }
}

/// The option for a prompt, if cexec was built with it.
fn interactive_option() -> Result<&'static str, Fail> {
    let command = super::cexec::TOOL.command();
    if command.get_arguments().any(|arg| arg.get_id() == "interactive") {
        Ok("--interactive")
    } else {
        Err(Fail::usage("no command given").hint("put it after the options"))
    }
}

/// An environment variable that is set and not empty.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().into_owned();
    (!value.is_empty()).then_some(value)
}
