//! The groups of ClusterShell: its groups.conf(5) with commands, and YAML files with dictionaries.
//!
//! They are used if a tool is called by its ClusterShell name and there are no groups of hostlist(7). The files of the system
//! and of the user are merged; the user's take precedence.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::check_name;
use super::conf::{CommandSource, Conf, DEFAULT_TIMEOUT, Dictionary, check_owner};
use crate::sys::Paths;
use crate::text::{self, FileError, read_file};

/// Files in one directory.
const MAX_FILES: usize = 1000;

/// The existing directories with configuration files of ClusterShell, the one with the highest precedence first.
pub fn config_dirs(paths: &Paths) -> Vec<PathBuf> {
    let variable = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let home = variable("HOME");
    let user = variable("XDG_CONFIG_HOME").or_else(|| Some(home.as_ref()?.join(".config")));
    let system = variable("CLUSTERSHELL_CFGDIR").unwrap_or_else(|| paths.at("/etc/clustershell"));
    let all = [
        user.map(|dir| dir.join("clustershell")),
        home.map(|home| home.join(".local/etc/clustershell")),
        Some(system),
    ];
    all.into_iter().flatten().filter(|dir| dir.is_dir()).collect()
}

/// Reads the configuration from `file`, or else from each groups.conf. Returns `None` if there is no such file.
pub(super) fn read(paths: &Paths, file: Option<&Path>) -> Result<Option<Conf>, FileError> {
    let files = match file {
        Some(file) => vec![file.to_path_buf()],
        None => config_dirs(paths)
            .into_iter()
            .map(|dir| dir.join("groups.conf"))
            .filter(|file| file.is_file())
            .collect(),
    };
    let Some(config_dir) = files.first().and_then(|file| Some(file.parent()?.to_path_buf())) else {
        return Ok(None);
    };

    let mut found = Sources::default();
    for file in &files {
        let sections = sections(file)?;
        let main = sections
            .iter()
            .find(|section| section.name.eq_ignore_ascii_case("main"));
        let get = |key: &str| main.and_then(|main| main.get(key)).map(str::to_string);
        if found.default.is_none() {
            found.default = get("default");
        }
        found.add_commands(&sections, &config_dir)?;

        // In all files, $CFGDIR is the directory with the highest precedence.
        let dirs_in = |key: &str| {
            get(key)
                .unwrap_or_default()
                .replace("$CFGDIR", &config_dir.to_string_lossy())
        };
        for dir in dirs_in("confdir").split_whitespace() {
            for file in files_in(Path::new(dir), "conf") {
                found.add_commands(&self::sections(&file)?, &config_dir)?;
            }
        }

        for dir in dirs_in("autodir").split_whitespace() {
            for file in files_in(Path::new(dir), "yaml") {
                found.add_dictionaries(dictionaries(&file)?);
            }
        }
    }

    Ok(Some(Conf {
        default: found.default.or_else(|| found.names.first().cloned()),
        sources: found.commands,
        dictionaries: found.dictionaries,
    }))
}

/// The group sources that have been found in the files so far.
#[derive(Default)]
struct Sources {
    /// The name of the default source, from the first file that sets one.
    default: Option<String>,
    /// The names of all sources so far. Of sources with the same name, the first counts.
    names: Vec<String>,
    commands: Vec<CommandSource>,
    dictionaries: Vec<Dictionary>,
}

impl Sources {
    /// Records the name of a source. Returns false if an earlier source has it.
    fn claim_name(&mut self, name: &str) -> bool {
        let new = !self.names.iter().any(|known| known == name);
        if new {
            self.names.push(name.to_string());
        }
        new
    }

    fn add_commands(&mut self, sections: &[Section], config_dir: &Path) -> Result<(), FileError> {
        for section in sections
            .iter()
            .filter(|section| !section.name.eq_ignore_ascii_case("main"))
        {
            let invalid = |why: String| FileError::new(&section.file, section.line, why);
            check_name(&section.name).map_err(invalid)?;
            if !self.claim_name(&section.name) {
                continue;
            }

            let get = |key: &str| section.get(key).map(str::to_string);
            self.commands.push(CommandSource {
                name: section.name.clone(),
                map: get("map").ok_or_else(|| invalid(format!("the source '{}' has no 'map:'", section.name)))?,
                all: get("all"),
                list: get("list"),
                cache: Duration::ZERO,
                timeout: DEFAULT_TIMEOUT,
                variables_in: Some(config_dir.to_path_buf()),
            });
        }
        Ok(())
    }

    fn add_dictionaries(&mut self, found: Vec<Dictionary>) {
        for dictionary in found {
            if self.claim_name(&dictionary.name) {
                self.dictionaries.push(dictionary);
            }
        }
    }
}

/// The files of a directory with this extension, sorted by name. Files that this user cannot read are skipped. A missing
/// directory has no files.
fn files_in(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension() == Some(OsStr::new(ending)) && std::fs::File::open(path).is_ok())
        .take(MAX_FILES)
        .collect();
    files.sort();
    files
}

/// A section of a configuration file of ClusterShell.
pub struct Section {
    pub name: String,
    file: PathBuf,
    line: usize,
    keys: Vec<(String, String)>,
}

impl Section {
    /// The value of a key. An empty value counts as missing.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.keys
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }
}

/// Reads a file of sections with `key: value` lines; lines that begin with a blank continue a value. Refuses one that other
/// users could have written, because it has commands.
pub fn sections(path: &Path) -> Result<Vec<Section>, FileError> {
    check_owner(path)?;
    let bytes = read_file(path)?;
    let text = text::read_lines(&bytes).map_err(|e| FileError::new(path, e.line(), &e))?;
    let text = String::from_utf8_lossy(&text);
    let mut sections: Vec<Section> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let invalid = |why: &str| FileError::new(path, number, why);
        let content = line.trim();
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }
        if let Some(name) = content.strip_prefix('[')
            && !line.starts_with(char::is_whitespace)
        {
            let name = name.split(']').next().unwrap_or_default();
            sections.push(Section {
                name: name.to_string(),
                file: path.to_path_buf(),
                line: number,
                keys: Vec::new(),
            });
            continue;
        }

        let section = sections
            .last_mut()
            .ok_or_else(|| invalid("key outside of a [section]"))?;
        if line.starts_with(char::is_whitespace)
            && let Some((_, value)) = section.keys.last_mut()
        {
            value.push(' ');
            value.push_str(content);
            continue;
        }

        let (key, value) = content
            .split_once([':', '='])
            .ok_or_else(|| invalid("this line is not of the form 'key: value'"))?;
        section
            .keys
            .push((key.trim().to_ascii_lowercase(), value.trim().to_string()));
    }
    Ok(sections)
}

/// Reads the subset of YAML that these files use: sources, their groups, and for each group a text or a list of texts.
fn dictionaries(path: &Path) -> Result<Vec<Dictionary>, FileError> {
    let bytes = read_file(path)?;
    let text = text::read_lines(&bytes).map_err(|e| FileError::new(path, e.line(), &e))?;
    let text = String::from_utf8_lossy(&text);
    // A source stands at the margin, and its groups are indented below it:
    //
    // roles:
    //   web: web[1-3]
    //   db: [db1, db2]
    let mut found: Vec<Dictionary> = Vec::new();

    // The name and the indentation of the group that further lines may continue.
    let mut group: Option<(String, usize)> = None;
    for (number, line) in (1..).zip(text.lines()) {
        let invalid = |why: &str| FileError::new(path, number, why);
        let content = without_comment(line).trim_end();
        let indent = content.len() - content.trim_start().len();
        let content = content.trim_start();
        if content.is_empty() || matches!(content, "---" | "...") {
            continue;
        }
        if content.starts_with('\t') || line.trim_start_matches(' ').starts_with('\t') {
            return Err(invalid("YAML must not be indented with tabs"));
        }

        // A line is an item of a list (`- web1`), an entry (`web: web1`), or plain text.
        let item = if content == "-" {
            Some("")
        } else {
            content.strip_prefix("- ")
        };
        let entry = if item.is_none() { key(content) } else { None };
        match (&mut group, entry) {
            // An item continues the current group. So does plain text that is indented more than the name of the group.
            (Some((name, group_indent)), entry) if item.is_some() || (indent > *group_indent && entry.is_none()) => {
                let more = scalars(item.unwrap_or(content)).map_err(invalid)?;
                if let Some(text) = found.last_mut().and_then(|source| source.groups.get_mut(name)) {
                    text.push(',');
                    text.push_str(&more);
                }
            }
            // A name at the margin, without a value, begins a source.
            (_, Some((name, ""))) if indent == 0 => {
                group = None;
                found.push(Dictionary {
                    name,
                    file: path.to_path_buf(),
                    groups: BTreeMap::new(),
                });
            }
            // An indented entry begins a group.
            (_, Some((name, value))) if indent > 0 => {
                let source = found.last_mut().ok_or_else(|| invalid("group outside of a source"))?;
                source.groups.insert(name.clone(), scalars(value).map_err(invalid)?);
                group = Some((name, indent));
            }
            _ => return Err(invalid("expected a source, or a group with its hosts")),
        }
    }
    Ok(found)
}

/// A comment begins with `#` at the start or after a blank, outside quotes.
fn without_comment(line: &str) -> &str {
    let mut quote = None;
    let mut previous = ' ';
    for (at, c) in line.char_indices() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '#' && previous.is_whitespace() => return &line[..at],
            // A quote within a word, as in `don't`, opens no string.
            None if matches!(c, '\'' | '"') && !previous.is_alphanumeric() => quote = Some(c),
            None => {}
        }
        previous = c;
    }
    line
}

/// Splits `key: value` or `key:` into key and value. The key may be in quotes. `None` for any other text.
fn key(text: &str) -> Option<(String, &str)> {
    let (name, rest) = match text.strip_prefix(['\'', '"']) {
        Some(inside) => {
            let quote = &text[..1];
            let (name, rest) = inside.split_once(quote)?;
            (name, rest.trim_start().strip_prefix(':')?)
        }
        None => match text.split_once(": ") {
            Some(parts) => parts,
            None => (text.strip_suffix(':')?, ""),
        },
    };
    // After a quoted key too, the colon counts only before a blank or at the end.
    let is_quoted = text.starts_with(['\'', '"']);
    if is_quoted && !rest.is_empty() && !rest.starts_with(' ') {
        return None;
    }
    Some((name.trim().to_string(), rest.trim()))
}

/// Reads a YAML string, quoted or not, or a list of strings in brackets. The strings of a list are joined with commas.
fn scalars(value: &str) -> Result<String, &'static str> {
    let value = value.trim();
    if let Some(inside) = value.strip_prefix('[') {
        let inside = inside
            .strip_suffix(']')
            .ok_or("a bracketed list must end on the same line")?;

        // Split at the commas outside quotes and brackets, such as those of `web[1,3]`.
        let mut texts = Vec::new();
        let mut depth = 0;
        let mut quote = None;
        let mut from = 0;
        for (at, c) in inside.char_indices() {
            match (quote, c) {
                (Some(open), c) if c == open => quote = None,
                (Some(_), _) => {}
                (None, '\'' | '"') => quote = Some(c),
                (None, '[') => depth += 1,
                (None, ']') => depth -= 1,
                (None, ',') if depth == 0 => {
                    texts.push(scalars(&inside[from..at])?);
                    from = at + 1;
                }
                _ => {}
            }
        }
        texts.push(scalars(&inside[from..])?);
        return Ok(texts.join(","));
    }

    match value.chars().next() {
        Some(quote @ ('\'' | '"')) => match value[1..].strip_suffix(quote) {
            Some(text) => Ok(text.to_string()),
            None => Err("unterminated quote"),
        },
        Some('{' | '&' | '*' | '!' | '|' | '>') => Err("the hosts of a group must be a string or a list of strings"),
        _ => Ok(value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<Vec<(String, Vec<(String, String)>)>, String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("g.yaml");
        std::fs::write(&file, text).unwrap();
        let found = dictionaries(&file).map_err(|e| format!("{}: {}", e.line, e.why))?;
        Ok(found
            .into_iter()
            .map(|source| (source.name, source.groups.into_iter().collect()))
            .collect())
    }

    #[test]
    fn yaml_groups_are_read() {
        let text = "---\n# all\nroles:\n    adm: 'n0' # one\n    io: \"@racks:r[1-2],n2\"\n    old: n[1-3]\n\nracks:\n  r1:\n    - \
                    'n[0,2]'  # c\n    - n5\n  r2: [n6, 'n[7,9]']\n  'r 3':\n  - x#1\n  r4: a,\n    b\n";
        let found = of(text).unwrap();
        let pairs = |source: usize| {
            found[source]
                .1
                .iter()
                .map(|(name, text)| format!("{name}={}", text.trim_matches(',')))
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!((found[0].0.as_str(), found[1].0.as_str()), ("roles", "racks"));
        assert_eq!(pairs(0), "adm=n0 io=@racks:r[1-2],n2 old=n[1-3]");
        assert_eq!(pairs(1), "r 3=x#1 r1=n[0,2],n5 r2=n6,n[7,9] r4=a,,b");
    }

    #[test]
    fn other_yaml_is_refused_with_its_line() {
        assert_eq!(
            of("a:\n  b: {c: d}\n").unwrap_err(),
            "2: the hosts of a group must be a string or a list of strings"
        );
        assert_eq!(of("a:\n  b: 'c\n").unwrap_err(), "2: unterminated quote");
        assert_eq!(of("  b: c\n").unwrap_err(), "1: group outside of a source");
        assert_eq!(
            of("a:\n\tb: c\n").unwrap_err(),
            "2: YAML must not be indented with tabs"
        );
        assert!(of("- a\n").is_err());
    }
}
