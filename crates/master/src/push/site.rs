//! The check of a site before it is pushed; otherwise every client would report the same errors. `site_check` finds them.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::{Notice, Operator, PushError, Replaced, Request, Source};
use crate::history::Snapshot;
use crate::staging::{StagingError, Targets};
use crate::{Master, staging};
use dsau_policy::Severity;
use dsau_site_check::{Former, Purpose, Site, SiteFinding, Visitor};

/// The golden files that only a rule keeps private.
pub type ClosedByRules = BTreeSet<BString>;

/// Why a site cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("{place}: {what} need staging")]
    NeedsStaging { place: String, what: &'static str },
}

/// Reads the site in `dir`, and returns it with its errors and warnings for these hosts.
pub fn check_site(
    master: Option<&Master>,
    dir: &Path,
    hosts: Vec<String>,
    purpose: Purpose<'_>,
) -> Result<(Site, Vec<SiteFinding>), SiteError> {
    let site = Site::read(dir, hosts).map_err(|error| SiteError::Read(dir.into(), error))?;
    if let Some((place, what)) = site.needs_staging()
        && master.is_some_and(|master| !staging::is_enabled(master))
    {
        return Err(SiteError::NeedsStaging {
            place: place.into(),
            what,
        });
    }

    let mut findings = site.findings(purpose);
    findings.retain(|problem| problem.finding.severity != Severity::Note);
    Ok((site, findings))
}

/// For each of the `new` hosts, the golden files that it would make readable by every user, although they are private on all other
/// `hosts`. With staging, a new host must be registered already, and is judged by its own revision.
pub fn exposed_on_new_hosts(
    master: &Master,
    hosts: &[String],
    new: &[String],
) -> Result<BTreeMap<String, Vec<BString>>, StagingError> {
    let Some(targets) = Targets::read(master)? else {
        return Ok(Site::read(master.tree(), hosts.to_vec())?.exposed_on(new));
    };

    // A host that waits for a push has an empty revision. No host has the empty name, so that stands for the default one.
    let revision_of = |host: &str| {
        targets
            .revision_of(if targets.is_waiting(host) { "" } else { host })
            .number
    };
    let mut exposed = BTreeMap::new();
    for number in BTreeSet::from_iter(new.iter().map(|host| revision_of(host))) {
        let tree = master.push_log()?.tree(number)?;
        let tree = tree.ok_or_else(|| io::Error::other(format!("the tree of revision {number} is lost")))?;
        let mut snapshot = Snapshot::empty(master.records())?;
        snapshot.update(tree, Some(&master.contents()))?;
        let found = Site::read(snapshot.dir(), hosts.to_vec())?.exposed_on(new);
        exposed.extend(found.into_iter().filter(|(host, _)| revision_of(host) == number));
    }
    Ok(exposed)
}

/// How the site of a push has passed.
pub(super) enum Checked {
    /// The administrator has waived the check.
    Waived,
    /// It has passed now. `is_conclusive` means that nothing at all was found, and without comparing the contents of golden files.
    Now {
        site: Box<Site>,
        is_conclusive: bool,
        closed: OnceCell<ClosedByRules>,
    },
    /// The site in this directory has passed in an earlier push, which has recorded what its rules close.
    Earlier(PathBuf, ClosedByRules),
}

impl Request<'_> {
    fn managed_names(&self) -> Vec<String> {
        self.managed.iter().map(ToString::to_string).collect()
    }

    /// Checks the site of the source. `replaced` is `None` for a rollback to an earlier push. `harmless` are files in whose contents no
    /// check of golden files can find anything.
    pub(super) fn check(
        &self,
        master: &Master,
        source: &Source,
        replaced: Option<&Replaced<'_>>,
        harmless: &[BString],
        operator: &mut dyn Operator,
    ) -> Result<Checked, PushError> {
        if !self.is_checked {
            return Ok(Checked::Waived);
        }

        let visit = |visitor: &mut Visitor<'_>| replaced.map_or((), |replaced| replaced.visit(visitor));
        let purpose = replaced.map_or(Purpose::Rollback, |Replaced { values, removed, .. }| Purpose::Push {
            former: Former {
                values,
                removed,
                visit: &visit,
            },
            harmless,
        });
        let (site, findings) = check_site(Some(master), source.dir(), self.managed_names(), purpose)?;
        operator.tell(Notice::Findings(&source.name(), &findings));
        if findings
            .iter()
            .any(|problem| problem.finding.severity == Severity::Error)
        {
            return Err(PushError::Findings(source.name(), findings));
        }

        // This evaluates the policy, and so runs the commands in its function calls. Their names have been checked above.
        self.check_access(source, operator)?;
        Ok(Checked::Now {
            is_conclusive: findings.is_empty() && !site.depends_on_contents(),
            site: Box::new(site),
            closed: OnceCell::new(),
        })
    }

    pub(super) fn check_access(&self, source: &Source, operator: &mut dyn Operator) -> Result<(), PushError> {
        if self.is_checked && !operator.keeps_access(source.dir(), &source.name()) {
            return Err(PushError::Access);
        }
        Ok(())
    }
}

impl Checked {
    pub fn closed_by_rules(&self) -> Option<&ClosedByRules> {
        match self {
            Checked::Waived => None,
            Checked::Now { site, closed, .. } => Some(closed.get_or_init(|| site.closed_by_rules())),
            Checked::Earlier(_, closed) => Some(closed),
        }
    }

    /// Those of these golden files that a rule keeps from being readable by every user.
    pub fn stay_private(&self, request: &Request<'_>, paths: &[BString]) -> Vec<BString> {
        let read;
        let site = match self {
            Checked::Waived => None,
            Checked::Now { site, .. } => Some(&**site),
            Checked::Earlier(dir, _) => {
                read = Site::read(dir, request.managed_names());
                read.as_ref().ok()
            }
        };

        let wanted: HashSet<&BStr> = paths.iter().map(|path| path.as_bstr()).collect();
        site.into_iter()
            .flat_map(|site| site.readable(&|path| wanted.contains(path)))
            .filter(|(_, is_readable)| !is_readable)
            .map(|(path, _)| path)
            .collect()
    }
}
