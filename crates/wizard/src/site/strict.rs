//! Whether the site is strict.

use std::path::Path;

use dsau_base::sys::Paths;
use dsau_master::groups::Groups;

/// The name for `--enable` and `--disable`.
pub const NAME: &str = "strict";

/// Whether the working tree is strict, by the example or by a line that an administrator wrote.
pub(crate) fn is_enabled(paths: &Paths) -> bool {
    is_strict_policy(&paths.master().join("inputs"))
}

/// Whether the policy in this directory makes a site strict.
pub fn is_strict_policy(inputs: &Path) -> bool {
    Groups::read(inputs).site_rules().is_strict()
}
