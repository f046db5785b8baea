//! Where the policy files of the master are: here, or on the member that runs the package.

use std::fs;
use std::io;

use bstr::ByteSlice;

use crate::WizardError;
use crate::client;
use crate::context::Wizard;
use crate::files;
use crate::local;
use crate::recover::Interrupted;
use crate::transaction::KEY_PREFIX;
use dsau_setup::backup::SavedFile;

use super::error::ClusterError;
use super::membership::PackageState;

/// The master's policy files on every system that has them.
const INPUTS: &str = "/var/opt/dsau/cfengine_master/inputs";
const KEYS: &str = "/var/opt/dsau/cfengine/ppkeys";

pub(crate) enum PolicyPlace {
    /// On this system.
    Here,
    /// On this member.
    Node(String),
}

impl Wizard<'_> {
    pub(crate) fn policy_place(&self) -> Result<PolicyPlace, WizardError> {
        let state = match self.cluster()? {
            Some(cluster) => cluster.package(self.host)?,
            None => PackageState::Absent,
        };
        match state {
            PackageState::Here => Ok(PolicyPlace::Here),
            PackageState::On(node) => Ok(PolicyPlace::Node(node)),
            PackageState::Halted => Err(ClusterError::Halted.into()),
            PackageState::Absent => {
                // A link that a package has left when the power was cut.
                let link = self.paths.master();
                if fs::read_link(&link).is_ok() && !link.exists() {
                    fs::remove_file(&link).map_err(WizardError::io(format!("cannot remove {}", link.display())))?;
                }
                Ok(PolicyPlace::Here)
            }
        }
    }

    /// `None`: the file is not there.
    pub(crate) fn read_policy(&self, place: &PolicyPlace, name: &str) -> Result<Option<Vec<u8>>, WizardError> {
        match place {
            PolicyPlace::Here => {
                let path = self.paths.master().join("inputs").join(name);
                match fs::read(&path) {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                    Err(error) => Err(WizardError::io(format!("cannot read {}", path.display()))(error)),
                }
            }
            PolicyPlace::Node(node) => {
                let read = client::read_file(node, &format!("{INPUTS}/{name}")).run(self.remote);
                Ok(read.map_err(|source| ClusterError::node(node, source))?)
            }
        }
    }

    /// `None`: removes the file.
    pub(crate) fn write_policy_at(
        &self,
        place: &PolicyPlace,
        name: &str,
        bytes: Option<&[u8]>,
    ) -> Result<(), WizardError> {
        let path = self.paths.master().join("inputs").join(name);
        match (place, bytes) {
            (PolicyPlace::Here, Some(bytes)) => local::write(&path, bytes, files::MODE),
            (PolicyPlace::Here, None) => local::remove(&path),
            (PolicyPlace::Node(node), bytes) => self.write_on(node, &format!("{INPUTS}/{name}"), files::MODE, bytes),
        }
    }

    /// The member that runs the package decides which keys are trusted.
    pub(crate) fn restore_key_at(&self, place: &PolicyPlace, saved: &SavedFile) -> Result<(), WizardError> {
        let (PolicyPlace::Node(node), Some(name)) = (place, saved.path.file_name()) else {
            return Ok(());
        };
        let bytes = saved.content.as_ref().map(|(_, bytes)| bytes.as_slice());
        self.write_on(node, &format!("{KEYS}/{}", name.display()), 0o600, bytes)
    }

    /// Removes on the other members the keys that the run has removed here. One that is down drops them when it takes over.
    pub(crate) fn remove_keys_on_members(&self, run: &Interrupted) {
        if run.journal.members.is_empty() {
            return;
        }
        let saved = run.backups.read(None).unwrap_or_default();
        let is_removed =
            |saved: &&SavedFile| saved.name.starts_with(KEY_PREFIX) && saved.content.is_some() && !saved.path.exists();
        let names = saved
            .iter()
            .filter(is_removed)
            .filter_map(|saved| saved.path.file_name());
        let mut nodes = self.named(&run.journal.members);
        for name in names {
            nodes.all(|node| client::remove_file(&node.host.name, &format!("{KEYS}/{}", name.display())));
        }
    }

    fn write_on(&self, node: &str, file: &str, mode: u32, bytes: Option<&[u8]>) -> Result<(), WizardError> {
        let step = match bytes {
            Some(bytes) => client::write_file(node, file, mode, bytes),
            None => client::remove_file(node, file),
        };
        Ok(step
            .run(self.remote)
            .map_err(|source| ClusterError::node(node, source))?)
    }
}

/// The output of [`crate::scripts::READ_FILE`]: the length, and the file, to whose end the transport may have added a line break.
pub(crate) fn parse_read(output: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = output.split_once_str("\n")?;
    let length: usize = length.to_str().ok()?.trim().parse().ok()?;
    rest.get(..length).map(<[u8]>::to_vec)
}
