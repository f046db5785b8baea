//! The address from which a host with a [`NamedKey`] has last connected: `state/addresses/NAME`. There is no file until it moves.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use super::NamedKey;
use super::named::file_name;
use dsau_base::sys::{self, Paths};

/// If a host returns to its previous address within this many seconds, two machines may be sharing its key. The time allows for two runs of
/// the slowest usual schedule.
const WINDOW: i64 = 2 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub address: IpAddr,
    /// The address before; the same if that is not known.
    pub previous: IpAddr,
    /// The time of the change, in seconds since the epoch.
    since: i64,
    /// Consecutive changes back to the previous address.
    returns: u32,
}

fn path(paths: &Paths, host: &str) -> Option<PathBuf> {
    Some(Location::directory(paths).join(file_name(host)?))
}

impl Location {
    pub fn directory(paths: &Paths) -> PathBuf {
        paths.state().join("addresses")
    }

    pub fn read(paths: &Paths, host: &str) -> Option<Location> {
        let text = fs::read_to_string(path(paths, host)?).ok()?;
        let mut words = text.split_whitespace();
        Some(Location {
            address: words.next()?.parse().ok()?,
            previous: words.next()?.parse().ok()?,
            since: words.next()?.parse().ok()?,
            returns: words.next()?.parse().ok()?,
        })
    }

    /// The hosts that have moved, by the names of their keys.
    pub fn all(paths: &Paths) -> Vec<(String, Location)> {
        fs::read_dir(Location::directory(paths))
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| file.file_name().into_string().ok())
            .filter_map(|name| Some((name.clone(), Location::read(paths, &name)?)))
            .collect()
    }

    /// Records a connection. Returns the new location if the address has changed.
    pub fn update(paths: &Paths, host: &NamedKey, address: IpAddr, now: i64) -> io::Result<Option<Location>> {
        // A connection through a tunnel says nothing about where the host is.
        if address.is_loopback() && !host.addresses.iter().any(IpAddr::is_loopback) {
            return Ok(None);
        }

        let old = Location::read(paths, &host.name);
        let new = Location::after(old, &host.addresses, address, now);
        let (Some(new), Some(file)) = (new, path(paths, &host.name)) else {
            return Ok(None);
        };
        if let Some(dir) = file.parent() {
            fs::create_dir_all(dir)?;
        }
        let text = format!("{} {} {} {}\n", new.address, new.previous, new.since, new.returns);
        sys::replace(&file, text.as_bytes(), 0o600).map(|()| Some(new))
    }

    /// The location after a connection from `address`; `None` if the host has not moved. `own` are the addresses stored with its key.
    fn after(old: Option<Location>, own: &[IpAddr], address: IpAddr, now: i64) -> Option<Location> {
        let previous = old.map(|old| old.address).or(own.first().copied());
        let is_own = |address: IpAddr| own.contains(&address);
        // A change between two of its own addresses is no move.
        if previous.is_some_and(|previous| previous == address || (is_own(previous) && is_own(address))) {
            return None;
        }

        // The host is back if it returns to the address that it has left only recently. A change between IPv4 and IPv6 does not count,
        // because a host that has both may use either at any time.
        let is_back = |old: &Location| {
            old.previous == address && old.address.is_ipv4() == address.is_ipv4() && now - old.since < WINDOW
        };
        Some(Location {
            address,
            previous: previous.unwrap_or(address),
            since: now,
            returns: old.filter(is_back).map_or(0, |old| old.returns.saturating_add(1)),
        })
    }

    /// How often the key has recently gone back and forth between two addresses. A host that moves does so once at most.
    pub fn alternations(&self, now: i64) -> u32 {
        if (now - self.since).abs() < WINDOW {
            self.returns
        } else {
            0
        }
    }

    /// A warning that the key may have been copied, if there are [alternations](Location::alternations).
    pub fn suspicion(&self, now: i64) -> Option<String> {
        let one = self.address.min(self.previous);
        let other = self.address.max(self.previous);
        let text = format!("its key is in use at both {one} and {other}, and may have been copied");
        (self.alternations(now) > 0).then_some(text)
    }

    pub fn forget(paths: &Paths, host: &str) {
        // A failure is ignored: a record that stays only adds an address to try, where the pinned key is still required.
        if let Some(file) = path(paths, host) {
            let _ = fs::remove_file(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The host was added with the addresses 1 and 2. Connections are the last byte of an address, and a time.
    fn alternations(connections: &[(u8, i64)], now: i64) -> u32 {
        let address = |last| IpAddr::from([10, 0, 0, last]);
        let step = |old, &(last, at)| Location::after(old, &[address(1), address(2)], address(last), at).or(old);
        let location = connections.iter().fold(None, step);
        location.map_or(0, |location| location.alternations(now))
    }

    #[test]
    fn only_going_back_and_forth_is_suspicious() {
        assert_eq!(alternations(&[(1, 0), (2, 1), (1, 2), (2, 3)], 4), 0);
        assert_eq!(alternations(&[(3, 0), (3, 1), (4, 2), (5, 3)], 4), 0);
        assert_eq!(alternations(&[(3, 0), (1, WINDOW)], WINDOW), 0);
        assert_eq!(alternations(&[(3, 0), (1, 1)], 2), 1);
        assert_eq!(alternations(&[(3, 0), (1, 1), (1, 2), (3, 3)], 4), 2);
        assert_eq!(alternations(&[(3, 0), (1, 1), (3, 2)], WINDOW + 2), 0);
    }
}
