//! Connections that outlive a command and serve the next one: ssh's own connection sharing (`ControlMaster`,
//! `ControlPersist` in ssh_config(5)), without an ssh process per command.
//!
//! The connection belongs to a *control master*, an ssh of this user that stays in the background until it has been idle
//! for some time. It opens sessions for whoever asks over its socket, which is in a directory that only this user can enter.
//!
//! | module | job |
//! |---|---|
//! | `control` | asks a master whether it is alive, tells it to exit |
//! | `master` | makes a connection and starts a master on it |
//! | `options` | the options of ssh for it |
//! | `protocol` | the messages on the socket |
//! | `session` | one command over a master |
//! | `socket_dir` | the private directory of the sockets |

mod control;
pub mod master;
mod options;
pub mod protocol;
pub mod session;
pub(crate) mod socket_dir;

pub use control::exit_all;
pub use control::is_alive;
pub(super) use options::Login;
pub use options::{MasterSetup, MultiplexOptions, MuxTarget};
