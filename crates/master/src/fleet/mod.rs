//! What the machines of a site run and how it went. Each client sends a report of each run to its master. `cfrun` prints
//! reports, `cfshow --fleet` compares them with what the hosts should have.
//!
//! A report reaches the master in two ways. An agent that was started by a push prints it in marked lines; the `cfservd` of its host takes
//! those out of the output and sends them to `cfrun`, which files the report in the records of the master. The agent also sends its report
//! to the servers that it has copied from, whose `cfservd` files it under the key of the client. In a cluster, `csync_mon` copies these
//! reports to the records, so that they move with the package.
//!
//! | file | owns |
//! |---|---|
//! | `report`, `note` | the report of one run, [`RunReport`], its changes and failures, and its limits |
//! | `generations` | what a report says about trials and withdrawals: [`GenerationsReport`] |
//! | `facts` | system, kernel, uptime and pending updates of a host: [`Facts`] |
//! | `source` | the digest of what a client copies: [`SourceDigest`] |
//! | `archive`, `history` | the reports that a master keeps, [`Archive`], and the recent runs of a host |
//! | `sequence`, `newest` | the order of reports and calls, and the last run of each host: [`NewestReports`] |
//! | `revisions` | what clients should have with staging: [`Revisions`] |
//! | `policy_files` | the comparison of the policy that a host ran with that of a tree |
//! | `master_tree` | what clients should have without staging: [`MasterTree`] |
//! | `state` | the definition of "in sync" |
//! | `health` | the collection of logs, and the cluster of the master: [`Collection`], [`ClusterHealth`] |
//! | `overview` | all hosts with their state: [`Sources::overview`] |
//! | `page`, `metrics`, `alerts` | the overview as HTML and as OpenMetrics text; messages about its changes |

mod alerts;
mod archive;
mod facts;
mod generations;
mod health;
mod history;
mod master_tree;
mod metrics;
mod newest;
mod note;
mod overview;
mod page;
mod policy_files;
mod report;
mod revisions;
mod sequence;
mod source;
mod state;

pub use alerts::{Alert, alert};
pub use archive::{Archive, LastChange, StoredReport};
pub use facts::{Facts, Updates};
pub use generations::{GenerationsReport, Withdrawn};
pub use health::{ClusterHealth, Collection, HostLogs};
pub use history::{PastRun, RunOutcome};
pub use master_tree::MasterTree;
pub use metrics::openmetrics;
pub use newest::NewestReports;
pub use note::PromiseNote;
pub use overview::{ExpectedHost, HostProblem, HostRole, HostView, Overview, Sources, problems};
pub use page::{PageError, page};
pub use report::{Leftover, MAX_NOTES, MAX_REPORT, PolicyCopy, ReportedRevision, RunReport, file_digest};
pub use revisions::Revisions;
pub use source::SourceDigest;
pub use state::{HostState, outdated};
