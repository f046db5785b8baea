//! The hosts that a push without batches is likely to drain, for a warning. Only a host knows for certain which of its files change, so a
//! rollout asks it instead.

use std::collections::{BTreeSet, HashMap};

use bstr::ByteSlice;

use crate::fleet::NewestReports;
use crate::history::{TreeState, place_of};
use crate::staging::changes::{Changes, Evidence, SiteChange, name_of_rule};
use crate::staging::{Plan, Staging};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::footprint::{may_be_within, starts_like};
use dsau_policy::{Outline, Rule, Section};

/// The hosts among `called` on which one of the changes may restart or stop a service that has `drain=`.
pub(super) fn hosts<'r>(staging: &Staging<'_>, plan: &Plan, frozen: &TreeState, called: &[&'r str]) -> Vec<&'r str> {
    let outline = staging.outline(frozen);
    if !outline.has_attribute("drain") {
        return Vec::new();
    }

    let reports = NewestReports::read(staging.master()).unwrap_or_default();
    let mut changes = Changes::new(staging.master(), plan, usize::MAX);
    let mut causes_by_service = HashMap::new();
    // Hosts of one kind have the same changes, so each service is judged once for each kind.
    let mut verdicts = HashMap::new();

    let mut drained = Vec::new();
    for &host in called {
        for service in reports.of(host).unwrap_or_default().drains.into_keys() {
            let causes = causes_by_service
                .entry(service.clone())
                .or_insert_with(|| Causes::of(&service, &outline, frozen));
            let kind = changes.kind_of(host, host);
            let may_drain = *verdicts.entry((kind, service)).or_insert_with(|| {
                changes.kinds[kind]
                    .iter()
                    .any(|number| causes.include(&changes.all[*number]))
            });
            if may_drain {
                drained.push(host);
                break;
            }
        }
    }
    drained
}

/// The changes that may restart or stop one service.
struct Causes {
    service: String,
    /// The names of the rules for the service, and of the rules that write its files.
    /// A rule counts as a change if it is new, or if it uses a changed file.
    rules: BTreeSet<String>,
    /// A template or a rule writes a file of the service, and may use any value.
    has_derived_file: bool,
    /// A watched path begins with a variable that only the hosts know.
    has_unknown_path: bool,
}

impl Causes {
    fn of(service: &str, outline: &Outline, tree: &TreeState) -> Causes {
        let rules: Vec<_> = outline
            .all_rules()
            .filter(|rule| may_interrupt(rule, service))
            .collect();
        let watched: Vec<_> = rules
            .iter()
            .flat_map(|rule| rule.watched_paths())
            .map(|path| outline.expand(path))
            .collect();
        let is_of_service =
            |path: &[u8]| watched.iter().any(|top| starts_like(top, path)) || is_unit_file(path, service);

        // The changes since the empty tree are all paths of the tree.
        let has_template = TreeState::default()
            .changes(tree)
            .into_iter()
            .any(|(path, _)| path.ends_with(TEMPLATE_SUFFIX) && place_of(&path).is_some_and(is_of_service));

        // The rules that write a file of the service. The rule that copies the class directories is left out, because each of its files
        // is a change of its own.
        let writers: Vec<_> = outline
            .all_rules()
            .filter(|rule| !rule.has_class_dirs())
            .filter(|rule| {
                rule.written_path().is_some_and(|written| {
                    let written = outline.expand(written);
                    is_of_service(&written) || watched.iter().any(|path| may_be_within(path, &written))
                })
            })
            .collect();

        Causes {
            service: service.into(),
            has_derived_file: has_template || !writers.is_empty(),
            has_unknown_path: watched.iter().any(|path| path.starts_with(b"$")),
            rules: rules.into_iter().chain(writers).map(name_of_rule).collect(),
        }
    }

    /// Whether `change` is one of these causes.
    fn include(&self, change: &SiteChange) -> bool {
        match &change.evidence {
            Evidence::Object(path) => self.has_unknown_path || is_unit_file(path, &self.service),
            _ if change.is_indirect() => self.has_derived_file || self.has_unknown_path,
            _ => self.rules.contains(&change.name),
        }
    }
}

/// Whether a rule for the service may do more than reload it.
fn may_interrupt(rule: &Rule, service: &str) -> bool {
    // What follows a variable in the name may be anything.
    let is_named = match rule.promiser.split_once_str("$") {
        Some((start, _)) => service.as_bytes().starts_with(start),
        None => rule.promiser.trim_suffix(b".service") == service.as_bytes(),
    };
    // Whether the rule sets an attribute to something other than its default.
    let differs = |name, default: &str| {
        rule.attrs
            .get(name)
            .is_some_and(|attr| !attr.value.eq_ignore_ascii_case(default.as_bytes()))
    };
    rule.section == Section::Services && is_named && (differs("onchange", "reload") || differs("state", "running"))
}

/// Whether a path has the usual name of a unit file, a drop-in or an environment file of a service.
fn is_unit_file(path: &[u8], service: &str) -> bool {
    let stem = service.split(['@', '.']).next().unwrap_or_default();
    ["/systemd/", "/etc/default/", "/etc/sysconfig/"]
        .into_iter()
        .filter_map(|dir| path.split_once_str(dir))
        .any(|(_, rest)| {
            rest.split(|byte| b"/@.".contains(byte))
                .any(|word| word == stem.as_bytes())
        })
}
