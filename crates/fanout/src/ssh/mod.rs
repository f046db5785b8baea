//! One command on one host over the system's ssh: the command line, shared connections, and what its failures mean.
//!
//! Builds argument vectors, never a shell string for this side. [`crate::fan`] starts and watches the processes.
//!
//! | module | job |
//! |---|---|
//! | `command`, `version` | the command line of ssh, and its version |
//! | `script` | commands that any login shell passes on unchanged, and that end with their connection |
//! | `quote` | bytes on their way through a shell |
//! | `cause` | what the messages of ssh mean |
//! | [`end_marker`] | marks the end of a command on its outputs |
//! | [`multiplex`] | connections that serve several commands |
//! | `interactive_settings` | undoes what ssh_config(5) sets for interactive logins |
//! | `user_config` | what ssh_config(5) says about sharing connections |
//! | [`known_hosts`] | host keys |

mod cause;
mod command;
pub mod end_marker;
mod interactive_settings;
pub mod known_hosts;
mod locked_key;
pub mod multiplex;
mod quote;
mod script;
pub mod user_config;
mod version;

pub use cause::{Cause, SshFailure, explain};
pub use command::{Launch, PROMPT_SECONDS, Ssh, local, program};
pub use end_marker::EndMarker;
pub use interactive_settings::InteractiveSettings;
pub use multiplex::{MultiplexOptions, MuxTarget};
pub use quote::{encode, quote};
pub use script::{EXIT_IF_ABANDONED, multiline_script, script, tied, tied_with_input, without_comments};
pub use version::version;

#[cfg(test)]
mod tests;
