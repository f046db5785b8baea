//! What the machines of a site run and how it went. Each client sends a report of its last run to its master, which keeps
//! the newest one of each key. `cfrun` prints reports, `cfshow --fleet` shows all of them.
//!
//! | file | owns |
//! |---|---|
//! | `report` | the report of one run, [`RunReport`], and its limits |
//! | `archive` | the reports that a master keeps: [`Archive`] |
//! | `master_tree` | the files that clients should have: [`MasterTree`] |
//! | `overview` | all hosts with their state: [`Sources::overview`] |
//! | `page`, `metrics` | the overview as HTML and as OpenMetrics text |

mod archive;
mod master_tree;
mod metrics;
mod overview;
mod page;
mod report;

pub use archive::{Archive, LastChange, StoredReport};
pub use master_tree::MasterTree;
pub use metrics::openmetrics;
pub use overview::{ExpectedHost, HostState, HostView, Sources};
pub use page::page;
pub use report::{MAX_REPORT, PromiseNote, RunReport};
