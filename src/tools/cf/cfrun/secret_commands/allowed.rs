//! The commands that a user has allowed. A permission is for one command, for one secret of one directory: the same command with another
//! path would give its secret to other hosts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::caller::Caller;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_policy::secret_commands::SecretCommand;
use dsau_transfer::state::{Store, key_of};

/// In the state directory of this process, which is that of root under sudo.
const FILE: &str = "allowed-commands";

/// The user, the directory of the site, the path of the secret, and the command.
type Permission = (String, String, String, String);

pub(super) struct Allowed {
    state: PathBuf,
    user: String,
    site: String,
    all: BTreeSet<Permission>,
}

impl Allowed {
    /// A record that cannot be read allows nothing.
    pub fn read(site: &Path, caller: &Caller) -> Allowed {
        let state = Paths::from_env().state();
        Allowed {
            all: Store::load(&state.join(FILE)),
            user: caller.name().into(),
            site: key_of(site.as_os_str().as_encoded_bytes()),
            state,
        }
    }

    fn permission(&self, secret: &SecretCommand) -> Permission {
        (
            self.user.clone(),
            self.site.clone(),
            secret.path.clone(),
            secret.command.clone(),
        )
    }

    pub fn has(&self, secret: &SecretCommand) -> bool {
        self.all.contains(&self.permission(secret))
    }

    pub fn add(&mut self, secrets: &[&SecretCommand]) -> Result<(), Fail> {
        let new: Vec<_> = secrets.iter().map(|secret| self.permission(secret)).collect();
        self.all.extend(new.clone());
        Store::open(&self.state)
            .and_then(|store| store.update(FILE, |all: &mut BTreeSet<Permission>| all.extend(new)))
            .map_err(|error| {
                Fail::new(
                    Exit::Failed,
                    format!("cannot update {}", self.state.join(FILE).display()),
                )
                .because(error)
            })
    }
}
