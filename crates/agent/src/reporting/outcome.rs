//! The outcome of a promise or of one of its objects, and how many had each outcome.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing had to be done: sets `elsedefine=`.
    Kept,
    /// Sets `define=`.
    Repaired,
    /// Sets no class.
    Failed,
}

/// The worst outcome of a promise's objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PromiseOutcome {
    #[default]
    Kept,
    Repaired,
    Failed,
    Skipped,
}

impl PromiseOutcome {
    /// The word in events and in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            PromiseOutcome::Kept => "kept",
            PromiseOutcome::Repaired => "repaired",
            PromiseOutcome::Failed => "failed",
            PromiseOutcome::Skipped => "skipped",
        }
    }
}

/// Objects, counted by outcome, for the message at the end of a phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub kept: u64,
    pub repaired: u64,
    pub failed: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Kept => self.kept += 1,
            Outcome::Repaired => self.repaired += 1,
            Outcome::Failed => self.failed += 1,
        }
    }
}

/// Tells whether a phase has changed or failed at anything since an earlier look. Only the rise of a number has a meaning. A [`Tally`]
/// cannot tell that: it counts a package that was installed already, and not one that the run installs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    pub repairs: u64,
    pub failures: u64,
}

impl Activity {
    pub fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Kept => {}
            Outcome::Repaired => self.repairs += 1,
            Outcome::Failed => self.failures += 1,
        }
    }
}

/// Promises, each counted once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub kept: u64,
    /// In a dry run: those that would have been repaired.
    pub repaired: u64,
    pub failed: u64,
    pub skipped: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Counts) {
        self.kept += other.kept;
        self.repaired += other.repaired;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}
