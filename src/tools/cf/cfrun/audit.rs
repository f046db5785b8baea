//! The record of a call in the system log: who asked for it, which revision went where, and how it ended.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use crate::tools::cf::host_list::folded;
use dsau_base::diag::{Exit, Fail, plain};
use dsau_base::sys::accounts::caller;
use dsau_master::push::{Kind, Pace, Prepared};

#[derive(Clone)]
pub struct Audit {
    /// The beginning of each line, such as `push by ann`. `None` for a preview, which is not logged.
    subject: Option<String>,
    /// What goes to which hosts, such as `revision 7 to web[1-3]`. Unset until the hosts are about to be called.
    scope: Arc<OnceLock<String>>,
}

impl Audit {
    /// Logs that a call was requested. `defines` are the classes that it defines for the agents.
    pub fn request(kind: Kind, pace: Pace, defines: &[String]) -> Audit {
        let what = match (kind, pace) {
            (_, Pace::Preview) => None,
            (Kind::Rollback(_), _) => Some("rollback"),
            (_, Pace::Batches) => Some("rollout"),
            (Kind::Push, _) => Some("push"),
            (Kind::Rerun, _) => Some("rerun"),
        };
        let audit = Audit {
            subject: what.map(|what| format!("{what} by {}", caller())),
            scope: Arc::default(),
        };
        if defines.is_empty() {
            audit.log("requested");
        } else {
            audit.log(format_args!("requested with -D {}", defines.join(",")));
        }
        audit
    }

    /// Logs which hosts are about to be called, and with which revision.
    pub fn start(&self, hosts: &[&str], push: Option<&Prepared<'_>>) {
        let mut revisions = BTreeMap::<Option<u64>, Vec<&str>>::new();
        for host in hosts {
            let revision = push.and_then(|push| push.revision_of(host));
            revisions
                .entry(revision.map(|revision| revision.number))
                .or_default()
                .push(host);
        }

        // Without staging the hosts have no revision, so the number of the push is logged, if there is one.
        let part = |(revision, hosts): (Option<u64>, Vec<&str>)| match (revision, push.and_then(Prepared::number)) {
            (Some(number), _) => format!("revision {number} to {}", folded(&hosts)),
            (None, Some(number)) => format!("push {number} to {}", folded(&hosts)),
            (None, None) => folded(&hosts),
        };
        let parts: Vec<String> = revisions.into_iter().map(part).collect();
        let _ = self.scope.set(parts.join(", "));
        self.log("started");
    }

    /// Logs the end of a call that has no result from hosts.
    pub fn close(&self, ended: &Result<Exit, Fail>) {
        match (ended, self.scope.get()) {
            // Hosts were called, and their result is logged elsewhere.
            (Ok(_), Some(_)) => {}
            (Ok(_), None) => self.log("ended without calling a host"),
            (Err(fail), Some(_)) => self.log(format_args!("failed: {fail}")),
            (Err(fail), None) => self.log(format_args!("refused: {fail}")),
        }
    }

    pub fn log(&self, event: impl Display) {
        if let Some(subject) = &self.subject {
            let scope = self.scope.get().map_or_default(|scope| format!(" ({scope})"));
            dsau_base::log::notice(c"cfrun", &plain(&format!("{subject}{scope} {event}")));
        }
    }
}
