//! `clush` (of ClusterShell 1.9): `cexec` and `ccp` with its options. `settings` are those of clush.conf(5).

mod settings;

use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use nix::poll::{PollFd, PollFlags, poll};

use super::options::{ForeignOption, Mapping, ParsedArg, flag, value};
use super::{CommandLine, InfoOptions, Spelling, ssh_args};
use crate::tools::fan::compat::CompatProfile;
use crate::tools::fan::exit_status::StatusRule;
use crate::tools::fan::output::{ErrorOutput, Headers};
use crate::tools::fan::targets::{GroupsOf, SystemSources, unusable_list};
use crate::tools::fan::{ccp, cexec, split_list};
use dsau_base::diag::{Exit, Fail, stderr_line};
use settings::Settings;

pub static CLUSH: Spelling = Spelling {
    name: "clush",
    ours: "cexec(1)",
    table: TABLE,
    // clush accepts files to copy before options.
    options_after_words: |items| items.iter().any(|item| item.is("-c") || item.is("--rcopy")),
    info: InfoOptions {
        help: "-h",
        version: "--version",
    },
    run,
};

static TABLE: &[ForeignOption] = &[
    flag(&["-h", "--help"], Mapping::Custom),
    flag(&["--version"], Mapping::Custom),
    value(&["-s", "--groupsource"], Mapping::Custom),
    flag(&["-n", "--nostdin"], Mapping::Custom),
    flag(&["--sudo"], Mapping::Custom),
    value(&["--groupsconf"], Mapping::Custom),
    value(&["--conf"], Mapping::Custom),
    value(&["-O", "--option"], Mapping::Custom),
    value(&["-w"], Mapping::Custom),
    value(&["-x"], Mapping::Custom),
    flag(&["-a", "--all"], Mapping::Custom),
    value(&["-g", "--group"], Mapping::Custom),
    value(&["-X"], Mapping::Custom),
    value(&["--hostfile", "--machinefile"], Mapping::Custom),
    value(
        &["--topology"],
        Mapping::Unsupported(
            "gateways must be given as a list, not in a file",
            "cexec --gateway LIST divides the hosts among them",
        ),
    ),
    value(&["--pick"], Mapping::Custom),
    flag(&["-q", "--quiet"], Mapping::Custom),
    flag(&["-v", "--verbose"], Mapping::Ignored),
    flag(&["-d", "--debug"], Mapping::Ignored),
    flag(&["-G", "--groupbase"], Mapping::Ignored),
    flag(&["-L"], Mapping::Custom),
    flag(&["-N"], Mapping::Custom),
    // Our default on a terminal.
    flag(&["-P", "--progress"], Mapping::Ignored),
    flag(&["-b", "--dshbak"], Mapping::Custom),
    flag(&["-B"], Mapping::Custom),
    flag(&["-r", "--regroup"], Mapping::Custom),
    flag(&["-S", "--maxrc"], Mapping::Custom),
    value(&["--color"], Mapping::Custom),
    flag(&["--diff"], Mapping::Custom),
    value(&["--outdir"], Mapping::Custom),
    value(&["--errdir"], Mapping::Custom),
    flag(&["-c", "--copy"], Mapping::Custom),
    flag(&["--rcopy"], Mapping::Custom),
    value(&["--dest"], Mapping::Custom),
    flag(&["-p"], Mapping::Custom),
    value(&["-f", "--fanout"], Mapping::Custom),
    value(&["-l", "--user"], Mapping::Custom),
    value(&["-o", "--options"], Mapping::Custom),
    value(&["-t", "--connect_timeout", "--connect-timeout"], Mapping::Custom),
    value(&["-u", "--command_timeout", "--command-timeout"], Mapping::Custom),
    value(&["-m", "--mode"], Mapping::Custom),
    value(&["-R", "--worker"], Mapping::Custom),
    value(&["--remote"], Mapping::Ignored),
];

/// The output options of clush, each with its equivalent in cexec. They are ignored for copies.
const OUTPUT_OPTIONS: &[(&str, &str)] = &[
    ("-L", "--lines"),
    ("-b", "--gather"),
    ("-B", "--gather"),
    ("-r", "--regroup"),
    ("--diff", "--diff"),
];

/// Milliseconds without input after which a message says that standard input is read.
const STDIN_NOTICE_AFTER: u16 = 3000;

fn run(spelling: &Spelling, items: Vec<ParsedArg>) -> Result<Exit, Fail> {
    let copies = ["-c", "--rcopy"]
        .iter()
        .any(|&name| items.iter().any(|item| item.is(name)));
    let mut command = CommandLine::translate(if copies { "ccp" } else { "cexec" }, items)?;
    let mode = command.value("-m");
    let conf = command.value("--conf");
    let settings = Settings::read(spelling.name, &command.values("-O"), mode.as_deref(), conf.as_deref())?;
    let groups = GroupsOf::ClusterShell(command.value("--groupsconf").map(PathBuf::from));
    translate_limits(&mut command, &settings)?;

    let configured = settings.get("ssh_options").map(str::to_string);
    for text in configured.into_iter().chain(command.values("-o")) {
        for option in ssh_args::translate("-o", &text)? {
            command.push(option);
        }
    }
    translate_targets(&mut command, &groups)?;

    let sudo = command.has("--sudo") || settings.is("password_prompt", false)?;
    let ssh_program = settings.get("ssh_path").map(PathBuf::from);
    if copies {
        return copy(command, sudo, &groups);
    }

    let returns_worst_status = command.has("-S") || settings.is("maxrc", false)?;
    let quiet = command.has("-q") || settings.get("verbosity") == Some("0");
    let headers = Headers {
        dashes: 15,
        state: false,
        bare_diff: true,
        bright: true,
        count: settings.is("node_count", true)? && !quiet,
        hidden: command.has("-N"),
        ..Headers::default()
    };
    translate_output(&mut command, &settings, headers.hidden)?;
    if returns_worst_status && quiet {
        command.push("--quiet");
    }

    // clush puts `command_prefix` before the command. If a password is wanted, the prefix must be sudo, which `--sudo` replaces.
    match (sudo, settings.get("command_prefix")) {
        (true, Some(prefix)) if !prefix.contains("sudo") => {
            return Err(Fail::usage(format!("'{prefix}' cannot be given a password")).hint("only sudo is supported"));
        }
        (true, _) => command.push("--sudo"),
        (false, Some(prefix)) if !command.words.is_empty() => command.words.insert(0, prefix.into()),
        (false, _) => {}
    }

    if runs_locally(&command)? {
        command.push("--local");
        command.push("--subst");
        command.words = command
            .words
            .iter()
            .map(translate_placeholders)
            .collect::<Result<_, Fail>>()?;
    }

    // Without a command clush shows a prompt. With a command, it passes standard input on to the hosts, unless that is a terminal, or
    // `-n` or sudo is in use.
    if command.words.is_empty() {
        command.push(super::interactive_option()?);
    } else if !command.has("-n") && !sudo && !std::io::stdin().is_terminal() {
        wait_for_input(spelling.name);
        command.push("--stdin");
    }

    let status_rule = if returns_worst_status {
        StatusRule::Command {
            unreachable: 255,
            timed_out: 255,
        }
    } else {
        StatusRule::Ignore
    };
    let profile = CompatProfile {
        prog: spelling.name,
        status_rule,
        headers,
        sorted_hosts: true,
        shows_saved: true,
        by_name: true,
        groups,
        ssh_program,
        errors: if command.has("-B") {
            ErrorOutput::Joined
        } else {
            ErrorOutput::Live
        },
        by_line: command.has("-L") && (command.has("-b") || command.has("-B")),
        ..CompatProfile::own(spelling.name)
    };
    cexec::run(&command.into_args(), &profile)
}

/// Fan-out, time limits and user, from the options or else the settings.
fn translate_limits(command: &mut CommandLine, settings: &Settings) -> Result<(), Fail> {
    for (option, key, ours) in [
        ("-f", "fanout", "--fanout"),
        ("-t", "connect_timeout", "--connect-timeout"),
        ("-u", "command_timeout", "--command-timeout"),
    ] {
        let Some(text) = command.value(option).or_else(|| settings.get(key).map(str::to_string)) else {
            continue;
        };
        // clush accepts fractions of a second. Our limits are whole seconds, so they are rounded up.
        let number: f64 = text
            .trim()
            .parse()
            .map_err(|_| Fail::usage(format!("{option}: '{text}' is not a number")))?;
        if number > 0.0 {
            command.push_value(ours, format!("{:.0}", number.ceil()));
        }
    }

    if let Some(user) = command
        .value("-l")
        .or_else(|| settings.get("ssh_user").map(str::to_string))
    {
        command.push_value("--user", user);
    }
    Ok(())
}

/// The form of the output, and where it goes.
/// `hidden`: the names of hosts are not shown (`-N`).
fn translate_output(command: &mut CommandLine, settings: &Settings, hidden: bool) -> Result<(), Fail> {
    // `--no-prefix` is only for plain output. In the other forms, `Headers::hidden` removes the names.
    if hidden && !OUTPUT_OPTIONS.iter().any(|(theirs, _)| command.has(theirs)) {
        command.push("--no-prefix");
    }
    for (theirs, ours) in OUTPUT_OPTIONS {
        if command.has(theirs) && !command.contains(ours) {
            command.push(*ours);
        }
    }

    let color = command
        .value("--color")
        .or_else(|| settings.get("color").map(str::to_string));
    command.push_value("--color", color.unwrap_or_else(|| "auto".into()));
    if let Some(number) = command.value("--pick") {
        command.push_value("--pick", number);
    }
    for option in ["--outdir", "--errdir"] {
        let Some(dir) = command.value(option).filter(|dir| !dir.is_empty()) else {
            continue;
        };
        std::fs::create_dir_all(&dir)
            .map_err(|e| Fail::new(Exit::Failed, format!("cannot create directory {dir}")).because(e))?;
        command.push_value(option, dir);
    }
    Ok(())
}

/// Translates the options that select hosts; fails without any.
fn translate_targets(command: &mut CommandLine, groups: &GroupsOf) -> Result<(), Fail> {
    let source = command.value("-s");
    if let Some(source) = &source {
        // This only checks that the source exists. Below, its name is written into each group.
        let checked = SystemSources::new(groups).groups.prefer(source);
        checked.map_err(|e| unusable_list(Some("-s"), &e))?;
    }

    let group = |names: &str| match &source {
        Some(source) => format!("@{source}:{names}"),
        None => format!("@{names}"),
    };
    let group_list = |names: &str| {
        names
            .split(',')
            .filter(|name| !name.is_empty())
            .map(group)
            .collect::<Vec<_>>()
            .join(",")
    };

    let host_lists = command.values("-w");
    let with_source = |list: &String| add_source(list, source.as_deref());
    let mut lists: Vec<String> = host_lists.iter().map(with_source).collect();
    lists.extend(command.values("--hostfile").iter().map(|file| format!("^{file}")));
    lists.extend(command.values("-g").iter().map(|names| group_list(names)));
    if command.has("-a") {
        lists.push(group("*"));
    }
    if lists.is_empty() {
        return Err(Fail::usage("no hosts given").hint("specify them with -w, -g or -a"));
    }
    for list in command.values("-x") {
        command.push_value("--exclude", with_source(&list));
    }
    for names in command.values("-X") {
        command.push_value("--exclude", group_list(&names));
    }

    // The lists are joined as lines, so that an operator in one of them, such as `!`, does not affect the others.
    command.push_value("--hosts", lists.join("\n"));
    if !command.has("-q") {
        for list in host_lists
            .iter()
            .filter(|list| split_list::is_file_here(OsStr::new(list.as_str())))
        {
            stderr_line(&format!(
                "clush: '{}' after -w is also a local file name: if the shell has expanded a list, put it in quotes",
                list.escape_debug()
            ));
        }
    }
    Ok(())
}

/// Adds the source to groups that name none: `@a` becomes `@SOURCE:a`.
fn add_source(list: &str, source: Option<&str>) -> String {
    let Some(source) = source else {
        return list.to_string();
    };

    let mut out = String::new();
    let mut rest = list;
    while let Some(at) = rest.find('@') {
        // An `@` names a group only at the start of the list or after an operator, and not in `user@host`.
        let begins_word = match rest[..at].chars().next_back() {
            Some(previous) => previous.is_whitespace() || ",!&^".contains(previous),
            // This is the start of the list, or the second `@` of `@@`.
            None => out.is_empty(),
        };
        out.push_str(&rest[..=at]);
        rest = &rest[at + 1..];
        let name = rest.split([',', '!', '&', '^', ' ']).next().unwrap_or_default();
        // `@SOURCE:a` has a source already, and in `@@SOURCE` the name is that of a source.
        if begins_word && !name.contains(':') && !name.starts_with('@') {
            out.push_str(source);
            out.push(':');
        }
    }
    out + rest
}

/// Whether `-R exec` runs commands on this machine.
fn runs_locally(command: &CommandLine) -> Result<bool, Fail> {
    match command.value("-R").as_deref() {
        None | Some("ssh") => Ok(false),
        Some("exec") => Ok(true),
        Some(other) => Err(
            Fail::usage(format!("-R {other} is not supported: hosts are reached only by ssh"))
                .hint("-R exec runs the command locally"),
        ),
    }
}

/// Translates placeholders of local commands to those of `--subst`.
fn translate_placeholders(word: &OsString) -> Result<OsString, Fail> {
    let mut out = Vec::new();
    let mut rest = word.as_bytes();
    while let Some((&byte, more)) = rest.split_first() {
        rest = more;
        if byte != b'%' {
            out.push(byte);
            continue;
        }

        // clush's name after the `%`, and our placeholder. Longer names come first, because the first that matches is taken.
        let known: [(&[u8], &[u8]); 6] = [
            (b"hosts", b"%H"),
            (b"host", b"%h"),
            (b"h", b"%h"),
            (b"rank", b"%n"),
            (b"n", b"%n"),
            (b"%", b"%%"),
        ];
        match known.iter().find(|(theirs, _)| rest.starts_with(theirs)) {
            Some((theirs, ours)) => {
                out.extend_from_slice(ours);
                rest = &rest[theirs.len()..];
            }
            None => {
                let rest = String::from_utf8_lossy(rest);
                let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
                return Err(Fail::new(Exit::Failed, format!("'%{name}' is not a placeholder"))
                    .hint("only %host, %hosts and %rank are supported; %% is a percent sign"));
            }
        }
    }
    Ok(OsString::from_vec(out))
}

/// Waits a few seconds for standard input. If nothing arrives, says what clush is waiting for: with a pipe that nobody closes, it would
/// otherwise seem to hang.
fn wait_for_input(prog: &str) {
    let input = std::io::stdin();
    let mut watched = [PollFd::new(input.as_fd(), PollFlags::POLLIN)];
    if matches!(poll(&mut watched, STDIN_NOTICE_AFTER), Ok(0)) {
        stderr_line(&format!(
            "{prog}: waiting for the end of standard input; use -n to skip it"
        ));
    }
}

/// `--copy` and `--rcopy`.
fn copy(mut command: CommandLine, sudo: bool, groups: &GroupsOf) -> Result<Exit, Fail> {
    let is_rcopy = command.has("--rcopy");
    if command.has("-c") && is_rcopy {
        return Err(Fail::usage("--copy and --rcopy are mutually exclusive"));
    }

    let Some(first) = command.words.first() else {
        return Err(Fail::usage("no files to copy"));
    };

    if runs_locally(&command)? || sudo {
        return Err(
            Fail::usage("files are copied over ssh as the login user").hint("use -l for another user, or 'ccp --sudo'")
        );
    }

    // Without --dest, --copy puts each file at the same path on the hosts (`None`), and --rcopy stores all files in the local
    // directory of the first one.
    let dest = match command.value("--dest") {
        Some(dest) => Some(dest.into()),
        None if !is_rcopy => None,
        None => {
            let whole =
                std::path::absolute(first).map_err(|e| Fail::usage("cannot determine the destination").because(e))?;
            let mut dir = whole.parent().unwrap_or(Path::new("/")).as_os_str().to_os_string();
            if !dir.as_bytes().ends_with(b"/") {
                dir.push("/");
            }
            Some(dir)
        }
    };
    match dest {
        Some(dest) => command.words.push(dest),
        None => command.push("--same-path"),
    }
    command.push("--recursive");
    if command.has("-p") {
        command.push("--preserve");
    }
    if is_rcopy {
        command.push("--rcopy");
    }
    ccp::run(&command.into_args(), groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_is_added_to_plain_groups() {
        let of = |list: &str| add_source(list, Some("rack"));
        assert_eq!(of("@a,n1,u@n2!@b:c&@*,@@"), "@rack:a,n1,u@n2!@b:c&@rack:*,@@");
        assert_eq!(of("n[1-3]"), "n[1-3]");
        assert_eq!(add_source("@a", None), "@a");
    }

    #[test]
    fn placeholders_are_translated_for_subst() {
        let of = |text: &str| translate_placeholders(&OsString::from(text)).map(|text| text.into_string().unwrap());
        assert_eq!(of("%host-%rank %h%n %% %hosts").unwrap(), "%h-%n %h%n %% %H");
        assert!(of("%u").is_err() && of("5%").is_err());
    }
}
