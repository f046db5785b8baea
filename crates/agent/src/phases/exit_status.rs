//! The exit statuses of a run; see "EXIT STATUS" in cfagent(8). A method also has the status `Called::UNRECORDED`.

/// The run is complete. Without `--exit-status`, promises may still have failed.
pub const COMPLETE: u8 = 0;
/// The policy could not be read or carried out, or another agent is running. With `--exit-status`, also: a promise has failed.
pub const FAILED: u8 = 1;
/// `cf.preconf` has ended the run.
pub const PRECONF_ABORT: u8 = 2;
/// The new policy is broken, and the last good one has run.
pub const OUTDATED_POLICY: u8 = 3;
