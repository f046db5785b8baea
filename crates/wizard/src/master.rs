//! Choice 1 of the menu: set up a master, with or without clients.

use std::path::PathBuf;

use dsau_base::diag::Exit;
use dsau_base::hosts::HostName;
use dsau_base::sys::{self, DeferredSignals, Paths};
use dsau_master::Master;

use super::answers::{Action, Answers};
use super::client;
use super::context::{Wizard, worst_exit};
use super::current_config::CurrentConfig;
use super::error::WizardError;
use super::files::{self, PolicyFile, PolicyValues};
use super::fleet::{Fleet, Member};
use super::journal::Journal;
use super::local;
use super::names::{ResolvedHost, domain_list};
use super::question;
use super::staging;
use super::text;
use super::transaction::Run;
use super::trust::Trust;
use dsau_setup::backup::Backups;
use dsau_setup::backup::private_dir;
use dsau_setup::dialog::DialogError;

impl<'w> Wizard<'w> {
    /// Asks the questions. `None`: the administrator cancelled.
    pub(super) fn ask_master(&mut self) -> Result<Option<Answers>, WizardError> {
        self.require_owner()?;
        self.refuse_on_client()?;
        let package = self.ask_package()?;
        if package.is_none() {
            let own = self.own_name()?;
            self.dialog.say(&format!("\n{}\n", text::configured_on(&own)))?;
        }
        let (package, master) = match package {
            Some((package, master)) => (Some(package), master),
            None => (None, self.master(None)?),
        };
        local::check_writable(self.paths)?;
        let site = CurrentConfig::read(self.paths)?;
        if local::daemon_pid(self.paths, "cfexecd").is_some() {
            self.dialog.say(&text::scheduler(&self.paths.init_d()))?;
        }
        // The package starts cfservd again by itself.
        if package.is_none() && site.running.is_some() && !self.ask_yes(&question::STOP)? {
            let stop = self.paths.init_d().join("cfservd");
            self.dialog.say(&format!(
                "Nothing was changed. Stop the service with '{} stop' and try again.",
                stop.display()
            ))?;
            return Ok(None);
        }
        self.dialog.say(text::CLIENTS)?;
        let (mut clients, mut named) = (Vec::new(), Vec::new());
        if self.ask_yes(&question::CLIENTS)? {
            loop {
                let hosts = self.ask_clients(&master, &named)?;
                if hosts.is_empty() {
                    break;
                }
                clients.extend(hosts.iter().map(|host| host.name.clone()));
                named.extend(hosts);
            }
        }
        Ok(Some(Answers {
            action: Action::Master,
            policy_host: Some(master.name),
            clients,
            package,
        }))
    }

    /// Sets up the master and its clients. An error on the master rolls everything back; a client that fails is reported and
    /// left out.
    pub(super) fn set_up(&mut self, answers: &Answers) -> Result<Exit, WizardError> {
        let (mut run, lost) = match &answers.package {
            Some(package) => self.plan_package(answers, package)?,
            None => self.plan_single(answers)?,
        };
        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        self.note(&match answers.package {
            Some(_) => format!("\n{}\n", text::WARNING),
            None => format!("\n{}\n\n{}\n", text::WARNING, text::STARTING),
        });
        self.set_up_run(&mut run)?;
        staging::clear_request(self.paths)?;
        if run.journal.new_package {
            let retired = Master::single(self.paths).retire_records();
            retired.map_err(WizardError::io("cannot rename the records of the standalone master"))?;
        }
        hold.release();

        let (fleet, nodes) = (&run.clients, &run.nodes);
        let mut exit = worst_exit(fleet.exit(), if lost.is_empty() { Exit::Done } else { Exit::Failed });
        for line in fleet.report().into_iter().chain(nodes.report()) {
            self.dialog.say(&format!("\n{line}"))?;
        }
        self.record_failed(&run.master, fleet, &lost)?;
        if let Some((_, Some(error))) = &run.agent {
            self.dialog
                .say(&format!("\nThe first run of cfagent on this system failed: {error}."))?;
            exit = worst_exit(exit, Exit::Failed);
        }
        self.summary(&run.master)?;
        self.report_first_runs(&run)?;
        Ok(worst_exit(exit, nodes.exit()))
    }

    /// A run that sets up a master on this system alone, and the clients that cannot be part of it.
    fn plan_single(&mut self, answers: &Answers) -> Result<(Run<'w>, Vec<String>), WizardError> {
        self.refuse_beside_package("setting up a standalone master")?;
        if let Some(cluster) = self.cluster()? {
            self.refuse_over_subnets(&cluster)?;
        }
        self.refuse_on_client()?;
        let master = self.master(answers.policy_host.as_deref())?;
        local::check_writable(self.paths)?;
        self.take_over_package()?;
        let site = CurrentConfig::read(self.paths)?;
        let mut wanted = answers.clients.clone();
        // If the master has a new name or gets a new key, all its clients must be configured again.
        let has_key = self.paths.ppkeys().join("localhost.priv").exists();
        if site
            .policy_host
            .as_ref()
            .is_some_and(|old| *old != master.name || !has_key)
        {
            let old = site.clients.iter().filter(|old| !answers.clients.contains(old));
            wanted.extend(old.cloned());
        }
        let (members, lost) = self.members(&wanted, &master, &site.clients)?;
        let mut clients = Fleet::new(self.remote, members);
        self.probe_clients(&mut clients)?;
        let asked = Answers {
            policy_host: Some(master.name.clone()),
            clients: self.without_refused(&answers.clients, &lost),
            ..answers.clone()
        };
        let run = Run {
            journal: Journal::new(Some(asked), clients.succeeded_names(), site.running.is_some()),
            master,
            site,
            clients,
            nodes: Fleet::new(self.remote, Vec::new()),
            members: Vec::new(),
            made: Vec::new(),
            agent: None,
        };
        Ok((run, lost))
    }

    /// The closing lines: connections that do not work, and what the first runs have changed. A host that only cannot be pushed to
    /// can still fetch, so that does not change the exit status.
    pub(super) fn report_first_runs(&mut self, run: &Run<'_>) -> Result<(), WizardError> {
        let (mut lines, mut has_replaced) = (Vec::new(), false);
        if let Some((own, _)) = &run.agent {
            lines.extend(own.report("this system", None));
            has_replaced |= own.has_replaced();
        }
        let members = || run.nodes.succeeded().chain(run.clients.succeeded());
        for member in members() {
            let name = &member.host.name;
            lines.extend(member.first_run.report(name, Some(&self.remote.ssh_login(name))));
            has_replaced |= member.first_run.has_replaced();
        }
        if has_replaced {
            lines.push("The next run changes them again, unless the policy has changed by then.".to_string());
        }
        if self.options.no_run && members().next().is_some() {
            lines
                .push("The policy was not applied: 'cfrun --preview' shows what the next run will change.".to_string());
            lines.push(
                "If cfexecd or cron already runs cfagent there, it continues; a new schedule starts with a push."
                    .into(),
            );
        }
        let names: Vec<String> = members().map(|member| member.host.name.clone()).collect();
        let fetch = |member: &Member| {
            Some((
                member.host.name.clone(),
                self.fetch_problem(member.first_run.cannot_fetch.as_ref()?),
            ))
        };
        for (name, problem) in members().filter_map(fetch).chain(self.push_problems(&names)) {
            lines.push(format!("The client {name} is configured, but {problem}"));
        }
        if !lines.is_empty() {
            self.dialog.line(&format!("\n{}", lines.join("\n")))?;
        }
        Ok(())
    }

    /// The three screens at the end.
    pub(super) fn summary(&mut self, master: &ResolvedHost) -> Result<(), WizardError> {
        let site = CurrentConfig::read(self.paths)?;
        let manuals = self.paths.opt().join("doc/cfengine");
        let main = site.main.display().to_string();
        let enabled = self.enabled_examples();
        let completed = text::completed(&main, &manuals.display().to_string(), &enabled);
        self.dialog.say(&format!("\n{completed}"))?;
        self.dialog.pause()?;
        let cluster = self.package_of(master).is_some();
        self.dialog
            .say(&text::environment(&master.name, cluster, &site.clients))?;
        let file = self.paths.wizard_answers().display().to_string();
        let wizard = self.paths.opt().join("sbin/csync_wizard").display().to_string();
        self.dialog.say(&text::answers(&file, &wizard))?;
        if !self.is_scheduled() {
            self.dialog.say(&format!("\n{}", text::NEXT))?;
        }
        Ok(())
    }

    /// The answers to record: existing clients and all named ones, so that a replay tries failed ones again.
    pub(super) fn recorded(&self, run: &Run<'_>) -> Answers {
        let (answers, master) = (run.answers(), &run.master);
        if answers.package.is_some() {
            return answers.clone();
        }
        let mut clients: Vec<String> = run.site.clients.clone();
        for name in &answers.clients {
            let full = self.client_host(name, master).map_or(name.clone(), |host| host.name);
            if !clients.contains(&full) {
                clients.push(full);
            }
        }
        clients.retain(|client| *client != master.name);
        Answers {
            action: Action::Master,
            policy_host: Some(master.name.clone()),
            clients,
            package: None,
        }
    }

    /// Writes the policy files to the master's directory and to the local copy.
    pub(super) fn write_policy(
        &mut self,
        master: &ResolvedHost,
        clients: &[String],
        reached: &[String],
    ) -> Result<Vec<PolicyFile>, WizardError> {
        let inputs = self.paths.master().join("inputs");
        let mut made = files::make(&self.paths.templates(), &inputs, &policy_values(master, clients))?;
        if let Some(hosts) = made.iter_mut().find(|made| made.name == "cfrun.hosts") {
            hosts.bytes = self.note_logins(&hosts.bytes, reached);
        }
        private_dir(&self.paths.master().join("master_files"))
            .map_err(WizardError::io("cannot create the directory for golden files"))?;
        for made in &made {
            if made.replaced {
                self.note(&format!(
                    "{} was missing the wizard's setting and was recreated from its template; the old file is in the backup.",
                    made.name
                ));
            }
        }
        let made = write_policy_files(self.paths, made)?;
        staging::renew_hosts(self.paths, reached)?;
        staging::enable_requested(self.paths)?;
        Ok(made)
    }

    /// Removes failed clients from the configuration, unless they were managed before.
    pub(super) fn drop_failed(&mut self, master: &ResolvedHost, fleet: &Fleet<'_>) -> Result<(), WizardError> {
        let failed: Vec<&ResolvedHost> = fleet
            .failed()
            .filter(|(member, _)| !member.known)
            .map(|(member, _)| &member.host)
            .collect();
        if !failed.is_empty() {
            let mut trust = Trust::read(self.paths);
            failed.iter().try_for_each(|host| trust.remove(host))?;
        }
        let names: Vec<&str> = failed.iter().map(|host| host.name.as_str()).collect();
        self.remove_from_policy(master, &names)
    }

    /// Removes clients from cfrun.hosts, and from cfservd.conf the domains that no other client needs.
    pub(super) fn remove_from_policy(&mut self, master: &ResolvedHost, names: &[&str]) -> Result<(), WizardError> {
        if names.is_empty() {
            return Ok(());
        }
        let inputs = self.paths.master().join("inputs");
        let hosts = files::without_clients(&inputs, names)?;
        write_policy_file(self.paths, "cfrun.hosts", &hosts)?;
        self.update_domains(master)
    }

    /// Has cfservd.conf admit the domains of the listed clients.
    pub(super) fn update_domains(&self, master: &ResolvedHost) -> Result<(), WizardError> {
        let inputs = self.paths.master().join("inputs");
        let clients = CurrentConfig::read(self.paths)?.clients;
        let domains = domain_list(
            [master.name.as_str()]
                .into_iter()
                .chain(clients.iter().map(String::as_str)),
        );
        if let Some(conf) = files::with_domains(&inputs, &domains)? {
            write_policy_file(self.paths, "cfservd.conf", &conf)?;
        }
        Ok(())
    }

    /// Shows progress. Errors are ignored, because a closed terminal must not interrupt the changes.
    pub(super) fn note(&mut self, text: &str) {
        if let Err(DialogError::Io(error)) = self.dialog.say(text) {
            ::log::debug!("cannot print progress: {error}");
        }
    }
}

/// What the policy files say about this master and its clients.
pub(super) fn policy_values(master: &ResolvedHost, clients: &[String]) -> PolicyValues {
    let hosts = [master.name.as_str()].into_iter();
    PolicyValues {
        policy_host: master.name.clone(),
        domain: master.domain().to_string(),
        domain_list: domain_list(hosts.chain(clients.iter().map(String::as_str))),
        clients: clients.to_vec(),
    }
}

/// Writes policy files to the master's directory and to the local copy. Returns them as clients get them: with staging, those
/// of the default revision with the wizard's settings.
pub fn write_policy_files(paths: &Paths, mut made: Vec<PolicyFile>) -> Result<Vec<PolicyFile>, WizardError> {
    let write = |path: PathBuf, bytes: &[u8]| {
        let noted = Backups::at(paths.backups()).note_written(&path, bytes);
        noted.map_err(WizardError::io("cannot write to the backup"))?;
        std::fs::create_dir_all(path.parent().unwrap_or(&path))
            .and_then(|()| sys::replace(&path, bytes, files::MODE))
            .map_err(WizardError::io(format!("cannot write {}", path.display())))
    };
    for file in &made {
        write(paths.master().join("inputs").join(file.name), &file.bytes)?;
    }
    staging::publish_settings(paths)?;
    for file in &mut made {
        file.bytes = staging::served_policy(paths, None, file.name)?;
        write(paths.inputs().join(file.name), &file.bytes)?;
    }
    Ok(made)
}

/// As [`write_policy_files`], for one file.
pub fn write_policy_file(paths: &Paths, name: &'static str, bytes: &[u8]) -> Result<(), WizardError> {
    let file = PolicyFile {
        name,
        bytes: bytes.to_vec(),
        replaced: false,
    };
    write_policy_files(paths, vec![file]).map(drop)
}

/// The existing clients and those that are being added.
pub(super) fn all_clients(old: &[String], fleet: &Fleet<'_>) -> Vec<String> {
    let mut all = old.to_vec();
    for member in fleet.succeeded() {
        if !all.contains(&member.host.name) {
            all.push(member.host.name.clone());
        }
    }
    all
}

/// Runs [`client::set_up`] on all clients. A member of the cluster is reached by its node name, and has its full name in `members`.
pub(super) fn roll_out(fleet: &mut Fleet<'_>, members: &[String], made: &[PolicyFile], no_run: bool) {
    let file = |name: &str| {
        let found = made.iter().find(|made| made.name == name);
        found.map_or(&[][..], |made| &made.bytes)
    };
    let (update, server) = (file("update.conf"), file("cfservd.conf"));
    fleet.each(
        |member| {
            let name = &member.host.name;
            let is_own = |full: &&String| HostName::new(full).is_alike(name);
            let listed = members.iter().find(is_own).unwrap_or(name);
            client::set_up(name, listed, [update, server], &member.rc, no_run)
        },
        |member, result| (member.first_run, member.warning) = result,
    );
}
