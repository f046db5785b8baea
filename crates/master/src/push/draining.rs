//! The hosts that a push without batches is likely to drain, for a warning. Only a host knows for certain which of its files change, so a
//! rollout asks it instead.

use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};

use crate::fleet::NewestReports;
use crate::history::{TreeState, place_of};
use crate::staging::changes::{Changes, Evidence, SiteChange, covering, name_of_rule};
use crate::staging::{Plan, Staging};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::{Outline, Rule, Section, may_be_within};

pub(super) fn hosts<'r>(staging: &Staging<'_>, plan: &Plan, frozen: &TreeState, called: &[&'r str]) -> Vec<&'r str> {
    let outline = staging.outline(frozen);
    if !outline.has_attribute("drain") {
        return Vec::new();
    }

    let reports = NewestReports::read(staging.master()).unwrap_or_default();
    let mut changes = Changes::new(staging.master(), plan, usize::MAX);
    let mut causes = HashMap::new();
    let mut known = HashMap::new();
    let mut may_drain = |host: &&str| {
        reports.of(host).unwrap_or_default().drains.into_keys().any(|service| {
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
        })
    };
    called.iter().copied().filter(&mut may_drain).collect()
}

/// What may restart or stop one service.
struct Causes {
    service: String,
    /// The names of its rules, and of those that write its files. One counts as a change if it is new, or if it uses a changed file.
    rules: BTreeSet<String>,
    /// A template or a rule writes one of its files, and may use any value.
    has_derived_file: bool,
    /// Only the hosts know one of its watched paths.
    has_unknown_path: bool,
}

impl Causes {
    fn of(service: &str, outline: &Outline, tree: &TreeState) -> Causes {
        let rules = Vec::from_iter(outline.all_rules().filter(|rule| may_interrupt(rule, service)));
        let watched: Vec<(BString, u64)> = rules
            .iter()
            .flat_map(|rule| rule.attrs.all("watch"))
            .map(|attr| (outline.expand(attr.value.as_bstr()), 0))
            .collect();
        let is_own = |place: &[u8]| covering(&watched, place).next().is_some() || is_unit_file(place, service);

        let has_template = TreeState::default()
            .changes(tree)
            .into_iter()
            .any(|(path, _)| path.ends_with(TEMPLATE_SUFFIX) && place_of(&path).is_some_and(is_own));
        let writes_own = |rule: &&Rule| {
            let Some(written) = written_path(rule) else {
                return false;
            };
            let written = outline.expand(written.as_bstr());
            is_own(&written) || watched.iter().any(|(path, _)| may_be_within(path, &written))
        };
        let writers = Vec::from_iter(outline.all_rules().filter(writes_own));

        Causes {
            service: service.into(),
            has_derived_file: has_template || !writers.is_empty(),
            has_unknown_path: watched.iter().any(|(path, _)| path.starts_with(b"$")),
            rules: rules.into_iter().chain(writers).map(name_of_rule).collect(),
        }
    }

    fn has(&self, change: &SiteChange) -> bool {
        match &change.evidence {
            Evidence::Object(path) => self.has_unknown_path || is_unit_file(path, &self.service),
            _ if change.is_indirect() => self.has_derived_file || self.has_unknown_path,
            _ => self.rules.contains(&change.name),
        }
    }
}

/// The path to which a rule writes. The files of class directories count one by one.
fn written_path(rule: &Rule) -> Option<&BString> {
    match rule.section {
        Section::Copy if rule.attrs.get("classdirs").is_none() => Some(&rule.attrs.get("destination")?.value),
        Section::EditFiles | Section::Links => Some(&rule.promiser),
        _ => None,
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
    ["/systemd/", "/etc/default/", "/etc/sysconfig/"]
        .into_iter()
        .filter_map(|dir| path.split_once_str(dir))
        .any(|(_, rest)| {
            rest.split(|byte| b"/@.".contains(byte))
                .any(|word| word == stem.as_bytes())
        })
}
