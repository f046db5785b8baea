//! The hosts a fan-out tool acts on and how ssh reaches them: options, environment and defaults.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use super::list_sources::{GroupsOf, SystemSources, policy_groups};
use super::target_options::TargetOptions;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, Host, HostFilter, HostName, HostSet, ListError, ListNote, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_base::text;
use dsau_fanout::fan::history::RunReport;
use dsau_fanout::fan::logins::{Login, Prober, SudoUse};
use dsau_fanout::fan::{self, Input, Job, Options, StopSignals};
use dsau_fanout::ssh::{self, EndMarker, Ssh};

/// The hosts of one run of a tool, and the settings with which their jobs are started.
pub struct Targets {
    pub hosts: Vec<Host>,
    /// Run on this machine without ssh: no host was named, or `--local`.
    pub local: bool,
    pub ssh: Arc<Ssh>,
    pub options: Options,
    /// The host list was read from standard input.
    pub stdin_used: bool,
    /// Entries of the list could not be used.
    pub incomplete: bool,
    /// Remarks on words that remove hosts.
    notes: Vec<ListNote>,
    /// With `--retry`: the rank of each host, which is its position in the original run (`%n` of `--subst`).
    ranks: HashMap<Host, usize>,
    /// No host was named anywhere.
    by_default: bool,
    /// The result of [`Targets::choose_logins`].
    logins: RefCell<HashMap<Host, Login>>,
}

impl Targets {
    /// The exit status of a run, which is a failure if entries of the host list could not be used.
    pub fn status(&self, exit: Exit) -> Exit {
        match exit.code() {
            0 if self.incomplete => Exit::Failed,
            _ => exit,
        }
    }

    /// From the options, else WCOLL, else CFANOUT_HOSTS, else the cluster members, else this machine.
    pub fn from_args(options: &TargetOptions, groups: &GroupsOf) -> Result<Self, Fail> {
        let mut source = SystemSources::new(groups);
        let (set, local) = selected(&options.hosts, Some("-w"), &mut source)?;
        Targets::build(options, set, local, None, source)
    }

    /// The hosts of an earlier run, as `--retry` selects them.
    pub fn from_report(options: &TargetOptions, hosts: Vec<Host>, run: &RunReport) -> Result<Self, Fail> {
        let source = SystemSources::default();
        let set = HostSet::from_iter(hosts);
        Ok(Targets {
            ranks: run.ranks(),
            by_default: false,
            ..Targets::build(options, set, run.local, Some(run), source)?
        })
    }

    /// The rank of the host at index `place` of `hosts`. That is `place` itself, except with `--retry`, where a host keeps the rank that
    /// it had in the original run.
    pub fn rank(&self, place: usize) -> usize {
        self.hosts
            .get(place)
            .and_then(|host| self.ranks.get(host))
            .copied()
            .unwrap_or(place)
    }

    /// Reports if a run acts only on this machine because no hosts were named.
    pub fn report_default(&self, prog: &str) {
        if !self.by_default || !self.local {
            return;
        }
        stderr_line(&format!(
            "{prog}: no hosts given: using this machine only, {}",
            hosts::fold(&self.hosts)
        ));
        if Paths::from_env().cfrun_hosts().is_file() {
            stderr_line("  hint: -w @cfrun names the hosts that cfrun manages");
        }
    }

    /// Asks before a command without a host list runs on a master, if somebody is at the terminal.
    pub fn confirm_default(&self) -> Result<(), Fail> {
        let at_terminal = || std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        let on_master = self.by_default && self.local && Paths::from_env().cfrun_hosts().is_file();
        if on_master && at_terminal() && !super::confirm::confirm("Run it on this machine?") {
            return Err(Fail::new(Exit::Failed, "nothing was run"));
        }
        Ok(())
    }

    /// Removes the excluded hosts from `set`, and sets up ssh. `repeated` is the report of `--retry`, which supplies the user and the
    /// ssh options where the command line has none.
    fn build(
        options: &TargetOptions,
        mut set: HostSet,
        local: bool,
        repeated: Option<&RunReport>,
        mut source: SystemSources,
    ) -> Result<Self, Fail> {
        for text in &options.exclude {
            let excluded = HostFilter::parse("-x", text, &mut source).map_err(|e| unusable_list(Some("-x"), &e))?;
            // For pdsh and clush, `web1` and `web1.example.com` are two hosts. Still, `-x web1` removes `web1.example.com` if the list
            // has no plain `web1`. That takes a second step, which needs the list as it was before the exclusion.
            let before = source.names_as_written.then(|| set.clone());
            excluded.remove_from(&mut set, &mut source);
            if let Some(before) = before {
                excluded.remove_short_names(&before, &mut set, &mut source);
            }
        }

        if set.is_empty() {
            return Err(Fail::usage("no hosts are selected").hint("see hostlist(7)"));
        }

        let user = options.user.clone().or_else(|| repeated?.user.clone());
        if let Some(user) = user.as_deref().filter(|user| user.is_empty() || user.starts_with('-')) {
            return Err(Fail::usage(format!("'{user}' is not a valid user name")));
        }

        let window = match options.fanout {
            Some(n) => (n as usize).min(fan::widest_window()),
            None => fan::default_window(),
        };
        let hosts: Vec<Host> = set.into_iter().collect();

        // The options of the command line precede those of the report, because ssh takes the first value. `--user` replaces a
        // `User=` of the report.
        let is_user = |option: &String| option.to_ascii_lowercase().starts_with("user=");
        let repeated_options = repeated
            .iter()
            .flat_map(|run| &run.ssh_options)
            .filter(|option| options.user.is_none() || !is_user(option));
        let ssh_options = options
            .ssh_option
            .iter()
            .chain(repeated_options)
            .map(ssh_option)
            .collect::<Result<Vec<String>, Fail>>()?;
        let mut ssh = Ssh {
            connect_seconds: options.connect_timeout.filter(|&n| n > 0).unwrap_or(10),
            waits_for_prompts: options.connect_timeout.is_none() && super::password_prompt::terminal().is_ok(),
            user,
            options: ssh_options,
            ..Ssh::default()
        };
        if !ssh.needs_own_connection() {
            ssh.multiplex = options.kept_connections(hosts.len(), local)?;
        }

        Ok(Targets {
            hosts,
            local,
            ssh: Arc::new(ssh),
            options: Options {
                window,
                command_timeout: options
                    .command_timeout
                    .filter(|&n| n > 0)
                    .map(|n| Duration::from_secs(u64::from(n))),
                end_marker: EndMarker::new(),
                ..Options::windowed(window)
            },
            stdin_used: source.stdin_used,
            incomplete: source.skipped > 0,
            notes: source.notes,
            ranks: HashMap::new(),
            by_default: local,
            logins: RefCell::default(),
        })
    }

    /// Replaces the hosts at the prompt of `cexec -i`.
    pub fn replace_hosts(&mut self, options: &TargetOptions, local: bool, set: HostSet) -> Result<(), Fail> {
        self.local = local;
        let keep = if self.ssh.needs_own_connection() {
            None
        } else {
            options.kept_connections(set.len(), local)?
        };
        Arc::make_mut(&mut self.ssh).multiplex = keep;
        self.hosts = set.into_iter().collect();
        Ok(())
    }

    /// Reports exclusions that match no host, and exclusions that match a host only without its domain. With `only_effects`, just the
    /// second kind is reported, which has removed a host.
    pub fn report_exclusions(&self, prog: &str, only_effects: bool) {
        let shown = |note: &&ListNote| !only_effects || matches!(note, ListNote::OtherSpelling(..));
        for note in self.notes.iter().filter(shown) {
            stderr_line(&format!("{prog}: {note}"));
        }
    }

    /// With `--dry-run` prints the hosts, and gives the exit status.
    pub fn dry_run(&self, options: &TargetOptions) -> Option<Exit> {
        if !options.dry_run {
            return None;
        }
        let mut out = dsau_base::diag::Out::stdout();
        for label in self.labels() {
            let _ = out.line(label);
        }
        Some(self.status(Exit::Done))
    }

    /// Decides which hosts get the login that csync_wizard has recorded. It must precede [`Targets::job`], and may contact hosts.
    pub fn choose_logins(&self, gateways: &[Host], stop: &StopSignals, sudo: SudoUse) -> Result<(), Fail> {
        if self.local {
            return Ok(());
        }

        let prober = self.prober(gateways, stop, sudo);
        let paths = Paths::from_env();
        let chosen = prober.choose(&self.hosts, &super::master::recorded_logins(&paths), &paths);
        self.logins.replace(chosen.map_err(super::cannot_run)?);
        Ok(())
    }

    pub fn prober<'a>(&'a self, gateways: &'a [Host], stop: &'a StopSignals, sudo: SudoUse) -> Prober<'a> {
        Prober {
            ssh: &self.ssh,
            gateways,
            options: &self.options,
            stop,
            sudo,
        }
    }

    pub fn login(&self, host: &Host) -> Login {
        self.logins
            .borrow()
            .get(host)
            .cloned()
            .unwrap_or_else(|| Login::of(host))
    }

    pub fn job(&self, host: &Host, command: &Arc<[OsString]>, input: Input) -> Job {
        if self.local {
            Job {
                host: host.clone(),
                start: ssh::local(command).into(),
                input,
            }
        } else {
            self.login(host).job(&self.ssh, host, command, input)
        }
    }

    /// The name before output of each host; with user and port where two hosts have the same name.
    pub fn labels(&self) -> Vec<String> {
        labels(&self.hosts)
    }
}

fn labels(hosts: &[Host]) -> Vec<String> {
    let mut count = HashMap::new();
    for host in hosts {
        *count.entry(host.name.as_str()).or_insert(0) += 1;
    }
    let label = |host: &Host| match count.get(host.name.as_str()) {
        Some(1) => host.name.clone(),
        _ => host.to_string(),
    };
    hosts.iter().map(label).collect()
}

/// Checks an option for ssh, `Key=value`. Options that the fan-out itself depends on are refused.
fn ssh_option(text: &String) -> Result<String, Fail> {
    let fail = |why: &str| Err(Fail::usage(format!("--ssh-option {text}")).because(why));
    let Some((key, value)) = text.split_once('=') else {
        return fail("expected KEY=VALUE, as in ssh_config(5)");
    };
    if key.is_empty() || !key.bytes().all(|b| b.is_ascii_alphanumeric()) || value.contains(['\n', '\0']) {
        return fail("expected KEY=VALUE, as in ssh_config(5)");
    }

    let reserved = [
        ("ControlMaster", "use --mux or --no-mux"),
        ("ControlPath", "use --mux or --no-mux"),
        ("ControlPersist", "use --persist"),
        (
            "LogLevel",
            "ssh's messages are needed to distinguish its failures from those of the command",
        ),
        (
            "RequestTTY",
            "a terminal would merge stdout and stderr; commands end with the connection even without one",
        ),
        ("RemoteCommand", "give the command on the command line"),
        ("ConnectTimeout", "use -t"),
        ("BatchMode", "ssh cannot prompt during a run on many hosts"),
    ];
    match reserved.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)) {
        Some((_, why)) => fail(why),
        None => Ok(text.clone()),
    }
}

/// Hosts and labels without the domain if all hosts have the same one, as pdsh does. An IP address in the list keeps all
/// names whole, and so do hosts that only the domain tells apart.
pub fn without_domain(hosts: &[Host]) -> (Vec<Host>, Vec<String>) {
    let domains: std::collections::HashSet<&str> = hosts
        .iter()
        .filter_map(|host| HostName::new(&host.name).domain())
        .collect();
    let has_address = hosts.iter().any(|host| host.name.parse::<std::net::IpAddr>().is_ok());
    let with_domains = hosts;
    let mut hosts = hosts.to_vec();
    if domains.len() == 1 && !has_address {
        for host in &mut hosts {
            host.name.truncate(host.name.find('.').unwrap_or(host.name.len()));
        }
    }
    let has_duplicates = hosts.iter().collect::<std::collections::HashSet<_>>().len() < with_domains.len();
    if has_duplicates {
        hosts = with_domains.to_vec();
    }
    let labels = labels(&hosts);
    (hosts, labels)
}

/// Expands the lists of an option; `option` names it in errors. Without lists, and for lists that only filter, the hosts come from
/// [`default_hosts`]. The Boolean is true if no hosts are named anywhere, so that the set is only this machine.
pub fn selected(lists: &[String], option: Option<&str>, source: &mut SystemSources) -> Result<(HostSet, bool), Fail> {
    if lists.is_empty() {
        return default_hosts(source);
    }

    let text = lists.join(",");
    let fail = |e: ListError| unusable_list(option, &e);
    if hosts::only_filters(&text).map_err(fail)? {
        let (set, local) = default_hosts(source)?;
        if local {
            let what = format!("'{text}' only filters hosts, and there is no list to filter");
            return Err(Fail::usage(what).hint("see hostlist(7)"));
        }
        return Ok((hosts::filter_with(&text, set, source).map_err(fail)?, false));
    }
    Ok((hosts::expand_with(&text, source).map_err(fail)?, false))
}

/// The hosts for a command line without a list: from WCOLL, CFANOUT_HOSTS or the cluster. The Boolean is true if none of these names
/// any, so that the set is only this machine.
pub fn default_hosts(source: &mut SystemSources) -> Result<(HostSet, bool), Fail> {
    for variable in ["WCOLL", "CFANOUT_HOSTS"] {
        if let Some(file) = std::env::var_os(variable).filter(|file| !file.is_empty()) {
            let name = file.to_string_lossy();
            let fail = |e: &dyn std::fmt::Display| Fail::new(Exit::Usage, variable).because(e);
            let bytes = text::read_file(Path::new(&file)).map_err(|e| fail(&e))?;
            let set = hosts::expand_lines(&bytes, &name, source).map_err(|e| unusable_list(Some(variable), &e))?;
            if set.is_empty() {
                return Err(fail(&format!("{name} matches no host")));
            }
            return Ok((set, false));
        }
    }

    let members = cluster_members()?;
    if !members.is_empty() {
        return Ok((members, false));
    }

    let host = Host::named(&kernel_host_name()).unwrap_or(Host {
        name: "localhost".into(),
        user: None,
        port: None,
    });
    Ok((HostSet::from_iter([host]), true))
}

/// The error for a host list: the option it came from, the reason, and a pointer to the place.
pub fn unusable_list(option: Option<&str>, error: &ListError) -> Fail {
    let fail = match option {
        Some(option) => Fail::usage(option).because(error),
        None => Fail::usage(error),
    };
    match error.pointer() {
        Some(pointer) => fail.show(pointer),
        None => fail,
    }
}

/// The members of the cluster of this machine; empty outside a cluster.
fn cluster_members() -> Result<HostSet, Fail> {
    let cluster = dsau_cluster::here(&Paths::from_env())
        .map_err(|e| Fail::new(Exit::Policy, "cannot read the list of cluster members").because(e))?;
    cluster
        .members()
        .iter()
        .map(|name| Host::named(name))
        .collect::<Result<HostSet, _>>()
        .map_err(|e| Fail::new(Exit::Policy, "invalid cluster member name").because(e))
}
