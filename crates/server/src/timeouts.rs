//! Time limits for clients and for the network process.

use std::time::Duration;

/// How long a rejected client may take to read the alert that says why.
pub(super) const REJECT: Duration = Duration::from_secs(1);
/// How long the server waits for a client to close its side after the last reply, so that no reset destroys it.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// How long clients may take.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For the first TLS record, again for the handshake, and again for the HELLO.
    pub handshake: Duration,
    /// Between two requests.
    pub idle: Duration,
    /// To read one piece of up to 64 KiB.
    pub write: Duration,
    /// Added to the client's time where the monitor waits for the network process, which enforces that time.
    pub ipc_margin: Duration,
    /// For the reverse look-up of an address.
    pub dns: Duration,
    /// How long a connection waits for a free slot, or for an earlier connection of its address to end.
    pub slot: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            handshake: Duration::from_secs(15),
            idle: Duration::from_secs(120),
            write: Duration::from_secs(60),
            ipc_margin: Duration::from_secs(10),
            dns: Duration::from_secs(4),
            slot: Duration::from_secs(3),
        }
    }
}
