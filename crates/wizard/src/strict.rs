//! What `--enable strict` needs besides its example in cf.main.

use std::path::Path;

use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_master::groups::Groups;

use super::client;
use super::context::Wizard;
use super::error::WizardError;

/// The name for `--enable` and `--disable`.
pub const NAME: &str = "strict";

/// Whether the working tree is strict, by the example or by a line that an administrator wrote.
pub(super) fn is_enabled(paths: &Paths) -> bool {
    is_strict_policy(&paths.master().join("inputs"))
}

/// Whether the policy in this directory makes a site strict.
pub fn is_strict_policy(inputs: &Path) -> bool {
    Groups::read(inputs).site_rules().is_strict()
}

impl Wizard<'_> {
    /// Fails unless every other member can serve a strict site. After a failover, an older one would give files other owners.
    pub(super) fn require_strict_support(&self) -> Result<(), WizardError> {
        if Master::find(self.paths).is_ok_and(|master| master.is_package()) {
            self.require_of_members(client::supports_strict)?;
        }
        Ok(())
    }
}
