//! Messages, system calls, text files, lists of hosts, templates: what all parts of dsau share.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod diag;
pub mod diff;
pub mod digest;
pub mod hosts;
pub mod log;
pub mod rcconf;
pub mod sys;
pub mod template;
pub mod text;
pub mod timeclass;
pub mod version;
