//! One call from its options to its exit status: which hosts, which revision, all at once or in batches.
//!
//! [`Call::run`] selects the hosts, has the master prepare the push, starts the agents and concludes. A master with *staging* serves
//! each host a frozen *revision* of the site; without staging, hosts read the working tree.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::BString;

use super::audit::Audit;
use super::mode::Action;
use super::operator::{self, Terminal};
use super::output::{Form, Printer};
use super::results::Results;
use super::revisions::Revisions;
use super::select::{self, Selection};
use super::{
    Options, check_permission, hosts_file, interrupt, output_dir, own_host, refuse_on_client, role, source, trusted,
};
use crate::tools::cf::{cfrole, policy_check};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{BatchSizes, CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_master::attempts::{self, AttemptResult};
use dsau_master::calls::{Connector, MAX_PARALLEL, Run, default_parallel};
use dsau_master::fleet::Archive;
use dsau_master::push::{Kind, Pace, Prepared, Request, Source};
use dsau_master::rollout::{Batches, LostHosts, RolloutError};
use dsau_master::staging::Staging;
use dsau_master::{Master, PushLock};

/// One invocation of cfrun that calls hosts, for a push or a preview.
pub struct Call<'a> {
    pub options: Options,
    pub paths: Paths,
    /// The directory that records the result of calling each host, for `--retry`.
    pub records: PathBuf,
    /// This machine and its push lock; `None` if it is not a master, or cannot write its records.
    pub master: Option<(&'a Master, &'a PushLock)>,
    pub action: Action,
    pub pace: Pace,
    /// The classes that the call defines for the agents.
    pub defines: Vec<String>,
    pub audit: &'a Audit,
    /// The push could not be written to the history. Without staging it goes on all the same, but `--exit-status` fails.
    pub is_unrecorded: Cell<bool>,
}

impl<'a> Call<'a> {
    /// `source` is the tree that a master pushes. `agent_options` and `classes` are the words after the first and the second `--`.
    pub fn run(
        &self,
        mut source: Option<Source>,
        mut agent_options: Vec<BString>,
        mut classes: Vec<BString>,
    ) -> Result<Exit, Fail> {
        let options = &self.options;
        let paths = &self.paths;
        let (file, list) = self.read_hosts()?;
        let output_dir = output_dir(options.output_dir.as_ref(), &list)?;
        let staging = match self.master {
            Some((master, lock)) => Staging::open(master, lock).map_err(|error| operator::failed(error.into()))?,
            None => None,
        };
        let is_staged = self.action.is_staged();
        let is_dry = self.pace == Pace::Preview;
        let master = self.master.map(|(master, _)| master);
        if options.rebuild.is_some() && !is_staged {
            return Err(source::needs_staging(master, "--rebuild needs a master with staging"));
        }
        if options.batch.is_some() && (!is_staged || is_dry) {
            let what = "--batch needs a master with staging, and cannot be a dry run";
            return Err(source::needs_staging(master, what));
        }

        // Select the hosts. In a push, groups and classes are those of the tree that is pushed.
        let is_for_all = options.hosts.is_empty() && classes.is_empty() && options.file.is_none() && !options.retry;
        let tree = source.as_ref().map(|source| source.dir().to_path_buf());
        let inputs = match &tree {
            Some(tree) if self.action.kind() == Kind::Push => Some(tree.join("inputs")),
            _ => None,
        };
        let Some(selection) = self.select(&list, &file, inputs.as_deref())? else {
            return Ok(Exit::Done);
        };

        let Selection {
            mut hosts,
            missing,
            classes: named_classes,
        } = selection;
        // Classes narrow the selection. Without staging they are passed on, and each host evaluates them. With staging the master
        // must evaluate them now, because it assigns the revisions before any host is called.
        let has_policy_classes = !named_classes.is_empty() || select::policy_classes(&classes, paths);
        // The classes that were given as `@CLASS` go before those after the second `--`.
        classes.splice(0..0, named_classes);
        if is_staged && !classes.is_empty() {
            select::keep_members(&mut hosts, &std::mem::take(&mut classes), paths, inputs.as_deref())?;
        }

        if options.in_order {
            check_order(&hosts, &missing, !options.hosts.is_empty())?;
            if options.preview {
                print_order(&hosts);
            }
        }

        // A rollback, a rerun and a stored revision have the roles of an earlier day, which no update can change.
        if let Some(tree) = &tree
            && self.action.kind() == Kind::Push
            && options.revision.is_none()
        {
            cfrole::mention_updates(super::TOOL.name, tree);
        }

        // Check the site, record the push and assign the revisions.
        let mut push = self.prepare(staging, source.as_mut(), &list, &hosts, is_for_all)?;
        if is_dry && matches!(self.action, Action::Rollback { is_staged: false, .. }) {
            stderr_line("cfrun: without staging, hosts can preview only the working tree; no host was called");
            return Ok(Exit::Done);
        }

        // A plain push from a terminal prints a summary of the changes. Scripts, logs and users who pass options to the agents or ask
        // for detail get the output of the agents as it is, unless they ask for the summary.
        let is_plain = agent_options.is_empty() && !(options.verbose || options.debug);
        let shows_changes = options.changes || (is_staged && io::stdout().is_terminal() && is_plain);
        let form = self.form(&mut agent_options, output_dir, shows_changes);
        let is_concise = form == Form::Changes;

        // Describe how each host is called.
        let at_once = options.parallel.or_else(|| u16::try_from(list.max_child?).ok());
        let connector = match &push {
            Some(push) => push.connector(&host_names(&hosts)),
            None => Connector::new([]),
        };
        let run = Run {
            connector: &connector,
            hosts: &hosts,
            trusted: trusted(&hosts, options.trust, paths),
            options: agent_options,
            soft_classes: has_policy_classes && !classes.is_empty(),
            classes,
            offers_revisions: is_dry && push.as_ref().is_some_and(|push| push.plan().is_some()),
            keeps_newer: is_staged && self.action.kind() != Kind::Push,
            list: &list,
            at_once: at_once.map_or(default_parallel(hosts.len()), |at_once| {
                at_once.min(MAX_PARALLEL).into()
            }),
            paths: paths.clone(),
            note: &|host, note| stderr_line(&format!("cfrun:{}: {note}", host.name)),
        };

        // Set up the output. A dry run records nothing.
        let records = if is_dry { None } else { Some(self.records.as_path()) };
        let printer = Printer::new(form, &hosts).show_private(options.show_private);
        let number = push.as_ref().and_then(Prepared::number).unwrap_or_default();
        let mut results = Results::new(&hosts, &missing, printer, records, number);
        results.is_concise = is_concise;
        let recording_master = if is_dry {
            None
        } else {
            self.master.map(|(master, _)| master)
        };
        results.archive = recording_master.map(Archive::of_master);
        if is_staged
            && let Some(master) = recording_master
            && let Some(push) = &push
        {
            let mut revisions = Revisions::new(master, &hosts, push, matches!(self.action, Action::Rollback { .. }));
            revisions.is_concise = is_concise;
            results.revisions = Some(revisions);
            results.has_closing_line = shows_changes || push.pace() == Pace::Batches;
        }

        self.audit.start(&host_names(&hosts), push.as_ref());
        if !is_dry {
            let staged_master = if results.revisions.is_some() {
                recording_master
            } else {
                None
            };
            interrupt::watch(staged_master, &hosts, results.finished(), self.audit.clone());
        }

        self.call(&run, results, push.as_mut())
    }

    /// Reads the file of hosts, and checks that this user may call them. Returns its path and its hosts.
    fn read_hosts(&self) -> Result<(PathBuf, CfrunHosts), Fail> {
        let file = hosts_file(self.options.file.as_ref(), &self.paths)?;
        let mut list = CfrunHosts::read(&file).map_err(|error| Fail::new(Exit::Policy, error))?;
        check_permission(&list)?;
        if self.options.file.is_none() {
            own_host::add(&mut list, &self.paths);
        }
        Ok((file, list))
    }

    /// How the output is shown. Adds the options of the agents that this needs.
    fn form(&self, agent_options: &mut Vec<BString>, output_dir: Option<PathBuf>, shows_changes: bool) -> Form {
        let options = &self.options;
        let has_json = agent_options.iter().any(|option| option == "--json");
        let form = match output_dir {
            Some(dir) => Form::Files(dir),
            None if options.json || has_json => Form::Json,
            None if options.silent => Form::Bare,
            None if options.preview => Form::Preview,
            None if shows_changes => Form::Changes,
            None => Form::Text,
        };

        if options.preview {
            agent_options.push("--dry-run".into());
        }
        if options.preview || form == Form::Changes {
            agent_options.push("--diff".into());
        }
        let needs_events = options.json || matches!(form, Form::Preview | Form::Changes);
        if needs_events && !has_json {
            agent_options.push("--json".into());
        }
        form
    }

    /// Selects the hosts to call. Returns `None` if `--retry` finds no host that has failed.
    fn select<'l>(
        &self,
        list: &'l CfrunHosts,
        file: &Path,
        inputs: Option<&Path>,
    ) -> Result<Option<Selection<'l>>, Fail> {
        let mut selection = select::select(
            &self.options.hosts,
            self.options.in_order,
            list,
            file,
            &self.paths,
            inputs,
        )?;
        if self.master.is_none() && self.pace != Pace::Preview {
            let _ = dsau_master::import_failures(&self.paths.state(), &self.records);
        }
        if self.options.retry {
            let last = attempts::read(&self.records)
                .map_err(|error| Fail::new(Exit::Failed, "cannot read the results of the last calls").because(error))?;
            let has_failed = |host: &&CfrunHost| {
                last.get(&attempts::key(host))
                    .is_some_and(|last| last.result != AttemptResult::Done)
            };
            selection.hosts.retain(has_failed);
            if selection.hosts.is_empty() {
                stderr_line("cfrun: no host failed last time; nothing to retry");
                return Ok(None);
            }
        }

        if !self.options.trust && self.options.file.is_none() {
            refuse_on_client(&selection.hosts, &self.paths)?;
        }
        Ok(Some(selection))
    }

    /// Reads the usual `cfrun.hosts`, although `-f` names another file. Only the hosts of the usual file can be assigned a revision, so
    /// this fails if a called host is missing there, unless the hosts only rerun the revisions that they have.
    fn usual_hosts(&self, called: &[&str]) -> Result<CfrunHosts, Fail> {
        let mut usual = CfrunHosts::read(&self.paths.cfrun_hosts()).map_err(|e| Fail::new(Exit::Policy, e))?;
        own_host::add(&mut usual, &self.paths);
        let is_listed = |name: &str| usual.hosts.iter().any(|known| same_host(&known.name, name));
        if self.action.kind() != Kind::Rerun
            && let Some(name) = called.iter().find(|name| !is_listed(name))
        {
            let text = format!("{name} is not in cfrun.hosts, so it cannot be assigned its own revision");
            return Err(Fail::usage(text).hint("add it there, or call it with --no-freeze"));
        }
        Ok(usual)
    }

    /// Checks the site and prepares the push. Returns `None` on a machine that is not a master, or cannot write its records.
    fn prepare(
        &self,
        staging: Option<Staging<'a>>,
        source: Option<&mut Source>,
        list: &CfrunHosts,
        hosts: &[&CfrunHost],
        is_for_all: bool,
    ) -> Result<Option<Prepared<'a>>, Fail> {
        let options = &self.options;
        let names = host_names(hosts);
        let (Some(master), Some(source)) = (self.master, source) else {
            if matches!(self.action, Action::Rollback { .. }) {
                role::master(&self.paths)?;
                return Err(Fail::new(Exit::Failed, "cannot lock the master's records"));
            }
            if !options.no_check {
                policy_check::check(&self.paths, &names, options.json).map_err(|fail| fail.hint(operator::NO_CHECK))?;
            }
            return Ok(None);
        };

        // The managed hosts are all hosts of the site, whether they are called or not.
        let usual = if options.file.is_some() && staging.is_some() {
            Some(self.usual_hosts(&names)?)
        } else {
            None
        };
        let managed: Vec<&CfrunHost> = usual.as_ref().unwrap_or(list).hosts.iter().collect();
        let count_clients = |hosts: &[&CfrunHost]| hosts.iter().filter(|host| host.own_address.is_none()).count();
        // A push is partial if it may leave out a client. The master itself, which has an `own_address`, does not count.
        let request = Request {
            kind: self.action.kind(),
            hosts: &names,
            managed: &host_names(&managed),
            is_for_all,
            pace: self.pace,
            is_partial: !is_for_all && (options.file.is_some() || count_clients(hosts) != count_clients(&managed)),
            is_checked: !options.no_check && policy_check::is_master(&self.paths),
            defines: &self.defines,
            rebuild: options.rebuild.as_deref(),
        };
        let mut terminal = Terminal::new(&self.paths, options, &request, source);
        let prepared = Prepared::new(master, staging, source, &request, &mut terminal);
        self.is_unrecorded.set(terminal.is_unrecorded);
        prepared.map(Some).map_err(|error| terminal.failure(error))
    }

    /// Starts the agents, at once or in batches. Then it records and prints how the call has ended.
    fn call(&self, run: &Run<'_>, mut results: Results<'_>, mut push: Option<&mut Prepared<'_>>) -> Result<Exit, Fail> {
        let options = &self.options;
        let is_rollout = push.as_ref().is_some_and(|push| push.pace() == Pace::Batches);
        // A rollout may also need to call clients that are not selected, so it gets all of the list except the master.
        let mut clients: Vec<&CfrunHost> = run.list.hosts.iter().collect();
        if is_rollout && let Some(master_index) = own_host::position(&clients) {
            clients.remove(master_index);
        }
        let clients = run.of_others(&clients);
        let batches = is_rollout.then(|| Batches {
            sizes: options.batch.clone().unwrap_or_else(|| BatchSizes::of(run.hosts.len())),
            confirm_timeout: Duration::from_secs(options.confirm_timeout),
            wait: Duration::from_secs(options.batch_wait.unwrap_or_default()),
            accepts_outage: options.allow_stopped,
            keeps_order: options.in_order,
            ignores_lost: options.allow_lost,
            master: own_host::position(run.hosts),
            clients: &clients,
        });

        // `Ok(None)` means that the call was completed; `Ok(Some(_))` and an error mean that a rollout was stopped.
        let ended = match (&mut push, &options.migrate) {
            (Some(push), Some(link)) if self.pace != Pace::Preview => {
                let lost = LostHosts {
                    run,
                    clients: &clients,
                    are_ignored: options.allow_lost,
                };
                push.migrate(&lost, link, &mut |event| results.observe(event))
                    .map(|()| None)
            }
            (Some(push), _) => push.call(run, batches.as_ref(), &mut |event| results.observe(event)),
            (None, _) => {
                let all: Vec<usize> = (0..run.hosts.len()).collect();
                run.each(&all, &|host| run.call(host, None), &mut |progress| {
                    results.call(progress)
                });
                Ok(None)
            }
        };
        results.flush();

        let is_stopped = !matches!(ended, Ok(None));
        let prefix = if is_stopped { "rollout stopped after " } else { "" };
        self.audit.log(format_args!(
            "ended: {prefix}{}{}",
            results.summary(),
            results.failed_hosts()
        ));

        // Record the outcome in the history. A `--retry` without failures also completes a rollback that had missed some hosts.
        let has_failures = results.has_failures();
        if let Some(push) = push {
            let mut concluded = push.conclude(&format!("{prefix}{}", results.summary()), is_stopped, has_failures);
            if options.retry && !has_failures && self.pace != Pace::Preview {
                concluded = concluded.and_then(|()| push.end_rollback());
            }
            if let Err(error) = concluded {
                stderr_line(&format!("cfrun: {error}"));
                self.is_unrecorded.set(true);
            }
            results.is_repeatable = push.is_repeatable();
        }

        // If the rollout has ended with an error, neither the closing line nor the hint for skipped hosts applies.
        results.has_closing_line &= ended.is_ok();
        results.has_skipped &= ended.is_ok();
        let stopped = ended.as_ref().ok().and_then(Option::as_ref);
        let mut exit = results.conclude(options, stopped);
        if options.exit_status && self.is_unrecorded.get() && self.pace != Pace::Preview {
            exit = Exit::Failed;
        }

        ended.map_err(rollout_failed)?;
        Ok(exit)
    }
}

fn rollout_failed(error: RolloutError) -> Fail {
    let fail = Fail::new(Exit::Failed, "rollout stopped").because(&error);
    match error {
        RolloutError::LastInService(_) | RolloutError::UnknownDrain(..) => fail
            .hint("'cfagent --health' shows the state of a host; bring another one back, and repeat the command")
            .hint("to accept the outage, add --allow-stopped"),
        RolloutError::SilentInOrder(_) => {
            fail.hint("no host was changed; repeat the command when it answers, or leave it out")
        }
        RolloutError::PausedAtStart(_) => {
            fail.hint("no host was changed; repeat the command after 'cfagent --resume' there, or leave it out")
        }
        RolloutError::PausedInOrder(_) => {
            fail.hint("the hosts before it keep the revision; repeat the command after 'cfagent --resume' there")
        }
        RolloutError::NoMigration { .. } => {
            fail.hint("repeat the command when that host can go first, or leave out the hosts of its database")
        }
        RolloutError::LostInMigration { .. } => fail
            .hint("repeat the command when it answers")
            .hint("if it is certain that its migration has ended, as after a power cut, add --allow-lost"),
        RolloutError::StillMigrating { .. } => {
            fail.hint("repeat the command when it has ended; 'cfagent --activity' there shows it, and how to end it")
        }
        _ => fail,
    }
}

/// Refuses an order that a rollout cannot keep. Where the hosts are not named, the master simply goes last.
fn check_order(hosts: &[&CfrunHost], missing: &[String], is_named: bool) -> Result<(), Fail> {
    if let Some(name) = missing.first() {
        return Err(Fail::usage(format!(
            "the order cannot be kept without {name}, so nothing was pushed"
        )));
    }
    match own_host::position(hosts) {
        Some(position) if is_named && position + 1 < hosts.len() => Err(Fail::usage(format!(
            "{} is the master, which must be the last host of a rollout",
            hosts[position].name
        ))
        .hint("push to the hosts after it with a second command")),
        _ => Ok(()),
    }
}

fn print_order(hosts: &[&CfrunHost]) {
    let mut names = host_names(hosts);
    if let Some(position) = own_host::position(hosts) {
        names[position..].rotate_left(1);
    }
    stderr_line(&format!("cfrun: the order would be: {}", names.join(", ")));
}

fn host_names<'a>(hosts: &[&'a CfrunHost]) -> Vec<&'a str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}
