//! Tools that set up configuration synchronization.

pub mod crender;
pub mod csync_dispatcher;
pub mod csync_mon;
pub mod csync_wizard;

use crate::tools::Tool;

pub static TOOLS: &[&Tool] = &[
    &crender::TOOL,
    &csync_dispatcher::TOOL,
    &csync_mon::TOOL,
    &csync_wizard::TOOL,
];
