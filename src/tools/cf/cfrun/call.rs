//! One call from its options to its exit status: which hosts, which revision, all at once or in batches.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use bstr::BString;

use super::output::{Form, Printer};
use super::results::Results;
use super::select::{self, Selection, folded};
use super::{Options, history, hosts_file, output_dir, own_host, permitted, push, refuse_on_client, trusted};
use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_master::attempts::{self, AttemptResult};
use dsau_master::calls::{DEFAULT_PARALLEL, MAX_PARALLEL, Run};
use dsau_master::fleet::Archive;
use dsau_master::pushes::Push;
use dsau_master::rollout::Rollout;
use dsau_master::staging::Staging;
use dsau_master::{Master, PushLock};
use dsau_transfer::fsx::Revision;

/// One call of hosts: a push or a preview.
pub struct Call<'a> {
    pub given: Options,
    pub paths: Paths,
    /// Where the attempts are recorded.
    pub records: PathBuf,
    pub master: Option<(&'a Master, &'a PushLock)>,
    pub is_dry: bool,
}

/// What the master has prepared for a call.
#[derive(Default)]
struct Prepared {
    /// The number in the history.
    push: Option<u64>,
    /// The revision that is pushed.
    revision: Option<Revision>,
    candidate: Option<String>,
}

impl Call<'_> {
    pub fn run(&self, mut options: Vec<BString>, mut classes: Vec<BString>) -> Result<Exit, Fail> {
        let (given, paths) = (&self.given, &self.paths);
        let file = hosts_file(given.file.as_ref(), paths)?;
        let mut list = CfrunHosts::read(&file).map_err(|e| Fail::new(Exit::Policy, e))?;
        permitted(&list)?;
        let own_address = given.file.is_none().then(|| own_host::add(&mut list, paths)).flatten();
        let output_dir = output_dir(given.output_dir.as_ref(), &list)?;
        let staging = self.master.map(|(master, lock)| Staging::open(master, lock));
        let mut staging = staging.transpose().map_err(push::failed)?.flatten();
        if given.batch.is_some() && (staging.is_none() || self.is_dry) {
            let fail = Fail::usage("--batch needs a master with staging, and cannot be a dry run");
            return Err(fail.hint("'csync_wizard --enable staging' on the master enables it"));
        }
        let is_for_all = given.hosts.is_empty() && classes.is_empty() && given.file.is_none() && !given.retry;
        let Some(selection) = self.select(&list, &file)? else {
            return Ok(Exit::Done);
        };
        let Selection {
            mut hosts,
            missing,
            classes: groups,
        } = selection;
        let soft_classes = !groups.is_empty() || select::policy_classes(&classes, paths);
        classes.splice(0..0, groups);
        if let Some(staging) = &mut staging {
            if !classes.is_empty() {
                select::keep_members(&mut hosts, &std::mem::take(&mut classes), paths)?;
            }
            self.register(staging, &list, &hosts)?;
        }
        let clients = |hosts: &mut dyn Iterator<Item = &CfrunHost>| hosts.filter(|host| host.line > 0).count();
        let has_all_clients = is_for_all
            || given.file.is_none() && clients(&mut hosts.iter().copied()) == clients(&mut list.hosts.iter());
        let prepared = self.prepare(staging.as_mut(), &hosts, is_for_all, has_all_clients)?;
        if given.preview {
            options.extend(["--dry-run", "--diff"].map(BString::from));
        }
        let json = given.json || options.iter().any(|option| option == "--json");
        // The display of a preview is made of the agents' events.
        let needs_events = json || given.preview && !given.silent && output_dir.is_none();
        if needs_events && !options.iter().any(|option| option == "--json") {
            options.push("--json".into());
        }
        let at_once = given.parallel.or_else(|| u16::try_from(list.max_child?).ok());
        let new_rule = OnceLock::new();
        let warn_of_old_host = |host: &CfrunHost| {
            let find = || self.master.and_then(|_| policy_check::rule_for_new_agents(paths));
            if let Some(rule) = new_rule.get_or_init(find) {
                stderr_line(&format!(
                    "cfrun: warning: dsau on {} is too old for the rule at {rule}, and will refuse this policy",
                    host.name
                ));
                stderr_line(
                    "  hint: upgrade it, or move the rule to a file that is imported under the class dsau_services",
                );
            }
        };
        let run = Run {
            on_old_host: &warn_of_old_host,
            hosts: &hosts,
            trusted: trusted(&hosts, given.trust, paths),
            options,
            soft_classes: soft_classes && !classes.is_empty(),
            classes,
            preview: given.preview,
            candidate: prepared.candidate.clone(),
            list: &list,
            own_address,
            at_once: usize::from(at_once.unwrap_or(DEFAULT_PARALLEL).min(MAX_PARALLEL)),
            paths: paths.clone(),
            note: &|host, note| stderr_line(&format!("cfrun:{}: {note}", host.name)),
        };
        let form = match output_dir {
            Some(dir) => Form::Files(dir),
            None if json => Form::Json,
            None if given.silent => Form::Bare,
            None if given.preview => Form::Preview,
            None => Form::Text,
        };
        let records = Some(self.records.as_path()).filter(|_| !given.preview);
        let printer = Printer::new(form, &hosts).show_private(given.show_private);
        let mut results = Results::new(&hosts, &missing, printer, records, prepared.push.unwrap_or_default());
        results.archive = self.master.map(|(master, _)| Archive::below(master.records()));
        self.call(&run, results, staging, prepared, is_for_all)
    }

    /// `None`: there is nothing to retry.
    fn select<'l>(&self, list: &'l CfrunHosts, file: &Path) -> Result<Option<Selection<'l>>, Fail> {
        let mut selection = select::select(&self.given.hosts, list, file, &self.paths)?;
        let _ = attempts::import(&self.paths.state(), &self.records);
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

    /// Tells the server how to recognize the hosts. Only those of the usual `cfrun.hosts` can have a revision of their own.
    fn register(&self, staging: &mut Staging<'_>, list: &CfrunHosts, hosts: &[&CfrunHost]) -> Result<(), Fail> {
        let usual = match self.given.file {
            Some(_) => {
                let mut usual = CfrunHosts::read(&self.paths.cfrun_hosts()).map_err(|e| Fail::new(Exit::Policy, e))?;
                own_host::add(&mut usual, &self.paths);
                Some(usual)
            }
            None => None,
        };
        let managed: Vec<&str> = usual
            .as_ref()
            .unwrap_or(list)
            .hosts
            .iter()
            .map(|host| host.name.as_str())
            .collect();
        let called = host_names(hosts);
        let is_unknown = |name: &&&str| !managed.iter().any(|known| dsau_base::text::same_host(known, name));
        if let Some(name) = called
            .iter()
            .filter(|_| usual.is_some() && self.freezes())
            .find(is_unknown)
        {
            let fail = Fail::usage(format!(
                "{name} is not in cfrun.hosts, so it cannot be assigned its own revision"
            ));
            return Err(fail.hint("add it there, or call it with --no-freeze"));
        }
        staging.register(&managed, &called);
        Ok(())
    }

    fn freezes(&self) -> bool {
        !self.given.no_freeze && (!self.given.retry || self.given.pushes.is_rollback())
    }

    /// Restores, checks and records the working tree; with staging, makes it the revision of the hosts.
    fn prepare(
        &self,
        staging: Option<&mut Staging<'_>>,
        hosts: &[&CfrunHost],
        is_for_all: bool,
        has_all_clients: bool,
    ) -> Result<Prepared, Fail> {
        let restores = history::roll_back(
            &self.given.pushes,
            &self.paths,
            self.master.map(|(_, lock)| lock),
            has_all_clients,
        )?;
        let mut prepared = Prepared::default();
        let Some(((master, lock), staging)) = self.master.zip(staging) else {
            push::check_policy(&self.paths, &self.given)?;
            let master = self.master.filter(|_| !self.is_dry);
            prepared.push = master.and_then(|(master, lock)| push::record_live(master, lock, restores));
            return Ok(prepared);
        };
        if !self.freezes() || hosts.is_empty() {
            // With a full disk, hosts can still run the revisions that they have.
            if let Err(error) = staging.save() {
                stderr_line(&format!("cfrun: {error}"));
            }
            return Ok(prepared);
        }
        let frozen = push::freeze(master, staging, &self.given, self.is_dry)?;
        if self.is_dry {
            prepared.candidate = Some(staging.offer(&frozen).map_err(push::failed)?);
            return Ok(prepared);
        }
        let entry = Push {
            restores,
            // Until it has succeeded.
            stopped: self.given.batch.is_some(),
            partial: !has_all_clients,
            ..lock.entry()
        };
        let (number, revision) = push::record(master, entry, &frozen).map_err(|error| push::failed(error.into()))?;
        let names = host_names(hosts);
        if self.given.batch.is_none() {
            staging
                .assign(&revision, Some(names.as_slice()).filter(|_| !is_for_all))
                .map_err(push::failed)?;
        }
        let whom = if is_for_all {
            "all hosts".to_string()
        } else {
            folded(&names)
        };
        stderr_line(&format!("cfrun: pushing revision {} to {whom}", revision.number));
        prepared.push = Some(number);
        prepared.revision = Some(revision);
        Ok(prepared)
    }

    fn call(
        &self,
        run: &Run<'_>,
        mut results: Results<'_>,
        mut staging: Option<Staging<'_>>,
        prepared: Prepared,
        is_for_all: bool,
    ) -> Result<Exit, Fail> {
        let ended = match (&self.given.batch, prepared.revision.clone(), staging.as_mut()) {
            (Some(sizes), Some(revision), Some(staging)) => {
                let rollout = Rollout {
                    run,
                    revision,
                    sizes,
                    confirm_timeout: Duration::from_secs(self.given.confirm_timeout),
                    master: own_host::position(run.hosts),
                    is_for_all,
                };
                rollout.run(staging, &mut |event| results.rollout(event))
            }
            _ => {
                let all: Vec<usize> = (0..run.hosts.len()).collect();
                let work = |host| match &prepared.revision {
                    Some(revision) => run.call(host).expecting(run.hosts[host], revision),
                    None => run.call(host),
                };
                run.each(&all, &work, &mut |progress| results.call(progress));
                Ok(None)
            }
        };
        results.flush();
        if let (Some((master, _)), Some(number)) = (self.master, prepared.push) {
            let is_stopped = !matches!(ended, Ok(None));
            let prefix = if is_stopped { "rollout stopped after " } else { "" };
            push::conclude(
                master,
                staging.as_ref(),
                number,
                &format!("{prefix}{}", results.summary()),
                is_stopped,
            );
        }
        let exit = results.conclude(&self.given, ended.as_ref().ok().and_then(Option::as_ref));
        ended
            .map(|_| exit)
            .map_err(|error| Fail::new(Exit::Failed, "rollout stopped").because(error))
    }
}

fn host_names<'a>(hosts: &[&'a CfrunHost]) -> Vec<&'a str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}
