//! What host lists refer to: files, standard input and groups.

use std::net::ToSocketAddrs;
use std::path::PathBuf;
use std::sync::OnceLock;

pub use super::master::export::GroupTable;
use super::master::{self, export};
use dsau_base::diag::stderr_line;
use dsau_base::hosts::{
    CfrunHosts, GroupName, GroupText, Groups, HostName, ListError, ListNote, ListSources, kernel_host_name,
};
use dsau_base::sys::Paths;
use dsau_base::text;
use dsau_master::names::this_machine;
use dsau_policy::facts::HostFacts;

/// The groups `all`, `up` and `down` of the source `cluster`.
fn cluster_group(paths: &Paths, which: &str) -> Result<Vec<String>, ListError> {
    let cluster = dsau_cluster::here(paths).map_err(ListError::new)?;
    let members = cluster.members().to_vec();
    if members.is_empty() {
        return Err(ListError::new("this machine is not in a cluster"));
    }
    if which == "all" {
        return Ok(members);
    }

    let up = cluster
        .up()
        .ok_or_else(|| ListError::new("cannot determine which cluster members are up"))?;
    Ok(members
        .into_iter()
        .filter(|member| up.contains(member) == (which == "up"))
        .collect())
}

/// The members of a group that the master's policy defines in `classes:`, among the hosts that it manages.
/// `None` if there is no such group, or no list of clients.
fn policy_group(paths: &Paths, sources: &SystemSources, name: &str) -> Option<Result<Vec<String>, ListError>> {
    let groups = dsau_master::groups::Groups::of_site(paths, sources.inputs.as_deref());
    if !groups.names().contains(name) {
        return None;
    }
    let mut hosts = with_master(paths, clients(paths)?);
    if sources.keeps_policy_order {
        groups.sort_as_listed(name, &mut hosts);
    }
    Some(dsau_master::groups::group_members(paths, &groups, name, &hosts).map_err(ListError::new))
}

/// The groups of the master that `DSAU_MASTER` names, which is asked once. `None` without that variable.
fn groups_of_remote_master() -> Option<&'static Result<GroupTable, String>> {
    static ANSWER: OnceLock<Option<Result<GroupTable, String>>> = OnceLock::new();
    let ask = || {
        let groups = master::chosen(None).transpose()?.and_then(|host| export::groups(&host));
        Some(groups.map_err(|fail| format!("cannot ask the master for its groups: {fail}")))
    };
    ANSWER.get_or_init(ask).as_ref()
}

/// As [`policy_group`], for the clone of a site that has the current directory.
fn group_of_clone(paths: &Paths, name: &str) -> Option<Result<Vec<String>, ListError>> {
    let site = master::enclosing_site()?;
    let inputs = site.join("inputs");
    let groups = dsau_master::groups::Groups::read(&inputs);
    if name != "cfrun" && !groups.names().contains(name) {
        return None;
    }

    let hosts: Vec<String> = match CfrunHosts::read(&inputs.join("cfrun.hosts")) {
        Ok(list) => list.hosts.into_iter().map(|host| host.name).collect(),
        Err(error) => return Some(Err(ListError::new(error))),
    };
    stderr_line(&format!(
        "warning: @{name} is as {} has it; set {} to ask the master",
        site.display(),
        master::VARIABLE
    ));
    if name == "cfrun" {
        return Some(Ok(hosts));
    }
    Some(dsau_master::groups::group_members(paths, &groups, name, &hosts).map_err(ListError::new))
}

/// The groups that need the files of the master: those of the policy, and `cfrun`.
pub fn policy_groups(paths: &Paths) -> GroupTable {
    let Some(clients) = clients(paths) else {
        return GroupTable::new();
    };

    let groups = dsau_master::groups::Groups::of_site(paths, None);
    let names = groups.names();
    let hosts = with_master(paths, clients.clone());
    let classes: Vec<_> = names.iter().map(String::as_str).collect();
    let members = dsau_master::groups::members_of_groups(paths, &groups, &classes, &hosts)
        .into_iter()
        .map(|members| members.map_err(|error| error.to_string()));
    names
        .into_iter()
        .zip(members)
        .chain([("cfrun".into(), Ok(clients))])
        .collect()
}

fn clients(paths: &Paths) -> Option<Vec<String>> {
    let hosts = CfrunHosts::read(&paths.cfrun_hosts()).ok()?.hosts;
    Some(hosts.into_iter().map(|host| host.name).collect())
}

/// Adds this machine to the clients if it manages itself and is not listed.
fn with_master(paths: &Paths, mut hosts: Vec<String>) -> Vec<String> {
    // A master that the wizard has set up manages itself too.
    if paths.wizard_answers().exists() {
        let machine = this_machine(&HostFacts::detect());
        if !hosts.iter().any(|host| HostName::new(host).is_this_machine(&machine)) {
            // If a client in another domain has the same short name, the master needs its full name.
            let kernel_name = kernel_host_name();
            let is_ambiguous = hosts.iter().any(|host| HostName::new(host).is_alike(&kernel_name));
            hosts.push(if is_ambiguous { machine.name } else { kernel_name });
        }
    }
    hosts
}

/// The groups that host lists can name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum GroupsOf {
    /// Those of hostlist(7).
    #[default]
    Dsau,
    /// The same, with the rule of pdsh that a short and a full name are two hosts.
    Pdsh,
    /// Those of hostlist(7), or if there are none, those of ClusterShell. With a file: those of this groups.conf(5).
    ClusterShell(Option<PathBuf>),
}

/// Supplies the files, the standard input and the groups of this machine while a host list is expanded.
pub struct SystemSources {
    pub stdin_used: bool,
    pub groups: Groups,
    /// Entries of files and groups that cannot be used. Each has been reported on standard error.
    pub skipped: usize,
    /// Remarks on words that remove hosts, see [`SystemSources::report_notes`].
    pub notes: Vec<ListNote>,
    /// A short and a full name are two hosts, as in pdsh and ClusterShell.
    pub names_as_written: bool,
    /// The policy whose classes are groups, if it is not that of the site.
    pub inputs: Option<PathBuf>,
    /// A group of the policy has the order of its definition, and not that of `cfrun.hosts`.
    pub keeps_policy_order: bool,
    /// A copy of [`policy_groups`], for a user who cannot read the files of the master.
    pub copied_groups: GroupTable,
    /// The groups of the site are only those of this machine, and not those of another master or of a clone.
    pub is_local_only: bool,
    /// The list was typed on another machine, whose files and standard input are out of reach.
    pub is_relayed: bool,
}

impl SystemSources {
    pub fn new(groups: &GroupsOf) -> Self {
        let mut sources = SystemSources {
            names_as_written: *groups != GroupsOf::Dsau,
            ..SystemSources::default()
        };
        if let GroupsOf::ClusterShell(file) = groups {
            sources.groups = sources.groups.or_clustershell(file.clone());
        }
        sources
    }

    /// Reports exclusions that remove no host, or hosts in another spelling.
    pub fn report_notes(&mut self, prog: &str) {
        for note in self.notes.drain(..) {
            stderr_line(&format!("{prog}: {note}"));
        }
    }

    /// The members of a group of the site. `None` if it has no such group.
    fn site_group(&self, name: &str) -> Option<Result<Vec<String>, ListError>> {
        let members_in = |table: &GroupTable| Some(table.get(name)?.clone().map_err(ListError::new));
        let paths = Paths::from_env();
        let of_this_machine = || policy_group(&paths, self, name);
        if self.is_local_only || self.copied_groups.contains_key(name) {
            return members_in(&self.copied_groups).or_else(of_this_machine);
        }
        match groups_of_remote_master() {
            Some(Ok(table)) => members_in(table),
            Some(Err(why)) => Some(Err(ListError::new(why))),
            None => of_this_machine().or_else(|| group_of_clone(&paths, name)),
        }
    }

    fn refuse_if_relayed(&self) -> Result<(), ListError> {
        if self.is_relayed {
            return Err(ListError::new(
                "the master cannot read files or standard input of this machine; expand the list with $(chosts ...)",
            ));
        }
        Ok(())
    }

    /// Reports what was left out while groups were read.
    fn with_warnings<T>(&mut self, read: impl FnOnce(&mut Groups) -> T) -> T {
        let result = read(&mut self.groups);
        for warning in self.groups.take_warnings() {
            stderr_line(&format!("warning: {warning}"));
        }
        result
    }
}

impl Default for SystemSources {
    fn default() -> Self {
        SystemSources {
            stdin_used: false,
            groups: Groups::new(Paths::from_env(), cluster_group),
            skipped: 0,
            notes: Vec::new(),
            names_as_written: false,
            inputs: None,
            keeps_policy_order: false,
            copied_groups: GroupTable::new(),
            is_local_only: false,
            is_relayed: false,
        }
    }
}

impl ListSources for SystemSources {
    fn file(&mut self, name: &str) -> Result<Vec<u8>, ListError> {
        self.refuse_if_relayed()?;
        text::read_file(&PathBuf::from(name)).map_err(ListError::new)
    }

    fn stdin(&mut self) -> Result<Vec<u8>, ListError> {
        self.refuse_if_relayed()?;
        if self.stdin_used {
            return Err(ListError::new("standard input can be read only once"));
        }
        self.stdin_used = true;
        text::read_to_limit(std::io::stdin().lock(), text::FILE_LIMIT)
            .map_err(|error| ListError::new(format!("standard input: {}", text::error_text(&error))))
    }

    fn group(&mut self, group: GroupName<'_>) -> Result<GroupText, ListError> {
        // The sources of groups come first. Their error stands unless a class of the policy takes the place of the group.
        let error = match self.with_warnings(|groups| groups.group(group)) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        // `@web` may be a class of the policy instead. That is not tried for `@source:web`, under the name of pdsh or clush
        // (`names_as_written`), or if the group exists and has an error.
        let is_undefined = |names: Vec<String>| names.iter().all(|name| name != group.name);
        let may_be_class =
            group.source.is_none() && !self.names_as_written && self.names(group.within).is_ok_and(is_undefined);
        if !may_be_class {
            return Err(error);
        }

        let members = self.site_group(group.name).ok_or(error)??;
        Ok(GroupText {
            text: members.join("\n").into_bytes(),
            place: format!("class {} of the policy", group.name),
            source: "cfrun".into(),
        })
    }

    fn names(&mut self, source: Option<&str>) -> Result<Vec<String>, ListError> {
        self.with_warnings(|groups| groups.names(source))
    }

    fn all(&mut self, source: Option<&str>) -> Result<Option<GroupText>, ListError> {
        self.with_warnings(|groups| groups.all(source))
    }

    fn is_file(&self, name: &str) -> bool {
        std::fs::metadata(name).is_ok_and(|file| !file.is_dir())
    }

    fn names_as_written(&self) -> bool {
        self.names_as_written
    }

    /// A short and a full name are the same machine if they share an address. If either name cannot be resolved, the form of the full
    /// name decides: `web1.example.com` is taken for `web1`, but `web1.dc2`, whose domain is a single label, is not.
    fn same_machine(&mut self, short: &str, full: &str) -> bool {
        let addresses = |name: &str| (name, 0).to_socket_addrs().ok().map(Vec::from_iter);
        match addresses(short).and_then(|short| Some((short, addresses(full)?))) {
            Some((short, full)) => short.iter().any(|address| full.contains(address)),
            None => full.trim_end_matches('.').matches('.').count() > 1,
        }
    }

    fn note(&mut self, note: ListNote) {
        // Lists are sometimes expanded twice, so a note that repeats a recent one is dropped.
        if !self.notes.iter().rev().take(64).any(|known| *known == note) {
            self.notes.push(note);
        }
    }

    fn skip(&mut self, error: ListError) -> Result<(), ListError> {
        self.skipped += 1;
        stderr_line(&format!("warning: {error}; skipping it"));
        if let Some(pointer) = error.pointer() {
            for line in pointer.lines() {
                stderr_line(&format!("  {line}"));
            }
        }
        Ok(())
    }
}
