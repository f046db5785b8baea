//! The commands that write packages, and those that their scripts call.

pub mod cmdeploypkg;
pub mod cmgetpkgenv;
pub mod cmgetresource;
pub mod cmhaltserv;
pub mod cmmakepkg;
pub mod cmmigratepkg;
pub mod cmmodnet;
pub mod cmrunserv;
pub mod cmserviced;
pub mod cmsetresource;
mod control_script;
mod standby;

use crate::tools::Tool;

pub static TOOLS: &[&Tool] = &[
    &cmdeploypkg::TOOL,
    &cmgetpkgenv::TOOL,
    &cmgetresource::TOOL,
    &cmhaltserv::TOOL,
    &cmmakepkg::TOOL,
    &cmmigratepkg::TOOL,
    &cmmodnet::TOOL,
    &cmrunserv::TOOL,
    &cmserviced::TOOL,
    &cmsetresource::TOOL,
];
