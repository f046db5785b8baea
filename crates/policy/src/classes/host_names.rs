//! The parts and classes of a host name, as policies see them.
//!
//! [`HostName`] keeps an address whole, and takes any name with a numeric last label for one. The language cuts these at their dots
//! too: `node.01` has the class `node`. Groups, and therefore access to files, depend on that.

use std::net::IpAddr;

use dsau_base::hosts::HostName;

/// The name as `$(host)` has it.
pub(crate) fn first_label(name: &str) -> &str {
    name.split_once('.').map_or(name, |(label, _)| label)
}

/// What follows the first label.
pub(crate) fn domain(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, domain)| domain)
}

/// The short name of a member of a group. Only a valid address stays whole.
pub(crate) fn member_name(name: &str) -> &str {
    if name.parse::<IpAddr>().is_ok() {
        name
    } else {
        first_label(name)
    }
}

/// The classes that the agent, its master and the checks all give a name. A class may occur twice.
pub(crate) fn classes(name: &str) -> Vec<String> {
    let host = HostName::new(name);
    let mut classes = host.classes();
    if host.domain().is_none() && name.contains('.') {
        let domains = std::iter::successors(domain(name), |rest| domain(rest));
        for part in domains.chain([first_label(name)]) {
            classes.extend(HostName::new(part).classes());
        }
    }
    classes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_cut_at_every_dot() {
        for (name, member, expected) in [
            (
                "Db-1.example.ORG",
                "Db-1",
                "Db_1 Db_1_example_ORG ORG db_1 db_1_example_org example_ORG example_org org",
            ),
            ("web.org.", "web", "org_ web web_org_"),
            ("web.", "web", "web web_"),
            ("node.rack.01", "node", "01 node node_rack_01 rack_01"),
            ("192.0.2.1", "192.0.2.1", "0_2_1 1 192 192_0_2_1 2_1"),
            ("2001:db8::1", "2001:db8::1", "2001_db8__1"),
            ("", "", ""),
        ] {
            let mut all = classes(name);
            all.sort();
            all.dedup();
            assert_eq!((member_name(name), all.join(" ").as_str()), (member, expected));
        }
    }
}
