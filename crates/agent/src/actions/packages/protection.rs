//! Protects the package of a rule from other uses of the package manager: from `autoremove`, and with `hold=` from upgrades.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bstr::{BStr, BString, ByteSlice};

use super::database::{Database, without_release};
use super::error::PackageError;
use super::frontend::Frontend;
use super::lock::LockWait;
use super::marks::Marks;
use super::rule::{PackageAction, PackageRule};
use super::system::PackageSystem;
use crate::reporting::event::ChangeKind;
use crate::{Level, Run};

/// Sets the *marks* of the package manager: whether a package was installed automatically, and whether it is held. Caches them, so that a
/// run without changes reads each kind once.
pub(super) struct Protection<'a> {
    lock: &'a LockWait,
    automatic: BTreeMap<PackageSystem, Vec<BString>>,
    held: BTreeMap<PackageSystem, Vec<BString>>,
    /// The names of the rules whose holds are lifted while the package manager runs.
    lifted: Vec<BString>,
}

impl<'a> Protection<'a> {
    pub fn new(lock: &'a LockWait) -> Self {
        Protection {
            lock,
            automatic: BTreeMap::new(),
            held: BTreeMap::new(),
            lifted: Vec::new(),
        }
    }

    /// Must be called after packages have changed.
    pub fn invalidate(&mut self) {
        self.automatic.clear();
    }

    /// Lets a rule with `hold=` change its own package. A hold that no rule mentions is the administrator's, and stays.
    pub fn lift(&mut self, run: &mut Run<'_>, database: &Database, rule: &PackageRule) -> Result<(), PackageError> {
        if rule.hold.is_some() && self.set_held(run, database, rule, false)? {
            self.lifted.push(rule.name.clone());
        }
        Ok(())
    }

    /// Puts back the hold of a rule that has failed.
    pub fn restore(&mut self, run: &mut Run<'_>, database: &Database, rule: &PackageRule) {
        if self.lifted.contains(&rule.name)
            && let Err(error) = self.set_held(run, database, rule, true)
        {
            run.effects
                .report
                .error(format_args!("Cannot hold package {} again: {error}", rule.name));
        }
    }

    /// Sets the marks of a rule that is met, and returns whether any has changed. With `may_be_virtual`, another package may provide the
    /// name of the rule.
    pub fn apply(
        &mut self,
        run: &mut Run<'_>,
        database: &Database,
        rule: &PackageRule,
        may_be_virtual: bool,
    ) -> Result<bool, PackageError> {
        let name = &rule.name;
        // The package is installed, so the rule does not fail for the lack of this mark.
        let is_marked = self
            .set_manual(run, database, rule, may_be_virtual)
            .unwrap_or_else(|error| {
                let text = format_args!("Warning: cannot mark package {name} as manually installed: {error}");
                run.effects.report.say(Level::Silent, text);
                false
            });
        let Some(hold) = rule.hold else { return Ok(is_marked) };

        let object = format!("package {name}");
        let has_changed = match self.set_held(run, database, rule, hold) {
            // An earlier rule of a dry run may install the plugin.
            Err(error @ PackageError::NoHolds)
                if run
                    .effects
                    .may_follow(&object, format_args!("held (currently: {error})")) =>
            {
                return Ok(true);
            }
            // `lift` has released the hold for the time of the command, and the result must be compared with the state before that. If the
            // hold was set again just now, nothing has changed overall. If it was not, the package has lost its hold.
            Ok(is_changed_now) if self.lifted.contains(name) => !is_changed_now,
            result => result?,
        };

        if has_changed {
            let (done, needed) = if hold {
                ("Held", "hold")
            } else {
                ("Released", "release")
            };
            run.effects
                .say_change(format_args!("{done} {object}"), format_args!("{needed} {object}"));
            run.effects.changed(object, ChangeKind::Changed, done.to_lowercase());
        }
        Ok(is_marked || has_changed)
    }

    /// Marks the package of a rule that installs it as manually installed. Returns whether the mark has changed.
    fn set_manual(
        &mut self,
        run: &mut Run<'_>,
        database: &Database,
        rule: &PackageRule,
        may_be_virtual: bool,
    ) -> Result<bool, PackageError> {
        if rule.action != PackageAction::Install {
            return Ok(false);
        }
        let Some(frontend) = Frontend::find(database.system) else {
            return Ok(false);
        };

        let mut marks = Marks {
            run,
            lock: self.lock,
            frontend,
        };
        let automatic = cached(&mut self.automatic, database.system, || marks.automatic())?;

        // The rule may name a virtual package, or with rpm add an architecture (`glibc.i686`). Only then is the database asked.
        let names = if may_be_virtual || (database.system == PackageSystem::Rpm && rule.name.contains(&b'.')) {
            database.packages_for(rule.name.as_bstr())?
        } else {
            vec![without_release(&rule.name).into()]
        };
        // An entry of apt may have an architecture: `libc6:i386`.
        let is_of = |entry: &BString, name: &BString| entry == name || entry.split_str(":").next() == Some(name);
        // `autoremove` could take the package away only if all its providers are marked as automatic.
        // Marking one of them as manual is therefore enough.
        let is_exposed = names
            .iter()
            .all(|name| automatic.iter().any(|entry| is_of(entry, name)));
        if !is_exposed {
            return Ok(false);
        }
        let Some(name) = names.first() else {
            return Ok(false);
        };

        for entry in automatic.extract_if(.., |entry| is_of(entry, name)) {
            if !marks.run.effects.dry {
                marks.set_manual(entry.as_bstr())?;
            }
        }

        let object = format!("package {name}");
        let state = "as manually installed";
        run.effects.say_change(
            format_args!("Marked {object} {state}"),
            format_args!("mark {object} {state}"),
        );
        run.effects
            .changed(object, ChangeKind::Changed, format_args!("marked {state}"));
        Ok(true)
    }

    /// Returns whether the hold has changed. Only an installed package is held.
    fn set_held(
        &mut self,
        run: &mut Run<'_>,
        database: &Database,
        rule: &PackageRule,
        hold: bool,
    ) -> Result<bool, PackageError> {
        let lock = self.lock;
        let is_dry = run.effects.dry;
        let mut marks = Frontend::find(database.system).map(|frontend| Marks { run, lock, frontend });
        let read = || marks.as_mut().ok_or(PackageError::NoHolds)?.held();
        let held = match cached(&mut self.held, database.system, read) {
            Err(PackageError::NoHolds) if !hold => return Ok(false),
            result => result?,
        };

        let mut packages = database.packages_for(rule.name.as_bstr())?;
        // A package that is not installed may still have a hold to release. In a dry run, it would have been installed by now.
        let would_be_installed = is_dry && rule.action == PackageAction::Install;
        if packages.is_empty() && (!hold || would_be_installed) {
            packages.push(rule.package().into());
        }
        packages.retain(|package| held.contains(package) != hold);
        for package in &packages {
            if let Some(marks) = marks.as_mut()
                && !is_dry
            {
                marks.set_held(with_architecture(package, rule), hold)?;
            }
            held.retain(|other| other != package);
            if hold {
                held.push(package.clone());
            }
        }
        Ok(!packages.is_empty())
    }
}

/// The name to pass to the package manager. apt-mark(8) takes a bare name to mean the native architecture, so the package that the rule
/// names keeps the architecture of the rule, as in `libc6:i386`.
fn with_architecture<'n>(package: &'n BString, rule: &'n PackageRule) -> &'n BStr {
    if package == rule.package() {
        without_release(&rule.name).as_bstr()
    } else {
        package.as_bstr()
    }
}

fn cached(
    cache: &mut BTreeMap<PackageSystem, Vec<BString>>,
    system: PackageSystem,
    read: impl FnOnce() -> Result<Vec<BString>, PackageError>,
) -> Result<&mut Vec<BString>, PackageError> {
    Ok(match cache.entry(system) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(read()?),
    })
}
