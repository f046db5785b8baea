//! Names of hosts, with or without their domain.

pub(super) fn short(name: &str) -> &str {
    if name.parse::<std::net::IpAddr>().is_ok() {
        return name;
    }
    name.split('.').next().unwrap_or(name)
}

/// Whether two names mean one host. A name without a domain matches that name in any domain.
pub fn same_name(one: &str, other: &str) -> bool {
    let is_short = !one.contains('.') || !other.contains('.');
    !one.is_empty() && (one.eq_ignore_ascii_case(other) || (is_short && short(one).eq_ignore_ascii_case(short(other))))
}

/// Writes a list of hosts in short: `web[1-9]`.
pub type Fold = fn(&[&str]) -> String;
