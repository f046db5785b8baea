//! `classdirs=true`: the directories of the source are named after classes. The content of `all`, and of the classes that are
//! defined here, is copied to the same path below the destination. If several directories have a file for one path, the most
//! specific one wins.

use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::ledger::Ledger;
use super::options::CopyOptions;
use super::taken_paths::TakenPaths;
use super::templates::Rendered;
use super::tree::{self, Layers};
use crate::{BytesPath, Job, Query, Run};
use dsau_policy::canonify;
use dsau_policy::facts;
use dsau_transfer::fsx::{Kind, Select, Source, SourceError};

/// The directory for every machine.
const ALL: &str = "all";

/// How specific a directory is. Within one kind the later name wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    All,
    /// A class of the system, such as `debian`.
    System,
    /// A class of the policy.
    Group,
    /// The name of this machine.
    Host,
}

/// Copies the directories for this machine, the most specific one first. Errors in one are reported and do not stop the others;
/// an error is returned if the server does not answer.
pub(super) fn copy(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
) -> Result<(), SourceError> {
    let select = Select {
        recurse: 1,
        ..Select::default()
    };
    let entries = match source.manifest(from, &select) {
        Ok(entries) => entries,
        // The administrator has not created the directory yet.
        Err(SourceError::Missing) => {
            run.effects
                .report
                .verbose(format_args!("{} does not exist yet", from.display()));
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let mut dirs: Vec<(Rank, BString)> = entries
        .into_iter()
        .filter(|entry| entry.kind == Kind::Dir && !entry.path.is_empty())
        .filter_map(|entry| Some((rank(&run.query, entry.path.as_bstr())?, entry.path)))
        .collect();
    dirs.sort();
    let mut layers = Layers {
        taken: TakenPaths::default(),
        ledger: Ledger::open(run, job, source).filter(|_| !options.warn),
        has_errors: false,
    };
    let mut rendered = Rendered::new(source, run.query.context());
    for (_, name) in dirs.iter().rev() {
        let from = from.join(name.as_path());
        match tree::copy(run, job, options, &mut rendered, (&from, to), Some(&mut layers)) {
            Ok(()) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            Err(error) => {
                layers.has_errors = true;
                tree::report_failure(run, job, rendered.name(), &from, &error);
            }
        }
    }
    match layers.ledger {
        Some(ledger) if !layers.has_errors => ledger.remove_dropped(run, job, source, &layers.taken),
        _ => Ok(()),
    }
}

/// `None` where the class does not hold here.
fn rank(query: &Query<'_>, name: &BStr) -> Option<Rank> {
    if name == ALL {
        return Some(Rank::All);
    }
    let class = canonify(name);
    let host = query.machine.host();
    if !query.has(&class) {
        return None;
    }
    let is_host = |name: &str| class.eq_ignore_ascii_case(&canonify(name));
    Some(if is_host(&host.short) || is_host(&host.full) {
        Rank::Host
    } else if facts::initial_context(host, &query.now).has(&class) {
        Rank::System
    } else {
        Rank::Group
    })
}

/// The class that is defined when a file has changed: `etc_motd_changed`.
pub(super) fn changed_class(path: &Path) -> BString {
    let path = path.as_os_str().as_encoded_bytes();
    let mut class = canonify(path.strip_prefix(b"/").unwrap_or(path));
    class.extend_from_slice(b"_changed");
    class
}
