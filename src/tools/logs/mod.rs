//! Consolidated logging: arguments and glue around [`dsau_logs`].

use crate::tools::Tool;

pub static TOOLS: &[&Tool] = &[];
