//! Which policy is read, and how.

/// Which file is read, and for whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// `update.conf`, in scope `update`.
    Update,
    /// `cfagent.conf` or the file of `-f`, in scope `main`.
    Main,
    /// The policy of a method, in scope `private-method`.
    Method,
    /// `cfservd.conf`: access rules are valid, actions are not.
    Server,
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Accept sections of the agent and of the server, and what only a run refuses. For `-p` on any file.
    pub any_section: bool,
    /// Keep the statements that are not rules, for [`crate::lint()`] and [`crate::explain()`].
    pub keep_text: bool,
}
