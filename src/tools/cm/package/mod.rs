//! The commands that write packages, and those that their scripts call.

pub mod cmhaltserv;
pub mod cmmakepkg;
pub mod cmmodnet;
pub mod cmrunserv;
pub mod cmserviced;
mod control_script;

use crate::tools::Tool;

pub static TOOLS: &[&Tool] = &[
    &cmhaltserv::TOOL,
    &cmmakepkg::TOOL,
    &cmmodnet::TOOL,
    &cmrunserv::TOOL,
    &cmserviced::TOOL,
];
