//! Prepares the run that sets up a master: on this system alone, or as the package `csync` that moves between the members of a cluster.

use std::fs;

use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::KeyStore;

use crate::clients::{install, resolve, retry_list};
use crate::cluster::lookup::{self, own_cluster};
use crate::cluster::membership::PackageState;
use crate::cluster::node_step::{self, Storage, StoragePart};
use crate::cluster::requirements::{self, refuse_beside_package, refuse_over_subnets};
use crate::cluster::storage::{Mounted, copy_records, master_place, on_package};
use crate::context::{Environment, Wizard};
use crate::csync::TrustedKeys;
use crate::dialog::prompt::Prompt;
use crate::dialog::{package_question, package_text};
use crate::error::{ClusterError, WizardError};
use crate::names::ResolvedHost;
use crate::remote::fleet::Fleet;
use crate::remote::{client, logins};
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::site::current_config::CurrentConfig;
use crate::site::local;
use crate::site::package_settings::PackageSettings;
use crate::transaction::journal::Journal;
use crate::transaction::journal_copy;
use crate::transaction::run::Run;

/// A run that sets the master up as a package, and the clients that cannot be part of it. Changes nothing.
pub(super) fn plan_package<'w>(
    wizard: &mut Wizard<'w>,
    answers: &Answers,
    package: &PackageSettings,
) -> Result<(Run<'w>, Vec<String>), WizardError> {
    let cluster = own_cluster(wizard.paths, wizard.names)?.ok_or(ClusterError::NotMember)?;
    refuse_over_subnets(wizard.env(), &cluster)?;
    let is_new = cluster.ready(wizard.host)? == PackageState::Absent;
    if is_new {
        let subnet = cluster.subnet_of(wizard.host, package.address)?;
        if package.subnet != subnet.to_string() && package.subnet != subnet.network().to_string() {
            return Err(ClusterError::OtherSubnet {
                address: package.address,
                subnet: package.subnet.clone(),
            }
            .into());
        }
        cluster.check_free(wizard.host, package.address)?;
    } else if PackageSettings::installed(wizard.paths).as_ref() != Some(package) {
        return Err(ClusterError::OtherSettings.into());
    }

    let master = lookup::package_host(
        wizard.paths,
        wizard.names,
        package.address,
        answers.policy_host.as_deref(),
    )?;
    local::check_writable(wizard.paths)?;

    let site = CurrentConfig::read(wizard.paths)?;
    // If a standalone master becomes a package, it keeps its clients.
    let mut wanted = with_existing_clients(answers, &site);
    wanted.retain(|name| !cluster.has(wizard.names, name));

    let (clients, unusable) = resolve::resolve_all(wizard.env(), wizard.dialog, &wanted, &master, &site.clients)?;
    let mut clients = Fleet::new(wizard.remote, clients);
    install::probe_clients(wizard.env(), wizard.dialog, &wizard.options, &mut clients)?;
    if is_new {
        requirements::check_storage(wizard.env(), &cluster, StoragePart::All, &Storage::of(package))?;
    }

    let mut nodes = node_step::nodes(wizard.remote, cluster.others());
    nodes.run(|node| client::probe_release(&node.host.name));
    node_step::all_done(&mut nodes)?;

    let members = lookup::member_names(wizard.paths, wizard.names)?;
    let run_answers = Answers {
        action: Action::Master,
        policy_host: Some(master.name.clone()),
        clients: resolve::without_refused(wizard.env(), &wanted, &unusable),
        package: Some(package.clone()),
    };
    let mut journal = Journal::new(Some(run_answers), clients.succeeded_names(), site.running.is_some());
    journal.new_package = is_new;
    journal_copy::name_members(wizard.paths, wizard.names, &mut journal)?;

    let run = Run {
        journal,
        master,
        site,
        clients,
        nodes,
        members,
        policy_files: Vec::new(),
        own_first_run: None,
    };
    Ok((run, unusable))
}

/// The clients in the answers, followed by those of the site that the answers do not name.
fn with_existing_clients(answers: &Answers, site: &CurrentConfig) -> Vec<String> {
    let others = site.clients.iter().filter(|client| !answers.clients.contains(client));
    answers.clients.iter().chain(others).cloned().collect()
}

/// If a package of this cluster was the master and has been deleted, imports the policy, keys and records from its file system. This
/// happens once: from then on the files are those of this system.
fn take_over_package(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<(), WizardError> {
    let Some(package) = lookup::ended_package(env.paths, env.names)? else {
        return Ok(());
    };

    let paths = env.paths;
    let master = paths.master();
    dialog.note(&package_text::taking_over(&package.device));
    if fs::symlink_metadata(&master).is_ok_and(|found| found.is_symlink()) {
        fs::remove_file(&master).map_err(WizardError::io(format!("cannot remove {}", master.display())))?;
    }

    match Mounted::new(env.host, paths, &package) {
        Ok(mounted) => {
            copy_records(&on_package(paths, &package), &Master::single(paths))?;
            retry_list::take_over_retries(env, &master_place(paths, &package))?;
            let keys = TrustedKeys::on_package(paths, &paths.at(&package.mount_point)).take_over();
            keys.map_err(WizardError::io("cannot take over the trusted keys"))?;
            // The tree comes last, because the takeover is not repeated once the tree is here.
            local::replace_tree(paths, &master_place(paths, &package), &master)?;
            logins::load_logins(env.paths, env.names, env.remote);
            mounted.end()
        }
        Err(error) => {
            // The package's file system cannot be mounted. If the administrator agrees, the policy that this node runs as a client
            // becomes the master's policy instead.
            dialog.say(&format!("{error}."))?;
            if !dialog.ask_yes(&package_question::USE_COPY)? {
                return Err(error);
            }
            let retired = Master::single(paths).retire_records();
            retired.map_err(WizardError::io("cannot rename the records of an earlier master"))?;
            local::replace_tree(paths, &paths.inputs(), &master.join("inputs"))
        }
    }
}

/// Whether the master has lost an address that its clients may know. A master trusts its own key at each address that it has ever had, so
/// the trusted keys show its former addresses. If the keys cannot be read, the answer is yes.
fn has_left_an_address(paths: &Paths, master: &ResolvedHost) -> bool {
    let store = KeyStore::at(paths.ppkeys());
    let Ok(own) = store.load_local().map(|key| key.public()) else {
        return true;
    };
    let Ok(trusted) = store.all_trusted() else {
        return true;
    };
    trusted
        .iter()
        .any(|entry| entry.key == own && !master.addresses.contains(&entry.address))
}

/// A run that sets up a master on this system alone, and the clients that cannot be part of it.
pub(super) fn plan_single<'w>(
    wizard: &mut Wizard<'w>,
    answers: &Answers,
) -> Result<(Run<'w>, Vec<String>), WizardError> {
    refuse_beside_package(wizard.paths, wizard.names, "setting up a standalone master")?;
    if let Some(cluster) = own_cluster(wizard.paths, wizard.names)? {
        refuse_over_subnets(wizard.env(), &cluster)?;
    }
    role::refuse_on_client(wizard.env())?;

    let master = role::own_master(wizard.paths, wizard.names, answers.policy_host.as_deref())?;
    local::check_writable(wizard.paths)?;
    take_over_package(wizard.env(), wizard.dialog)?;
    let site = CurrentConfig::read(wizard.paths)?;

    // If the master has a new name or address, or gets a new key, all its clients must be configured again.
    let has_key = wizard.paths.ppkeys().join("localhost.priv").exists();
    let needs_all_clients = site
        .policy_host
        .as_ref()
        .is_some_and(|old| *old != master.name || !has_key || has_left_an_address(wizard.paths, &master));
    let wanted = if needs_all_clients {
        with_existing_clients(answers, &site)
    } else {
        answers.clients.clone()
    };

    let (members, unusable) = resolve::resolve_all(wizard.env(), wizard.dialog, &wanted, &master, &site.clients)?;
    let mut clients = Fleet::new(wizard.remote, members);
    install::probe_clients(wizard.env(), wizard.dialog, &wizard.options, &mut clients)?;
    let run_answers = Answers {
        policy_host: Some(master.name.clone()),
        clients: resolve::without_refused(wizard.env(), &answers.clients, &unusable),
        ..answers.clone()
    };
    let run = Run {
        journal: Journal::new(Some(run_answers), clients.succeeded_names(), site.running.is_some()),
        master,
        site,
        clients,
        nodes: Fleet::new(wizard.remote, Vec::new()),
        members: Vec::new(),
        policy_files: Vec::new(),
        own_first_run: None,
    };
    Ok((run, unusable))
}
