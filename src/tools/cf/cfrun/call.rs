//! One call from its options to its exit status: which hosts, which revision, all at once or in batches.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use bstr::BString;

use super::audit::Audit;
use super::mode::Action;
use super::operator::{self, Terminal};
use super::output::{Form, Printer};
use super::results::Results;
use super::revisions::{self, Revisions};
use super::select::{self, Selection};
use super::{Options, hosts_file, interrupt, output_dir, own_host, permitted, refuse_on_client, role, trusted};
use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_master::attempts::{self, AttemptResult};
use dsau_master::calls::{Connector, Lacks, MAX_PARALLEL, Run, default_parallel};
use dsau_master::fleet::Archive;
use dsau_master::push::{Kind, Pace, Prepared, Request, Source};
use dsau_master::rollout::{Batches, RolloutError};
use dsau_master::staging::Staging;
use dsau_master::{Master, PushLock};
use dsau_site_check::Purpose;

/// One call of hosts: a push or a preview.
pub struct Call<'a> {
    pub given: Options,
    pub paths: Paths,
    /// Where the attempts are recorded.
    pub records: PathBuf,
    pub master: Option<(&'a Master, &'a PushLock)>,
    pub action: Action,
    pub pace: Pace,
    pub audit: &'a Audit,
    /// Without staging a push goes on although its records have failed.
    pub is_unrecorded: Cell<bool>,
}

impl<'a> Call<'a> {
    pub fn run(
        &self,
        mut source: Option<Source>,
        mut options: Vec<BString>,
        mut classes: Vec<BString>,
    ) -> Result<Exit, Fail> {
        let given = &self.given;
        let paths = &self.paths;
        let file = hosts_file(given.file.as_ref(), paths)?;
        let mut list = CfrunHosts::read(&file).map_err(|e| Fail::new(Exit::Policy, e))?;
        permitted(&list)?;
        if given.file.is_none() {
            own_host::add(&mut list, paths);
        }

        let output_dir = output_dir(given.output_dir.as_ref(), &list)?;
        let staging = self.master.map(|(master, lock)| Staging::open(master, lock));
        let staging = staging
            .transpose()
            .map_err(|error| operator::failed(error.into()))?
            .flatten();
        let is_staged = self.action.is_staged();
        let is_dry = self.pace == Pace::Preview;
        if given.batch.is_some() && (!is_staged || is_dry) {
            let fail = Fail::usage("--batch needs a master with staging, and cannot be a dry run");
            return Err(fail.hint("'csync_wizard --enable staging' on the master enables it"));
        }

        let is_for_all = given.hosts.is_empty() && classes.is_empty() && given.file.is_none() && !given.retry;
        let tree = source.as_ref().map(|source| source.dir().to_path_buf());
        let inputs = tree
            .as_ref()
            .filter(|_| self.action.kind() == Kind::Push)
            .map(|tree| tree.join("inputs"));
        let Some(selection) = self.select(&list, &file, inputs.as_deref())? else {
            return Ok(Exit::Done);
        };

        let Selection {
            mut hosts,
            missing,
            classes: groups,
        } = selection;
        let soft_classes = !groups.is_empty() || select::policy_classes(&classes, paths);
        classes.splice(0..0, groups);
        if is_staged && !classes.is_empty() {
            select::keep_members(&mut hosts, &std::mem::take(&mut classes), paths, inputs.as_deref())?;
        }

        let mut push = self.prepare(staging, source.as_mut(), &list, &hosts, is_for_all)?;
        let tree = tree.filter(|_| self.master.is_some());
        if is_dry && matches!(self.action, Action::Rollback { is_staged: false, .. }) {
            stderr_line("cfrun: without staging, hosts can preview only the working tree; no host was called");
            return Ok(Exit::Done);
        }

        // Scripts and logs get the output of the agents as it is.
        let is_readable =
            is_staged && io::stdout().is_terminal() && options.is_empty() && !(given.verbose || given.debug);
        let form = self.form(&mut options, output_dir, is_readable);
        let at_once = given.parallel.or_else(|| u16::try_from(list.max_child?).ok());
        let new_rule = OnceLock::new();
        let old_hosts = Mutex::new(Vec::new());
        let warn_of_old_host = |host: &CfrunHost, lacks: Lacks| {
            let find = || policy_check::rule_for_new_agents(paths, tree.as_ref()?);
            if lacks == Lacks::Services
                && let Some(rule) = new_rule.get_or_init(find)
            {
                stderr_line(&format!(
                    "cfrun: warning: dsau on {} is too old for the rule at {rule}, and will refuse this policy",
                    host.name
                ));
                stderr_line(
                    "  hint: upgrade it, or move the rule to a file that is imported under the class dsau_services",
                );
            } else if let Ok(mut hosts) = old_hosts.lock() {
                hosts.push((host.name.clone(), lacks));
            }
        };

        let connector = push.as_ref().map(|push| push.connector(&host_names(&hosts)));
        let run = Run {
            connector: &connector.unwrap_or_else(|| Connector::new([])),
            on_old_host: &warn_of_old_host,
            hosts: &hosts,
            trusted: trusted(&hosts, given.trust, paths),
            options,
            soft_classes: soft_classes && !classes.is_empty(),
            classes,
            preview: given.preview,
            offers_revisions: is_dry && push.as_ref().is_some_and(|push| push.plan().is_some()),
            keeps_newer: is_staged && self.action.kind() != Kind::Push,
            list: &list,
            at_once: at_once.map_or(default_parallel(hosts.len()), |at_once| {
                at_once.min(MAX_PARALLEL).into()
            }),
            paths: paths.clone(),
            note: &|host, note| stderr_line(&format!("cfrun:{}: {note}", host.name)),
        };

        let records = if is_dry { None } else { Some(self.records.as_path()) };
        let printer = Printer::new(form, &hosts).show_private(given.show_private);
        let number = push.as_ref().and_then(Prepared::number).unwrap_or_default();
        let mut results = Results::new(&hosts, &missing, printer, records, number);
        let master = if is_dry {
            None
        } else {
            self.master.map(|(master, _)| master)
        };
        results.archive = master.map(Archive::of_master);

        if is_staged && let Some((master, push)) = master.zip(push.as_ref()) {
            let revisions = Revisions::new(master, &hosts, push, matches!(self.action, Action::Rollback { .. }));
            // A rollout asks the hosts themselves.
            if self.pace == Pace::AtOnce {
                revisions::warn_of_old_hosts(&hosts, &revisions.old_hosts(), false);
            }
            results.revisions = Some(revisions);
            results.has_closing_line = is_readable || self.pace == Pace::Batches;
        }

        self.audit.start(&host_names(&hosts), push.as_ref());
        if !is_dry {
            let staged = master.filter(|_| results.revisions.is_some());
            interrupt::watch(staged, &hosts, results.finished(), self.audit.clone());
        }

        let exit = self.call(&run, results, push.as_mut());
        let old_hosts = old_hosts.into_inner().unwrap_or_default();
        if let Some(tree) = tree.as_ref()
            && !old_hosts.is_empty()
        {
            policy_check::warn_of_old_hosts(tree, &old_hosts);
        }
        exit
    }

    /// How the output is shown. Adds the options of the agents that this needs.
    fn form(&self, options: &mut Vec<BString>, output_dir: Option<PathBuf>, is_readable: bool) -> Form {
        let given = &self.given;
        let has_json = options.iter().any(|option| option == "--json");
        let form = match output_dir {
            Some(dir) => Form::Files(dir),
            None if given.json || has_json => Form::Json,
            None if given.silent => Form::Bare,
            None if given.preview => Form::Preview,
            None if is_readable => Form::Changes,
            None => Form::Text,
        };

        options.extend(given.preview.then(|| "--dry-run".into()));
        options.extend((given.preview || form == Form::Changes).then(|| "--diff".into()));
        let needs_events = given.json || matches!(form, Form::Preview | Form::Changes);
        options.extend((needs_events && !has_json).then(|| "--json".into()));
        form
    }

    /// `None`: there is nothing to retry.
    fn select<'l>(
        &self,
        list: &'l CfrunHosts,
        file: &Path,
        inputs: Option<&Path>,
    ) -> Result<Option<Selection<'l>>, Fail> {
        let mut selection = select::select(&self.given.hosts, list, file, &self.paths, inputs)?;
        if self.pace != Pace::Preview {
            let _ = attempts::import(&self.paths.state(), &self.records);
        }
        if self.given.retry {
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

        if !self.given.trust && self.given.file.is_none() {
            refuse_on_client(&selection.hosts, &self.paths)?;
        }
        Ok(Some(selection))
    }

    /// With `-f`: the usual `cfrun.hosts`. Only its hosts can have a revision of their own.
    fn usual_hosts(&self, called: &[&str]) -> Result<CfrunHosts, Fail> {
        let mut usual = CfrunHosts::read(&self.paths.cfrun_hosts()).map_err(|e| Fail::new(Exit::Policy, e))?;
        own_host::add(&mut usual, &self.paths);
        let is_unknown = |name: &&&str| !usual.hosts.iter().any(|known| same_host(&known.name, name));
        match called
            .iter()
            .filter(|_| self.action.kind() != Kind::Rerun)
            .find(is_unknown)
        {
            Some(name) => {
                let text = format!("{name} is not in cfrun.hosts, so it cannot be assigned its own revision");
                Err(Fail::usage(text).hint("add it there, or call it with --no-freeze"))
            }
            None => Ok(usual),
        }
    }

    /// `None` on a machine that is not a master, or cannot write its records.
    fn prepare(
        &self,
        staging: Option<Staging<'a>>,
        source: Option<&mut Source>,
        list: &CfrunHosts,
        hosts: &[&CfrunHost],
        is_for_all: bool,
    ) -> Result<Option<Prepared<'a>>, Fail> {
        let given = &self.given;
        let names = host_names(hosts);
        let Some((master, source)) = self.master.zip(source) else {
            if matches!(self.action, Action::Rollback { .. }) {
                role::master(&self.paths)?;
                return Err(Fail::new(Exit::Failed, "cannot lock the master's records"));
            }
            return operator::check_policy(&self.paths, None, given, &names, Purpose::Check).map(|_| None);
        };

        let usual = (given.file.is_some() && staging.is_some())
            .then(|| self.usual_hosts(&names))
            .transpose()?;
        let managed: Vec<&CfrunHost> = usual.as_ref().unwrap_or(list).hosts.iter().collect();
        let clients = |hosts: &[&CfrunHost]| hosts.iter().filter(|host| host.own_address.is_none()).count();
        let request = Request {
            kind: self.action.kind(),
            hosts: &names,
            managed: &host_names(&managed),
            is_for_all,
            pace: self.pace,
            is_partial: !is_for_all && (given.file.is_some() || clients(hosts) != clients(&managed)),
        };
        let mut terminal = Terminal::new(&self.paths, given, &request);
        let prepared = Prepared::new(master, staging, source, &request, &mut terminal);
        self.is_unrecorded.set(terminal.is_unrecorded);
        prepared.map(Some).map_err(|error| terminal.failure(error))
    }

    fn call(&self, run: &Run<'_>, mut results: Results<'_>, mut push: Option<&mut Prepared<'_>>) -> Result<Exit, Fail> {
        let given = &self.given;
        let mut clients: Vec<&CfrunHost> = run.list.hosts.iter().collect();
        if self.pace == Pace::Batches
            && let Some(own) = own_host::position(&clients)
        {
            clients.remove(own);
        }

        let clients = run.of_others(&clients);
        let batches = given.batch.clone().map(|sizes| Batches {
            sizes,
            confirm_timeout: Duration::from_secs(given.confirm_timeout),
            wait: Duration::from_secs(given.batch_wait.unwrap_or_default()),
            accepts_outage: given.allow_stopped,
            master: own_host::position(run.hosts),
            clients: &clients,
        });
        let ended = match &mut push {
            Some(push) => push.call(run, batches.as_ref(), &mut |event| results.observe(event)),
            None => {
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

        let has_failures = results.has_failures();
        if let Some(push) = push {
            let mut concluded = push.conclude(&format!("{prefix}{}", results.summary()), is_stopped, has_failures);
            if given.retry && !has_failures && self.pace != Pace::Preview {
                concluded = concluded.and_then(|()| push.end_rollback());
            }
            if let Err(error) = concluded {
                stderr_line(&format!("cfrun: {error}"));
                self.is_unrecorded.set(true);
            }
            results.is_repeatable = push.is_repeatable();
        }

        results.has_closing_line &= ended.is_ok();
        results.has_skipped &= ended.is_ok();
        let mut exit = results.conclude(given, ended.as_ref().ok().and_then(Option::as_ref));
        if given.exit_status && self.is_unrecorded.get() && self.pace != Pace::Preview {
            exit = Exit::Failed;
        }

        ended.map(|_| exit).map_err(|error| {
            let fail = Fail::new(Exit::Failed, "rollout stopped").because(&error);
            match error {
                RolloutError::LastInService(_) | RolloutError::UnknownDrain(..) => fail
                    .hint(
                        "'cfagent --health' shows the state of a host; bring another one back, and repeat the command",
                    )
                    .hint("to accept the outage, add --allow-stopped"),
                _ => fail,
            }
        })
    }
}

fn host_names<'a>(hosts: &[&'a CfrunHost]) -> Vec<&'a str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}
