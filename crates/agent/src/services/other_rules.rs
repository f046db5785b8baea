//! The rules that other agents have for a service: the callers of a method, and methods that were interrupted. They share its
//! journal, so the agent that loads their files must also use their checks and their `onchange`.
//!
//! In a policy with methods, each agent keeps its rule in `rule-ID` beside the journal while it watches the service.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::spec::Spec;
use dsau_base::sys::Paths;
use dsau_transfer::state::Store;

const PREFIX: &str = "rule-";

/// The file of one agent.
#[derive(Debug)]
pub struct RuleFile {
    dir: PathBuf,
    name: String,
}

impl RuleFile {
    /// `id` identifies the call of a method; it is empty for the main policy.
    pub(super) fn new(dir: &Path, id: &str) -> RuleFile {
        RuleFile {
            dir: dir.into(),
            name: format!("{PREFIX}{id}"),
        }
    }

    /// Not synced: it is written in every run.
    pub fn write(&self, spec: &Spec) -> io::Result<()> {
        Store::open(&self.dir)?;
        fs::write(self.dir.join(&self.name), serde_json::to_vec(spec)?)
    }

    /// `with_others`: also those of interrupted methods.
    pub fn remove(&self, with_others: bool) {
        let others = self.others().filter(|_| with_others);
        for path in others.chain([self.dir.join(&self.name)]) {
            // One that stays only adds checks.
            let _ = fs::remove_file(path);
        }
    }

    pub fn has_others(&self) -> bool {
        self.others().next().is_some()
    }

    fn others(&self) -> impl Iterator<Item = PathBuf> {
        let names = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let names = names.filter_map(|entry| entry.file_name().into_string().ok());
        names
            .filter(|name| name.starts_with(PREFIX) && *name != self.name)
            .map(|name| self.dir.join(name))
    }

    /// `own` with the rules of the others that watch one of the `changed` paths.
    pub fn combine(&self, own: &Spec, changed: impl FnOnce() -> BTreeSet<PathBuf>, paths: &Paths) -> Spec {
        let read = |path: PathBuf| serde_json::from_slice::<Spec>(&fs::read(path).ok()?).ok();
        let (changed, mut all) = (std::cell::LazyCell::new(changed), own.clone());
        for mut other in self.others().filter_map(read) {
            // The file does not say to which of its paths the restart applies.
            other.onchange.restart = other.watch.iter().filter(|_| other.restart).cloned().collect();
            let scope = other.scope(paths);
            if changed.iter().any(|path| scope.contains(path)) {
                all.merge(Spec {
                    running: own.running,
                    enabled: own.enabled,
                    ..other
                });
            }
        }
        all
    }
}
