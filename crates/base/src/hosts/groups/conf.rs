//! `/etc/dsau/groups.conf`: group sources that are commands.
//!
//! ```text
//! [main]
//! default: slurm
//!
//! [slurm]
//! map: sinfo -h -o %N -p "$GROUP"
//! all: sinfo -h -o %N
//! list: sinfo -h -o %R
//! cache_time: 300
//! timeout: 10
//! ```

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{BUILT_IN, check_name};
use crate::text::{FileError, read_file};

/// The default of `timeout:`.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default of `cache_time:`.
const DEFAULT_CACHE_TIME: Duration = Duration::from_secs(60);

/// The largest value of `timeout:` and `cache_time:`, a week.
const MAX_SECONDS: u64 = 7 * 24 * 3600;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Conf {
    /// `default:` of `[main]`.
    pub default: Option<String>,
    /// The other sections, in the order of the file.
    pub sources: Vec<CommandSource>,
    /// Sources of ClusterShell that need no commands.
    pub dictionaries: Vec<Dictionary>,
}

impl Conf {
    /// The names of the sources.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.sources
            .iter()
            .map(|source| &source.name)
            .chain(self.dictionaries.iter().map(|source| &source.name))
    }
}

/// A source from a YAML file of ClusterShell. `groups` maps the name of each group to its host list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Dictionary {
    pub name: String,
    pub file: PathBuf,
    pub groups: BTreeMap<String, String>,
}

/// A source whose groups come from commands, which run with `/bin/sh`. The name of the group is passed in their environment. Only for a
/// source of ClusterShell is it also put into the command line; see `variables_in`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandSource {
    /// The name of the section.
    pub name: String,
    /// Prints the hosts of the group `$GROUP`.
    pub map: String,
    /// Prints all hosts.
    pub all: Option<String>,
    /// Prints the names of all groups.
    pub list: Option<String>,
    /// How long an answer is reused; zero: never.
    pub cache: Duration,
    pub timeout: Duration,
    /// Set only for a source of ClusterShell: the directory in which its commands run. `$GROUP`, `$SOURCE` and `$CFGDIR` are then
    /// replaced in the text of a command.
    pub variables_in: Option<PathBuf>,
}

/// Reads the file if it exists.
pub(super) fn read(path: &Path) -> Result<Conf, FileError> {
    match std::fs::exists(path) {
        Ok(false) => return Ok(Conf::default()),
        Ok(true) => check_owner(path)?,
        Err(e) => return Err(FileError::unreadable(path, &e)),
    }
    parse(path, &read_file(path)?)
}

/// Refuses a file that other users could have written, because its commands are run.
pub(super) fn check_owner(path: &Path) -> Result<(), FileError> {
    let meta = std::fs::metadata(path).map_err(|e| FileError::unreadable(path, &e))?;
    // A device such as /dev/null has no commands.
    if !meta.is_file() {
        return Ok(());
    }
    let me = nix::unistd::geteuid().as_raw();
    let is_world_writable = meta.mode() & 0o002 != 0;
    let has_trusted_owner = meta.uid() == 0 || meta.uid() == me;
    if is_world_writable || !has_trusted_owner {
        let why = "its commands will not be run: it is owned by another user or is world-writable";
        return Err(FileError::new(path, 0, why));
    }
    Ok(())
}

/// A section while it is parsed.
struct Section {
    name: String,
    line: usize,
    keys: Vec<(String, String)>,
}

fn parse(path: &Path, bytes: &[u8]) -> Result<Conf, FileError> {
    let mut conf = Conf::default();
    let mut section: Option<Section> = None;
    let mut default_line = 0;
    let bytes = crate::text::read_lines(bytes).map_err(|e| FileError::new(path, e.line(), &e))?;
    for (index, line) in bytes.split(|&b| b == b'\n').enumerate() {
        let invalid = |why: &str| FileError::new(path, index + 1, why);
        let line = std::str::from_utf8(line).map_err(|_| invalid("not UTF-8 text"))?.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = line.strip_prefix('[') {
            let name = name.strip_suffix(']').ok_or_else(|| invalid("'[' without ']'"))?.trim();
            add_section(path, section.take(), &mut conf)?;
            check_name(name).map_err(|why| invalid(&why))?;
            if BUILT_IN.contains(&name) {
                return Err(invalid(&format!(
                    "the source '{name}' already exists; choose another name"
                )));
            }
            if conf.sources.iter().any(|source| source.name == name) {
                return Err(invalid(&format!("the source '{name}' already exists")));
            }
            section = Some(Section {
                name: name.to_string(),
                line: index + 1,
                keys: Vec::new(),
            });
            continue;
        }

        let Some((key, value)) = line.split_once([':', '=']) else {
            let line = crate::text::visible(line.as_bytes());
            return Err(invalid(&format!("'{line}' is not of the form 'key: value'")));
        };

        let key = key.trim();
        let value = value.trim();
        let section = section.as_mut().ok_or_else(|| invalid("key outside of a [section]"))?;
        let known: &[&str] = match section.name.to_ascii_lowercase().as_str() {
            "main" => &["default"],
            _ => &["map", "all", "list", "cache_time", "timeout"],
        };
        if !known.contains(&key) {
            return Err(invalid(&format!(
                "unknown key '{}'; expected {}",
                crate::text::visible(key.as_bytes()),
                known.join(", ")
            )));
        }

        if section.keys.iter().any(|(name, _)| name == key) {
            return Err(invalid(&format!("'{key}' is set twice")));
        }
        if value.is_empty() {
            return Err(invalid(&format!("'{key}' has no value")));
        }
        if matches!(key, "cache_time" | "timeout") {
            seconds(key, value).map_err(|why| invalid(&why))?;
        }
        if key == "default" {
            default_line = index + 1;
        }
        section.keys.push((key.to_string(), value.to_string()));
    }

    add_section(path, section, &mut conf)?;
    if let Some(name) = &conf.default
        && !BUILT_IN.contains(&name.as_str())
        && !conf.sources.iter().any(|source| &source.name == name)
    {
        return Err(FileError::new(
            path,
            default_line,
            format!("there is no source '{name}'"),
        ));
    }
    Ok(conf)
}

/// Parses the value of `timeout:` or `cache_time:`. Only the latter may be 0.
fn seconds(key: &str, value: &str) -> Result<Duration, String> {
    match value.parse::<u64>() {
        Ok(n) if n <= MAX_SECONDS && (n > 0 || key == "cache_time") => Ok(Duration::from_secs(n)),
        _ => Err(format!(
            "'{key}' must be a number of seconds (at most {MAX_SECONDS}), not '{value}'"
        )),
    }
}

/// Adds a section that has been read completely to `conf`.
fn add_section(path: &Path, section: Option<Section>, conf: &mut Conf) -> Result<(), FileError> {
    let Some(section) = section else { return Ok(()) };
    let invalid = |why: String| FileError::new(path, section.line, why);
    let get = |name: &str| {
        section
            .keys
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.clone())
    };
    if section.name.eq_ignore_ascii_case("main") {
        conf.default = get("default");
        return Ok(());
    }

    let time = |key: &str, otherwise| match get(key) {
        Some(value) => seconds(key, &value).map_err(&invalid),
        None => Ok(otherwise),
    };
    conf.sources.push(CommandSource {
        map: get("map").ok_or_else(|| invalid(format!("the source '{}' has no 'map:'", section.name)))?,
        all: get("all"),
        list: get("list"),
        cache: time("cache_time", DEFAULT_CACHE_TIME)?,
        timeout: time("timeout", DEFAULT_TIMEOUT)?,
        name: section.name,
        variables_in: None,
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(text: &str) -> String {
        parse(Path::new("g"), text.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn sections_are_sources() {
        let text = "# x\n[Main]\ndefault: s\n[s]\nmap: a | b \"$GROUP\"\nlist=c\ncache_time: 0\n";
        let conf = parse(Path::new("g"), text.as_bytes()).unwrap();
        assert_eq!(conf.default.as_deref(), Some("s"));
        let source = &conf.sources[0];
        assert_eq!(source.map, "a | b \"$GROUP\"");
        assert_eq!((source.list.as_deref(), &source.all), (Some("c"), &None));
        assert_eq!((source.cache, source.timeout), (Duration::ZERO, DEFAULT_TIMEOUT));
    }

    #[test]
    fn errors_name_the_line() {
        assert_eq!(why("map: x\n"), "g:1: key outside of a [section]");
        assert_eq!(why("[s]\nlist: x\n"), "g:1: the source 's' has no 'map:'");
        assert_eq!(why("[s]\nmap: x\nmap: y\n"), "g:3: 'map' is set twice");
        assert_eq!(
            why("[files]\n"),
            "g:1: the source 'files' already exists; choose another name"
        );
        assert_eq!(why("[main]\ndefault: x\n"), "g:2: there is no source 'x'");
        assert_eq!(why("[s]\nmap x\n"), "g:2: 'map x' is not of the form 'key: value'");
        assert_eq!(
            why("[s]\nreverse: x\n"),
            "g:2: unknown key 'reverse'; expected map, all, list, cache_time, timeout"
        );
        assert_eq!(
            why("[s]\nmap: x\ntimeout: 0\n"),
            "g:3: 'timeout' must be a number of seconds (at most 604800), not '0'"
        );
    }
}
