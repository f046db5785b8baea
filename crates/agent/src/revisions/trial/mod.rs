//! The revisions that this host has applied, and the way back. A generation is one revision as one push gave it to the host. It
//! has a journal of what it changed; a stopped rollout, an expired trial and a rollback all revert that journal. See
//! cfrollout(7).
//!
//! A run that learns that its generation is withdrawn stops, reverts it, and begins again with the restored `update.conf`. A watchdog
//! process reverts a trial that the master does not confirm in time.
//!
//! During a trial, a change that the journal cannot record is refused. Outside a trial the change goes ahead, and the generation is marked
//! as incomplete.
//!
//! | file | owns |
//! |---|---|
//! | `state` | the life of a generation, as a pure state machine |
//! | `record` | what the runs of a generation have done and shown |
//! | `stack` | the generations on the disk, their lock and their limits |
//! | `import` | the trial of release 0.3, for the migration |
//! | `session` | what a run records in its generation: [`Trial`] |
//! | `open`, `promises` | how a run opens and closes its generation; what each promise adds to the record |
//! | `revert` | leaving withdrawn generations by reverting them: [`withdraw()`] |
//! | `shortcut` | leaving them straight for the next revision, without the state in between |
//! | `marked` | for both ways: the generations to leave, their plan for `going_back`, and what they leave: [`Withdrawal`] |
//! | `own` | the trials that a host on the route ssh sets itself |
//! | `confirm` | the proofs of a trial, and the watchdog that ends it without them |

mod confirm;
mod import;

mod marked;
mod open;
mod own;

mod promises;
mod record;
mod revert;
mod session;
mod shortcut;
mod stack;
mod state;

pub use confirm::{ConfirmError, Fetch, await_confirmation, confirm, verify};

pub(crate) use import::import;
pub use marked::Withdrawal;
pub(crate) use open::resume;
pub use own::{choose, present_revision, settle};

pub(crate) use promises::PromiseEnd;
pub(crate) use revert::{is_due, is_withdrawn, withdraw, withdrawn_trials};
pub use session::RevisionOutcome;
pub(crate) use session::{Entered, Trial};
pub(crate) use shortcut::{Preview, Promised, Shortcut, Way, preview, revert_update_conf, way};
pub use stack::{Leftovers, is_pending};
pub(crate) use stack::{has_revision, reachable};
