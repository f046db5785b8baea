//! The files that define a unit of systemd, and what a manager must know about the changed files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::quadlet;
use crate::quiet_command::{self, Exit};
use crate::services::decisions::spec::{Spec, TIMEOUT, UNIT_TYPES, key_of_name};
use crate::services::links::{has_any, with_links};
use dsau_base::sys::Paths;

const UNIT_DIRS: [&str; 5] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"];

impl Spec {
    /// The unit or template that a file defines by its name, if it is one for the whole system.
    pub fn of_unit_file(path: &Path) -> Option<Spec> {
        let name = if path.parent()?.ends_with("systemd/system") {
            path.file_name()?.to_str()?.to_string()
        } else {
            quadlet::service_of(path)?
        };
        let (_, kind) = name.rsplit_once('.')?;
        let is_unit = key_of_name(&name).is_some() && (kind == "service" || UNIT_TYPES.contains(&kind));
        is_unit.then(|| Spec::named(name.trim_suffix(".service")))
    }

    /// Whether the change removes watched files.
    pub fn has_removals(&self) -> bool {
        self.is_being_removed || self.changed.iter().any(|path| !path.exists())
    }

    /// Whether the change includes a file that defines this unit.
    pub(super) fn changes_unit(&self, paths: &Paths, unit: &str) -> bool {
        has_any(with_links(&unit_files(paths, [unit])), &self.changed)
    }

    /// Whether a unit file overrides one with the same name.
    pub fn has_other_unit_file(&self, paths: &Paths, file: &Path) -> bool {
        let files = unit_files(paths, file.file_name().and_then(|name| name.to_str()));
        files.iter().any(|other| other != file && other.is_file())
    }
}

/// Whether a line of a unit file is a condition on the kernel or the hardware. One with `|` is only an alternative.
fn is_machine_condition(line: &str) -> bool {
    let Some((kind, argument)) = line.strip_prefix("Condition").and_then(|rest| rest.split_once('=')) else {
        return false;
    };
    let path = Path::new(argument.trim_start_matches('!'));
    let is_about_machine = ["Virtualization", "Capability", "Security"].contains(&kind)
        || ["/dev", "/proc", "/sys"].iter().any(|top| path.starts_with(top));
    is_about_machine && !argument.starts_with('|')
}

/// On a host of cftest(1): whether systemd would not start a service because the host is a container.
pub fn needs_machine(paths: &Paths, service: &str) -> bool {
    let has_type = service
        .rsplit_once('.')
        .is_some_and(|(_, kind)| kind == "service" || UNIT_TYPES.contains(&kind));
    let unit = if has_type {
        service.into()
    } else {
        format!("{service}.service")
    };
    let text = unit_files(paths, [unit.as_str()])
        .iter()
        .find_map(|file| fs::read_to_string(file).ok())
        .unwrap_or_default();

    let mut words = vec!["systemd-analyze", "condition"];
    words.extend(text.lines().map(str::trim).filter(|line| is_machine_condition(line)));
    words.len() > 2 && quiet_command::program(&words, TIMEOUT).is_err_and(|failed| failed.exit == Exit::Status(1))
}

/// The file whose existence lets the unit of a drop-in run on this node.
pub fn permit_in(drop_in: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(drop_in).ok()?;
    let path = text
        .lines()
        .find_map(|line| line.strip_prefix("ConditionPathExists="))?;
    Some(path.replace("%%", "%").into())
}

/// The services of this host that belong to cluster packages, each with its permit.
pub fn package_services(paths: &Paths) -> impl Iterator<Item = (String, PathBuf)> {
    fs::read_dir(paths.at(dsau_base::sys::UNIT_DROP_INS))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let name = format!("{}.service", entry.file_name().to_str()?.strip_suffix(".service.d")?);
            Some((name, permit_in(&entry.path().join(dsau_base::sys::PACKAGE_DROP_IN))?))
        })
}

/// The unit files and drop-in directories that would define these units.
pub fn unit_files<'a>(paths: &Paths, units: impl IntoIterator<Item = &'a str>) -> Vec<PathBuf> {
    let entries: BTreeSet<String> = units.into_iter().flat_map(entries_of).collect();
    let dirs = UNIT_DIRS.map(|dir| paths.at(&format!("{dir}/systemd/system")));
    dirs.iter()
        .flat_map(|dir| entries.iter().map(|entry| dir.join(entry)))
        .collect()
}

/// The files and drop-in directories from which Podman's Quadlet would generate a unit. `source` is the file from which it has generated
/// the unit, if it has. Without one, any type of file in any subdirectory may become the source.
pub fn quadlet_files(paths: &Paths, unit: &str, source: Option<&Path>) -> Vec<PathBuf> {
    let mut names = quadlet::file_names(unit);
    let mut dirs = quadlet::dirs(paths).to_vec();
    if let Some(source) = source {
        names.retain(|name| Path::new(name).extension() == source.extension());
        names.extend(source.file_name().map(|name| name.to_string_lossy().into_owned()));
        dirs.extend(source.parent().map(PathBuf::from));
    } else {
        dirs.extend(quadlet::dirs(paths).map(|dir| dir.join("*")));
    }
    let entries: BTreeSet<String> = names.iter().flat_map(|name| entries_of(name)).collect();
    dirs.iter()
        .flat_map(|dir| entries.iter().map(|entry| dir.join(entry)))
        .collect()
}

/// The names in a directory of units that define this unit, by systemd.unit(5).
fn entries_of(unit: &str) -> Vec<String> {
    let Some((stem, suffix)) = unit.rsplit_once('.') else {
        return Vec::new();
    };

    let mut entries = vec![unit.to_string(), format!("{unit}.d"), format!("{suffix}.d")];
    let template = stem.split_once('@').map(|(prefix, _)| prefix);
    if let Some(prefix) = template {
        entries.extend([format!("{prefix}@.{suffix}"), format!("{prefix}@.{suffix}.d")]);
    }

    let prefix = template.unwrap_or(stem);
    // The drop-ins of `a-b-c.service` also include those in `a-.service.d` and `a-b-.service.d`.
    for (dash, _) in prefix.match_indices('-') {
        entries.push(format!("{}.{suffix}.d", &prefix[..=dash]));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conditions_on_the_machine_excuse_a_unit() {
        assert!(is_machine_condition("ConditionVirtualization=!container"));
        assert!(is_machine_condition("ConditionPathExists=/dev/ipmi0"));
        assert!(!is_machine_condition("ConditionPathExists=/etc/app.conf"));
        assert!(!is_machine_condition("ConditionVirtualization=|vm"));
    }

    #[test]
    fn template_type_and_prefix_define_a_unit() {
        assert_eq!(
            entries_of("a-b@x-y.service").join(" "),
            "a-b@x-y.service a-b@x-y.service.d service.d a-b@.service a-b@.service.d a-.service.d"
        );
    }
}
