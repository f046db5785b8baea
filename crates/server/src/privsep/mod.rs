//! Privilege separation, as in sshd(8): the process that talks to the network has no privileges, and the one with
//! privileges does not talk to the network. Used when the server is started as root.
//!
//! | process | has | does |
//! |---|---|---|
//! | monitor (root) | the private key, trusted keys, policy, files, trees, digests | decides, signs, opens files, starts the agent |
//! | network process (own user) | the listening socket, connections | accepts connections, TLS, checks frames, sends files |
//!
//! The network process is the same program, executed anew, so that no memory is shared. It enters its sandbox
//! (`sys::confine`) before it reads a byte from a client. It can do two things: send messages on the control socket,
//! and exchange messages on one stream for each connection, whose other end it hands over together with the connection.
//! The monitor asks the kernel for the client's address. The protocol on a stream is half duplex: the monitor says when
//! the next request is to be read.
//!
//! An attacker who controls the network process can use the open connections with the rights of their clients, change
//! what those clients receive, get signatures for handshakes of this server, and write marked lines to the log. He
//! cannot get the private key, a signature as a client of other servers, a file that no connected client may read, the
//! rights of a client whose key was not proved in a handshake that the monitor took part in, or access to a path or
//! another process.
//!
//! The network process runs as the user `dsau`, or as `nobody` if that user does not exist. It ends with the monitor. If it ends alone, the
//! monitor restarts it after a growing delay. With `--one-process`, or without root, one process does both jobs; `connection` is the same
//! in both forms, because it only talks to a `ClientChannel`.
//!
//! The two processes need a round trip for each request, not for each file. Small files pass through the stream, and large ones are handed
//! over as descriptors. The network process also compresses the replies.
//!
//! The monitor does not trust the network process. It verifies the key of each client itself, bounds the kinds and lengths of messages and
//! the numbers of connections and log lines, and has a timeout for every wait. It also looks up host names itself, because access rules
//! depend on them. The answers of name servers are therefore the only data that reach the monitor directly from the network.
//!
//! | file | owns |
//! |---|---|
//! | `message` | the messages between the two processes |
//! | `monitor` | starts and supervises the network process |
//! | `client_channel` | a client as the monitor sees it |
//! | `network` | the network process |

mod client_channel;
mod message;
mod monitor;
mod network;
#[cfg(test)]
mod tests;

pub(super) use client_channel::{ClientChannel, ProxiedClient, reject};
pub use message::NETWORK_PROCESS_ARG;
pub(super) use monitor::NetworkProcess;
pub use monitor::UnprivilegedUser;
pub use network::main;
