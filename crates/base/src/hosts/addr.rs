//! Address ranges of access rules, cfservd.conf(5): an address, a prefix (`10.1.`), CIDR (`10.1.0.0/16`), or dashes in any
//! part (`128.39.74-75.10-22`). For IPv6 an address or CIDR.
//!
//! All access lists use this parser. An unknown form is an error; it must not mean "no restriction".

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use ipnetwork::IpNetwork;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddrRange {
    text: String,
    form: Form,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Net(IpNetwork),
    /// Bounds for the leading octets of an IPv4 address; missing ones match any value.
    Parts(Vec<(u8, u8)>),
}

/// A word that is not an address range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid address '{0}': expected an address, a prefix (10.1.), a range (10.1.0.5-20) or a CIDR block (10.1.0.0/16)"
)]
pub struct NoRange(pub String);

impl AddrRange {
    /// An IPv4-mapped IPv6 address counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        match (&self.form, address.to_canonical()) {
            (Form::Net(net), address) => net.contains(address),
            (Form::Parts(parts), IpAddr::V4(address)) => parts
                .iter()
                .zip(address.octets())
                .all(|(&(low, high), octet)| (low..=high).contains(&octet)),
            (Form::Parts(_), IpAddr::V6(_)) => false,
        }
    }

    /// Whether a word cannot be a host name: it has only digits, dots, dashes and slashes, or a colon.
    pub fn looks_like(word: &str) -> bool {
        !word.is_empty()
            && (word.contains(':') || word.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | '-' | '/')))
    }
}

impl FromStr for AddrRange {
    type Err = NoRange;

    fn from_str(text: &str) -> Result<Self, NoRange> {
        let form = if text.contains(':') || text.contains('/') {
            net(text)
        } else {
            parts(text)
        };
        match form {
            Some(form) => Ok(AddrRange {
                text: text.to_string(),
                form,
            }),
            None => Err(NoRange(text.to_string())),
        }
    }
}

impl fmt::Display for AddrRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Parses a CIDR block or a single address.
fn net(text: &str) -> Option<Form> {
    if let Some((address, bits)) = text.split_once('/') {
        // `parse` would accept a plus sign.
        if bits.starts_with('+') {
            return None;
        }
        let bits = bits.parse().ok()?;
        let address = match address.parse::<IpAddr>() {
            Ok(address) => address,
            Err(_) => IpAddr::V4(zero_filled(address)?),
        };
        return Some(Form::Net(unmapped(IpNetwork::new(address, bits).ok()?)?));
    }
    let address: IpAddr = text.parse().ok()?;
    Some(Form::Net(IpNetwork::from(address.to_canonical())))
}

/// Turns a network of IPv4-mapped IPv6 addresses into an IPv4 network, as [`AddrRange::contains`] does with addresses.
fn unmapped(net: IpNetwork) -> Option<IpNetwork> {
    // The IPv4 address follows the first 96 bits: `::ffff:10.1.0.0/112` is `10.1.0.0/16`.
    match (net.ip().to_canonical(), net.prefix().checked_sub(96)) {
        (address @ IpAddr::V4(_), Some(bits)) if net.is_ipv6() => IpNetwork::new(address, bits).ok(),
        _ => Some(net),
    }
}

/// Completes the address of `10.1/16` with zeros. `None` if it has a range.
fn zero_filled(prefix: &str) -> Option<Ipv4Addr> {
    let Form::Parts(parts) = parts(prefix)? else {
        return None;
    };
    let mut octets = [0; 4];
    for (octet, (low, high)) in octets.iter_mut().zip(parts) {
        if low != high {
            return None;
        }
        *octet = low;
    }
    Some(Ipv4Addr::from(octets))
}

/// Parses up to four octets, each of which may be a range.
fn parts(text: &str) -> Option<Form> {
    let text = text.trim_suffix('.');
    let mut parts = Vec::new();
    for part in text.split('.') {
        let (low, high) = part.split_once('-').unwrap_or((part, part));
        let low = octet(low)?;
        let high = octet(high)?;
        if low > high || parts.len() == 4 {
            return None;
        }
        parts.push((low, high));
    }
    Some(Form::Parts(parts))
}

fn octet(text: &str) -> Option<u8> {
    if text.len() > 3 || !text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(range: &str, address: &str) -> bool {
        range.parse::<AddrRange>().unwrap().contains(address.parse().unwrap())
    }

    #[test]
    fn each_form_contains_exactly_its_addresses() {
        for (range, inside, outside) in [
            ("10.1.0.5", "10.1.0.5", "10.1.0.50"),
            ("10.1.", "10.1.255.1", "10.10.0.1"),
            ("10.1", "10.1.2.3", "10.100.2.3"),
            ("10", "10.9.9.9", "100.9.9.9"),
            ("10.1.0.0/16", "10.1.7.7", "10.2.0.0"),
            ("10.1/16", "10.1.7.7", "10.2.0.0"),
            ("128.39.89.76/24", "128.39.89.1", "128.39.90.1"),
            ("128.39.74-75.10-22", "128.39.75.22", "128.39.75.23"),
            ("128.39.74-75.10-22", "128.39.74.10", "128.39.76.10"),
            ("10.1.0.5-20", "10.1.0.20", "10.1.0.4"),
            ("2001:db8::/32", "2001:db8:1::7", "2001:db9::1"),
            ("::1", "::1", "::2"),
            ("10.1.0.5", "::ffff:10.1.0.5", "::5"),
            ("::ffff:10.1.0.5", "10.1.0.5", "10.1.0.6"),
            ("::ffff:10.1.0.0/112", "10.1.7.7", "10.2.0.1"),
        ] {
            assert!(matches(range, inside), "{range} {inside}");
            assert!(!matches(range, outside), "{range} {outside}");
        }
    }

    #[test]
    fn invalid_ranges_are_errors() {
        for text in [
            "",
            ".",
            "256.1",
            "10..1",
            "10.1.2.3.4",
            "10.5-1",
            "10.1.0.0/33",
            "10.-5",
            "a.b",
            "10.1-3/16",
            "+1.2",
            "10.1/+8",
        ] {
            assert!(text.parse::<AddrRange>().is_err(), "{text}");
        }
    }
}
