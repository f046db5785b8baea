//! The free space of a file system.

use std::path::Path;

/// Bytes of the file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    pub free: u64,
    pub total: u64,
}

impl Space {
    pub(crate) fn of(dir: &Path) -> std::io::Result<Space> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        #[allow(clippy::useless_conversion, reason = "the types are 32 bits wide on some systems")]
        let bytes = |blocks| u64::from(blocks).saturating_mul(u64::from(stat.fragment_size()));
        Ok(Space {
            free: bytes(stat.blocks_available()),
            total: bytes(stat.blocks()),
        })
    }

    /// Collection stops while some room is left for state files and compression.
    pub fn is_full(self) -> bool {
        self.free < (self.total / 20).min(64 << 20)
    }

    pub fn is_low(self) -> bool {
        self.free < (self.total / 10).min(1 << 30)
    }
}
