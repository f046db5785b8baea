//! Looks after the systemd units that the removal of a file concerns, although no rule names them. There are two cases:
//!
//! - The file is a unit file. Its unit is stopped and disabled before the file is removed.
//! - The file is needed by an instance of a template, as `wg0.conf` is by `wg-quick@wg0`. An instance has no unit file of its own
//!   whose removal would stop it. So the file stays for as long as the instance runs or is enabled.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use crate::changes::undo::Scope;
use crate::records::ledger::Named;
use crate::records::leftovers::Subject;
use crate::services::{self, Spec, Step};
use crate::{Query, Run};
use dsau_policy::Section;

/// A service that has lost its rule.
struct FormerService {
    spec: Spec,
    /// The file from which systemd takes the unit, with links resolved.
    unit_file: Option<PathBuf>,
    /// The files that its rule watched, and the files that it needs to start. `None` unless the service is an instance that runs or is
    /// enabled, because no other service keeps files here.
    needed_files: Option<[Scope; 2]>,
}

impl FormerService {
    /// `promised` is something that a rule has asked for in an earlier run. `None` if it is no service, or still has a rule.
    fn of(query: &Query<'_>, promised: &Named) -> Option<FormerService> {
        let Subject::Service(name) = &promised.subject else {
            return None;
        };
        if has_rule(query, services::key_of_name(name)?) {
            return None;
        }

        let spec = Spec {
            watch: promised.watch.clone(),
            ..Spec::named(name)
        };
        let mut manager = services::manager_of(&spec, query.paths);
        let is_idle = manager
            .status()
            .is_ok_and(|status| !status.running && status.enabled != Some(true));
        let is_active_instance = spec.instance().is_some() && !is_idle;
        let needed_files =
            is_active_instance.then(|| [spec.scope(query.paths), Scope::below(spec.start_files(query.paths))]);
        Some(FormerService {
            unit_file: manager.unit_file().and_then(|file| file.canonicalize().ok()),
            needed_files,
            spec,
        })
    }

    /// Whether a running or enabled instance needs a file.
    fn needs(&self, path: &Path) -> bool {
        let (Some(scopes), Some(instance)) = (&self.needed_files, self.spec.instance()) else {
            return false;
        };
        // A program may derive a path from the name of the instance, as `wg-quick@wg0` reads `wg0.conf`. So a file also counts as needed
        // if it or its directory is named after the instance.
        let names = [
            path.file_name(),
            path.file_stem(),
            path.parent().and_then(Path::file_name),
        ];
        names.contains(&Some(instance.as_ref())) || scopes.iter().any(|scope| scope.contains(path))
    }
}

/// Whether a rule of `services:` that holds in this run names the service with this key.
fn has_rule(query: &Query<'_>, key: &str) -> bool {
    let rules = query.rules(Section::Services);
    rules
        .iter()
        .filter(|rule| query.holds(&rule.class))
        .flat_map(|rule| query.iterate(rule.promiser.as_bstr()))
        .any(|name| services::key_of_name(&name.to_str_lossy()) == Some(key))
}

/// What one series of removals has learnt about units, and done to them.
#[derive(Default)]
pub struct Units {
    /// The services that have lost their rule. They are looked up on first use.
    former: OnceCell<Vec<FormerService>>,
    /// The keys of the services whose units were removed, or would be.
    pub stopped: BTreeSet<String>,
}

impl Units {
    fn former(&self, run: &Run<'_>) -> &[FormerService] {
        self.former.get_or_init(|| {
            let progress = run.effects.ledger.progress();
            progress
                .named_items
                .iter()
                .filter_map(|promised| FormerService::of(&run.query, promised))
                .collect()
        })
    }

    /// The name of an instance that has lost its rule, and may not start without this file.
    pub(super) fn instance_needing(&self, run: &Run<'_>, path: &Path) -> Option<&str> {
        self.former(run)
            .iter()
            .filter(|former| !self.stopped.contains(former.spec.key()))
            .find(|former| former.needs(path))
            .map(|former| former.spec.name.as_str())
    }

    /// Stops and disables the units that a file defines. A unit that still has a rule is left to that rule.
    pub(super) fn stop_defined_by(&mut self, run: &mut Run<'_>, path: &Path) -> io::Result<()> {
        let paths = run.query.paths;
        // First the units that the name of the file stands for. For a template, those are its enabled instances.
        let mut specs = match Spec::of_unit_file(path) {
            // The file only overrides another file of the same template. The instances keep running with that other file, so none is
            // stopped: removing an override of `getty@.service` must not close the consoles.
            Some(spec) if spec.is_template() && spec.has_other_unit_file(paths, path) => return Ok(()),
            Some(spec) if spec.is_template() => services::enabled_instances(&spec, paths),
            spec => Vec::from_iter(spec),
        };

        // Then the services without a rule that systemd takes from this file. Removing a mere link to the unit file stops none of these
        // services, because other links to it may remain.
        let resolved = path.canonicalize().ok();
        let is_unit_file = resolved.is_some() && !path.is_symlink();
        for former in self.former(run) {
            if is_unit_file && former.unit_file == resolved {
                specs.push(Spec::named(&former.spec.name));
            }
        }

        for spec in specs {
            if !self.stopped.contains(spec.key()) && !has_rule(&run.query, spec.key()) {
                self.stop(run, &spec, path)?;
            }
        }
        Ok(())
    }

    /// Stops and disables one unit, whose unit file `path` is about to be removed.
    fn stop(&mut self, run: &mut Run<'_>, spec: &Spec, path: &Path) -> io::Result<()> {
        let paths = run.query.paths;
        let failed =
            |verb: &str, error| io::Error::other(format!("cannot {verb} {}: systemctl failed {error}", spec.name));
        let mut manager = services::manager_of(spec, paths);
        let status = manager.status().map_err(|error| failed("query", error))?;
        let unit_file = manager.unit_file().and_then(|file| file.canonicalize().ok());
        // The unit is left alone if systemd takes it from another file, or if a cluster manages it.
        if unit_file != path.canonicalize().ok() || status.is_clustered {
            return Ok(());
        }
        if status.running {
            run.effects.drain_where(|drainer| drainer.spec.key() == spec.key())?;
        }

        let steps = [
            (status.running, Step::Stop),
            (status.enabled == Some(true), Step::Disable),
        ];
        for (_, step) in steps.into_iter().filter(|(is_due, _)| *is_due) {
            let verb = step.verb();
            let name = &spec.name;
            if !run.effects.dry {
                run.effects.state.trial.note_status(spec, status, paths)?;
                manager.perform(step).map_err(|error| failed(verb, error))?;
                run.effects.state.trial.note_neighbours(spec, paths)?;
            }
            run.effects.say_change(
                format_args!("Service {name}: {}", step.change_kind().name()),
                format_args!("{verb} {name}"),
            );
            run.effects.changed(name, step.change_kind(), "");
        }

        self.stopped.insert(spec.key().into());
        if status.is_generated && !run.effects.dry {
            run.effects.state.services.obsolete_unit = Some(spec.clone());
        }
        Ok(())
    }
}
