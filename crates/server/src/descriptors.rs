//! The limit of open files, and how many clients it is enough for.

use log::{debug, warn};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// What the server asks for. A shell starts with 1,024, and so does systemd unless the unit says otherwise.
const WANTED_LIMIT: u64 = 8192;

/// Descriptors for each client: one for the connection, one for the stream between the two processes, one for a file.
const PER_CLIENT: u64 = 3;

/// Everything that does not belong to a client.
const OTHER_FILES: u64 = 64;

/// Raises the soft limit as far as the hard limit allows. The network process inherits it.
pub(super) fn raise_limit() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return;
    };
    let wanted = WANTED_LIMIT.min(hard);
    if soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok() {
        debug!("raised the open file limit from {soft} to {wanted}");
    }
}

pub(super) fn warn_if_too_few(max_connections: usize) {
    let Ok((limit, _)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return;
    };
    let served = enough_for(limit);
    if served < max_connections as u64 {
        warn!(
            "the open file limit ({limit}) allows about {served} concurrent clients, but MaxConnections is \
             {max_connections}: see LimitNOFILE in systemd.exec(5), or ulimit -n"
        );
    }
}

/// The number of clients that a limit allows. A quarter of the limit is reserved for pending connections, see `acceptor`.
fn enough_for(limit: u64) -> u64 {
    (limit / 4 * 3).saturating_sub(OTHER_FILES) / PER_CLIENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_per_descriptor_limit() {
        assert!(enough_for(WANTED_LIMIT) >= 2000);
        assert!((200..300).contains(&enough_for(1024)));
        assert_eq!(enough_for(64), 0);
    }
}
