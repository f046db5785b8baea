//! `cexec -i`: commands from a prompt with history, or one a line from standard input.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io::{self, BufRead, IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustyline::config::{Behavior, BellStyle, ColorMode, Configurer};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;

use super::run::Invocation;
use crate::tools::fan::output::OutputFormat;
use crate::tools::fan::targets::{SystemSources, Targets, unusable_list};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::{self, HostFilter, HostSet};
use dsau_base::sys::child;
use dsau_fanout::fan::Activity;
use dsau_fanout::ssh;

/// The longest line of standard input in bytes; `MAX_ARG_STRLEN` of Linux.
const MAX_LINE: u64 = 128 * 1024;

/// Lines of history.
const MAX_HISTORY: usize = 1000;

/// The longest list of hosts in the prompt, in characters.
const MAX_PROMPT: usize = 40;

/// A line of input, parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PromptCommand<'a> {
    Nothing,
    Exit,
    Help,
    /// Gathered output on or off.
    ToggleGather,
    /// A command for this machine.
    Local(&'a [u8]),
    Hosts(HostChange, &'a str),
    Run(&'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HostChange {
    Add,
    Remove,
    Set,
}

/// Whether the prompt goes on after a line, with the exit status of that line.
enum Next {
    Continue(u8),
    Exit(u8),
}

/// Runs commands until the end of input. Returns 0 on a terminal, otherwise the largest exit status.
pub fn run(invocation: &Invocation<'_>, targets: Targets, format: OutputFormat) -> Result<Exit, Fail> {
    let terminal = io::stdin().is_terminal();
    let mut prompt = Prompt {
        invocation,
        prompt: prompt_text(&targets),
        targets,
        format,
        terminal,
        typed_ahead: VecDeque::new(),
    };
    if terminal {
        prompt.run_terminal()
    } else {
        prompt.run_stdin()
    }
}

struct Prompt<'a> {
    invocation: &'a Invocation<'a>,
    targets: Targets,
    format: OutputFormat,
    prompt: String,
    /// Standard input is a terminal.
    terminal: bool,
    /// Lines typed while a command ran.
    typed_ahead: VecDeque<Vec<u8>>,
}

impl Prompt<'_> {
    fn run_terminal(&mut self) -> Result<Exit, Fail> {
        let fail = |e: ReadlineError| Fail::new(Exit::Internal, "cannot read from the terminal").because(e);
        let mut editor = Editor::new(
            self.invocation.prog,
            self.invocation.reports_dir.with_file_name("history"),
        )
        .map_err(fail)?;
        loop {
            self.invocation.stop.set_activity(Activity::Prompt);
            let line = match self.typed_ahead.pop_front() {
                Some(line) => {
                    stderr_line(&format!("{}{}", self.prompt, line.escape_ascii()));
                    Ok(line)
                }
                None => editor.line(&self.prompt).map(String::into_bytes),
            };

            self.invocation.stop.forget();
            self.invocation.stop.set_activity(Activity::Running);
            let line = match line {
                Ok(line) => line,
                Err(ReadlineError::Interrupted | ReadlineError::Signal(_)) => continue,
                Err(ReadlineError::Eof) => return Ok(Exit::Done),
                Err(error) => return Err(fail(error)),
            };
            match self.execute(&line) {
                Ok(Next::Continue(_)) => {}
                Ok(Next::Exit(code)) => return Ok(Exit::Code(code)),
                Err(fail) => fail.report(self.invocation.prog),
            }
        }
    }

    fn run_stdin(&mut self) -> Result<Exit, Fail> {
        let fail = |e: io::Error| Fail::new(Exit::Failed, "cannot read the commands").because(e);
        let mut input = io::stdin().lock();
        let mut worst = 0;
        for number in 1u64.. {
            self.invocation.stop.set_activity(Activity::ReadingInput);
            let mut line = Vec::new();
            (&mut input).take(MAX_LINE).read_until(b'\n', &mut line).map_err(fail)?;
            self.invocation.stop.set_activity(Activity::Running);
            if line.is_empty() {
                break;
            }

            let place = format!("in line {number} of standard input; later lines were not run");
            if line.last() != Some(&b'\n') && line.len() as u64 == MAX_LINE {
                return Err(Fail::usage("a command is longer than 128 KiB").hint(place));
            }
            // An error ends the input: after a failed change of the hosts, the next commands would run on the wrong hosts.
            match self.execute(&line).map_err(|fail| fail.hint(place))? {
                Next::Continue(code) => worst = worst.max(code),
                Next::Exit(code) => return Ok(Exit::Code(worst.max(code))),
            }
        }
        Ok(Exit::Code(worst))
    }

    fn execute(&mut self, line: &[u8]) -> Result<Next, Fail> {
        match parse(line)? {
            PromptCommand::Nothing => Ok(Next::Continue(0)),
            PromptCommand::Exit => Ok(Next::Exit(0)),
            PromptCommand::Help => self.help(),
            PromptCommand::ToggleGather => {
                self.format = match self.format {
                    OutputFormat::Gathered => self.invocation.options.output_format(false),
                    _ => OutputFormat::Gathered,
                };
                Ok(Next::Continue(0))
            }
            PromptCommand::Local(command) => self.local(command),
            PromptCommand::Hosts(change, list) => self.change_hosts(change, list),
            PromptCommand::Run(command) => {
                let words = [OsString::from_vec(command.to_vec())];
                let ended = self.invocation.run(&self.targets, &words, self.format)?;
                self.typed_ahead.extend(
                    ended
                        .typed_ahead
                        .split(|&b| b == b'\n')
                        .filter(|line| !line.is_empty())
                        .map(<[u8]>::to_vec),
                );

                let code = ended.status.code();
                Ok(if ended.output_closed {
                    Next::Exit(code)
                } else {
                    self.after_signal(code)
                })
            }
        }
    }

    /// On a terminal Control-C ends only the command; any other signal ends the tool.
    fn after_signal(&mut self, code: u8) -> Next {
        match self.invocation.stop.signal() {
            None => Next::Continue(code),
            Some(signal) if self.terminal && signal == signal_hook::consts::SIGINT => {
                self.typed_ahead.clear();
                Next::Continue(code)
            }
            Some(_) => Next::Exit(self.invocation.stop.code().unwrap_or(code)),
        }
    }

    /// Prints the hosts, the output mode and the commands of the prompt.
    fn help(&self) -> Result<Next, Fail> {
        let count = self.targets.hosts.len();
        let names = hosts::fold(&self.targets.hosts);
        let gathered = match self.format {
            OutputFormat::Gathered => "is gathered",
            _ => "is not gathered",
        };
        let text = format!(
            "hosts: {names} ({count})\noutput: {gathered}\n\
             !COMMAND runs on this machine      +LIST adds hosts    -LIST removes hosts    =LIST or @GROUP sets them\n\
             = turns gathered output on or off  ? shows this help   quit or Control-D leaves\n"
        );

        let mut out = Out::stdout();
        let written = io::Write::write_all(&mut out, text.as_bytes());
        written.map_err(|e| Fail::new(Exit::Failed, "cannot write the output").because(e))?;
        Ok(Next::Continue(0))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the user has typed the command, and can interrupt it"
    )]
    fn local(&mut self, command: &[u8]) -> Result<Next, Fail> {
        let argv = ssh::local(&[OsString::from_vec(command.to_vec())]).argv;
        let mut local = Command::new(&argv[0]);
        local.args(&argv[1..]);
        if !self.terminal {
            // Standard input holds the next commands.
            local.stdin(Stdio::null());
        }

        let status = local
            .status()
            .map_err(|e| Fail::new(Exit::Internal, format!("cannot start {}", argv[0].display())).because(e))?;
        let code = u8::try_from(child::code(status)).unwrap_or(255);
        if code != 0 {
            stderr_line(&format!("{}: here: {status}", self.invocation.prog));
        }
        Ok(self.after_signal(code))
    }

    fn change_hosts(&mut self, change: HostChange, list: &str) -> Result<Next, Fail> {
        let fail = |e| unusable_list(None, &e);
        // Standard input holds the commands, so a host list must not read it.
        let mut source = SystemSources {
            stdin_used: true,
            ..SystemSources::new(&self.invocation.groups)
        };

        // If cexec was started without hosts, this machine is only the default target, and does not stay when hosts are added.
        let mut set = if self.targets.local && !self.invocation.options.local {
            HostSet::new()
        } else {
            self.targets.hosts.iter().cloned().collect()
        };
        match change {
            HostChange::Remove => {
                HostFilter::parse("-", list, &mut source)
                    .map_err(fail)?
                    .remove_from(&mut set, &mut source);
            }
            HostChange::Set if hosts::only_filters(list).map_err(fail)? => {
                set = hosts::filter_with(list, set, &mut source).map_err(fail)?;
            }
            HostChange::Add | HostChange::Set => {
                let named = hosts::expand_with(list, &mut source).map_err(fail)?;
                if named.is_empty() {
                    return Err(Fail::usage(format!("'{list}' matches no host")).hint("see hostlist(7)"));
                }
                match change {
                    HostChange::Add => set.add(&named),
                    _ => set = named,
                }
            }
        }

        hosts::merge_spellings(&mut set, &mut source);
        source.report_notes(self.invocation.prog);
        if set.is_empty() {
            return Err(Fail::usage("no hosts would be left"));
        }

        let options = self.invocation.options;
        self.targets.replace_hosts(&options.targets, options.local, set)?;
        self.prompt = prompt_text(&self.targets);
        Ok(Next::Continue(0))
    }
}

fn parse(line: &[u8]) -> Result<PromptCommand<'_>, Fail> {
    let line = line.trim_suffix(b"\n").trim_ascii_start();
    let Some((&sign, rest)) = line.split_first() else {
        return Ok(PromptCommand::Nothing);
    };

    let change = match (sign, rest.trim_ascii()) {
        (b'#', _) => return Ok(PromptCommand::Nothing),
        (b'?', b"") => return Ok(PromptCommand::Help),
        (b'=', b"") => return Ok(PromptCommand::ToggleGather),
        (b'!', command @ [_, ..]) => return Ok(PromptCommand::Local(command)),
        (b'+', [_, ..]) => HostChange::Add,
        (b'-', [_, ..]) => HostChange::Remove,
        (b'=' | b'@', [_, ..]) => HostChange::Set,
        (b'!' | b'+' | b'-' | b'@' | b'?', _) => {
            let line = String::from_utf8_lossy(line.trim_ascii_end());
            return Err(Fail::usage(format!("unknown command '{line}'"))
                .hint("'?' shows the commands available at this prompt"));
        }
        _ if matches!(line.trim_ascii_end(), b"quit" | b"exit") => return Ok(PromptCommand::Exit),
        _ => return Ok(PromptCommand::Run(line)),
    };
    // The `@` of `@GROUP` is part of the host list. The other signs are not.
    let list = if sign == b'@' { line } else { rest };
    let list = std::str::from_utf8(list.trim_ascii()).map_err(|_| Fail::usage("a host name is not UTF-8 text"))?;
    Ok(PromptCommand::Hosts(change, list))
}

/// The folded hosts, shortened to [`MAX_PROMPT`].
fn prompt_text(targets: &Targets) -> String {
    let names = hosts::fold(&targets.hosts);
    match names.char_indices().nth(MAX_PROMPT) {
        None => format!("{names}> "),
        Some((end, _)) => format!("{}... ({})> ", &names[..end], targets.hosts.len()),
    }
}

/// A line editor with a history file.
struct Editor {
    editor: rustyline::Editor<(), FileHistory>,
    prog: &'static str,
    /// The history file; `None` after writing it has failed, so that the error is reported only once.
    file: Option<PathBuf>,
}

impl Editor {
    fn new(prog: &'static str, file: PathBuf) -> Result<Self, ReadlineError> {
        let mut config = rustyline::Config::builder().behavior(Behavior::PreferTerm);
        config.set_max_history_size(MAX_HISTORY)?;
        config.set_history_ignore_dups(true)?;
        // As bash with HISTCONTROL=ignorespace.
        config.set_history_ignore_space(true);
        config.set_bell_style(BellStyle::None);
        config.set_color_mode(ColorMode::Disabled);
        config.enable_synchronized_output(false);

        let mut editor = rustyline::Editor::with_config(config.build())?;
        // The history is optional: it is missing on the first run and may be unreadable.
        let _ = editor.load_history(&file);
        Ok(Editor {
            editor,
            prog,
            file: Some(file),
        })
    }

    fn line(&mut self, prompt: &str) -> Result<String, ReadlineError> {
        let line = self.editor.readline(prompt)?;
        if self.editor.add_history_entry(&line)?
            && let Some(file) = &self.file
            && let Err(error) = append_history(&mut self.editor, file)
        {
            stderr_line(&format!(
                "{}: cannot save the history in {}: {error}",
                self.prog,
                file.display()
            ));
            self.file = None;
        }
        Ok(line)
    }
}

/// Writes at once, so that a closed terminal loses no line.
fn append_history(editor: &mut rustyline::Editor<(), FileHistory>, file: &PathBuf) -> Result<(), ReadlineError> {
    if let Some(dir) = file.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    editor.append_history(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_character_selects_action() {
        for (line, wanted) in [
            ("", PromptCommand::Nothing),
            ("  \n", PromptCommand::Nothing),
            ("# all\n", PromptCommand::Nothing),
            ("quit \n", PromptCommand::Exit),
            ("exit", PromptCommand::Exit),
            ("exit 3", PromptCommand::Run(b"exit 3")),
            (" uptime  -p \n", PromptCommand::Run(b"uptime  -p ")),
            ("!ls -l", PromptCommand::Local(b"ls -l")),
            ("?", PromptCommand::Help),
            ("= ", PromptCommand::ToggleGather),
            ("=n[1-3]\n", PromptCommand::Hosts(HostChange::Set, "n[1-3]")),
            ("@web", PromptCommand::Hosts(HostChange::Set, "@web")),
            ("+ n4, n5", PromptCommand::Hosts(HostChange::Add, "n4, n5")),
            ("-n4", PromptCommand::Hosts(HostChange::Remove, "n4")),
        ] {
            assert_eq!(parse(line.as_bytes()).unwrap(), wanted, "{line}");
        }

        for line in [&b"!"[..], b"+", b"- ", b"@", b"?x", b"+\xff"] {
            assert!(parse(line).is_err(), "{line:?}");
        }
    }
}
