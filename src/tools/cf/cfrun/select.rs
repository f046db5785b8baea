//! Which hosts of `cfrun.hosts` are called: all, or those of host lists, groups and classes of the policy.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::hash::RandomState;
use std::path::Path;

use bstr::{BString, ByteSlice};
use indexmap::IndexSet;

use super::remote::job;
use crate::tools::cf::host_list::folded_strings;
use crate::tools::cf::policy_check;
use crate::tools::fan::targets::{SystemSources, unusable_list};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, CfrunHost, CfrunHosts, Host, HostName, HostSet, ListError};
use dsau_base::sys::Paths;
use dsau_base::text::{normalized_host_name, same_host};
use dsau_master::Master;
use dsau_master::groups::Groups;
use dsau_master::names::this_machine;
use dsau_policy::facts::HostFacts;

/// What the arguments select.
pub struct Selection<'a> {
    pub hosts: Vec<&'a CfrunHost>,
    /// Named hosts that are not in the file. They are never called.
    pub missing: Vec<String>,
    /// The arguments `@CLASS` that name a class of the policy and not a group. Only hosts that have one of these classes act.
    pub classes: Vec<BString>,
}

/// The hosts for these arguments, each a host list of hostlist(7) with short or full names. `inputs` has the policy that is pushed.
/// They are in the order of the file, or with `keeps_order` in that of the arguments.
pub fn select<'a>(
    words: &[String],
    keeps_order: bool,
    list: &'a CfrunHosts,
    file: &Path,
    paths: &Paths,
    inputs: Option<&Path>,
) -> Result<Selection<'a>, Fail> {
    // Start with all hosts of the file. A host that is listed twice is called once.
    let mut all = Vec::new();
    let mut seen = HashSet::new();
    for host in &list.hosts {
        if seen.insert((normalized_host_name(&host.name), host.port)) {
            all.push(host);
        }
    }
    if all.is_empty() {
        return Err(Fail::new(Exit::Policy, format!("{} lists no hosts", file.display())));
    }

    let mut selection = Selection {
        hosts: all,
        missing: Vec::new(),
        classes: Vec::new(),
    };
    if words.is_empty() {
        return Ok(selection);
    }
    if words.iter().all(|word| word.trim().is_empty()) {
        let fail = Fail::usage("empty host name");
        return Err(fail.hint("if no name is given, all hosts are called"));
    }

    let mut source = SystemSources {
        inputs: inputs.map(Into::into),
        keeps_policy_order: keeps_order,
        is_local_only: true,
        is_relayed: job::is_relayed(),
        ..SystemSources::default()
    };
    // A word is a host list, unless it cannot be expanded and has the form `@NAME`, where NAME is a class that the policy sets.
    let mut lists = Vec::new();
    for word in words {
        let class = word.strip_prefix('@').filter(|name| !name.contains(':'));
        if hosts::expand_with(word, &mut source).is_err()
            && let Some(class) = class
            && sets_class(paths, inputs, class)
        {
            selection.classes.push(class.into());
        } else {
            lists.push(word.as_str());
        }
    }

    if !lists.is_empty() {
        // The loop above has expanded each word once, and its notes must not be printed twice.
        source.notes.clear();
        let text = lists.join(",");
        let named = expand_list(&text, &selection.hosts, &mut source).map_err(|error| unusable_list(None, &error))?;
        source.report_notes("cfrun");
        keep_named(&mut selection, &named, file, keeps_order);
        // Warn if the lists are empty, or if `@CLASS` stands beside them: a class looks as if it added hosts, but only narrows them.
        if named.iter().next().is_none() {
            stderr_line(&format!("cfrun: warning: {text} has no hosts"));
            warn_of_former_members(&lists, paths);
        } else if let Some(class) = selection.classes.first() {
            stderr_line(&format!(
                "cfrun: warning: only hosts can evaluate @{class}, so it selects among {text} and adds no host"
            ));
        }
    }
    Ok(selection)
}

pub fn warn_of_departure(group: &str, hosts: &[String]) {
    let names = folded_strings(hosts);
    let what = match hosts {
        [_] => format!("has left the group {group}, and keeps its files until it gets a push"),
        _ => format!("have left the group {group}, and keep its files until they get a push"),
    };
    stderr_line(&format!("cfrun: warning: {names} {what}"));
}

/// The groups among `words` have become empty. Warns of the hosts that the master still has registered as their members. A push
/// usually gives this warning, but here there is no host to push to.
fn warn_of_former_members(words: &[&str], paths: &Paths) {
    let registered = Master::find(paths)
        .ok()
        .and_then(|master| master.registered_hosts().ok()?);
    for group in words.iter().filter_map(|word| word.strip_prefix('@')) {
        let members: Vec<_> = registered
            .iter()
            .flatten()
            .filter(|host| host.groups.iter().any(|name| name == group))
            .map(|host| host.name.clone())
            .collect();
        if !members.is_empty() {
            warn_of_departure(group, &members);
        }
    }
}

/// Expands a host list. A list that only filters is applied to `all`.
fn expand_list(text: &str, all: &[&CfrunHost], source: &mut SystemSources) -> Result<HostSet, ListError> {
    if !hosts::only_filters(text)? {
        return hosts::expand_with(text, source);
    }
    let known = all.iter().filter_map(|host| Host::named(&host.written).ok());
    hosts::filter_with(text, known.collect(), source)
}

/// Keeps the hosts of the file that are named. A name without its domain is enough if only one host has it.
fn keep_named(selection: &mut Selection<'_>, named: &HostSet, file: &Path, keeps_order: bool) {
    let is_exact = |host: &CfrunHost, name: &str| same_host(&host.name, name) || same_host(&host.written, name);
    let machine = LazyCell::new(|| this_machine(&HostFacts::detect()));
    let is_this_machine = |name: &str| HostName::new(name).is_this_machine(&machine);
    let is_alike = |host: &CfrunHost, name: &str| {
        let typed = HostName::new(name);
        if !typed.is_alike(&host.name) {
            return false;
        }
        // A short name such as `web1` fits that host in any domain.
        if typed.domain().is_none() {
            return true;
        }
        // A full name must really be that of the listed host, and not of a `web1` in another domain. This machine knows its own names.
        if is_this_machine(&host.name) {
            is_this_machine(name)
        } else {
            typed.is_same_host(&host.name)
        }
    };

    let all = std::mem::take(&mut selection.hosts);
    let mut selected = IndexSet::<usize, RandomState>::default();
    for argument in named.iter() {
        let name = argument.name.as_str();
        // Look for the exact name first, and then for a single host with the same short name.
        let fits = |host: &CfrunHost| is_exact(host, name) && (argument.port.is_none() || argument.port == host.port);
        let mut found: Vec<usize> = (0..all.len()).filter(|index| fits(all[*index])).collect();
        if found.is_empty() {
            found = (0..all.len()).filter(|index| is_alike(all[*index], name)).collect();
            if found.len() != 1 {
                stderr_line(&format!(
                    "cfrun: {name} is not in {}: it will not be called",
                    file.display()
                ));
                if !found.is_empty() {
                    let several: Vec<&str> = found.iter().map(|index| all[*index].name.as_str()).collect();
                    stderr_line(&format!("  hint: the name is ambiguous: {}", several.join(" ")));
                }
                selection.missing.push(name.to_string());
                continue;
            }
        }
        selected.extend(found);
    }

    if !keeps_order {
        selected.sort_unstable();
    }
    selection.hosts = selected.into_iter().map(|index| all[index]).collect();
}

/// Keeps the hosts that have one of these classes in the policy of the master. With staging the hosts cannot decide that: their
/// revisions are set before they are called.
pub fn keep_members(
    hosts: &mut Vec<&CfrunHost>,
    classes: &[BString],
    paths: &Paths,
    inputs: Option<&Path>,
) -> Result<(), Fail> {
    let groups = Groups::of_site(paths, inputs);
    let names: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
    let mut members = HashSet::new();
    for class in classes {
        let found = dsau_master::groups::group_members(paths, &groups, &class.to_str_lossy(), &names);
        members.extend(found.map_err(|error| {
            Fail::usage(error.to_string()).hint("with staging, name the hosts or a group of host names")
        })?);
    }

    hosts.retain(|host| members.contains(&host.name));
    if hosts.is_empty() {
        return Err(Fail::usage(format!(
            "no host in cfrun.hosts has the class {}",
            bstr::join(" or ", classes).as_bstr()
        )));
    }
    Ok(())
}

/// Whether the policy of this master sets one of the classes after the second `--`. If so, the clients evaluate them once they
/// have the new policy; otherwise the cfservd of each client does.
pub fn policy_classes(classes: &[BString], paths: &Paths) -> bool {
    let sets = |class: &BString| class.to_str().is_ok_and(|class| sets_class(paths, None, class));
    classes.iter().any(sets)
}

fn sets_class(paths: &Paths, inputs: Option<&Path>, class: &str) -> bool {
    policy_check::sets_class(paths, inputs.unwrap_or(&paths.edited_inputs()), class)
}
