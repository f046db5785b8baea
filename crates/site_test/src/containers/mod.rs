//! The containers of a test.
//!
//! | file | owns |
//! |---|---|
//! | `podman` | calling Podman |
//! | `requirements` | what this machine must have, and what to do if it does not |
//! | `engine` | the containers and directories of one call, and their removal |
//! | `ids` | the user and group IDs of a container without root |
//! | `network` | the closed network of a lab |
//! | `images` | preparing images |
//! | `lab` | starting, rebooting and keeping the hosts |
//! | `scripts` | what runs in the containers |

mod engine;
mod ids;
mod images;
mod lab;
mod network;
mod podman;
mod requirements;

pub(crate) use engine::Claim;
pub use engine::Engine;
pub(crate) use images::Images;
pub(crate) use lab::{Blueprint, KeptLab, Lab, Login, Machine};
pub(crate) use network::AddressBook;
pub use network::{LISTENER_VARIABLE, pass_listeners};
pub(crate) use podman::{Input, failure_of, in_parallel};
pub use requirements::SCOPE_VARIABLE;
