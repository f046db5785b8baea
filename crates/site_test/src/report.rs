//! What a test has found.

use std::time::Duration;

use bstr::ByteSlice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The scripts `prepare.sh`. It is reported only if one fails.
    Prepare,
    Fresh,
    /// Takes the place of [`Step::Fresh`] on hosts that were kept.
    Push,
    SecondRun,
    Reboot,
    Use,
    Upgrade,
    Rollback,
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Step::Prepare => "prepare",
            Step::Fresh => "fresh",
            Step::Push => "push",
            Step::SecondRun => "second run",
            Step::Reboot => "reboot",
            Step::Use => "use",
            Step::Upgrade => "upgrade",
            Step::Rollback => "rollback",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// The file of the rule or script, below the top of the site, and its line if that is known.
    pub file: Option<String>,
    pub line: Option<u32>,
    pub message: String,
    /// The end of the output of a program, or of the journal of a unit.
    pub output: Vec<String>,
    pub hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Failure {
            message: message.into(),
            ..Failure::default()
        }
    }

    /// `FILE:LINE: MESSAGE`, as far as the place is known.
    pub fn title(&self) -> String {
        match (&self.file, self.line) {
            (Some(file), Some(line)) => format!("{file}:{line}: {}", self.message),
            (Some(file), None) => format!("{file}: {}", self.message),
            (None, _) => self.message.clone(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Held,
    Failed(Vec<Failure>),
    /// With the reason.
    Skipped(String),
}

impl Outcome {
    pub(crate) fn of(failures: Vec<Failure>) -> Self {
        if failures.is_empty() {
            Outcome::Held
        } else {
            Outcome::Failed(failures)
        }
    }
}

#[derive(Clone, Debug)]
pub struct StepReport {
    pub step: Step,
    pub outcome: Outcome,
    /// The hosts of a test take a step together, so this is the time for all of them.
    pub duration: Duration,
}

#[derive(Clone, Debug)]
pub struct HostReport {
    /// As `cfrun.hosts` has it.
    pub host: String,
    pub steps: Vec<StepReport>,
}

impl HostReport {
    pub fn has_failed(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.outcome, Outcome::Failed(_)))
    }
}

/// How many of something were tried, and how many there are.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub tried: usize,
    pub total: usize,
}

/// The extent of a test. The rules, files and scripts are those of the hosts that were tried.
#[derive(Clone, Debug, Default)]
pub struct Tried {
    /// Each image, with the name that its system gives itself.
    pub systems: Vec<String>,
    pub hosts: Count,
    pub rules: Count,
    pub files: Count,
    pub scripts: Count,
}

/// The result for a site, or for one case of a role.
#[derive(Clone, Debug, Default)]
pub struct TestReport {
    /// `ROLE` or `ROLE/CASE`; `None` for a site.
    pub case: Option<String>,
    pub hosts: Vec<HostReport>,
    /// `None` if no host was tried.
    pub tried: Option<Tried>,
    /// What may be intended, but has changed for the worse or has no effect.
    pub warnings: Vec<String>,
    /// What the test says nothing about, each with the reason.
    pub untested: Vec<String>,
    /// The units that are in the state failed at the end, and that no rule says must run.
    pub failed_units: Vec<String>,
    /// What a rollback has left on the hosts.
    pub not_undone: Vec<String>,
    /// The connections that the proxy has refused or could not make.
    pub refused: Vec<String>,
}

impl TestReport {
    pub fn has_failed(&self) -> bool {
        self.hosts.iter().any(HostReport::has_failed)
    }
}

/// The person who waits for a test.
pub trait Observer: Sync {
    /// What the test is doing now.
    fn progress(&self, activity: &str);
    fn note(&self, text: &str);
}

/// The last lines of an output that are not empty.
pub(crate) fn last_lines(output: &[u8], count: usize) -> Vec<String> {
    let lines: Vec<_> = output
        .lines()
        .map(|line| line.trim_end().to_str_lossy().into_owned())
        .filter(|line| !line.is_empty())
        .collect();
    lines[lines.len().saturating_sub(count)..].to_vec()
}
