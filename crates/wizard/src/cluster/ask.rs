//! The dialog about the package.

use std::net::IpAddr;

use crate::WizardError;
use crate::client::ClientError;
use crate::context::Wizard;
use crate::names::{self, ResolvedHost};
use dsau_setup::dialog::Question;

use super::error::ClusterError;
use super::membership::{Cluster, PackageState};
use super::node_step::Storage;
use super::settings::{self, Field, PackageSettings};
use super::{question, text};

impl Wizard<'_> {
    /// On a member: asks whether the master shall be highly available and, if so, for its package. Returns its settings and the
    /// master under its name. `None`: a single machine.
    pub(crate) fn ask_package(&mut self) -> Result<Option<(PackageSettings, ResolvedHost)>, WizardError> {
        let Some(cluster) = Cluster::find(self.paths, self.names)? else {
            return Ok(None);
        };
        self.refuse_over_subnets(&cluster)?;
        self.dialog.say(&format!("\n{}", text::MEMBER))?;
        let unfenced = cluster.unfenced();
        if !unfenced.is_empty() {
            self.dialog.say(&text::unfenced(&unfenced))?;
        }
        if !self.ask_yes(&question::HA)? {
            self.refuse_beside_package("setting up a standalone master")?;
            return Ok(None);
        }
        self.dialog.say(text::PACKAGE)?;
        // Checked before the questions, because the answers would be useless if the cluster is not ready.
        let package = match cluster.ready(self.host)? {
            PackageState::Here => PackageSettings::installed(self.paths),
            _ => None,
        };
        if let Some(package) = package {
            self.dialog.say("The package already exists and is left unchanged:")?;
            for line in package.to_text().lines() {
                self.dialog.line(&format!("    {line}"))?;
            }
            let host = self.package_host(package.address, None)?;
            return Ok(Some((package, host)));
        }
        self.check_storage(&cluster, "nothing", &Storage::default())?;
        let mut storage = Storage::default();
        storage.group = self.ask_storage(&cluster, "group", &storage, &question::VOLUME_GROUP)?;
        storage.device = self.ask_storage(&cluster, "device", &storage, &question::LOGICAL_VOLUME)?;
        storage.mount_point = self.ask_storage(&cluster, "mount", &storage, &question::FILE_SYSTEM)?;
        let mount_options = self.ask_field(&question::MOUNT_OPTIONS, &settings::MOUNT_OPTIONS)?;
        storage.fs_type = self.ask_storage(&cluster, "type", &storage, &question::FS_TYPE)?;
        let (address, host) = self.ask_address(&cluster)?;
        let subnet = self.ask_subnet(&cluster, address)?;
        let package = PackageSettings {
            volume_group: Some(storage.group).filter(|group| !group.is_empty()),
            device: storage.device,
            mount_point: storage.mount_point,
            mount_options,
            fs_type: storage.fs_type,
            address,
            subnet,
        };
        Ok(Some((package, host)))
    }

    fn ask_field(&mut self, question: &Question, field: &Field) -> Result<String, WizardError> {
        loop {
            let answer = self.dialog.ask(question)?;
            match field.check(&answer) {
                Ok(value) => return Ok(value),
                Err(why) => self.dialog.say(&format!("{why}."))?,
            }
        }
    }

    /// Asks until all members have what the answer names. `what`: see [`super::node_step::check`].
    fn ask_storage(
        &mut self,
        cluster: &Cluster,
        what: &str,
        before: &Storage,
        question: &Question,
    ) -> Result<String, WizardError> {
        loop {
            let mut storage = before.clone();
            let (place, field) = match what {
                "group" => (&mut storage.group, &settings::VOLUME_GROUP),
                "device" => (&mut storage.device, &settings::LOGICAL_VOLUME),
                "mount" => (&mut storage.mount_point, &settings::FILE_SYSTEM),
                _ => (&mut storage.fs_type, &settings::FS_TYPE),
            };
            let value = self.ask_field(question, field)?;
            place.clone_from(&value);
            match self.check_storage(cluster, what, &storage) {
                Ok(()) => return Ok(value),
                Err(ClusterError::Node {
                    node,
                    source: ClientError::Step { why, .. },
                }) => self.dialog.say(&format!("{node}: {why}."))?,
                Err(ClusterError::Disk(conflict)) => {
                    self.dialog.say(&format!("This storage cannot be used: {conflict}."))?
                }
                Err(other) => return Err(other.into()),
            }
        }
    }

    /// The address, and the master under the name that goes with it.
    fn ask_address(&mut self, cluster: &Cluster) -> Result<(IpAddr, ResolvedHost), WizardError> {
        loop {
            let answer = self.dialog.ask(&question::IP_ADDRESS)?;
            let found = match answer.parse::<IpAddr>() {
                Ok(address) => Some((address, None)),
                Err(_) if names::is_name(&answer) => {
                    let address = self.names.addresses(&answer).first().copied();
                    address.map(|address| (address, Some(answer.clone())))
                }
                Err(_) => None,
            };
            let Some((address, name)) = found else {
                self.dialog
                    .say(&format!("'{answer}' is neither an IP address nor a resolvable name."))?;
                continue;
            };
            let free = cluster.subnet_of(self.host, address);
            let free = free.and_then(|_| cluster.check_free(self.host, address));
            let named = free.map_err(WizardError::from);
            match named.and_then(|()| self.package_host(address, name.as_deref())) {
                Ok(host) => return Ok((address, host)),
                Err(error) => {
                    self.dialog.say(&format!("{error}."))?;
                    for hint in error.hints() {
                        self.dialog.say(&format!("  hint: {hint}"))?;
                    }
                }
            }
        }
    }

    fn ask_subnet(&mut self, cluster: &Cluster, address: IpAddr) -> Result<String, WizardError> {
        let subnet = cluster.subnet_of(self.host, address)?;
        loop {
            let answer = self.dialog.ask(&question::SUBNET)?;
            if answer.is_empty() {
                self.dialog.say(&format!("The subnet is {subnet}."))?;
                return Ok(subnet.to_string());
            }
            if answer == subnet.to_string() || answer == subnet.network().to_string() {
                return Ok(subnet.to_string());
            }
            self.dialog.say(&format!(
                "{}.",
                ClusterError::OtherSubnet {
                    address,
                    subnet: answer
                }
            ))?;
        }
    }
}
