//! The paths that a service watches, and what a change of them requires.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::decisions::plan::{ConfigChange, interrupts};
use super::decisions::spec::Spec;
use super::decisions::status::Status;
use super::links::{has_any, with_future_links, with_links};
use super::managers::family::Family;
use super::managers::unit::Unit;
use super::managers::unit_files::{quadlet_files, unit_files};
use super::managers::{quadlet, systemd};
use crate::changes::undo::{Pattern, Scope};
use dsau_base::sys::Paths;

/// The files that systemd reads for a service. They are always watched, and a reload does not apply them.
struct Sources {
    /// Unit files, the sources of generated units, and drop-in directories, whether they exist or not.
    units: Vec<Pattern>,
    environment: Vec<Pattern>,
}

/// The units of a service; none if systemd cannot be asked. The promise of the service reports that error.
fn family_of(spec: &Spec, paths: &Paths) -> Family {
    if !systemd::is_booted(paths) {
        return Family::default();
    }
    Family::load(&spec.units(), spec.timeout).unwrap_or_default()
}

impl Sources {
    fn of(spec: &Spec, paths: &Paths) -> Sources {
        let family = family_of(spec, paths);
        let mut names: BTreeSet<String> = spec.units().into_iter().collect();
        // systemd cannot tell yet what a new socket, timer or path starts. By default, it is the service of the same name.
        let stem = [".socket", ".timer", ".path"]
            .iter()
            .find_map(|kind| spec.name.strip_suffix(kind));
        if let Some(stem) = stem
            && !family.main.exists()
        {
            names.insert(format!("{stem}.service"));
        }

        for unit in family.all() {
            names.extend(unit.names(&["Id", "Names"]));
            // A socket with `Accept=` starts instances of the template with its name.
            if unit.flag("Accept") {
                names.extend(unit.id().strip_suffix(".socket").map(|stem| format!("{stem}@.service")));
            } else {
                names.extend(unit.names(&["Triggers"]));
            }
        }

        let mut units = unit_files(paths, names.iter().map(String::as_str));
        // A linked or generated unit has its file elsewhere.
        let linked = family
            .all()
            .filter(|unit| unit.exists() && !unit.is_masked())
            .map(|unit| unit.file().to_path_buf());

        // systemd generates a unit from a start script. A service that does not exist yet may come from one, or from a file of Podman's
        // Quadlet.
        let may_come_from_script =
            systemd::is_booted(paths) && (!family.main.exists() || family.main.script().is_some());
        if may_come_from_script {
            units.extend(spec.names().into_iter().map(|name| paths.at("/etc/init.d").join(name)));
        }
        if systemd::is_booted(paths) && !family.main.exists() {
            units.extend(names.iter().flat_map(|name| quadlet_files(paths, name, None)));
        }
        for unit in family.all() {
            if let Some(source) = unit.own_source().filter(|source| quadlet::service_of(source).is_some()) {
                units.extend(quadlet_files(paths, unit.id(), Some(source)));
            }
        }

        let environment: Vec<PathBuf> = family.all().flat_map(Unit::environment_files).collect();
        Sources {
            units: with_links(&units)
                .chain(linked.filter(|path| path.is_absolute()).map(Pattern::Tree))
                .collect(),
            environment: with_future_links(&environment).collect(),
        }
    }
}

impl Spec {
    /// Whether a changed file is one that systemd reads for it: a unit file, a drop-in or an environment file.
    pub fn has_unit_file(&self, paths: &Paths, changed: &BTreeSet<PathBuf>) -> bool {
        if changed.is_empty() {
            return false;
        }
        let Sources { units, environment } = Sources::of(self, paths);
        has_any(units.into_iter().chain(environment), changed)
    }

    /// Whether a changed file is one that a daemon-reload reads.
    pub fn needs_daemon_reload(&self, paths: &Paths, changed: &BTreeSet<PathBuf>) -> bool {
        has_any(Sources::of(self, paths).units, changed)
    }

    /// Whether `onchange=restart` applies to one of the changed files. Once any rule of the service has `onchange=restart`, every file
    /// needs a restart, with one exception: a file that a rule with `onchange=reload` watches, and no rule with `onchange=restart`.
    pub fn restarts_for(&self, changed: &BTreeSet<PathBuf>) -> bool {
        let [reload, restart] =
            [&self.onchange.reload, &self.onchange.restart].map(|tops| Scope::below(with_future_links(tops)));
        self.restart
            && changed
                .iter()
                .any(|path| !reload.contains(path) || restart.contains(path))
    }

    pub fn environment_files(&self, paths: &Paths) -> Vec<PathBuf> {
        self.environment(paths)
            .iter()
            .filter_map(Pattern::tree)
            .map(Into::into)
            .collect()
    }

    /// Its environment files, and the links that lead to them.
    pub fn environment(&self, paths: &Paths) -> Vec<Pattern> {
        Sources::of(self, paths).environment
    }

    /// The paths that its start commands name.
    pub fn start_files(&self, paths: &Paths) -> Vec<PathBuf> {
        family_of(self, paths).all().flat_map(Unit::start_files).collect()
    }

    pub fn scope(&self, paths: &Paths) -> Scope {
        let Sources { units, environment } = Sources::of(self, paths);
        Scope::below(with_future_links(&self.watch).chain(units).chain(environment))
    }
}

/// The paths whose change is followed by a restart or stop of a service.
#[derive(Debug)]
pub(super) struct RestartScope {
    units: Scope,
    /// The paths of `watch=`; `None` if all of them need only a reload.
    watched: Option<Scope>,
    /// `None` if the service cannot reload, so that `onchange=reload` saves no restart.
    onchange: Option<OnChange>,
}

/// The watched paths of the rules with `onchange=reload`, and of those with `onchange=restart`.
#[derive(Debug)]
struct OnChange {
    reload: Scope,
    restart: Scope,
}

impl RestartScope {
    pub fn of(spec: &Spec, paths: &Paths, status: Status) -> RestartScope {
        let Sources { units, environment } = Sources::of(spec, paths);
        let reloading = Spec {
            restart: false,
            ..spec.clone()
        };
        let can_reload = !interrupts(&reloading, status, Some(ConfigChange::Files));
        let below = |tops: &Vec<PathBuf>| Scope::below(with_future_links(tops));
        RestartScope {
            units: Scope::below(units.into_iter().chain(environment)),
            watched: (spec.restart || !can_reload).then(|| below(&spec.watch)),
            onchange: can_reload.then(|| OnChange {
                reload: below(&spec.onchange.reload),
                restart: below(&spec.onchange.restart),
            }),
        }
    }

    pub fn contains(&self, path: &Path) -> bool {
        // A scope also contains the missing directories above its paths, but their creation restarts nothing.
        let covers_path = |scope: &Scope| scope.contains(path) && scope.awaited_below(path).is_none();
        if covers_path(&self.units) {
            return true;
        }

        let is_reload_enough = |onchange: &OnChange| covers_path(&onchange.reload) && !covers_path(&onchange.restart);
        self.watched.as_ref().is_some_and(covers_path) && !self.onchange.as_ref().is_some_and(is_reload_enough)
    }
}

impl ConfigChange {
    /// What the changed paths require of a service; `None` if there are none.
    pub fn of(spec: &Spec, paths: &Paths, changed: &BTreeSet<PathBuf>) -> Option<ConfigChange> {
        if changed.is_empty() {
            None
        } else if spec.has_unit_file(paths, changed) {
            Some(ConfigChange::Unit)
        } else {
            Some(ConfigChange::Files)
        }
    }
}
