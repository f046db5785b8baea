//! What a client shows to every server: its key, its user and its machine.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bstr::BString;
use nix::unistd::{User, geteuid};

use super::NO_KEYS;
use crate::fsx::SourceError;
use crate::keys::{KeyError, KeyStore, Machine};
use crate::tls::Identity;
use dsau_base::sys::Paths;

#[derive(Clone)]
pub(super) struct Credentials {
    pub identity: Identity,
    /// The server looks up the key as `USER-ADDRESS.pub` with this name.
    pub user: BString,
    pub machine: Option<Machine>,
}

/// Reads the credentials for the first connection. Clones share them.
#[derive(Clone, Default)]
pub struct CredentialsCache(Arc<OnceLock<Credentials>>);

impl CredentialsCache {
    pub(super) fn load(&self, paths: &Paths) -> Result<&Credentials, SourceError> {
        if let Some(credentials) = self.0.get() {
            return Ok(credentials);
        }

        let key = KeyStore::at(paths.ppkeys()).load_local().map_err(|fault| match fault {
            KeyError::Missing(_) => SourceError::Authentication(NO_KEYS.to_string()),
            other => SourceError::Authentication(other.to_string()),
        })?;
        let user = User::from_uid(geteuid()).ok().flatten();
        let credentials = Credentials {
            identity: Identity::new(&key).map_err(|error| SourceError::Authentication(error.to_string()))?,
            user: user.map_or_else(|| geteuid().to_string(), |user| user.name).into(),
            machine: Machine::own(paths),
        };
        Ok(self.0.get_or_init(|| credentials))
    }
}

impl fmt::Debug for CredentialsCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsCache").finish_non_exhaustive()
    }
}
