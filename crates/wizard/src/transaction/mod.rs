//! Every change of the configuration is a transaction, with a journal, saved files, and steps that can be rolled back.
//!
//! If a step fails, all steps are rolled back, the last one first. After a kill or a power failure, the next wizard does this. It does
//! not know how far the run got, so the rollback of a step must work whether the step was completed, interrupted or never begun. It
//! undoes only what the run wrote, and keeps later edits ([`revert`]).

pub mod commit;
pub mod journal;
pub mod journal_copy;
mod package_steps;
mod policy_place;
pub mod record;
mod revert;
pub mod rollback;
pub mod run;
mod steps;
