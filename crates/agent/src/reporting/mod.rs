//! What a run tells its caller: messages, events and outcomes.
//!
//! | file | owns |
//! |---|---|
//! | `report` | the messages of a run, and their receiver: [`report::Sink`] |
//! | `level` | which messages are printed |
//! | `notice` | the messages about a change, for a real run and for a dry run |
//! | `outcome` | the outcomes of promises, and their counts |
//! | `event` | `--json` |
//! | `change_log` | changes in the system log |
//! | `diff` | `--diff` |
//! | `downloads` | one change for all files of a download |
//! | `redaction` | secrets in messages |

mod change_log;
pub mod diff;
pub(crate) mod downloads;
pub mod event;
pub(crate) mod level;
pub(crate) mod notice;
pub(crate) mod outcome;
pub(crate) mod redaction;
pub mod report;
