//! The hosts that a push is likely to drain. Only a host knows for certain which of its files change.

use std::collections::{BTreeSet, HashMap};

use bstr::ByteSlice;

use super::{Pace, Request};
use crate::fleet::NewestReports;
use crate::history::{TreeState, place_of};
use crate::staging::changes::{Change, Changes, Evidence, covering, name_of_rule};
use crate::staging::{Plan, Staging};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::{Outline, Rule, Section};

pub(super) fn hosts<'r>(staging: &Staging<'_>, plan: &Plan, frozen: &TreeState, request: &Request<'r>) -> Vec<&'r str> {
    let outline = staging.outline(frozen);
    // A service that is being retired is drained by its earlier rule.
    let earlier = BTreeSet::from_iter(request.hosts.iter().map(|host| plan.revision_before(host).number));
    let had_rule = |number| {
        staging
            .tree_of(number)
            .is_ok_and(|tree| staging.outline(&tree).has_attribute("drain"))
    };
    let may_drain =
        outline.has_attribute("drain") || request.pace == Pace::Batches && earlier.into_iter().any(had_rule);
    if !may_drain {
        return Vec::new();
    }
    let reports = NewestReports::read(staging.master()).unwrap_or_default();
    let mut changes = Changes::new(staging.master(), plan, usize::MAX);
    let (mut hosts, mut causes, mut known) = (Vec::new(), HashMap::new(), HashMap::new());
    for host in request.hosts {
        let mut services = reports.of(host).unwrap_or_default().drains.into_keys();
        let may_drain = services.any(|service| {
            let causes = causes
                .entry(service.clone())
                .or_insert_with(|| Causes::of(&service, &outline, frozen));
            let kind = changes.kind_of(host, host);
            let has_cause = || {
                changes.kinds[kind]
                    .iter()
                    .any(|number| causes.has(&changes.all[*number]))
            };
            *known.entry((kind, service)).or_insert_with(has_cause)
        });
        hosts.extend(may_drain.then_some(*host));
    }
    hosts
}

/// What may restart or stop one service.
struct Causes {
    service: String,
    /// The names of its rules. One counts as a change if it is new, or if it watches a changed file.
    rules: BTreeSet<String>,
    /// One of its files is a template, which may use any value.
    has_template: bool,
}

impl Causes {
    fn of(service: &str, outline: &Outline, tree: &TreeState) -> Causes {
        let rules = Vec::from_iter(outline.all_rules().filter(|rule| may_interrupt(rule, service)));
        let watched = rules.iter().flat_map(|rule| rule.attrs.all("watch"));
        let watched = Vec::from_iter(watched.map(|attr| (outline.expand(attr.value.as_bstr()), 0)));
        let is_own = |place: &[u8]| covering(&watched, place).next().is_some() || is_unit_file(place, service);
        let mut paths = TreeState::default().changes(tree).into_iter();
        Causes {
            service: service.into(),
            rules: rules.into_iter().map(name_of_rule).collect(),
            has_template: paths.any(|(path, _)| path.ends_with(TEMPLATE_SUFFIX) && place_of(&path).is_some_and(is_own)),
        }
    }

    fn has(&self, change: &Change) -> bool {
        match &change.evidence {
            Evidence::Object(path) => is_unit_file(path, &self.service),
            _ => self.rules.contains(&change.name) || self.has_template && change.name.contains(".toml"),
        }
    }
}

/// What follows a variable in the name of the rule's service may be anything.
fn may_interrupt(rule: &Rule, service: &str) -> bool {
    let is_named = match rule.promiser.split_once_str("$") {
        Some((start, _)) => service.as_bytes().starts_with(start),
        None => rule.promiser.strip_suffix(b".service").unwrap_or(&rule.promiser) == service.as_bytes(),
    };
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
    let mut rests = ["/systemd/", "/etc/default/", "/etc/sysconfig/"]
        .into_iter()
        .filter_map(|dir| path.split_once_str(dir));
    rests.any(|(_, rest)| {
        rest.split(|byte| b"/@.".contains(byte))
            .any(|word| word == stem.as_bytes())
    })
}
