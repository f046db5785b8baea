//! Lists of hosts in messages.

use std::sync::LazyLock;

use crate::tools::fan::targets::without_domain;
use dsau_base::hosts::{self, Host};
use dsau_base::sys::Paths;
use dsau_master::names::Namesakes;

/// Folds names: `client[1-3,7]`, without the domain if all have the same one and none has a namesake on the site.
/// A namesake is another host with the same short name.
pub fn folded(names: &[&str]) -> String {
    static NAMESAKES: LazyLock<Namesakes> = LazyLock::new(|| Namesakes::of_site(&Paths::from_env()));
    folded_among(names, &NAMESAKES)
}

/// As [`folded`], for owned names.
pub fn folded_strings(names: &[String]) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    folded(&names)
}

fn folded_among(names: &[&str], namesakes: &Namesakes) -> String {
    if let [one] = names {
        return (*one).to_string();
    }

    // Only valid host names can be folded. Other names, such as one that a host has given itself, are listed after the folded hosts.
    let mut hosts = Vec::new();
    let mut parts = Vec::new();
    for name in names {
        match Host::named(name) {
            Ok(host) => hosts.push(host),
            Err(_) => parts.push(name.to_string()),
        }
    }
    if !names.iter().any(|name| namesakes.contains(name)) {
        (hosts, _) = without_domain(&hosts);
    }

    let folded = hosts::fold(hosts.iter());
    if !folded.is_empty() {
        parts.insert(0, folded);
    }
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_folded_without_their_common_domain() {
        let namesakes = Namesakes::among(&["web".to_string(), "web.x".to_string()]);
        for (names, text) in [
            (&["c1.a.b"][..], "c1.a.b"),
            (&["c1.a.b", "c2.a.b", "c7.a.b"], "c[1-2,7]"),
            (&["c1.a.b", "c2.x"], "c1.a.b,c2.x"),
            (&["127.0.0.1", "127.0.0.2"], "127.0.0.[1-2]"),
            (&["c1.x", "<b>x</b>", "c2.x"], "c[1-2],<b>x</b>"),
            (&["c1.x", "web.x"], "c1.x,web.x"),
        ] {
            assert_eq!(folded_among(names, &namesakes), text);
        }
    }
}
