//! Host groups for output: `chosts -l` lists them, `--regroup` names hosts by them.
//!
//! A *source* provides groups; `@cluster:up` is the group `up` of the source `cluster`. The *configured* source is the default in
//! groups.conf. The *selected* source is the one that this run uses for a plain `@web`: the configured source, unless an option has
//! chosen another.

use super::targets::SystemSources;
use dsau_base::hosts::{self, Host, HostSet, ListError, ListSources};

/// A group with its members.
struct ExpandedGroup {
    name: String,
    hosts: HostSet,
}

/// Expands the groups of a source. A group that cannot be expanded is reported and skipped, except in the built-in sources `cfrun`
/// and `cluster`, where the error is returned.
fn members(system: &mut SystemSources, source: &str, names: Vec<String>) -> Result<Vec<ExpandedGroup>, ListError> {
    let mut groups = Vec::with_capacity(names.len());
    for name in names {
        match hosts::expand_with(&format!("@{source}:{name}"), system) {
            Ok(hosts) => groups.push(ExpandedGroup { name, hosts }),
            Err(error) if matches!(source, "cfrun" | "cluster") => return Err(error),
            Err(error) => system.skip(error)?,
        }
    }
    Ok(groups)
}

/// How the source of a group is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceNames {
    /// `@group`.
    Hidden,
    /// `@source:group` unless the source is the configured one.
    UnlessConfigured,
    /// `@source:group`.
    All,
}

impl SourceNames {
    /// Shows the source where it is not the configured one, unless `hidden` (`--groupbase`).
    pub fn unless(hidden: bool) -> Self {
        if hidden {
            SourceNames::Hidden
        } else {
            SourceNames::UnlessConfigured
        }
    }

    fn prefix(self, source: &str, configured: &str) -> String {
        if self == SourceNames::Hidden || (self == SourceNames::UnlessConfigured && source == configured) {
            "@".to_string()
        } else {
            format!("@{source}:")
        }
    }
}

/// One line for each group of the selected source, or with `all_sources`, of every source that can list its groups. `depth` is the number
/// of `-l` options: 1 prints the names, 2 adds the hosts, and 3 their number. `within` restricts groups and hosts to those of this set.
pub fn list(
    system: &mut SystemSources,
    all_sources: bool,
    shown: SourceNames,
    depth: u8,
    within: Option<&HostSet>,
) -> Result<Vec<String>, ListError> {
    let selected = system.groups.default_source()?;
    let sources = if all_sources {
        system.groups.sources()?
    } else {
        vec![selected.clone()]
    };
    let configured = system.groups.configured_source()?;
    let mut lines = Vec::new();
    for source in sources {
        let names = match system.names(Some(&source)) {
            Ok(names) => names,
            // Not every source has a way to list its groups.
            Err(_) if all_sources => continue,
            Err(error) => return Err(error),
        };
        let prefix = shown.prefix(&source, &configured);
        if depth == 1 && within.is_none() {
            lines.extend(names.iter().map(|name| format!("{prefix}{name}")));
            continue;
        }

        let groups = match members(system, &source, names) {
            Ok(groups) => groups,
            // The source `cluster` exists on machines outside a cluster too, and cannot be expanded there. So a listing of all sources
            // leaves out a source that fails, unless it is the selected one.
            Err(_) if all_sources && source != selected => continue,
            Err(error) => return Err(error),
        };
        for group in groups {
            let mut hosts = group.hosts.clone();
            if let Some(within) = within {
                hosts.and(within);
                if hosts.is_empty() {
                    continue;
                }
            }

            let mut line = format!("{prefix}{}", group.name);
            if depth > 1 {
                line.push_str(&format!(" {}", hosts::fold(hosts.iter())));
            }
            if depth > 2 {
                line.push_str(&match within {
                    Some(_) => format!(" {}/{}", hosts.len(), group.hosts.len()),
                    None => format!(" {}", hosts.len()),
                });
            }
            lines.push(line.trim_end().to_string());
        }
    }
    Ok(lines)
}

/// Writes a set of hosts as the groups of the selected source that it contains completely, followed by the remaining hosts. The largest
/// groups are tried first, and no host is in two of them.
pub fn regrouped(system: &mut SystemSources, shown: SourceNames, mut rest: HostSet) -> Result<String, ListError> {
    let source = system.groups.default_source()?;
    let names = system.names(Some(&source))?;
    let mut groups = members(system, &source, names)?;
    groups.retain(|group| !group.hosts.is_empty());
    groups.sort_by_key(|group| std::cmp::Reverse(group.hosts.len()));

    let mut complete_groups = Vec::new();
    for group in groups {
        if rest.contains_all(&group.hosts) {
            rest.minus(&group.hosts);
            // The names of groups are folded like those of hosts.
            complete_groups.push(Host {
                name: group.name,
                user: None,
                port: None,
            });
        }
    }

    let prefix = shown.prefix(&source, &system.groups.configured_source()?);
    let mut parts: Vec<String> = hosts::fold_parts(&complete_groups, &hosts::FoldStyle::default())
        .into_iter()
        .map(|name| format!("{prefix}{name}"))
        .collect();
    if !rest.is_empty() {
        parts.push(hosts::fold(rest.iter()));
    }
    Ok(parts.join(","))
}
