//! Runs the scripts of the tests on the hosts.

use std::time::Duration;

use bstr::ByteSlice;

use super::{Findings, Steps};
use crate::containers::Input;
use crate::error::TestError;
use crate::report::{Failure, Step, last_lines};
use crate::subject::HostPlan;
use dsau_base::hosts::HostName;
use dsau_base::sys::child;

const OUTPUT_LINES: usize = 30;
/// The status of timeout(1) when the time has passed.
const TIMED_OUT: i32 = 124;
/// `run.sh` prints a line with this, the file, the line and its text for each call that has led to a failure, the innermost first.
const FRAME: &str = "cftest-failed\t";
/// It prints a line with this and the place for each failure that bash has ignored although no condition tests it.
const IGNORED: &str = "cftest-ignored\t";

fn failure_of_script(script: &str, status: i32, output: &[u8], seconds: u32) -> Failure {
    let (frames, rest): (Vec<_>, Vec<_>) = output
        .lines()
        .filter(|line| !line.starts_with(IGNORED.as_bytes()))
        .partition(|line| line.starts_with(FRAME.as_bytes()));
    let mut failure = Failure {
        file: Some(script.into()),
        output: last_lines(&bstr::join("\n", rest), OUTPUT_LINES),
        ..Failure::new(format!("the script has exited with status {status}"))
    };

    for (depth, frame) in frames.iter().enumerate() {
        let frame = frame.to_str_lossy();
        let [_, file, line, text] = frame.splitn(4, '\t').collect::<Vec<_>>()[..] else {
            continue;
        };
        if depth == 0 {
            failure.file = Some(file.into());
            failure.line = line.parse().ok();
            failure.message = format!("status {status}: {text}");
        } else {
            failure.output.push(format!("called from {file}:{line}: {text}"));
        }
    }
    if frames.is_empty() && status == TIMED_OUT {
        failure.message = format!("the script has not ended within {seconds} seconds");
        failure.hint = Some("timeout in cftest.toml gives it more".into());
    }
    failure
}

impl Steps<'_> {
    /// One script runs at a time, because they may use the same services. The first failure ends the scripts of its host.
    pub(super) fn run_scripts(&self, hosts: &[&HostPlan], step: Step) -> Result<Findings, TestError> {
        let seconds = self.plan.script_seconds;
        let limit = Duration::from_secs(u64::from(seconds) + 60);

        let mut findings = Findings::new();
        for host in hosts {
            let scripts = if step == Step::Prepare {
                &host.prepare_scripts
            } else {
                &host.use_scripts
            };
            let failures = findings.entry(host.name.clone()).or_default();
            for script in scripts {
                self.observer
                    .progress(&format!("{script} on {}", HostName::new(&host.name).short()));
                let words = [
                    "bash",
                    "/opt/cftest/host.sh",
                    "script",
                    step.name(),
                    &seconds.to_string(),
                    script,
                ];
                let output = self.lab.exec(
                    &format!("run {script}"),
                    self.machine(host),
                    &words,
                    Input::Empty,
                    limit,
                )?;
                if !output.status.success() {
                    let text = [output.stdout, output.stderr].concat();
                    failures.push(failure_of_script(script, child::code(output.status), &text, seconds));
                    break;
                }

                let mut record = self.record.lock();
                record.passed_scripts.insert(script.clone());
                for place in output
                    .stdout
                    .lines()
                    .filter_map(|line| line.strip_prefix(IGNORED.as_bytes()))
                {
                    let text = format!(
                        "{}: this line has failed, but bash ignores that before && and after !",
                        place.as_bstr()
                    );
                    record.ignored_failures.insert(text);
                }
            }
        }
        Ok(findings)
    }
}
