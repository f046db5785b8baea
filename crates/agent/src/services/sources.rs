//! The files that systemd reads for a service. They are always watched, and a reload does not apply them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::family::Family;
use super::links::{with_future_links, with_links};
use super::spec::Spec;
use super::systemd;
use super::unit::Unit;
use crate::changes::undo::Pattern;
use dsau_base::sys::Paths;

const UNIT_DIRS: [&str; 5] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"];

pub struct Sources {
    /// Unit files and drop-in directories, whether they exist or not.
    pub units: Vec<Pattern>,
    pub environment: Vec<Pattern>,
}

impl Sources {
    pub fn of(spec: &Spec, paths: &Paths) -> Sources {
        // The promise reports it if systemd cannot be asked.
        let family = systemd::is_booted(paths).then(|| Family::load(&spec.units(), spec.timeout).ok());
        let family = family.flatten().unwrap_or_default();
        let mut names: BTreeSet<String> = spec.units().into_iter().collect();
        // systemd cannot tell yet what a new socket, timer or path starts. By default, it is the service of the same name.
        let stem = [".socket", ".timer", ".path"]
            .iter()
            .find_map(|kind| spec.name.strip_suffix(kind));
        names.extend(
            stem.filter(|_| !family.main.exists())
                .map(|stem| format!("{stem}.service")),
        );
        for unit in family.all() {
            names.extend(unit.names(&["Id", "Names"]));
            if unit.flag("Accept") {
                names.extend(unit.id().strip_suffix(".socket").map(|stem| format!("{stem}@.service")));
            } else {
                names.extend(unit.names(&["Triggers"]));
            }
        }
        let mut units = unit_files(paths, names.iter().map(String::as_str));
        // A linked unit has its file elsewhere.
        let linked = family.all().filter(|unit| unit.exists() && !unit.is_masked());
        let linked = linked.map(|unit| PathBuf::from(unit.text("FragmentPath")));
        // systemd generates a unit from a start script.
        let is_generated = systemd::is_booted(paths) && (!family.main.exists() || family.main.script().is_some());
        let scripts = spec.names().into_iter().filter(|_| is_generated);
        let scripts = scripts.map(|name| paths.at("/etc/init.d").join(name));
        units.extend(scripts);
        let environment: Vec<PathBuf> = family.all().flat_map(Unit::environment_files).collect();
        Sources {
            units: with_links(&units)
                .chain(linked.filter(|path| path.is_absolute()).map(Pattern::Tree))
                .collect(),
            environment: with_future_links(&environment).collect(),
        }
    }
}

/// The unit files and drop-in directories that would define these units.
pub fn unit_files<'a>(paths: &Paths, units: impl IntoIterator<Item = &'a str>) -> Vec<PathBuf> {
    let entries: BTreeSet<String> = units.into_iter().flat_map(entries_of).collect();
    let dirs = UNIT_DIRS.map(|dir| paths.at(&format!("{dir}/systemd/system")));
    let in_dirs = dirs.iter().flat_map(|dir| entries.iter().map(|entry| dir.join(entry)));
    in_dirs.collect()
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
    entries.extend(
        prefix
            .match_indices('-')
            .map(|(at, _)| format!("{}.{suffix}.d", &prefix[..=at])),
    );
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_type_and_prefix_define_a_unit() {
        assert_eq!(
            entries_of("a-b@x-y.service").join(" "),
            "a-b@x-y.service a-b@x-y.service.d service.d a-b@.service a-b@.service.d a-.service.d"
        );
    }
}
