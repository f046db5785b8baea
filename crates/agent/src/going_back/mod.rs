//! Going back: the one procedure by which a host takes changes back.
//!
//! [`Plan::new`] reads journals and the disk, changes nothing, and decides. [`Plan::execute`] carries the plan out, and
//! [`Plan::preview`] says what that would do. **A new kind of change is taught to `plan`**, and all entries then know it. If it is not a
//! file, the plan learns of it by a field of [`SideEffects`].
//!
//! The five entries differ in their journals, and in their [`Parameters`]:
//!
//! | entry | where | journals | `later_edits` | `only` | further parameters |
//! |---|---|---|---|---|---|
//! | withdrawal | `revisions/trial/revert` | of the withdrawn revisions | keep | | `earlier`, `pauses_on_full_disk` |
//! | shortcut | `revisions/trial/shortcut` | the same | keep | what the next revision lacks | the same, and `successor` |
//! | `update.conf` | `revisions/trial/shortcut` | the same | keep | that file | |
//! | a service | `actions/services/settle/revert` | of that service | overwrite | not keys or repairs | |
//! | `cfagent --undo` | `undo_run` | the log of one run | refuse, or overwrite | | |
//!
//! An entry does only its own bookkeeping: which journals are due, and what it records afterwards. A service that reverts its files is in
//! the middle of its turn, so it loads them itself.
//!
//! | file | owns |
//! |---|---|
//! | `plan` | all decisions |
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
mod loads;
mod outcome;
mod plan;
mod renewal;
mod restorer;
mod side_effects;
mod undo_run;

pub use files::Obstacle;
pub use outcome::Outcome;
pub use undo_run::{Progress, UndoError, Undone, undo_run};

pub(crate) use commands::{Repeated, Repetition};
pub(crate) use files::{LaterEdits, is_shown, is_transient};
pub(crate) use plan::{History, Parameters, Plan, Preparation, Sequel, Stage, Successor};
pub(crate) use side_effects::{SavedCommand, Service, SideEffects, classes_of};
