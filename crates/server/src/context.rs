//! The state that all connections share.

use std::sync::{Arc, PoisonError, RwLock};

use super::chunks::ChunkCache;
use super::client_names::ClientNames;
use super::config::Config;
use super::named_keys::NamedKeys;
use super::sightings::Sightings;
use super::timeouts::Timeouts;
use super::trees::TreeCache;
use dsau_base::sys::Paths;
use dsau_master::staging::Catalog;
use dsau_transfer::fsx::Digests;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::tls::Identity;

pub(super) struct ServerContext {
    pub identity: Identity,
    pub keys: KeyStore,
    pub named_keys: NamedKeys,
    pub digests: Digests,
    pub trees: TreeCache,
    pub catalog: Catalog,
    pub chunks: ChunkCache,
    pub sightings: Sightings,
    pub names: Arc<ClientNames>,
    pub timeouts: Timeouts,
    config: RwLock<Arc<Config>>,
}

impl ServerContext {
    pub fn new(config: Config, identity: Identity, keys: KeyStore, timeouts: Timeouts) -> Self {
        ServerContext {
            identity,
            keys,
            named_keys: NamedKeys::default(),
            digests: Digests::default(),
            trees: TreeCache::default(),
            catalog: Catalog::new(&Paths::from_env()),
            chunks: ChunkCache::default(),
            sightings: Sightings::default(),
            names: Arc::default(),
            timeouts,
            config: RwLock::new(Arc::new(config)),
        }
    }

    /// The configuration in force.
    pub fn config(&self) -> Arc<Config> {
        self.config.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the configuration. A request that is being handled keeps the old one.
    pub fn set_config(&self, config: Config) {
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }
}
