//! `--upgrade`: gives the clients the version of the master, one first and then in batches. `--upgrade --check` says what would stop that.
//!
//! A host that cannot be upgraded now is skipped. Any failure of the new version stops the command, because the next hosts would have it
//! too. Nothing is recorded but the report of each host that works again, so repeating the command finishes whatever was interrupted.

use std::collections::BTreeMap;
use std::path::Path;

use dsau_base::diag::Exit;
use dsau_base::log::clean;
use dsau_base::text::{counted, same_host};
use dsau_base::version::VERSION;
use dsau_fanout::ssh::Cause;
use dsau_master::fleet::{Archive, NewestReports, PromiseNote, RunReport};
use dsau_master::{Master, PushLock};
use dsau_transfer::keys::KeyStore;

use super::check::hosts_to_check;
use crate::clients::install::{self, Systems};
use crate::clients::{reach, resolve};
use crate::cluster::lookup;
use crate::context::Wizard;
use crate::dialog::prompt::Prompt;
use crate::error::{ClientError, WizardError, first_failure};
use crate::names::{ResolvedHost, refuse_ambiguous};
use crate::operations::recover::recover;
use crate::remote::client::{self, Standing};
use crate::remote::fleet::{self, Fleet};
use crate::remote::installation::{self, Form, Mode, Payload};
use crate::remote::logins;
use crate::role;
use crate::site::current_config::{drop_repeated, managed_name};
use crate::site::{local, staging};

/// After the first host, each batch has this fraction of the hosts.
const BATCHES: usize = 4;

/// The hosts that a command is for.
struct Selection {
    master: ResolvedHost,
    clients: Vec<String>,
    /// The other nodes of a highly available master.
    nodes: Vec<String>,
}

/// What an upgrade works with.
struct Upgrade<'a> {
    master: Master,
    systems: &'a Systems,
    /// The reports from before the upgrade.
    reports: NewestReports,
    /// The hosts that need an installation. Others may only need to be tried.
    payloads: BTreeMap<String, &'a Payload>,
    /// Of the column with the names.
    width: usize,
}

impl Wizard<'_> {
    /// Upgrades the named clients, or all.
    pub fn upgrade(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let selection = self.select(names)?;
        self.require_upgraded_master(&selection.nodes)?;
        let mut exit = recover(self)?;
        let master = staging::find_master(self.paths)?;
        let _push_lock = PushLock::acquire(&master, "upgrade", &mut |_| false)
            .map_err(WizardError::io("cannot take the lock of pushes"))?;

        let mut fleet = fleet::named(self.remote, &selection.clients);
        let systems = install::inspect_with_logins(self.remote, &mut fleet);
        self.refuse_strangers(&mut fleet, &selection.master, &systems)?;
        let payloads = install::payloads(self.env(), &self.options.packages, None, &systems)?;
        let mut upgrade = Upgrade {
            reports: NewestReports::read(&master).map_err(WizardError::io("cannot read the reports"))?,
            master,
            systems: &systems,
            payloads: BTreeMap::new(),
            width: width_of(&fleet),
        };
        let due = self.plan(&mut upgrade, &mut fleet, &payloads)?;
        exit = first_failure(exit, fleet.exit());

        let mut upgraded = 0;
        let mut skipped = fleet.failed().count();
        let mut is_proven = false;
        let mut rest = due.as_slice();
        while !rest.is_empty() {
            let size = if is_proven { due.len().div_ceil(BATCHES) } else { 1 };
            let (names, later) = rest.split_at(size.min(rest.len()));
            rest = later;

            let mut batch = fleet::named(self.remote, names);
            let has_failed = self.upgrade_batch(&upgrade, &mut batch)?;
            if has_failed {
                self.dialog.say(&match rest.len() {
                    0 => "The upgrade has stopped.".into(),
                    count => format!(
                        "The upgrade has stopped, and left {} untouched.",
                        counted(count, "further host")
                    ),
                })?;
                return Ok(Exit::Failed);
            }
            is_proven |= batch
                .succeeded()
                .any(|member| upgrade.payloads.contains_key(&member.host.name));
            upgraded += batch.succeeded().count();
            skipped += batch.failed().count();
            if exit != Exit::Failed {
                exit = first_failure(batch.exit(), exit);
            }
        }

        let upgraded = counted(upgraded, "host");
        self.dialog.say(&match skipped {
            0 => format!("Upgraded {upgraded}."),
            _ => format!("Upgraded {upgraded}, and skipped {skipped}. Repeat the command to finish."),
        })?;
        Ok(exit)
    }

    /// Has this version check the stored policy of the named clients, or of all hosts. `unpacked` is a directory with its programs.
    ///
    /// The master may still run another release, so this takes no lock, and neither connects to a cfservd nor opens the records.
    pub fn check_upgrade(&mut self, names: &[String], unpacked: Option<&Path>) -> Result<Exit, WizardError> {
        let Selection {
            master,
            mut clients,
            nodes,
        } = self.select(names)?;
        if names.is_empty() {
            clients.extend_from_slice(&nodes);
        }
        let mut fleet = fleet::named(self.remote, &clients);
        let mut systems = install::inspect(&mut fleet);
        self.refuse_strangers(&mut fleet, &master, &systems)?;
        let payloads = install::payloads(self.env(), &self.options.packages, unpacked, &systems)?;

        // Programs can check a host on which only a package may be installed.
        let has_programs = payloads.iter().any(|payload| matches!(payload.form, Form::Programs(_)));
        let mut notes = BTreeMap::new();
        for (name, system) in &mut systems {
            let needs_package = has_programs && std::mem::take(&mut system.is_packaged);
            let note = if nodes.contains(name) {
                ", as a node of the master"
            } else if system.is_running_node {
                ", while its cluster node is halted"
            } else if needs_package {
                ", with --package"
            } else {
                ""
            };
            notes.insert(name.clone(), note);
        }

        let mut checked = Vec::new();
        fleet.run_optional(
            |member| {
                let name = &member.host.name;
                let payload = install::choose(&payloads, &systems[name])?;
                Ok(payload.map(|payload| installation::install(name, payload, Mode::Check)))
            },
            |member, ()| checked.push(member.host.name.clone()),
        );

        let width = width_of(&fleet);
        for member in &fleet.members {
            let name = &member.host.name;
            let text = match &member.fault {
                Some(fault) => self.fault_text(name, fault),
                None if checked.contains(name) => format!("{} can be upgraded{}", systems[name].version, notes[name]),
                None => format!("{} is current", systems[name].version),
            };
            self.dialog.line(&format!("{name:width$}  {text}"))?;
        }
        Ok(fleet.exit())
    }

    /// The named clients, or all. The master and its nodes are left out, because `@cfrun` names them too.
    fn select(&mut self, names: &[String]) -> Result<Selection, WizardError> {
        let (site, master) = role::require_master(self.env())?;
        logins::load_logins(self.paths, self.names, self.remote);
        logins::follow_moves(self.paths, self.remote, &site.clients);
        let (_, others) = hosts_to_check(self.paths, self.names, &site, &master)?;
        let is_package = staging::find_master(self.paths)?.is_package();
        let (nodes, all): (Vec<_>, Vec<_>) = others
            .into_iter()
            .partition(|name| is_package && lookup::is_node(self.paths, self.names, name));
        if names.is_empty() {
            return Ok(Selection {
                master,
                clients: all,
                nodes,
            });
        }

        let mut clients = Vec::new();
        for name in names {
            let name = logins::take_login(self.names, self.remote, name);
            let name = resolve::listed_name(self.env(), &site.clients, &name)?;
            refuse_ambiguous(&name, site.hosts())?;
            match managed_name(&site, &name) {
                Some(listed) if all.contains(&listed) => clients.push(listed),
                None if !same_host(&name, &master.name) => return Err(WizardError::NotClient(name)),
                _ => self
                    .dialog
                    .say(&format!("{name} is left out: it is upgraded as the master."))?,
            }
        }
        drop_repeated(&mut clients);
        Ok(Selection { master, clients, nodes })
    }

    /// An upgraded host works only with a master of its release, and a master whose nodes have two releases serves nothing. So no host
    /// could be tried. If a node does not answer, the lock of pushes decides.
    fn require_upgraded_master(&self, nodes: &[String]) -> Result<(), WizardError> {
        let own = install::this_system(self.env());
        if own.version != VERSION {
            return Err(WizardError::MasterNotUpgraded(format!("it has dsau {}", own.version)));
        }
        if own.is_incomplete {
            return Err(WizardError::MasterNotUpgraded(
                "its installation is incomplete, or a daemon was not restarted".into(),
            ));
        }

        let mut nodes = fleet::named(self.remote, nodes);
        nodes.run(|node| client::probe_release(&node.host.name));
        for (node, fault) in nodes.failed() {
            if let ClientError::OtherRelease(version) = fault {
                return Err(WizardError::MasterNotUpgraded(format!(
                    "its node {} has dsau {version}",
                    node.host.name
                )));
            }
        }
        Ok(())
    }

    /// Records a fault for each listed host that is not a client of this master. An upgrade would cut it off from its own master.
    fn refuse_strangers(
        &self,
        fleet: &mut Fleet<'_>,
        master: &ResolvedHost,
        systems: &Systems,
    ) -> Result<(), WizardError> {
        let key = KeyStore::at(self.paths.ppkeys()).load_local()?.public().pem();
        let interfaces = self.names.interfaces();
        fleet.run_and_store(
            |member| {
                if !systems[&member.host.name].has_policy {
                    return Err(ClientError::NoPolicy);
                }
                Ok(client::standing(&member.host.name, master, &interfaces, &key))
            },
            |member, (standing, _)| {
                if let Standing::Follows(other, _) = standing {
                    member.fault = Some(ClientError::OtherMaster(other));
                }
            },
        );
        Ok(())
    }

    /// Chooses what each host gets, and prints the hosts that are current or skipped. Returns the others.
    fn plan<'a>(
        &mut self,
        upgrade: &mut Upgrade<'a>,
        fleet: &mut Fleet<'_>,
        payloads: &'a [Payload],
    ) -> Result<Vec<String>, WizardError> {
        let width = upgrade.width;
        let mut due = Vec::new();
        for member in &mut fleet.members {
            let name = &member.host.name;
            if member.fault.is_none() {
                let system = &upgrade.systems[name];
                match install::choose(payloads, system) {
                    Err(fault) => member.fault = Some(fault),
                    Ok(Some(_)) if system.is_running_node => member.fault = Some(ClientError::RunningNode),
                    Ok(Some(payload)) => {
                        upgrade.payloads.insert(name.clone(), payload);
                        due.push(name.clone());
                    }
                    Ok(None)
                        if upgrade
                            .reports
                            .of(name)
                            .is_some_and(|report| report.version == system.version) =>
                    {
                        self.dialog
                            .line(&format!("{name:width$}  {} is current", system.version))?;
                    }
                    Ok(None) => due.push(name.clone()),
                }
            }
            if let Some(fault) = &member.fault {
                self.dialog
                    .line(&format!("{name:width$}  skipped: {}", self.fault_text(name, fault)))?;
            }
        }

        // A host that an earlier command has installed, but not seen working, comes before any further installation.
        due.sort_by_key(|name| upgrade.payloads.contains_key(name));
        Ok(due)
    }

    /// Installs and tries the hosts of a batch, and prints a line for each. Returns whether the upgrade must stop.
    fn upgrade_batch(&mut self, upgrade: &Upgrade<'_>, batch: &mut Fleet<'_>) -> Result<bool, WizardError> {
        batch.run_optional(
            |member| {
                let payload = upgrade.payloads.get(&member.host.name);
                Ok(payload.map(|payload| installation::install(&member.host.name, payload, Mode::Upgrade)))
            },
            |_, ()| {},
        );
        let installed = batch.succeeded_names();

        let mut reports = BTreeMap::new();
        batch.run_and_store(
            |member| Ok(installation::preview(&member.host.name)),
            |member, preview| match preview {
                Ok(report) => drop(reports.insert(member.host.name.clone(), report)),
                Err(failure) => {
                    let problem = reach::fetch_problem(self.paths, self.host, &member.host.name, &failure);
                    member.fault = Some(ClientError::Disconnected(problem));
                }
            },
        );
        let mut pushes = self.host.try_push(self.paths, &batch.succeeded_names());

        let width = upgrade.width;
        let mut has_failed = false;
        for member in &mut batch.members {
            let name = &member.host.name;
            let old = &upgrade.systems[name].version;
            let mut text = match upgrade.payloads.get(name) {
                Some(payload) => format!("{old} -> {}", payload.version),
                None => format!("{old} was installed before"),
            };
            if let Some(failure) = pushes.remove(name) {
                let problem = format!("a push cannot reach it: {}", failure.why);
                // A client behind a closed port still fetches on its schedule, and no version could change that.
                if failure.closed_port.is_some() {
                    text = format!("{text}, but {problem}");
                    member.warning = Some(ClientError::Disconnected(problem));
                } else {
                    member.fault = Some(ClientError::Disconnected(problem));
                }
            }

            if let Some(fault) = &member.fault {
                let why = self.fault_text(name, fault);
                let is_installed = installed.contains(name);
                let is_skipped = !is_installed && is_temporary(fault);
                has_failed |= !is_skipped;
                text = if is_installed {
                    format!("{text}, but {why}")
                } else if is_skipped {
                    format!("skipped: {why}")
                } else {
                    format!("failed: {why}")
                };
            } else if let Some(report) = reports.remove(name) {
                if report.pause.is_some() {
                    text.push_str(", and stays paused");
                } else if let Some(failure) = new_failure(&report, upgrade.reports.of(name).as_ref()) {
                    text = format!("{text}, but a rule now fails: {}", clean(&failure.to_string()));
                    has_failed = true;
                }
                if let Err(error) = Archive::of_master(&upgrade.master).file_pushed(name, report) {
                    self.dialog.note(&format!("Cannot store the report of {name}: {error}"));
                }
            }
            self.dialog.line(&format!("{name:width$}  {text}"))?;
        }
        Ok(has_failed)
    }

    /// A fault, and its remedy on further lines.
    fn fault_text(&self, name: &str, fault: &ClientError) -> String {
        let hint = fault.hint(&self.remote.login(name).to_string()).unwrap_or_default();
        hint.lines()
            .fold(fault.to_string(), |text, line| format!("{text}\n    {line}"))
    }
}

/// The first rule that fails in a report, and has not failed in the one `before`. The wording of a failure may differ between releases.
fn new_failure<'a>(report: &'a RunReport, before: Option<&RunReport>) -> Option<&'a PromiseNote> {
    let known = before.map_or_default(|before| before.failures.as_slice());
    report
        .failures
        .iter()
        .find(|failure| known.iter().all(|old| old.promise != failure.promise))
}

/// Whether an installation has not begun for a reason that says nothing about the new version.
fn is_temporary(fault: &ClientError) -> bool {
    match fault {
        ClientError::Busy => true,
        ClientError::Unreachable(failure) => failure.cause != Cause::Lost,
        _ => false,
    }
}

fn width_of(fleet: &Fleet<'_>) -> usize {
    fleet
        .members
        .iter()
        .map(|member| member.host.name.len())
        .max()
        .unwrap_or_default()
}
