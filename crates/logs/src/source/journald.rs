//! The journal namespaces of this host, and the settings with which journald loses messages; see journald.conf(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use dsau_base::sys::Paths;
use dsau_base::text::error_text;

use super::{MAX_NAMESPACES, is_valid_namespace};
use crate::error::optional;
use crate::record::{PRIORITIES, parse_priority};

/// In the order of precedence.
const CONFIG_DIRS: [&str; 5] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"];
const PERSISTENT: &str = "/var/log/journal";
const VOLATILE: &str = "/run/log/journal";
const SOCKET: &str = "/run/systemd/journal/socket";
/// Where the header of a journal file has `n_entries`; see <https://systemd.io/JOURNAL_FILE_FORMAT>.
const ENTRY_COUNT_OFFSET: u64 = 152;

#[derive(Debug, Default)]
pub struct Journals {
    /// The namespaces whose journal can be read.
    pub namespaces: Vec<String>,
    pub problems: Vec<String>,
}

fn names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
}

pub fn machine_id(paths: &Paths) -> String {
    let text = fs::read_to_string(paths.at("/etc/machine-id")).unwrap_or_default();
    text.trim().to_string()
}

/// The device, inode and creation time of the journal's directory.
/// The result changes when the directory of the journal is replaced or becomes readable, which a running journalctl does not notice.
pub fn place(paths: &Paths) -> Option<(u64, u64, Option<SystemTime>)> {
    let dir = paths.at(PERSISTENT).join(machine_id(paths));
    // A journal file that cannot be read gives `None`. A missing one does not, because it is missing for a moment during each rotation.
    optional(File::open(dir.join("system.journal"))).ok()?;
    let dir = fs::metadata(dir).ok()?;
    Some((dir.dev(), dir.ino(), dir.created().ok()))
}

/// The number of entries in the active system files of the main journal or a namespace. It drops when they are rotated.
pub fn entry_count(paths: &Paths, namespace: Option<&str>) -> u64 {
    let id = machine_id(paths);
    let name = namespace.map_or(id.clone(), |name| format!("{id}.{name}"));
    let count = |dir: &str| {
        let file = File::open(paths.at(dir).join(&name).join("system.journal")).ok()?;
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, ENTRY_COUNT_OFFSET).ok()?;
        Some(u64::from_le_bytes(bytes))
    };
    [PERSISTENT, VOLATILE]
        .into_iter()
        .filter_map(count)
        .fold(0, u64::saturating_add)
}

impl Journals {
    pub fn inspect(paths: &Paths) -> Self {
        let mut journals = Journals::default();
        let id = machine_id(paths);
        journals.check_settings(paths, None);
        journals.problems.extend(socket_problem(paths));
        for path in [PERSISTENT, VOLATILE].map(|dir| paths.at(dir).join(&id).join("system.journal")) {
            if let Err(error) = optional(File::open(&path)) {
                let path = path.display();
                let cause = error_text(&error);
                journals
                    .problems
                    .push(format!("cannot read {path}: {cause}; run 'systemd-tmpfiles --create'"));
            }
        }

        let mut namespaces = BTreeSet::new();
        // A namespace has a directory `MACHINE_ID.NAME`. With Storage=none it has only `journal.NAME`, the directory of its sockets.
        for (dir, prefix) in [(PERSISTENT, &*id), (VOLATILE, &id), ("/run/systemd", "journal")] {
            let namespace = |name: String| Some(name.strip_prefix(prefix)?.strip_prefix('.')?.to_string());
            namespaces.extend(names(&paths.at(dir)).filter_map(namespace));
        }
        for name in namespaces {
            journals.check_settings(paths, Some(&name));
            let open = |dir| optional(File::open(paths.at(dir).join(format!("{id}.{name}/system.journal"))));
            let problem = match open(PERSISTENT).and_then(|file| Ok(file.or(open(VOLATILE)?))) {
                Ok(None) => continue,
                Err(error) => error_text(&error),
                Ok(_) if !is_valid_namespace(&name) => "unsupported name".to_string(),
                Ok(_) if journals.namespaces.len() == MAX_NAMESPACES => format!("limit ({MAX_NAMESPACES}) reached"),
                Ok(_) => {
                    journals.namespaces.push(name);
                    continue;
                }
            };
            journals
                .problems
                .push(format!("cannot read the journal namespace {name}: {problem}"));
        }
        journals
    }

    /// Reports the values of `Storage` and `MaxLevelStore` with which journald loses messages.
    fn check_settings(&mut self, paths: &Paths, namespace: Option<&str>) {
        // Find the value of each setting that is in force, and the place where it is set.
        let file = namespace.map_or("journald.conf".to_string(), |name| format!("journald@{name}.conf"));
        let mut storage = None;
        let mut level = None;
        for path in config_files(paths, &file) {
            let text = fs::read(&path).unwrap_or_else(|error| {
                self.problems
                    .push(format!("cannot read {}: {}", path.display(), error_text(&error)));
                Vec::new()
            });
            let text = String::from_utf8_lossy(&text);
            let mut in_journal_section = false;
            for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
                let place = || path.display().to_string();
                match line.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
                    _ if line.starts_with('[') => in_journal_section = line == "[Journal]",
                    // journald ignores invalid values.
                    Some(("Storage", value @ ("none" | "volatile" | "persistent" | "auto"))) if in_journal_section => {
                        storage = Some((value.to_string(), place()));
                    }
                    Some(("MaxLevelStore", value)) if in_journal_section => {
                        if let Some(number) = parse_priority(value) {
                            level = Some((number, place()));
                        }
                    }
                    _ => {}
                }
            }
        }

        if namespace.is_none() {
            // For the main journal, the kernel command line overrides the files.
            let words = fs::read_to_string(paths.at("/proc/cmdline")).unwrap_or_default();
            let value = |word: &str| parse_priority(word.strip_prefix("systemd.journald.max_level_store=")?);
            if let Some(number) = words.split_whitespace().rev().find_map(value) {
                level = Some((number, "the kernel command line".to_string()));
            }
        }

        let journal = namespace.map_or("the journal".to_string(), |name| {
            format!("the journal namespace {name}")
        });
        let is_on_disk = || paths.at(PERSISTENT).join(machine_id(paths)).exists();
        self.problems.extend(match storage {
            Some((value, place)) if value == "none" => {
                Some(format!("{journal} stores nothing (Storage=none in {place})"))
            }
            Some((value, place)) if value == "volatile" => {
                Some(format!("{journal} is lost at a reboot (Storage=volatile in {place})"))
            }
            _ if namespace.is_none() && !is_on_disk() => Some(format!(
                "{journal} is lost at a reboot (it is volatile: not in {PERSISTENT})"
            )),
            _ => None,
        });

        // The last priority is `debug`. With any other limit, journald drops messages.
        if let Some((level, place)) = level.filter(|(level, _)| *level < PRIORITIES.len() - 1) {
            let name = PRIORITIES[level];
            self.problems.push(format!(
                "{journal} drops messages below {name} (MaxLevelStore in {place})"
            ));
        }
    }
}

/// Why journald receives nothing. systemd keeps its socket open during a restart, and closes it if the service cannot start.
fn socket_problem(paths: &Paths) -> Option<String> {
    let error = UnixDatagram::unbound().ok()?.connect(paths.at(SOCKET)).err()?;
    let is_closed = match error.kind() {
        // A missing socket is a problem only on a system that was booted with systemd.
        ErrorKind::NotFound => paths.at("/run/systemd/system").exists(),
        kind => kind == ErrorKind::ConnectionRefused,
    };
    is_closed.then(|| format!("journald does not listen on {SOCKET}; see 'systemctl status systemd-journald'"))
}

/// The main file and the drop-ins, in the order in which they apply.
fn config_files(paths: &Paths, name: &str) -> Vec<PathBuf> {
    let places = CONFIG_DIRS.map(|dir| paths.at(dir).join("systemd").join(name));
    let mut drop_ins = BTreeMap::new();
    for dir in places.iter().map(|place| place.with_extension("conf.d")) {
        for name in names(&dir).filter(|name| name.ends_with(".conf") && !name.starts_with('.')) {
            let path = dir.join(&name);
            // Of drop-ins with the same name, only the one in the first directory applies.
            drop_ins.entry(name).or_insert(path);
        }
    }

    let main_file = places.into_iter().find(|place| place.exists());
    main_file.into_iter().chain(drop_ins.into_values()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_drop_in_counts() {
        let root = tempfile::tempdir().unwrap();
        let problems_with = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            Journals::inspect(&Paths::under(root.path())).problems.join("\n")
        };
        assert!(problems_with("etc/machine-id", "1\n").contains("lost at a reboot"));
        assert_eq!(problems_with("var/log/journal/1/system.journal", ""), "");

        for (name, text, expected) in [
            ("etc/systemd/journald.conf", "Storage=none", "stores nothing"),
            ("etc/systemd/journald.conf.d/50.conf", "Storage=persistent", ""),
            (
                "usr/lib/systemd/journald.conf.d/90.conf",
                "Storage = volatile\r",
                "90.conf",
            ),
            ("etc/systemd/journald.conf.d/90.conf", "#Storage=volatile", ""),
            ("run/systemd/journald.conf.d/a.conf", "MaxLevelStore=4", "below warning"),
            ("run/systemd/journald.conf.d/b.conf", "MaxLevelStore=debug", ""),
            ("etc/systemd/journald@shop.conf", "Storage=none", ""),
            ("run/systemd/journal.shop/socket", "", "namespace shop stores nothing"),
        ] {
            let problems = problems_with(name, &format!("[Journal]\n{text}\n"));
            assert!(
                problems.contains(expected) && problems.is_empty() == expected.is_empty(),
                "{name}: {problems}"
            );
        }
    }
}
