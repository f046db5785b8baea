//! Runs a query on every host and collects the answers, for `cps`, `ckill`, `cuptime` and `cwall`.

use std::ffi::OsString;
use std::sync::Arc;

use bstr::ByteSlice;

use super::cannot_run;
use super::exit_status::{StatusRule, exit_status};
use super::targets::Targets;
use dsau_base::diag::{Exit, Fail, harmless, relay_line, stderr_line};
use dsau_fanout::fan::logins::SudoUse;
use dsau_fanout::fan::{self, HostOutput, Input, State, StopSignals};
use dsau_fanout::ssh;

/// Bytes of one answer that are kept.
const MAX_ANSWER: usize = 16 << 20;

/// A query prints this line first. Anything before it comes from a start file of the login shell, and is dropped.
const ANSWER_BEGINS: &str = "dsau: the answer begins";

pub struct Survey {
    prog: &'static str,
    /// Host labels, in the order of `answers`.
    pub labels: Vec<String>,
    pub answers: Vec<HostOutput>,
    stop: StopSignals,
    /// The list of hosts could not be read completely, so the run fails even if all hosts succeed.
    incomplete: bool,
}

impl Survey {
    /// Runs one command on all hosts and reports failures on standard error.
    pub fn ask(prog: &'static str, targets: &Targets, input: &Input, command: Vec<OsString>) -> Result<Survey, Fail> {
        let command: Arc<[OsString]> = command.into();
        Survey::each(prog, targets, input, |_| Some(Arc::clone(&command)))
    }

    /// Runs a shell script on all hosts; the answers are its output alone.
    pub fn query(prog: &'static str, targets: &Targets, text: &str) -> Result<Survey, Fail> {
        let command: Arc<[OsString]> = query(text, &[]).into();
        Survey::query_each(prog, targets, |_| Some(Arc::clone(&command)))
    }

    /// As [`Survey::query`], but with a different script for each host. `command` gets the index of a host in `targets`, and returns a
    /// command that the function [`query`] has made, or `None` to skip the host.
    pub fn query_each(
        prog: &'static str,
        targets: &Targets,
        command: impl Fn(usize) -> Option<Arc<[OsString]>>,
    ) -> Result<Survey, Fail> {
        let mut survey = Survey::each(prog, targets, &Input::Nothing, command)?;
        for (label, answer) in survey.labels.iter().zip(&mut survey.answers) {
            match after_marker(&answer.out) {
                Some(at) => drop(answer.out.drain(..at)),
                // The login has succeeded, but the script has never started.
                None if answer.report.state.is_ok() => {
                    stderr_line(&format!("{prog}: {label}: its login shell exits in a startup file"));
                    stderr_line("  hint: it should do so only on terminals (see .bashrc, .profile, .cshrc there)");
                    answer.report.state = State::Exited(1);
                }
                None => {}
            }
        }
        Ok(survey)
    }

    fn each(
        prog: &'static str,
        targets: &Targets,
        input: &Input,
        command: impl Fn(usize) -> Option<Arc<[OsString]>>,
    ) -> Result<Survey, Fail> {
        let stop = StopSignals::catch().map_err(cannot_run)?;
        targets.choose_logins(&[], &stop, SudoUse::No)?;
        let mut jobs = Vec::new();
        let mut labels = Vec::new();
        for (at, (host, label)) in targets.hosts.iter().zip(targets.labels()).enumerate() {
            if let Some(command) = command(at) {
                jobs.push(targets.job(host, &command, input.clone()));
                labels.push(label);
            }
        }

        let answers = fan::collect(&jobs, &targets.options, Some(&stop), MAX_ANSWER).map_err(cannot_run)?;
        let survey = Survey {
            prog,
            labels,
            answers,
            stop,
            incomplete: targets.incomplete,
        };
        survey.report_failures();
        Ok(survey)
    }

    /// Hosts whose command ended with 0, with their answers.
    pub fn succeeded(&self) -> impl Iterator<Item = (&str, &HostOutput)> {
        self.labels
            .iter()
            .map(String::as_str)
            .zip(&self.answers)
            .filter(|(_, answer)| answer.report.state.is_ok())
    }

    /// Prints the standard error of all hosts, and the reason for each host that has failed.
    fn report_failures(&self) {
        let mut hints = Vec::new();
        for (label, answer) in self.labels.iter().zip(&self.answers) {
            for line in String::from_utf8_lossy(&answer.err).lines() {
                let line = harmless(line.as_bytes());
                relay_line(&format!("{label}: {}", String::from_utf8_lossy(&line)));
            }
            if answer.truncated {
                stderr_line(&format!(
                    "{}: {label}: output exceeds 16 MiB and was truncated",
                    self.prog
                ));
            }

            match &answer.report.state {
                State::Exited(0) | State::Cancelled => continue,
                State::Unreachable(trouble) => hints.extend(trouble.hint()),
                _ => {}
            }
            stderr_line(&format!("{}: {label}: {}", self.prog, answer.report.state));
        }

        hints.dedup();
        for hint in hints {
            stderr_line(&format!("  hint: {hint}"));
        }
    }

    /// The exit status by the rules of cexec.
    pub fn status(&self) -> Exit {
        let reports: Vec<fan::Report> = self.answers.iter().map(|answer| answer.report.clone()).collect();
        match exit_status(self.prog, &reports, &self.stop, StatusRule::HostState) {
            Exit::Code(0) if self.incomplete => Exit::Failed,
            exit => exit,
        }
    }
}

/// A shell script as the command of [`Survey::query_each`]; arguments need no quoting.
pub fn query(text: &str, arguments: &[&[u8]]) -> Vec<OsString> {
    ssh::multiline_script(&format!("printf '\\n%s\\n' '{ANSWER_BEGINS}'\n{text}"), arguments)
}

/// Where the answer begins in an output.
fn after_marker(output: &[u8]) -> Option<usize> {
    let marker = format!("\n{ANSWER_BEGINS}\n");
    output.find(&marker).map(|at| at + marker.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_the_login_is_no_answer() {
        let answer = |output: &str| after_marker(output.as_bytes()).map(|at| output[at..].to_string());
        assert_eq!(answer("\ndsau: the answer begins\n1 2\n").as_deref(), Some("1 2\n"));
        assert_eq!(answer("Welcome\n\ndsau: the answer begins\n").as_deref(), Some(""));
        assert_eq!(answer("Welcome\n"), None);
    }
}
