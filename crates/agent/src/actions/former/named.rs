//! The services, packages and accounts that rules ask for. dsau never removes one for the lack of a rule; it lists it.

use std::collections::BTreeSet;
use std::path::Path;

use bstr::ByteSlice;

use super::possible::Possible;
use crate::actions::{packages, users};
use crate::changes::undo::Scope;
use crate::records::ledger::Named;
use crate::records::leftovers::Subject;
use crate::rules::owner;
use crate::services::{self, Spec};
use crate::{BytesPath, Query};
use dsau_policy::Section;

/// The services, packages and accounts of the rules that hold in this run.
pub(super) fn current(query: &Query<'_>) -> BTreeSet<Named> {
    let mut all = BTreeSet::new();
    for rule in query.all_rules().iter().filter(|rule| query.holds(&rule.class)) {
        let values = |name| {
            rule.attrs
                .all(name)
                .flat_map(|attr| query.iterate(attr.value.as_bstr()))
        };
        let subject_named = match rule.section {
            Section::Services => Subject::Service,
            Section::Users => Subject::Account,
            // A rule without `action=` or `install=` only tests for a package, so it does not ask for the package.
            Section::Packages if values("action").chain(values("install")).next().is_some() => Subject::Package,
            _ => continue,
        };

        let watch: Vec<_> = values("watch")
            .filter(|path| path.is_utf8())
            .map(|path| path.as_path().to_path_buf())
            .collect();
        for name in query.iterate(rule.promiser.as_bstr()) {
            let subject = subject_named(name.to_string());
            let watch = watch.clone();
            all.insert(Named { subject, watch });
        }
    }
    all
}

/// Whether a set has a subject. Different names of one service count as equal.
pub(super) fn has(all: &BTreeSet<Named>, subject: &Subject) -> bool {
    all.iter().any(|named| match (&named.subject, subject) {
        (Subject::Service(one), Subject::Service(other)) => services::key_of_name(one) == services::key_of_name(other),
        (one, other) => one == other,
    })
}

/// Whether a rule that does not hold in this run may ask for a subject later.
pub(super) fn may_return(possible: &Possible, subject: &Subject) -> bool {
    match subject {
        Subject::Service(name) => possible.may_name(Section::Services, name),
        Subject::Package(name) => possible.may_name(Section::Packages, name),
        Subject::Account(name) => possible.may_name(Section::Users, name),
        Subject::File(_) | Subject::Member(..) | Subject::Stopped(_) | Subject::Other => false,
    }
}

/// Whether a subject is still on this host. A service exists while it runs or starts at boot.
/// What cannot be found out is taken to exist.
pub(super) fn exists(query: &Query<'_>, subject: &Subject) -> bool {
    match subject {
        Subject::Service(name) if services::key_of_name(name).is_none() => false,
        Subject::Service(name) => {
            let status = services::manager_of(&Spec::named(name), query.paths).status();
            status.map_or(true, |status| {
                status.installed && (status.running || status.enabled == Some(true))
            })
        }
        // `Stopped` is a service that was left stopped, so that leftover lasts until the service runs or is uninstalled.
        Subject::Stopped(name) if services::key_of_name(name).is_none() => true,
        Subject::Stopped(name) => {
            let status = services::manager_of(&Spec::named(name), query.paths).status();
            status.map_or(true, |status| status.installed && !status.running)
        }
        Subject::Package(name) => packages::is_installed(query, name) != Some(false),
        Subject::Account(name) => owner::uid(name.as_bytes().as_bstr()).is_ok(),
        Subject::Member(user, group) => users::has_unnamed_group(query, &user.as_str().into(), &group.as_str().into()),
        Subject::File(_) | Subject::Other => true,
    }
}

/// The name of `named`, if that is a service which reads the file at `path`.
pub(super) fn reader_of<'p>(query: &Query<'_>, named: &'p Named, path: &Path) -> Option<&'p str> {
    let Subject::Service(name) = &named.subject else {
        return None;
    };

    let spec = Spec::named(name);
    let watched = Scope::below(
        named
            .watch
            .iter()
            .cloned()
            .map(Into::into)
            .chain(spec.environment(query.paths)),
    );

    // A drop-in of the unit, such as `nginx.service.d/limits.conf`.
    let is_drop_in = path.parent().and_then(Path::extension).is_some_and(|end| end == "d")
        && path.extension().is_some_and(|end| end == "conf")
        && spec.needs_daemon_reload(query.paths, &[path.into()].into());
    (watched.contains(path) || is_drop_in).then_some(name.as_str())
}
