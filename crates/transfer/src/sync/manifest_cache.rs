//! A cache of manifests from run to run: an unchanged tree costs one short exchange.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::fsx::Select;
use crate::wire;
use dsau_base::digest;

/// A manifest with fewer entries is not cached.
pub(super) const MIN_ENTRIES: usize = 16;

/// Stores manifests. It must give back exactly what was stored, or nothing.
pub trait ManifestCache: Send + Sync {
    /// The encoded entries of a manifest, and their blake3.
    fn find(&self, name: &str) -> Option<(Vec<u8>, [u8; 32])>;

    /// Stores encoded entries. An error only means that they are sent again.
    fn keep(&self, name: &str, body: &[u8], digest: &[u8; 32]);
}

/// The key of the guesses for a server. No manifest has it, because no root is empty.
pub(super) fn name_of_guesses(server: &str, port: u16) -> String {
    name(server, port, Path::new(""), &Select::default())
}

/// The key of a manifest: server, root, and what was selected of the tree.
pub(super) fn name(server: &str, port: u16, root: &Path, select: &Select) -> String {
    let select = wire::select_bytes(select).unwrap_or_default();
    let root = root.as_os_str().as_bytes();
    let parts = [server.as_bytes(), b"\0", &port.to_be_bytes(), root, b"\0", &select].concat();
    let hex = digest::blake3(&parts).map(|byte| format!("{byte:02x}"));
    hex.get(..16).unwrap_or_default().concat()
}
