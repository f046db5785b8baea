//! The names of the storage of a package: from its modules, or from the text of its control script.
//!
//! A control script is a shell script that lists its storage in arrays: `VG[0]` is a volume group, and `LV[0]` is mounted at `FS[0]`.
//! [`Reader`] understands just enough of the shell's syntax to find their values without running the script.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::model::{FileSystem, Modules};
use crate::package::evidence::read_from;

/// How many files a script may include, directly or not.
const MAX_INCLUDES: usize = 16;
/// A marker that [`commands`] puts before the words of a command that follows `&&` or `||`, and so may not run.
const CHAINED: &str = "&&";

/// Storage as a package names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Name {
    /// The first argument of mount(8).
    Device(String),
    /// A volume group without `/dev/`, or `drbd:NAME`.
    Group(String),
}

impl Name {
    /// A volume group as control scripts write it.
    pub fn group(name: &str) -> Name {
        Name::Group(name.trim_start_matches("/dev/").trim_end_matches('/').to_string())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Device(name) => write!(f, "the device {name}"),
            Name::Group(name) => match name.strip_prefix("drbd:") {
                Some(resource) => write!(f, "the DRBD resource {resource}"),
                None => write!(f, "the volume group {name}"),
            },
        }
    }
}

/// All that a package says about its storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageNames {
    /// Volume groups and what is mounted.
    pub names: Vec<Name>,
    /// The devices among them that only one node may mount at a time.
    pub exclusive: Vec<Name>,
    /// The types of the file systems.
    pub types: Vec<String>,
    /// Settings of a script whose values are known only when it runs.
    pub computed: Vec<String>,
}

/// The devices that only one node may mount at a time: writable disks without a cluster file system.
fn exclusive<'a>(file_systems: impl Iterator<Item = &'a FileSystem>) -> Vec<Name> {
    const CLUSTER_TYPES: [&str; 5] = ["gfs2", "ocfs2", "gpfs", "cvfs", "vxfs"];
    file_systems
        .filter(|fs| fs.is_disk() && !fs.is_read_only() && !CLUSTER_TYPES.contains(&fs.kind.as_str()))
        .map(|fs| Name::Device(fs.source()))
        .collect()
}

/// The file systems of a control script whose source, mount point, type and options are known without running it.
pub(in crate::package) fn file_systems_of_script(package: &str, script: &Path) -> Vec<FileSystem> {
    Reader::of(package, script).file_systems()
}

impl StorageNames {
    pub(super) fn of_modules(modules: &Modules) -> StorageNames {
        let groups = modules.volume_groups.iter().map(|name| Name::group(name));
        let devices = modules.file_systems.iter().map(|fs| Name::Device(fs.source()));
        let types = modules.file_systems.iter().map(|fs| fs.kind.clone());
        StorageNames {
            names: groups.chain(devices).collect(),
            exclusive: exclusive(modules.file_systems.iter().map(|fs| &fs.value)),
            types: types.filter(|kind| !kind.is_empty()).collect(),
            computed: Vec::new(),
        }
    }

    /// The values of `VG`, `LV` and `FS_TYPE` in a script and the files that it includes. The script is read, never run.
    pub(in crate::package) fn of_script(package: &str, script: &Path) -> StorageNames {
        let reader = Reader::of(package, script);
        let mut found = StorageNames {
            exclusive: exclusive(reader.file_systems().iter()),
            computed: reader.unread,
            ..StorageNames::default()
        };
        for ((variable, index), value) in reader.variables {
            match (variable.as_str(), value) {
                ("VG" | "LV", None) => found.computed.push(format!("{variable}[{index}]")),
                (_, Some(value)) if value.is_empty() => {}
                ("VG", Some(value)) => found.names.push(Name::group(&value)),
                ("LV", Some(value)) => found.names.push(Name::Device(value)),
                ("FS_TYPE", Some(value)) => found.types.push(value),
                _ => {}
            }
        }
        found
    }
}

/// Follows the assignments of a shell script.
struct Reader<'a> {
    package: &'a str,
    script: &'a Path,
    /// The value of each variable, by name and index; a plain variable has the index 0. `None` if the value depends on a command or a
    /// condition.
    variables: BTreeMap<(String, String), Option<String>>,
    includes: usize,
    /// Included files whose names depend on a command or on the node.
    unread: Vec<String>,
}

impl<'a> Reader<'a> {
    fn of(package: &'a str, script: &'a Path) -> Self {
        let mut reader = Reader {
            package,
            script,
            variables: BTreeMap::new(),
            includes: 0,
            unread: Vec::new(),
        };
        reader.read(script);
        reader
    }

    fn file_systems(&self) -> Vec<FileSystem> {
        let file_system = |index: &String| {
            let setting = |name: &str| {
                let value = self.variables.get(&(name.to_string(), index.clone()));
                // A variable that is not set is empty, whereas one with an unknown value is `None`.
                value.cloned().unwrap_or(Some(String::new()))
            };
            Some(FileSystem {
                name: setting("LV")?,
                directory: setting("FS").filter(|directory| !directory.is_empty())?,
                kind: setting("FS_TYPE")?,
                mount_options: setting("FS_MOUNT_OPT")?,
                ..FileSystem::default()
            })
        };
        self.variables
            .keys()
            .filter(|(name, _)| name == "LV")
            .filter_map(|(_, index)| file_system(index))
            .collect()
    }

    /// Records the assignments in a file, and in the files that it includes.
    fn read(&mut self, file: &Path) {
        // `depth` counts the open compound commands and functions. An assignment inside one may never run, so its value counts as
        // unknown.
        let mut depth = 0_usize;
        for command in commands(&read_from(file, 0)) {
            let mut words = command.iter().map(String::as_str).peekable();
            let mut is_declaration = false;
            let mut is_chained = false;
            while let Some(word) = words.next() {
                match word {
                    "if" | "while" | "until" | "{" => depth += 1,
                    // The rest of `case $x in` or `for x in a b` assigns nothing, so it is skipped.
                    "case" | "for" => {
                        depth += 1;
                        break;
                    }
                    "fi" | "done" | "esac" | "}" => depth = depth.saturating_sub(1),
                    CHAINED => is_chained = true,
                    "function" => drop(words.next()),
                    "then" | "else" | "do" => {}
                    "export" | "typeset" | "declare" | "readonly" => is_declaration = true,
                    "." | "source" => {
                        if let Some(name) = words.next() {
                            self.include(name);
                        }
                        break;
                    }
                    _ => {
                        let is_assignment = self.assign(word, depth > 0 || is_chained);
                        // A command may follow the name of a function, or a pattern of `case`.
                        // Any other word begins an ordinary command, whose arguments assign nothing.
                        let is_label = word.ends_with(')') || words.peek() == Some(&"()");
                        if !is_assignment && !is_declaration && !is_label {
                            break;
                        }
                    }
                }
            }
        }
    }

    /// Reads an included file. A path that is computed, as with `dirname`, is looked for beside the script.
    fn include(&mut self, word: &str) {
        let last = word.rsplit('/').next().unwrap_or_default().trim_matches('"');
        let path = self.expand(word).or_else(|| self.expand(last));
        // A name that depends on a command or on the node may hide storage, so it is reported.
        if path.is_none() && ["$(", "`", "NODE", "HOST"].iter().any(|mark| last.contains(mark)) {
            self.unread.push(format!("the file name {word}"));
        }
        if let Some(path) = path
            && self.includes < MAX_INCLUDES
        {
            self.includes += 1;
            self.read(&self.script.with_file_name("").join(path));
        }
    }

    /// Records an assignment. Returns false if the word is not one.
    fn assign(&mut self, word: &str, is_conditional: bool) -> bool {
        let Some((target, value)) = word.split_once('=') else {
            return false;
        };

        let (name, index) = element(target.trim_end_matches('+'));
        if name.is_empty() || !name.chars().all(is_in_name) {
            return false;
        }

        // The value is a list, as in `VG=(a b)` and `VG+=(c)`, or a single word.
        let values = match value.strip_circumfix('(', ')') {
            Some(list) => {
                let length = self.variables.keys().filter(|(known, _)| known == name).count();
                let first_index = if target.ends_with('+') { length } else { 0 };
                self.array_elements(list, first_index)
            }
            None => {
                // An index such as `$i` may differ each time. So that `LV[$i]` does not overwrite an earlier `LV[$i]`, a unique number is
                // appended: `$i#7`.
                let is_number = index.parse::<usize>().is_ok();
                let index = if is_number {
                    index.to_string()
                } else {
                    format!("{index}#{}", self.variables.len())
                };
                vec![(index, self.expand(value))]
            }
        };
        for (index, value) in values {
            let value = if is_conditional { None } else { value };
            self.variables.insert((name.to_string(), index), value);
        }
        true
    }

    /// The index and value of each element in the list of `NAME=(a b [5]=c)`.
    fn array_elements(&self, list: &str, first_index: usize) -> Vec<(String, Option<String>)> {
        let mut elements = Vec::new();
        for (position, word) in commands(list).concat().iter().enumerate() {
            elements.push(match word.strip_prefix('[').and_then(|rest| rest.split_once("]=")) {
                Some((index, value)) => (index.to_string(), self.expand(value)),
                None => ((first_index + position).to_string(), self.expand(word)),
            });
        }
        elements
    }

    /// A word without its quotes, and with the values of its variables. `None` if that is known only when the script runs.
    fn expand(&self, mut word: &str) -> Option<String> {
        let mut text = String::new();
        let mut is_quoted = false;
        while let Some(c) = word.chars().next() {
            word = &word[c.len_utf8()..];
            match c {
                '"' => is_quoted = !is_quoted,
                '\'' if !is_quoted => {
                    let (literal, rest) = word.split_once('\'')?;
                    text.push_str(literal);
                    word = rest;
                }
                '\\' => {
                    let mut rest = word.chars();
                    text.extend(rest.next());
                    word = rest.as_str();
                }
                '`' => return None,
                '$' => {
                    let (variable, rest) = match word.strip_prefix('{') {
                        Some(braced) => braced.split_once('}')?,
                        None => word.split_at(word.find(|c| !is_in_name(c)).unwrap_or(word.len())),
                    };
                    text.push_str(&self.value(variable)?);
                    word = rest;
                }
                c => text.push(c),
            }
        }
        Some(text)
    }

    fn value(&self, variable: &str) -> Option<String> {
        let (name, index) = element(variable);
        match self.variables.get(&(name.to_string(), index.to_string())) {
            Some(value) => value.clone(),
            None if name == "0" => Some(self.script.to_string_lossy().into_owned()),
            None => {
                // Variables such as `SGCONF` are set outside of the script. An unknown one stays unexpanded.
                let expanded = files::expand(&format!("${{{variable}}}"), self.package);
                (!expanded.starts_with('$')).then_some(expanded)
            }
        }
    }
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The name and index of `LV[1]`, or of `LV`.
fn element(variable: &str) -> (&str, &str) {
    variable
        .strip_suffix(']')
        .and_then(|rest| rest.split_once('['))
        .unwrap_or((variable, "0"))
}

/// The words of each command, with their quotes and without comments.
fn commands(text: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    // The closing characters of the open quotes and brackets, the innermost last.
    let mut open: Vec<char> = Vec::new();
    let mut chars = text.chars().chain(['\n']).peekable();
    while let Some(c) = chars.next() {
        let inner = open.last().copied();
        let is_quoted = matches!(inner, Some('"' | '\'' | '`'));
        match c {
            // An arm that does not `continue` keeps the character in the word. This one closes the innermost quote or bracket.
            _ if inner == Some(c) => drop(open.pop()),
            // Nothing is special between single quotes.
            _ if inner == Some('\'') => {}
            '\\' => {
                if let Some(escaped) = chars.next()
                    && escaped != '\n'
                {
                    word.extend(['\\', escaped]);
                }
                continue;
            }
            '#' if !is_quoted && word.chars().next_back().is_none_or(char::is_whitespace) => {
                while chars.next_if(|c| *c != '\n').is_some() {}
                continue;
            }
            '"' | '`' => open.push(c),
            '\'' if !is_quoted => open.push(c),
            '(' if !is_quoted || word.ends_with('$') => open.push(')'),
            '{' if word.ends_with('$') => open.push('}'),
            // A separator ends the word. All but blanks also end the command, unless that has only just begun with `&&` or `||`.
            _ if inner.is_none() && (c.is_whitespace() || ";&|".contains(c)) => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                let ends_command = c != ' ' && c != '\t';
                if ends_command && !words.is_empty() && words != [CHAINED] {
                    commands.push(std::mem::take(&mut words));
                }
                if "&|".contains(c) && chars.next_if_eq(&c).is_some() {
                    words.push(CHAINED.to_string());
                }
                continue;
            }
            _ => {}
        }
        word.push(c);
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names, and then the computed settings.
    fn read(script: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("run"), script).unwrap();
        std::fs::write(dir.path().join("vars"), "LV[7]=/dev/included\n. $0\n").unwrap();
        let found = StorageNames::of_script("web", &dir.path().join("run"));
        found
            .names
            .into_iter()
            .map(|(Name::Device(name) | Name::Group(name))| name)
            .chain(found.computed)
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn settings_are_read_without_running_them() {
        for (script, names) in [
            (
                "#LV[0]=/dev/a\n  LV[1]=\"/dev/b\"; FS[1]=/b # it's LV[2]=/dev/c\nVG[0]=/dev/vg",
                "/dev/b vg",
            ),
            ("LV[0]=/dev/old\nFS[0]=/a LV[0]='LABEL=a b' VG[0]=\"\"", "LABEL=a b"),
            (
                "G=vg_$SG_PACKAGE\nexport VG[0]=$G\nLV[0]=/dev/${VG[0]}/lv",
                "/dev/vg_web/lv vg_web",
            ),
            (
                "declare -a LV=(/dev/a # one\n \"/dev/b\")\nLV+=(/dev/c)",
                "/dev/a /dev/b /dev/c",
            ),
            ("LV[i++]=/dev/a\nLV[i++]=/dev/b\necho LV[0]=/dev/c", "/dev/a /dev/b"),
            (
                "LV[0]=$(findfs LABEL=a); LV[1]=`x`; LV[2]=$UNSET; LV[3]=/dev/d",
                "/dev/d LV[0] LV[1] LV[2]",
            ),
            (
                "case $1 in\na) LV[0]=/dev/a ;;\nesac\nf() { :; }\nLV[1]=/dev/b",
                "/dev/b LV[0]",
            ),
            (
                "LV[0]=/dev/a\n[ -b x ] &&\n  LV[0]=/dev/b\nx 2>&1; LV[1]=/dev/c",
                "/dev/c LV[0]",
            ),
            (". /etc/$(hostname).conf", "the file name /etc/$(hostname).conf"),
            ("[ -r x ] && . \"$(dirname \"$0\")/vars\"", "/dev/included"),
        ] {
            assert_eq!(read(script), names, "{script}");
        }
    }

    #[test]
    fn template_hides_no_setting() {
        let template = files::control_script();
        assert_eq!(read(&template), "");
        assert_eq!(read(&format!("{template}LV[0]=/dev/last\n")), "/dev/last");
    }
}
