//! Which messages are printed.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Always printed.
    Error,
    /// Printed unless `-S`.
    Silent,
    /// Printed with `-I`, `Inform = ( on )`, `inform=true` or `-v`.
    Inform,
    /// Printed with `-v`.
    Verbose,
}

/// Which messages are printed besides errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    /// `-S`
    pub silent: bool,
    /// `-I`, `Inform`
    pub inform: bool,
    /// `-v`, `Verbose`; prints what inform does, too.
    pub verbose: bool,
    /// `-w`: no warnings about the policy.
    pub no_warnings: bool,
    /// `Syslog = ( on )`; only root, never in a dry run.
    pub syslog: bool,
    /// `SyslogChanges = ( on )`; likewise.
    pub syslog_changes: bool,
    /// Show errors in a policy with their line and a caret: standard error is a terminal.
    pub excerpts: bool,
}

/// The message attributes of one rule; none where the levels of the run apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleSwitches {
    /// `inform=`
    pub inform: Option<bool>,
    /// `syslog=`
    pub syslog: Option<bool>,
}
