//! The command that `cexec` starts on each host: `--script`, `--env`, `--chdir`, `--sudo`, `--pause`, `--stdin` and `--subst`.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::sync::Arc;

use crate::tools::fan::targets::Targets;
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::{self, Host};
use dsau_base::text;
use dsau_fanout::fan::history::RunReport;
use dsau_fanout::fan::{Audit, CommandWrapper, Input, Job, OnDisconnect, SCRIPT_LIMIT, Spool};
use dsau_fanout::ssh;
use dsau_transfer::state::Pause;

#[derive(clap::Args)]
pub struct CommandOptions {
    /// Give standard input to the command on every host
    #[arg(long)]
    pub stdin: bool,
    /// Leave remote processes alone when the connection ends; run the command without any wrapping
    #[arg(long)]
    detach: bool,
    /// Run this script of this machine on every host; the words are its arguments
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
    /// Give the command this variable; without a value the one that is set here
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Run the command in this directory of the host
    #[arg(long, value_name = "DIR")]
    chdir: Option<OsString>,
    /// Run the command as root; a password that sudo needs is asked for once
    #[arg(long, conflicts_with = "stdin")]
    sudo: bool,
    /// As --sudo, but run the command as this user, whom root becomes
    #[arg(long, value_name = "USER", conflicts_with = "stdin")]
    sudo_user: Option<OsString>,
    /// Pause the agent during the command; after a failure the pause stays. Needs root on the hosts
    #[arg(long, value_name = "REASON", value_parser = Pause::valid_text)]
    #[arg(conflicts_with_all = ["subst", "local", "interactive", "reboot", "upgrade"])]
    pause: Option<String>,
    /// Replace %h, %H, %u, %n and %% in the command by host, all hosts, user, number and %
    #[arg(long, conflicts_with_all = ["script", "env", "chdir", "sudo", "sudo_user"])]
    pub subst: bool,
}

/// Returns the wrapper, which is all that surrounds the command on a host (script, variables, directory and sudo), and the local path
/// of the script. Options win over `retried`, the report of the run that `--retry` repeats. The password of sudo is left empty.
pub fn wrap(
    options: &CommandOptions,
    dry_run: bool,
    retried: Option<&RunReport>,
) -> Result<(CommandWrapper, Option<PathBuf>), Fail> {
    let path = options
        .script
        .clone()
        .or_else(|| retried?.script.as_ref().map(PathBuf::from));
    let script = path.as_ref().map(read_script).transpose()?;
    let dir = options.chdir.clone();
    let env = options
        .env
        .iter()
        .map(|text| variable(text))
        .collect::<Result<_, Fail>>()?;

    let user = options
        .sudo_user
        .clone()
        .or_else(|| retried?.sudo_user.as_ref().map(OsString::from));
    let sudo = options.sudo || user.is_some() || retried.is_some_and(|run| run.sudo);
    let wrap = CommandWrapper {
        needs_home: false,
        audit: path
            .as_ref()
            .map_or(Audit::Command, |path| Audit::Script(path.display().to_string())),
        script,
        env,
        dir: dir.or_else(|| retried?.chdir.as_ref().map(OsString::from)),
        sudo: (sudo && !dry_run).then(Vec::new),
        pause: options.pause.clone().or_else(|| retried?.pause.clone()),
        user,
    };
    Ok((wrap, path))
}

fn read_script(path: &PathBuf) -> Result<Vec<u8>, Fail> {
    let fail = |e: &dyn std::fmt::Display| Fail::usage(format!("cannot use the script {}", path.display())).because(e);
    let read = || text::read_to_limit(File::open(path)?, SCRIPT_LIMIT);
    let script = read().map_err(|e| fail(&text::error_text(&e)))?;
    if script.starts_with(b"\x7fELF") {
        return Err(fail(&"it is a binary, not a script").hint("copy it with ccp(1) and then run it"));
    }
    Ok(script)
}

/// The name and the value of an argument of `--env`.
fn variable(text: &str) -> Result<(OsString, OsString), Fail> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(OsString::from(value))),
        None => (text, std::env::var_os(text)),
    };
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if !has_valid_start || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Err(Fail::usage(format!("--env: invalid variable name '{name}'")));
    }
    let value = value.ok_or_else(|| Fail::usage(format!("--env: the variable {name} is not set locally")))?;
    Ok((name.into(), value))
}

/// The jobs of a run, in the order of its hosts.
pub fn jobs(
    options: &CommandOptions,
    targets: &Targets,
    words: &[OsString],
    wrap: &CommandWrapper,
    subst: bool,
) -> Result<Vec<Job>, Fail> {
    let stdin = options.stdin;
    if stdin && targets.stdin_used {
        return Err(Fail::usage(
            "standard input cannot be used for both the list of hosts and the command's input",
        ));
    }

    let cannot_buffer = |e: io::Error| Fail::new(Exit::Internal, "cannot buffer standard input").because(e);
    let on_disconnect = if stdin {
        OnDisconnect::EndInput
    } else if options.detach {
        OnDisconnect::Continue
    } else if targets.local {
        OnDisconnect::KillGroup
    } else {
        OnDisconnect::Kill
    };

    let mark = targets.options.end_marker.as_ref();
    let hosts = targets.hosts.iter();

    // With a wrapper, the words, the script and the variables reach the host on standard input.
    if !wrap.is_empty() {
        let mut spool = if stdin { Spool::new() } else { Spool::in_memory() }.map_err(cannot_buffer)?;
        let sizes = wrap.payload(words, &mut spool).map_err(cannot_buffer)?;
        let input = if stdin {
            io::copy(&mut io::stdin().lock(), &mut spool).map_err(cannot_buffer)?;
            Input::Spool(Arc::new(spool))
        } else {
            Input::SpoolHeld(Arc::new(spool))
        };
        let command = |place, host: &Host| wrap.receive(&sizes, &host.name, targets.rank(place), on_disconnect, mark);
        return Ok(hosts
            .enumerate()
            .map(|(place, host)| targets.job(host, &command(place, host).into(), input.clone()))
            .collect());
    }

    // Without a wrapper, the words are the command line of ssh. Input that is "held" stays open until the job ends. So if the host sees
    // the end of that input, it knows that the connection is lost. With `--stdin` it is also told the size of the real input.
    let mut input_size = None;
    let input = match on_disconnect {
        OnDisconnect::EndInput => {
            let spool = Arc::new(Spool::fill(&mut io::stdin().lock()).map_err(cannot_buffer)?);
            if options.detach || targets.local {
                Input::Spool(spool)
            } else {
                input_size = Some(spool.size().map_err(cannot_buffer)?);
                Input::SpoolHeld(spool)
            }
        }
        OnDisconnect::Kill => Input::Held,
        OnDisconnect::Continue | OnDisconnect::KillGroup => Input::Nothing,
    };

    // A tied command ends when its connection does.
    let tie = |words: &[OsString]| match (on_disconnect, input_size) {
        (OnDisconnect::Kill, _) => ssh::tied(words, mark),
        (_, Some(size)) => ssh::tied_with_input(words, mark, size),
        _ => words.to_vec(),
    };
    if !subst {
        let command = tie(words).into();
        return Ok(hosts.map(|host| targets.job(host, &command, input.clone())).collect());
    }

    let all = hosts::fold(&targets.hosts);
    let substituted = |(place, host): (usize, &Host)| {
        let rank = targets.rank(place);
        let user = targets.login(host).user.or_else(|| targets.ssh.login_name());
        let words = substitute(words, [&host.name, &all, &user.unwrap_or_default()], rank);
        targets.job(host, &tie(&words).into(), input.clone())
    };
    Ok(hosts.enumerate().map(substituted).collect())
}

/// Replaces `%h`, `%H`, `%u`, `%n` and `%%`; any other `%` stays. A shell reads the words joined by blanks. Values are quoted, unless
/// they stand within single quotes.
fn substitute(words: &[OsString], [host, all, user]: [&str; 3], rank: usize) -> Vec<OsString> {
    let mut quotes = OpenQuotes::None;
    let substitute_word = |word: &OsString| {
        let mut out = Vec::with_capacity(word.len());
        let mut bytes = word.as_bytes().iter();
        while let Some(&byte) = bytes.next() {
            if byte == b'\\' && quotes != OpenQuotes::Single {
                out.push(byte);
                // An escaped quote opens nothing.
                if let Some(quote @ (b'\\' | b'\'' | b'"')) = bytes.as_slice().first() {
                    out.push(*quote);
                    bytes.next();
                }
                continue;
            }

            quotes = quotes.after(byte);
            if byte != b'%' {
                out.push(byte);
                continue;
            }
            match bytes.next() {
                Some(b'h') => out.extend(quotes.insert(host)),
                Some(b'H') => out.extend(quotes.insert(all)),
                Some(b'u') => out.extend(quotes.insert(user)),
                Some(b'n') => out.extend(rank.to_string().into_bytes()),
                Some(b'%') => out.push(b'%'),
                Some(&other) => {
                    out.extend([b'%', other]);
                    quotes = quotes.after(other);
                }
                None => out.push(b'%'),
            }
        }
        OsString::from_vec(out)
    };
    words.iter().map(substitute_word).collect()
}

/// The quotes that are open at a place of a shell command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenQuotes {
    None,
    Single,
    Double,
}

impl OpenQuotes {
    fn after(self, byte: u8) -> OpenQuotes {
        match (self, byte) {
            (OpenQuotes::None, b'\'') => OpenQuotes::Single,
            (OpenQuotes::None, b'"') => OpenQuotes::Double,
            (OpenQuotes::Single, b'\'') | (OpenQuotes::Double, b'"') => OpenQuotes::None,
            _ => self,
        }
    }

    /// The text that stands for `value` at a place where these quotes are open. Within double quotes the value is quoted all the same,
    /// because the text there may be a command for another shell, as in `sh -c "ls %H"`.
    fn insert(self, value: &str) -> Vec<u8> {
        if self == OpenQuotes::Single {
            value.replace('\'', "'\\''").into_bytes()
        } else {
            ssh::quote(value.as_bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_fit_the_quotes_around_them() {
        let subst = |text: &str| {
            let words: Vec<OsString> = text.split('|').map(OsString::from).collect();
            let words = substitute(&words, ["n1", "n[1-3]", "o'b"], 7);
            words.join(" ".as_ref()).into_string().unwrap()
        };
        assert_eq!(subst("echo %h %H %n %% %d"), "echo n1 'n[1-3]' 7 % %d");
        assert_eq!(subst("sh -c \"ls %H\""), "sh -c \"ls 'n[1-3]'\"");
        assert_eq!(subst("echo a\\%h"), "echo a\\n1");
        assert_eq!(subst("echo '%H %u'"), "echo 'n[1-3] o'\\''b'");
        assert_eq!(subst("echo|'a|%H'|%H"), "echo 'a n[1-3]' 'n[1-3]'");
        assert_eq!(subst("echo \\'%H"), "echo \\''n[1-3]'");
    }
}
