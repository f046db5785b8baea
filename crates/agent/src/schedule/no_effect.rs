//! The sections, attributes and variables that a policy may use, but that have no effect on Linux.
//! cflegacy(5) has the same table.

use std::collections::HashSet;

use crate::Run;
use dsau_policy::Section;

struct IgnoredFeature {
    what: FeatureKind,
    why: &'static str,
}

enum FeatureKind {
    /// Every rule of a section.
    Section(Section),
    /// An attribute in any section.
    Attribute(&'static str),
    /// A variable of `control:`.
    Variable(&'static str),
}

const fn section(section: Section, why: &'static str) -> IgnoredFeature {
    IgnoredFeature {
        what: FeatureKind::Section(section),
        why,
    }
}

const fn attribute(name: &'static str, why: &'static str) -> IgnoredFeature {
    IgnoredFeature {
        what: FeatureKind::Attribute(name),
        why,
    }
}

const fn variable(name: &'static str, why: &'static str) -> IgnoredFeature {
    IgnoredFeature {
        what: FeatureKind::Variable(name),
        why,
    }
}

const OTHER_SYSTEM: &str = "it applies to another system's package manager";
const ONE_PLACE: &str = "locks and logs are in the state directory";

static TABLE: &[IgnoredFeature] = &[
    section(Section::Scli, "there is no SNMP interpreter"),
    attribute("findertype", "file types exist only on classic Mac OS"),
    attribute("flags", "only BSD has such flags"),
    attribute(
        "expireafter",
        "only one agent runs at a time; ExpireAfter limits its run time",
    ),
    attribute("verify", "received files are always compared with their digest"),
    attribute("oldserver", "there is only one protocol"),
    attribute("scanarrivals", "arrival times are not recorded"),
    variable("AIXInstallCommand", OTHER_SYSTEM),
    variable("FreeBSDInstallCommand", OTHER_SYSTEM),
    variable("FreeBSDRemoveCommand", OTHER_SYSTEM),
    variable("SUNInstallCommand", OTHER_SYSTEM),
    variable("SunRemoveCommand", OTHER_SYSTEM),
    variable("FullEncryption", "everything is encrypted"),
    variable("LockDirectory", ONE_PLACE),
    variable("LogDirectory", ONE_PLACE),
    variable("MaxCfengines", "only one agent runs at a time"),
    variable("SkipIdentify", "clients are identified by their keys"),
];

/// With `--verbose`, reports once each feature of the table that the policy uses.
pub fn report(run: &mut Run<'_>) {
    if !run.effects.report.shows(crate::Level::Verbose) {
        return;
    }

    let mut reported: HashSet<&'static str> = HashSet::new();
    for rule in run.query.all_rules() {
        if !run.query.holds(&rule.class) {
            continue;
        }
        for feature in TABLE {
            let (name, pos) = match feature.what {
                FeatureKind::Section(section) if rule.section == section => (section.name(), &rule.pos),
                FeatureKind::Attribute(name) => match rule.attrs.get(name) {
                    Some(attr) => (name, &attr.pos),
                    None => continue,
                },
                _ => continue,
            };
            if reported.insert(name) {
                let mark = if rule.section.name() == name { ":" } else { "=" };
                run.effects.report.verbose(format_args!(
                    "{}:{}: {name}{mark} has no effect here: {}",
                    pos.file, pos.line, feature.why
                ));
            }
        }
    }

    for feature in TABLE {
        let FeatureKind::Variable(name) = feature.what else {
            continue;
        };
        if let Some((_, pos)) = run.query.placed_list(name).last() {
            let place = pos
                .as_ref()
                .map(|pos| format!("{}:{}: ", pos.file, pos.line))
                .unwrap_or_else(|| "control: ".into());
            run.effects
                .report
                .verbose(format_args!("{place}{name} has no effect here: {}", feature.why));
        }
    }
}

/// The names as a policy writes them: `scli:`, `flags=`, `FullEncryption`.
pub fn names() -> Vec<String> {
    let name = |feature: &IgnoredFeature| match feature.what {
        FeatureKind::Section(section) => format!("{}:", section.name()),
        FeatureKind::Attribute(name) => format!("{name}="),
        FeatureKind::Variable(name) => name.to_string(),
    };
    TABLE.iter().map(name).collect()
}
