//! Going back: the one procedure by which a host takes changes back.
//!
//! [`Plan::new`] looks at the journals and the disk, changes nothing, and decides. [`Plan::execute`] carries the plan out, and
//! [`Plan::preview`] says what that would do.
//!
//! **A new kind of change is taught to `plan`**, and to none of the callers below. A change of files needs no more. Any other kind is
//! recorded in a field of [`SideEffects`], and its step is added to `execute`.
//!
//! The five callers differ in their journals, and in their [`Parameters`]:
//!
//! | caller | where | journals | `later_edits` | `only` | further parameters |
//! |---|---|---|---|---|---|
//! | withdrawal | `revisions/trial/revert` | of the withdrawn revisions | keep | | `earlier`, `pauses_on_full_disk`, `was_completed` |
//! | shortcut | `revisions/trial/shortcut` | the same | keep | what differs | `earlier`, `pauses_on_full_disk`, `next` |
//! | `update.conf` | `revisions/trial/shortcut` | the same | keep | that file | |
//! | a service | `actions/services/settle` | of that service | overwrite | not keys or repairs | |
//! | `cfagent --undo` | `undo_run` | the log of one run | refuse, or overwrite | | |
//!
//! Only revisions record side effects. The last two callers drain by the rules that they know, and their plans have no services: a service
//! that reverts its files is in the middle of its turn, and loads them itself. It then has its neighbours restored by a second plan.
//!
//! | file | owns |
//! |---|---|
//! | `history` | what a journal has recorded |
//! | `plan`, `releases` | what is to be done, and what cannot be undone; the link of a built release |
//! | `execute` | the order of the steps, for real or as a preview |
//! | `outcome` | what was done, and what remains: [`Outcome`] |
//! | `side_effects` | what a revision has done besides changing files |
//! | `files`, `renewal` | whether a file can be restored, and restoring it; the files that get a new time |
//! | `commands` | repeating a command |
//! | `goals`, `loads`, `restorer` | the earlier state of services; what they have to load; the steps to that state |
//! | `undo_run` | `cfagent --undo` |

mod commands;
mod execute;
mod files;
mod goals;
mod history;
mod loads;
mod outcome;
mod plan;
mod releases;
mod renewal;
mod restorer;
mod side_effects;
mod undo_run;

pub use files::Obstacle;
pub use outcome::Outcome;
pub use undo_run::{Progress, UndoError, Undone, undo_run};

pub(crate) use commands::{Repeated, Repetition};
pub(crate) use files::{LaterEdits, is_shown, is_transient};
pub(crate) use history::{History, Sequel};
pub(crate) use plan::{NextRevision, Parameters, Plan, Preparation, Stage};
pub(crate) use side_effects::{SavedCommand, Service, SideEffects, classes_of};
