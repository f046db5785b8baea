//! Writes the policy files to the master's directory, its revisions and the local copy.

use std::path::PathBuf;

use dsau_base::sys::{self, Paths};
use dsau_setup::backup::{Backups, private_dir};
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use super::current_config::CurrentConfig;
use super::files::{self, PolicyFile, PolicyValues};
use super::staging;
use crate::dialog::prompt::Prompt;
use crate::error::WizardError;
use crate::names::{ResolvedHost, domain_list};
use crate::remote::logins;

/// Generates the policy files for a master with these `clients`, and writes them with [`write_policy_files`]. `reached`: the clients that
/// this run has logged in to.
pub(crate) fn write_master_policy(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    clients: &[String],
    reached: &[String],
) -> Result<Vec<PolicyFile>, WizardError> {
    let inputs = paths.master().join("inputs");
    let mut policy_files = files::make(&paths.templates(), &inputs, &policy_values(master, clients))?;
    if let Some(hosts) = policy_files.iter_mut().find(|file| file.name == "cfrun.hosts") {
        hosts.bytes = logins::note_logins(remote, &hosts.bytes, reached);
    }
    private_dir(&paths.master().join("master_files"))
        .map_err(WizardError::io("cannot create the directory for golden files"))?;
    for file in &policy_files {
        if file.replaced {
            dialog.note(&format!(
                "{} was missing the wizard's setting and was recreated from its template; the old file is in the backup.",
                file.name
            ));
        }
    }

    let policy_files = write_policy_files(paths, policy_files)?;
    staging::renew_hosts(paths, reached)?;
    staging::enable_requested(paths)?;
    Ok(policy_files)
}

/// Removes clients from cfrun.hosts, and from cfservd.conf the domains that no other client needs.
pub(crate) fn remove_from_policy(paths: &Paths, master: &ResolvedHost, names: &[&str]) -> Result<(), WizardError> {
    if names.is_empty() {
        return Ok(());
    }
    let inputs = paths.master().join("inputs");
    let hosts = files::without_clients(&inputs, names)?;
    write_policy_file(paths, "cfrun.hosts", &hosts)?;
    update_domains(paths, master)
}

/// Has cfservd.conf admit the domains of the listed clients.
pub(crate) fn update_domains(paths: &Paths, master: &ResolvedHost) -> Result<(), WizardError> {
    let inputs = paths.master().join("inputs");
    let clients = CurrentConfig::read(paths)?.clients;
    let domains = policy_values(master, &clients).domain_list;
    if let Some(conf) = files::with_domains(&inputs, &domains)? {
        write_policy_file(paths, "cfservd.conf", &conf)?;
    }
    Ok(())
}

/// What the policy files say about this master and its clients.
pub(crate) fn policy_values(master: &ResolvedHost, clients: &[String]) -> PolicyValues {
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
pub fn write_policy_files(paths: &Paths, mut policy_files: Vec<PolicyFile>) -> Result<Vec<PolicyFile>, WizardError> {
    let write = |path: PathBuf, bytes: &[u8]| {
        Backups::at(paths.backups())
            .note_written(&path, bytes)
            .map_err(WizardError::io("cannot write to the backup"))?;
        std::fs::create_dir_all(path.parent().unwrap_or(&path))
            .and_then(|()| sys::replace(&path, bytes, files::MODE))
            .map_err(WizardError::io(format!("cannot write {}", path.display())))
    };
    for file in &policy_files {
        write(paths.master().join("inputs").join(file.name), &file.bytes)?;
    }
    staging::publish_settings(paths)?;
    for file in &mut policy_files {
        file.bytes = staging::served_policy(paths, None, file.name)?;
        write(paths.inputs().join(file.name), &file.bytes)?;
    }
    Ok(policy_files)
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
