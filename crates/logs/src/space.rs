//! The free space of a file system.

use std::path::Path;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The size and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    pub free: u64,
    pub total: u64,
    /// Whether the system needs room on this file system too. More is then kept free.
    pub(crate) is_shared: bool,
}

impl Space {
    pub(crate) fn of(dir: &Path) -> std::io::Result<Space> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        #[allow(clippy::useless_conversion, reason = "the types are 32 bits wide on some systems")]
        let bytes = |blocks| u64::from(blocks).saturating_mul(u64::from(stat.fragment_size()));
        Ok(Space {
            free: bytes(stat.blocks_available()),
            total: bytes(stat.blocks()),
            is_shared: false,
        })
    }

    /// Collection stops while some room is left for state files and compression.
    pub fn is_full(self) -> bool {
        let max_reserve = if self.is_shared { GIB } else { 64 * MIB };
        self.free < (self.total / 20).min(max_reserve)
    }

    pub fn is_low(self) -> bool {
        let max_reserve = if self.is_shared { 2 * GIB } else { GIB };
        self.free < (self.total / 10).min(max_reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_keeps_room_on_its_file_system() {
        let free = 500 << 20;
        let total = 50 << 30;
        assert_eq!(
            [false, true].map(|is_shared| Space { free, total, is_shared }.is_full()),
            [false, true]
        );
    }
}
