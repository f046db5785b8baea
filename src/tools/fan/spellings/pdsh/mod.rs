//! `pdsh`, `pdcp` and `rpdcp`: `cexec` and `ccp` with the options and variables of pdsh 2.34. `settings` is their `-q`.

mod settings;

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use super::options::{ForeignOption, Mapping, ParsedArg, flag, value};
use super::{CommandLine, InfoOptions, Spelling, ssh_args, variable};
use crate::tools::fan::compat::CompatProfile;
use crate::tools::fan::exit_status::StatusRule;
use crate::tools::fan::targets::GroupsOf;
use crate::tools::fan::{ccp, cexec};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_fanout::ssh;

pub static PDSH: Spelling = Spelling {
    name: "pdsh",
    ours: "cexec(1)",
    table: &[
        value(&["-w"], Mapping::Custom),
        value(&["-x"], Mapping::Same("--exclude")),
        flag(&["-S"], Mapping::Custom),
        flag(&["-h"], Mapping::Custom),
        flag(&["-s"], Mapping::Ignored),
        flag(&["-q"], Mapping::Custom),
        flag(&["-b"], Mapping::Ignored),
        value(&["-l"], Mapping::Same("--user")),
        value(&["-t"], Mapping::Custom),
        value(&["-u"], Mapping::Custom),
        value(&["-f"], Mapping::Custom),
        value(&["-R"], Mapping::Custom),
        value(&["-M"], Mapping::Ignored),
        flag(&["-L"], Mapping::Custom),
        flag(&["-N"], Mapping::Same("--no-prefix")),
        flag(&["-d"], Mapping::Ignored),
        flag(&["-V"], Mapping::Custom),
        flag(&["-k"], Mapping::Same("--halt=1")),
        flag(&["-a"], Mapping::Custom),
        flag(&["-A"], Mapping::Custom),
        value(&["-g"], Mapping::Custom),
        value(&["-X"], Mapping::Custom),
        flag(&["-v"], Mapping::Same("--exclude=@down")),
        flag(&["-i"], GENDERS),
        value(&["-F"], GENDERS),
        value(&["-j"], JOBS),
        value(&["-P"], JOBS),
    ],
    options_after_words: |_| false,
    info: ABOUT,
    run: pdsh,
};

pub static PDCP: Spelling = Spelling {
    name: "pdcp",
    ours: "ccp(1)",
    table: COPY,
    options_after_words: |_| false,
    info: ABOUT,
    run: |spelling, items| copy(spelling, items, &[]),
};

pub static RPDCP: Spelling = Spelling {
    name: "rpdcp",
    ours: "ccp(1)",
    table: COPY,
    options_after_words: |_| false,
    info: ABOUT,
    run: |spelling, items| copy(spelling, items, &["--rcopy"]),
};

static COPY: &[ForeignOption] = &[
    value(&["-w"], Mapping::Custom),
    value(&["-x"], Mapping::Same("--exclude")),
    flag(&["-h"], Mapping::Custom),
    flag(&["-q"], Mapping::Custom),
    flag(&["-b"], Mapping::Ignored),
    flag(&["-r"], Mapping::Same("--recursive")),
    flag(&["-p"], Mapping::Same("--preserve")),
    value(&["-e"], Mapping::Ignored),
    value(&["-l"], Mapping::Same("--user")),
    value(&["-t"], Mapping::Custom),
    value(&["-u"], Mapping::Custom),
    value(&["-f"], Mapping::Custom),
    value(&["-R"], Mapping::Custom),
    value(&["-M"], Mapping::Ignored),
    flag(&["-L"], Mapping::Custom),
    flag(&["-N"], Mapping::Ignored),
    flag(&["-d"], Mapping::Ignored),
    flag(&["-V"], Mapping::Custom),
    flag(&["-a"], Mapping::Custom),
    flag(&["-A"], Mapping::Custom),
    value(&["-g"], Mapping::Custom),
    value(&["-X"], Mapping::Custom),
    flag(&["-v"], Mapping::Same("--exclude=@down")),
    flag(&["-i"], GENDERS),
    value(&["-F"], GENDERS),
    value(&["-j"], JOBS),
    value(&["-P"], JOBS),
];

const ABOUT: InfoOptions = InfoOptions {
    help: "-h",
    version: "-V",
};

const GENDERS: Mapping = Mapping::Unsupported(
    "genders files are not supported",
    "define a group source that uses nodeattr(1); see hostlist(7)",
);

const JOBS: Mapping = Mapping::Unsupported(
    "batch systems are queried through group sources",
    "define a group source for jobs and select one with -g; see hostlist(7)",
);

/// The rcmd modules of pdsh: its ways to run a command on a host. `-R` selects one, or it stands before a host: `ssh:host`.
const RCMD_MODULES: &[&str] = &["ssh", "rsh", "exec", "mrsh", "mqshell", "krb4", "qsh", "xcpu"];

fn pdsh(spelling: &Spelling, items: Vec<ParsedArg>) -> Result<Exit, Fail> {
    let mut command = CommandLine::translate("cexec", items)?;
    if command.has("-L") {
        return modules();
    }

    let is_pdsh = true;
    let local = common_options(&mut command, is_pdsh)?;
    if command.has("-q") {
        return settings::print(spelling.name, command, local);
    }
    command.push("--short");
    if local {
        // pdsh runs the command of `-R exec` without a shell, but cexec uses one. So each word is quoted, to keep it from expansion.
        command.push("--local");
        command.push("--subst");
        let quoted = |word: &OsString| OsString::from_vec(ssh::quote(word.as_bytes()));
        command.words = command.words.iter().map(quoted).collect();
    } else if let Some(path) = variable("DSHPATH") {
        command.push_value("--env", format!("PATH={path}"));
    }

    let status_rule = if command.has("-S") {
        StatusRule::Command {
            unreachable: 255,
            timed_out: 254,
        }
    } else if command.contains("--halt") {
        // With -k, a failed host makes the whole run fail.
        StatusRule::AnyFailed
    } else {
        StatusRule::Ignore
    };
    let profile = CompatProfile {
        prog: spelling.name,
        status_rule,
        groups: GroupsOf::Pdsh,
        ..CompatProfile::own(spelling.name)
    };

    if command.words.is_empty() {
        command.push(super::interactive_option()?);
    }
    cexec::run(&command.into_args(), &profile)
}

fn copy(spelling: &Spelling, items: Vec<ParsedArg>, extra_options: &[&str]) -> Result<Exit, Fail> {
    let mut command = CommandLine::translate("ccp", items)?;
    if command.has("-L") {
        return modules();
    }
    let is_pdsh = false;
    let local = common_options(&mut command, is_pdsh)?;
    if local {
        return Err(Fail::usage("-R exec cannot copy files").hint("omit -R to copy over ssh"));
    }
    if command.has("-q") {
        return settings::print(spelling.name, command, local);
    }

    if command.words.len() < 2 {
        return Err(Fail::new(
            Exit::Failed,
            format!("{} needs a source and a target", spelling.name),
        ));
    }
    for option in extra_options {
        command.push(option);
    }
    ccp::run(&command.into_args(), &GroupsOf::Pdsh)
}

/// Translates the options and variables that pdsh and pdcp share. `is_pdsh` is false for pdcp and rpdcp. Returns true if
/// commands run on this machine (`-R exec`).
fn common_options(command: &mut CommandLine, is_pdsh: bool) -> Result<bool, Fail> {
    for (name, ours, variable_name) in [
        ("-f", "--fanout", "FANOUT"),
        ("-t", "--connect-timeout", "PDSH_CONNECT_TIMEOUT"),
        ("-u", "--command-timeout", "PDSH_COMMAND_TIMEOUT"),
    ] {
        // pdcp does not read PDSH_COMMAND_TIMEOUT.
        let reads_variable = is_pdsh || name != "-u";
        let default = if reads_variable { variable(variable_name) } else { None };
        if let Some(number) = command.value(name).or(default) {
            command.push_value(ours, number);
        }
    }

    let lists = command.values("-w");

    // `exec:` before each host is another way to write -R exec.
    let all_exec = !lists.is_empty()
        && lists
            .iter()
            .flat_map(|list| list.split(','))
            .all(|word| word.starts_with("exec:"));
    let rcmd = if all_exec {
        Some("exec".to_string())
    } else {
        command.value("-R").or_else(|| variable("PDSH_RCMD_TYPE"))
    };
    let local = match rcmd.as_deref() {
        None | Some("ssh") => false,
        Some("exec") => true,
        Some(other) => {
            return Err(
                Fail::usage(format!("-R {other} is not supported: hosts are reached only by ssh"))
                    .hint("omit it, and unset PDSH_RCMD_TYPE"),
            );
        }
    };

    for name in ["PDSH_SSH_ARGS_APPEND", "PDSH_SSH_ARGS"] {
        if let Some(text) = variable(name)
            && !local
        {
            for option in ssh_args::translate(name, &text)? {
                command.push(option);
            }
        }
    }
    targets(command, all_exec)?;
    Ok(local)
}

/// Translates the options that select hosts. Fails if neither they nor WCOLL name any, because cexec would then run the
/// command on this machine. `all_exec`: each host has the prefix `exec:`.
fn targets(command: &mut CommandLine, all_exec: bool) -> Result<(), Fail> {
    let lists = command.values("-w");
    let groups = command.values("-g");
    let all = command.has("-a") || command.has("-A");
    if !groups.is_empty() && (all || !lists.is_empty()) {
        return Err(
            Fail::usage("-g with -w or -a is ambiguous: pdsh modules combine them differently")
                .hint("use one list: -w 'n[1-9]&@web' for the intersection, -w 'n[1-9],@web' for the union"),
        );
    }

    for list in &lists {
        let list = if all_exec {
            list.replace("exec:", "")
        } else {
            without_rcmd_module(list)?
        };
        command.push_value("--hosts", list);
    }

    for group in &groups {
        command.push_value("--hosts", group_list(group)?);
    }
    for group in command.values("-X") {
        command.push_value("--exclude", group_list(&group)?);
    }
    if all {
        command.push("--hosts=@*");
    }
    if !command.contains("--hosts") && variable("WCOLL").is_none() {
        return Err(Fail::new(Exit::Failed, "no hosts given").hint("name them with -w or -g, or in WCOLL"));
    }
    Ok(())
}

/// Turns a list of group names into a list of hosts: `a,b` becomes `@a,@b`.
fn group_list(list: &str) -> Result<String, Fail> {
    if list.contains(['=', '|', '~', '(']) || list.contains("&&") || list.contains("--") {
        return Err(
            Fail::usage(format!("'{list}' is a genders query, which is not supported"))
                .hint("define a group source that uses nodeattr(1); see hostlist(7)"),
        );
    }
    Ok(list
        .split(',')
        .filter(|word| !word.is_empty())
        .map(|word| format!("@{word}"))
        .collect::<Vec<_>>()
        .join(","))
}

/// Removes `ssh:` before hosts; other rcmd modules are refused.
fn without_rcmd_module(list: &str) -> Result<String, Fail> {
    let mut words = Vec::new();
    for word in list.split(',') {
        // A leading `-` excludes the host, and stands before the module: `-ssh:n1`.
        let (sign, rest) = match word.strip_prefix('-') {
            Some(rest) => ("-", rest),
            None => ("", word),
        };
        let kind = rest.split_once(':').filter(|(kind, _)| RCMD_MODULES.contains(kind));
        match kind {
            Some(("ssh", rest)) => words.push(format!("{sign}{rest}")),
            Some((kind, _)) => {
                return Err(Fail::usage(format!(
                    "'{word}': {kind} is not supported: hosts are reached only by ssh"
                )));
            }
            None => words.push(word.to_string()),
        }
    }
    Ok(words.join(","))
}

/// Answers `-L`, which lists the rcmd modules.
fn modules() -> Result<Exit, Fail> {
    print(&["rcmd modules: ssh,exec (default: ssh)".to_string()])
}

pub(super) fn print(lines: &[String]) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    for line in lines {
        out.line(line)
            .map_err(|e| Fail::new(Exit::Failed, "cannot write the output").because(e))?;
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rcmd_module_before_host_is_removed_or_refused() {
        assert_eq!(without_rcmd_module("ssh:u@a[1,2],b,-ssh:c").unwrap(), "u@a[1,2],b,-c");
        assert_eq!(
            without_rcmd_module("a:22,[fe80::1]:22,ssh").unwrap(),
            "a:22,[fe80::1]:22,ssh"
        );
        assert!(without_rcmd_module("a,rsh:b").is_err());
    }

    #[test]
    fn genders_queries_are_refused() {
        assert_eq!(group_list("web,db").unwrap(), "@web,@db");
        for query in ["a=b", "a||b", "~a", "a--b"] {
            assert!(group_list(query).is_err(), "{query}");
        }
    }
}
