//! Every change of the configuration is a transaction, with a journal, saved files, and steps that can be rolled back.
//!
//! If a step fails, all steps are rolled back, the last one first. After a kill or a power failure, the next wizard does this. It does
//! not know how far the run got, so the rollback of a step must work whether the step was completed, interrupted or never begun. It
//! undoes only what the run wrote, and keeps later edits ([`super::revert`]).

use std::net::IpAddr;
use std::path::PathBuf;

use dsau_base::rcconf;
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_transfer::keys::KeyStore;

use super::answers::{Action, Answers};
use super::client::{self, CONFIGURED, ClientError};
use super::cluster::{self, PACKAGE_DIR};
use super::context::Wizard;
use super::current_config::CurrentConfig;
use super::error::WizardError;
use super::files::{self, PolicyFile};
use super::first_run::FirstRun;
use super::fleet::Fleet;
use super::journal::Journal;
use super::local;
use super::master::{all_clients, roll_out};
use super::names::ResolvedHost;
use super::recover::Interrupted;
use super::text;
use super::trust::Trust;
use dsau_setup::backup::Backups;

/// What the steps of [`SET_UP`] work with.
pub(super) struct Run<'w> {
    pub journal: Journal,
    /// The master under the name that clients know.
    pub master: ResolvedHost,
    /// The configuration before the run.
    pub site: CurrentConfig,
    pub clients: Fleet<'w>,
    /// The other members, if the master is a package of the cluster.
    pub nodes: Fleet<'w>,
    /// The fully qualified names of all members.
    pub members: Vec<String>,
    /// The policy files that were written.
    pub made: Vec<PolicyFile>,
    /// The first run of cfagent on this system, and why it failed, which does not fail the run.
    pub agent: Option<(FirstRun, Option<ClientError>)>,
}

impl Run<'_> {
    pub fn answers(&self) -> &Answers {
        static NONE: Answers = Answers::NONE;
        self.journal.answers.as_ref().unwrap_or(&NONE)
    }

    /// The addresses whose trusted keys may change.
    fn keys(&self) -> Vec<IpAddr> {
        let mut keys = addresses(&self.clients);
        if self.answers().package.is_some() {
            keys.extend(&self.master.addresses);
        }
        keys
    }
}

struct Step {
    run: fn(&mut Wizard<'_>, &mut Run<'_>) -> Result<(), WizardError>,
    /// The rollback. `None`: restoring the saved files is enough here, and the rollbacks of other steps cover the other systems.
    back: Option<fn(&mut Wizard<'_>, &Interrupted) -> Result<(), WizardError>>,
}

/// Choices 1 and 2 of the menu: a master on a single machine or as a package, and clients. The first three steps make the package
/// and do nothing in other runs.
const SET_UP: [Step; 8] = [
    Step {
        run: cluster::prepare_members,
        back: Some(cluster::restore_members),
    },
    Step {
        run: cluster::fill_file_system,
        back: Some(cluster::bring_edits_back),
    },
    Step {
        run: cluster::start_package,
        back: Some(cluster::delete_package),
    },
    Step {
        run: exchange_keys,
        back: Some(restore_clients),
    },
    Step {
        run: write_policy,
        back: None,
    },
    Step {
        run: start_service,
        back: None,
    },
    Step {
        run: configure_clients,
        back: None,
    },
    Step {
        run: record_answers,
        back: None,
    },
];

impl Wizard<'_> {
    /// Does all steps, or rolls them back.
    pub(super) fn set_up_run(&mut self, run: &mut Run<'_>) -> Result<(), WizardError> {
        let (journal, keys) = (run.journal.clone(), run.keys());
        let stop = run.answers().action == Action::Master && run.answers().package.is_none();
        self.transact(&journal, &keys, stop, |wizard| {
            SET_UP.iter().try_for_each(|step| (step.run)(wizard, run))
        })
    }

    /// Rolls back all steps, the last one first.
    pub(super) fn undo_set_up(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        let backs = SET_UP.iter().rev().filter_map(|step| step.back);
        backs.into_iter().try_for_each(|back| back(self, run))
    }

    /// Writes the journal, saves the files, calls `change`, and rolls everything back if that fails. `keys`: the addresses
    /// whose trusted keys may change. `stop`: cfservd must not run meanwhile.
    pub(super) fn transact<R>(
        &mut self,
        journal: &Journal,
        keys: &[IpAddr],
        stop: bool,
        change: impl FnOnce(&mut Self) -> Result<R, WizardError>,
    ) -> Result<R, WizardError> {
        let saved_files = files_to_save(self.paths, &journal.touched, keys)?;
        let mut journal = journal.clone();
        let logins = journal.touched.iter().map(|name| (name, self.with_login(name)));
        journal.logins = logins
            .filter(|(name, login)| *name != login)
            .map(|(_, login)| login)
            .collect();
        journal.no_run = self.options.no_run;
        journal.store(self.paths)?;
        let run = Interrupted {
            journal: journal.clone(),
            backups: Backups::at(self.paths.backups()),
            is_copy: false,
        };
        let begun = run.backups.begin(&saved_files);
        let begun = begun.map_err(WizardError::io("cannot save the configuration files"));
        if let Err(error) = begun.and_then(|()| self.copy_journal(&run)) {
            self.end_run(&run)?;
            return Err(error);
        }
        if stop {
            self.note(&text::saved_at(&run.backups.dir().display().to_string()));
        }
        let stopped = if stop && journal.running {
            local::service(self.paths, "stop")
        } else {
            Ok(())
        };
        match stopped.and_then(|()| change(self)) {
            Ok(value) => {
                self.remove_keys_on_members(&run);
                self.end_run(&run)?;
                Ok(value)
            }
            Err(cause) => {
                let cause = Box::new(cause);
                let dir = run.backups.dir().to_path_buf();
                Err(match self.roll_back(&run) {
                    Ok(()) => WizardError::RolledBack(cause),
                    Err(source) => WizardError::RollbackFailed {
                        cause,
                        source: Box::new(source),
                        dir,
                    },
                })
            }
        }
    }
}

/// Creates missing keys and lets the master and the clients trust each other.
fn exchange_keys(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    if run.answers().action == Action::Add {
        wizard.note(text::HOSTS);
    }
    wizard.note(text::KEYS_MADE);
    let store = KeyStore::at(wizard.paths.ppkeys());
    let key = local::ensure_own_key(&store, &run.master.addresses)?;
    let (master, id) = (&run.master, &run.journal.run);
    // A package is reached at its own address, which is the first.
    let is_package = run.answers().package.is_some() || wizard.package_of(master).is_some();
    let seen_from = |client: &ResolvedHost| {
        if is_package {
            master.clone()
        } else {
            master.seen_from(client, wizard.names)
        }
    };
    run.clients.each(
        |member| Ok(client::prepare(&member.host.name, id, &seen_from(&member.host), &key)),
        |member, (key, rc)| {
            member.key = Some(key);
            member.rc = rc;
        },
    );
    wizard.note(text::KEYS_SENT);
    let (mut trust, mut listed) = (Trust::read(wizard.paths), run.site.clients.clone());
    for member in run.clients.members.iter_mut().filter(|member| member.fault.is_none()) {
        let Some(key) = &member.key else { continue };
        match trust.other_owner(&member.host.name, key).map(String::from) {
            Some(other) if listed.iter().any(|name| same_host(name, &other)) => {
                member.fault = Some(ClientError::CopiedKey(other));
                continue;
            }
            // It was taken out of cfrun.hosts by hand.
            Some(other) => trust.unname(&other)?,
            None => {}
        }
        trust.add(&member.host, key)?;
        listed.push(member.host.name.clone());
    }
    Ok(())
}

/// Puts the clients back that the run has changed. One that cannot be reached is named.
fn restore_clients(wizard: &mut Wizard<'_>, run: &Interrupted) -> Result<(), WizardError> {
    let journal = &run.journal;
    let Some(answers) = &journal.answers else { return Ok(()) };
    if journal.touched.is_empty() {
        return Ok(());
    }
    let wanted = answers.policy_host.as_deref();
    let master = match &answers.package {
        Some(package) => wizard.package_host(package.address, wanted),
        // The package may have moved to another member since.
        None => wizard
            .master(wanted)
            .or_else(|error| match cluster::PackageSettings::installed(wizard.paths) {
                Some(package) => wizard.package_host(package.address, wanted),
                None => Err(error),
            }),
    };
    let master = match master {
        Ok(master) => master,
        Err(error) => {
            wizard.note(&format!("The clients could not be restored: {error}."));
            return Ok(());
        }
    };
    let mut fleet = wizard.named(&journal.touched);
    fleet.all(|member| client::undo(&member.host.name, &journal.run, &master));
    for (member, fault) in fleet.failed() {
        let name = &member.host.name;
        wizard.note(&format!(
            "The client {name} could not be restored: {fault}. Add or remove it once it is reachable."
        ));
    }
    Ok(())
}

/// Writes the policy for the members, the clients there were and those that are being added.
fn write_policy(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    let mut clients = run.members.clone();
    clients.extend(all_clients(&run.site.clients, &run.clients));
    super::current_config::drop_repeated(&mut clients);
    run.made = wizard.write_policy(&run.master, &clients, &run.clients.succeeded_names())?;
    Ok(())
}

/// Has this system serve the policy, now and at boot. The members of a cluster get the keys and the policy of this one.
fn start_service(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    let paths = wizard.paths;
    let answers = run.answers();
    if answers.action == Action::Add {
        return if run.site.running.is_none() && run.site.at_boot {
            local::service(paths, "start")
        } else {
            Ok(())
        };
    }
    if answers.package.is_some() {
        wizard.share_with_nodes(&mut run.nodes)?;
    }
    // `exchange_keys` has done this already; a separate step would double the connections.
    wizard.note(text::HOSTS);
    wizard.note(text::RUNNING);
    if run.answers().package.is_none() {
        rcconf::set_in_file(&paths.rc_cfservd(), CONFIGURED, "1")?;
        local::link_programs(paths)?;
        local::service(paths, "start")?;
    }
    Ok(())
}

/// Installs the first policy on members and clients. A client that fails is left out; a member that fails ends the run.
fn configure_clients(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    if !run.nodes.members.is_empty() {
        roll_out(&mut run.nodes, &run.members, &run.made, wizard.options.no_run);
        cluster::all_done(&mut run.nodes)?;
    }
    roll_out(&mut run.clients, &[], &run.made, wizard.options.no_run);
    wizard.drop_failed(&run.master, &run.clients)
}

/// Records answers that lead to this configuration.
fn record_answers(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    if run.answers().action == Action::Add {
        return wizard.record(&run.master);
    }
    wizard.store_answers(wizard.recorded(run), &wizard.paths.wizard_answers())?;
    let (host, paths) = (wizard.host, wizard.paths);
    let done = client::first_run("", wizard.options.no_run).run(&cluster::ThisNode { host, paths });
    run.agent = Some(done.unwrap_or_else(|error| (FirstRun::default(), Some(error))));
    Ok(())
}

/// The files to save before a run (name in the backup, path), with the trusted keys of these hosts and addresses.
fn files_to_save(paths: &Paths, hosts: &[String], keys: &[IpAddr]) -> Result<Vec<(String, PathBuf)>, WizardError> {
    let master = paths.master().join("inputs");
    let mut list: Vec<(String, PathBuf)> = Vec::new();
    for name in files::NAMES {
        list.push((name.to_string(), master.join(name)));
        list.push((format!("{LOCAL_PREFIX}{name}"), paths.inputs().join(name)));
    }
    list.push((START_UP.to_string(), paths.rc_cfservd()));
    list.push(("csync_wizard_input.txt".to_string(), paths.wizard_answers()));
    for name in ["csync", "csync.conf"] {
        list.push((format!("package_{name}"), paths.at(PACKAGE_DIR).join(name)));
    }
    list.extend(Trust::read(paths).files(hosts, keys)?);
    Ok(list)
}

/// The start-up file of cfservd in a backup.
pub(super) const START_UP: &str = "rc.config.d_cfservd";
/// The prefix of this system's copies of the policy files in a backup.
const LOCAL_PREFIX: &str = "local_";
/// The prefix of trusted keys in a backup.
pub(super) const KEY_PREFIX: &str = "key_";

/// The addresses of all clients.
pub(super) fn addresses(fleet: &Fleet<'_>) -> Vec<IpAddr> {
    let members = fleet.members.iter();
    members
        .flat_map(|member| member.host.addresses.iter().copied())
        .collect()
}
