//! Host groups from files, commands, `cfrun.hosts`, netgroups and the cluster, hostlist(7).
//!
//! A source is a named set of groups: `@source:group`. A group without a source belongs to the default source or, inside a
//! group, to the source of that group. `@cluster`, `@up`, `@down` and `@cfrun` mean the same everywhere.

pub mod clustershell;
mod command;
mod conf;
mod files;

use std::collections::BTreeMap;
use std::path::PathBuf;

use self::command::{Query, ask, netgroup};
use self::conf::{CommandSource, Conf, Dictionary};
use super::{CfrunHosts, GroupName, GroupText, ListError, range};
use crate::sys::Paths;

/// Sources that need no configuration.
const BUILT_IN: [&str; 4] = ["files", "cfrun", "cluster", "net"];

/// Groups that mean the same everywhere.
const RESERVED: [&str; 4] = ["cluster", "up", "down", "cfrun"];

/// The groups of the source `cluster`.
const CLUSTER: [&str; 3] = ["all", "down", "up"];

/// Returns the cluster members in `all`, `up` or `down`.
pub type Members = fn(&Paths, &str) -> Result<Vec<String>, ListError>;

/// All groups of this machine. Files are read and commands run on demand.
pub struct Groups {
    paths: Paths,
    members: Members,
    /// groups.conf. This field and the next two are `None` until their files have been read.
    conf: Option<Conf>,
    files: Option<BTreeMap<String, files::Group>>,
    /// The host names in cfrun.hosts, one per line.
    cfrun: Option<Vec<u8>>,
    /// The default source of this run; see [`Groups::prefer`].
    preferred: Option<String>,
    /// Whether the groups of ClusterShell may be used if there are none of hostlist(7).
    allows_clustershell: bool,
    /// A groups.conf of ClusterShell to use instead of the installed one and of our groups.
    clustershell_file: Option<PathBuf>,
    /// Whether the groups of ClusterShell are in use.
    uses_clustershell: bool,
    warnings: Vec<String>,
}

/// A source of groups.
enum Source {
    Files,
    Cfrun,
    Cluster,
    Net,
    Command(CommandSource),
    Dictionary(Dictionary),
}

impl Groups {
    pub fn new(paths: Paths, members: Members) -> Self {
        Groups {
            paths,
            members,
            conf: None,
            files: None,
            cfrun: None,
            preferred: None,
            allows_clustershell: false,
            clustershell_file: None,
            uses_clustershell: false,
            warnings: Vec::new(),
        }
    }

    /// Uses the groups of ClusterShell if there are none of hostlist(7). `file`: always uses those of this groups.conf.
    #[must_use]
    pub fn or_clustershell(mut self, file: Option<PathBuf>) -> Self {
        self.allows_clustershell = true;
        self.clustershell_file = file;
        self
    }

    /// The warnings since the last call: files, lines and groups that were skipped, and why.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// The names of all sources, the default one first.
    pub fn sources(&mut self) -> Result<Vec<String>, ListError> {
        let default = self.default_source()?;
        let configured = self.conf()?.names().cloned().collect::<Vec<_>>();
        let mut others = if self.uses_clustershell {
            Vec::new()
        } else {
            BUILT_IN.map(String::from).to_vec()
        };
        others.extend(configured);
        others.retain(|name| *name != default);
        Ok([vec![default], others].concat())
    }

    /// The source for a group that is written without a source, such as `@web`: that of [`Groups::prefer`], or the configured one.
    pub fn default_source(&mut self) -> Result<String, ListError> {
        match &self.preferred {
            Some(source) => Ok(source.clone()),
            None => self.configured_source(),
        }
    }

    /// The default source in groups.conf, or `files`.
    pub fn configured_source(&mut self) -> Result<String, ListError> {
        let default = self.conf()?.default.clone();
        Ok(default.unwrap_or_else(|| BUILT_IN[0].to_string()))
    }

    /// Replaces the default source for this run.
    pub fn prefer(&mut self, source: &str) -> Result<(), ListError> {
        self.preferred = Some(self.known_source(Some(source))?);
        Ok(())
    }

    /// The names of all groups of a source, sorted.
    pub fn names(&mut self, source: Option<&str>) -> Result<Vec<String>, ListError> {
        let source = self.known_source(source)?;
        let mut names: Vec<String> = match self.source(&source)? {
            Source::Files => self.files()?.keys().cloned().collect(),
            Source::Cfrun => vec!["all".into()],
            Source::Cluster => CLUSTER.iter().map(|name| name.to_string()).collect(),
            Source::Net => return Err(ListError::new("netgroups cannot be listed, only looked up by name")),
            Source::Dictionary(source) => source.groups.into_keys().collect(),
            Source::Command(source) => self.listed_names(&source)?,
        };
        names.sort_by(|a, b| super::natural(a.as_bytes(), b.as_bytes()));
        names.dedup();
        Ok(names)
    }

    /// The groups that the `list:` command of a source prints.
    fn listed_names(&mut self, source: &CommandSource) -> Result<Vec<String>, ListError> {
        let line = source.list.as_ref().ok_or_else(|| {
            ListError::new(format!(
                "the source '{}' has no command that lists its groups",
                source.name
            ))
        })?;
        let answer = self.ask(source, Query::List, line)?;
        let text = String::from_utf8(answer)
            .map_err(|_| ListError::new(format!("the output of source '{}' is not valid UTF-8", source.name)))?;

        let mut names = Vec::new();
        for word in text.split_whitespace() {
            // A command may print its groups folded: `rack[1-3]`.
            let found = range::group_names(word).and_then(|found| {
                found.iter().try_for_each(|name| check_name(name))?;
                Ok(found)
            });
            match found {
                Ok(found) => names.extend(found),
                // An invalid name, such as that of a job, does not keep the others from being used.
                Err(why) => self
                    .warnings
                    .push(format!("the source '{}' lists an invalid group: {why}", source.name)),
            }
        }
        Ok(names)
    }

    /// The content of a group.
    pub fn group(&mut self, group: GroupName<'_>) -> Result<GroupText, ListError> {
        let name = group.name;
        // Reading the configuration sets `uses_clustershell`, which the match below needs.
        self.conf()?;
        let (source, name) = match (group.source, name) {
            (Some(source), _) => (self.known_source(Some(source))?, name),
            // ClusterShell has no reserved names.
            (None, _) if self.uses_clustershell => (self.known_source(group.within)?, name),
            (None, "cluster") => ("cluster".to_string(), "all"),
            (None, "up" | "down") => ("cluster".to_string(), name),
            (None, "cfrun") => ("cfrun".to_string(), "all"),
            (None, _) => (self.known_source(group.within)?, name),
        };
        let missing = || ListError::new(format!("there is no group '{name}' in the source '{source}'"));
        let found = self.source(&source)?;
        // The keys of a dictionary may be any text, since they are never passed to a command.
        if !matches!(found, Source::Dictionary(_)) {
            check_name(name).map_err(ListError::new)?;
        }

        match found {
            Source::Files => {
                let files = self.files()?;
                if let Some(group) = files.get(name) {
                    group.check()?;
                    let (text, place) = group.list();
                    return Ok(GroupText { text, place, source });
                }
                Err(self.no_such_group(name))
            }
            Source::Cfrun if name == "all" => self.cfrun().map(|text| GroupText {
                text,
                place: "cfrun.hosts".into(),
                source,
            }),
            Source::Cluster if CLUSTER.contains(&name) => {
                let members = (self.members)(&self.paths, name)?;
                Ok(GroupText {
                    text: members.join("\n").into_bytes(),
                    place: "the cluster".into(),
                    source,
                })
            }
            Source::Cfrun | Source::Cluster => Err(missing()),
            Source::Dictionary(dictionary) => {
                let text = dictionary.groups.get(name).ok_or_else(missing)?;
                Ok(GroupText {
                    text: text.clone().into_bytes(),
                    place: format!("{}: {source}: {name}", dictionary.file.display()),
                    source,
                })
            }
            Source::Net => Ok(GroupText {
                text: netgroup(name)?,
                place: format!("netgroup {name}"),
                source,
            }),
            Source::Command(conf) => {
                let text = self.ask(&conf, Query::Map(name), &conf.map)?;
                let place = format!("source {source}, group {name}");
                // Commands print nothing for an unknown group. That is made an error, because a run on no hosts would look like a success.
                if text.trim_ascii().is_empty() {
                    Err(missing())
                } else {
                    Ok(GroupText { text, place, source })
                }
            }
        }
    }

    /// All hosts of a source, if it has a command for them or a group `all`. If no source is named, and the default source is `files`
    /// but has no groups, the members of the cluster are returned instead.
    pub fn all(&mut self, source: Option<&str>) -> Result<Option<GroupText>, ListError> {
        let is_source_given = source.is_some();
        let source = self.known_source(source)?;
        let group = |name| GroupName {
            source: Some(&source),
            within: None,
            name,
        };
        match self.source(&source)? {
            Source::Files if self.files()?.contains_key("all") => self.group(group("all")).map(Some),
            Source::Files if self.files()?.is_empty() && !is_source_given => {
                let members = (self.members)(&self.paths, "all")
                    .map_err(|_| ListError::new("no hosts are known: no group or cluster is configured"))?;
                Ok(Some(GroupText {
                    text: members.join("\n").into_bytes(),
                    place: "the cluster".into(),
                    source: "cluster".into(),
                }))
            }
            Source::Files => Ok(None),
            Source::Dictionary(dictionary) if !dictionary.groups.contains_key("all") => Ok(None),
            Source::Cfrun | Source::Cluster | Source::Dictionary(_) => self.group(group("all")).map(Some),
            Source::Net => Err(ListError::new("netgroups cannot be listed, only looked up by name")),
            Source::Command(conf) => {
                let Some(line) = conf.all.clone() else { return Ok(None) };
                let text = self.ask(&conf, Query::All, &line)?;
                let place = format!("source {source}, all hosts");
                Ok(Some(GroupText { text, place, source }))
            }
        }
    }

    /// Checks that a source exists, and returns its name. `None` stands for the default source.
    fn known_source(&mut self, source: Option<&str>) -> Result<String, ListError> {
        let Some(source) = source else {
            return self.default_source();
        };
        if BUILT_IN.contains(&source) || self.conf()?.names().any(|known| known == source) {
            return Ok(source.to_string());
        }
        let known = self.sources()?.join(", ");
        Err(ListError::new(format!(
            "there is no group source '{source}'; available: {known}"
        )))
    }

    fn no_such_group(&mut self, name: &str) -> ListError {
        let dir = self.paths.at("/etc/dsau/groups.d");
        ListError::new(format!("there is no group '@{name}' in {}/*.groups", dir.display()))
    }

    /// The configuration, which is read at the first call. That call also decides whether the groups of ClusterShell are used.
    fn conf(&mut self) -> Result<&Conf, ListError> {
        if self.conf.is_none() {
            let mut conf = conf::read(&self.paths.at("/etc/dsau/groups.conf")).map_err(ListError::new)?;
            let file = self.clustershell_file.clone();
            // The groups of ClusterShell are wanted if the caller names their file, or if dsau has neither sources nor groups.
            let prefers_clustershell = file.is_some() || (conf == Conf::default() && self.files()?.is_empty());
            if self.allows_clustershell
                && prefers_clustershell
                && let Some(theirs) = clustershell::read(&self.paths, file.as_deref()).map_err(ListError::new)?
            {
                conf = theirs;
                self.uses_clustershell = true;
            }
            self.conf = Some(conf);
        }
        Ok(self.conf.get_or_insert_default())
    }

    fn source(&mut self, name: &str) -> Result<Source, ListError> {
        let conf = self.conf()?;
        if let Some(source) = conf.sources.iter().find(|source| source.name == name) {
            return Ok(Source::Command(source.clone()));
        }
        if let Some(source) = conf.dictionaries.iter().find(|source| source.name == name) {
            return Ok(Source::Dictionary(source.clone()));
        }

        match name {
            "files" => Ok(Source::Files),
            "cfrun" => Ok(Source::Cfrun),
            "cluster" => Ok(Source::Cluster),
            "net" => Ok(Source::Net),
            _ => Err(ListError::new(format!("there is no group source '{name}'"))),
        }
    }

    fn files(&mut self) -> Result<&BTreeMap<String, files::Group>, ListError> {
        if self.files.is_none() {
            let found = files::read(&self.paths.at("/etc/dsau/groups.d"))?;
            self.warnings.extend(found.errors.iter().map(ToString::to_string));
            self.files = Some(found.groups);
        }
        Ok(self.files.get_or_insert_default())
    }

    /// The names in cfrun.hosts, without their ports, which are those of cfservd.
    fn cfrun(&mut self) -> Result<Vec<u8>, ListError> {
        if let Some(text) = &self.cfrun {
            return Ok(text.clone());
        }
        let hosts = CfrunHosts::read(&self.paths.cfrun_hosts())
            .map_err(ListError::new)?
            .hosts;
        let names: Vec<String> = hosts.into_iter().map(|host| host.name).collect();
        let text = names.join("\n").into_bytes();
        self.cfrun = Some(text.clone());
        Ok(text)
    }

    fn ask(&self, source: &CommandSource, query: Query<'_>, line: &str) -> Result<Vec<u8>, ListError> {
        let config = self.paths.at("/etc/dsau");
        ask(source, query, line, &config, &command::cache_dir(&self.paths))
    }
}

/// Checks the name of a group or source, which is passed to commands: letters, digits and `- _ . +`, not first a `-`.
fn check_name(name: &str) -> Result<(), String> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'+');
    if !name.is_empty() && name.len() <= 128 && !name.starts_with('-') && name.bytes().all(fits) {
        Ok(())
    } else {
        Err(format!(
            "'{}' is not a valid group name: use letters, digits, '-', '_', '.' and '+'",
            crate::text::visible(name.as_bytes())
        ))
    }
}

#[cfg(test)]
mod tests;
