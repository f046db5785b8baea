//! Host patterns, admit and deny rules, and the decision about a path, as cfservd.conf(5) describes them under "admit
//! and deny". The decision itself does no I/O.
//!
//! A rule that cannot be evaluated grants nothing: a host without a confirmed name matches no name in an admit rule and
//! every name in a deny rule.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use bstr::{BStr, BString, ByteSlice};

use dsau_base::hosts::AddrRange;

type NameLookup = Box<dyn FnOnce() -> Vec<String> + Send>;

/// The client, as far as rules ask.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Never an IPv4 address mapped into IPv6.
    pub address: IpAddr,
    /// The name that its key is stored for, and names that lead to the address and back; in lower case.
    pub names: Vec<String>,
    /// Further names of a client that has one already.
    aliases: Option<Arc<LazyLock<Vec<String>, NameLookup>>>,
}

impl Peer {
    pub fn new(address: IpAddr, names: Vec<String>) -> Peer {
        Peer {
            address,
            names,
            aliases: None,
        }
    }

    /// `lookup` is called once, and only if a list has names and does not name the client otherwise.
    pub fn set_aliases(&mut self, lookup: impl FnOnce() -> Vec<String> + Send + 'static) {
        self.aliases = Some(Arc::new(LazyLock::new(Box::new(lookup))));
    }

    fn is_in(&self, patterns: &[HostPattern], if_unnamed: bool) -> bool {
        let by_alias = |pattern: &HostPattern| match (pattern, &self.aliases) {
            (HostPattern::Name(pattern), Some(aliases)) => any_name_matches(pattern, aliases),
            _ => false,
        };
        patterns.iter().any(|pattern| pattern.matches(self, if_unnamed)) || patterns.iter().any(by_alias)
    }
}

fn any_name_matches(pattern: &str, names: &[String]) -> bool {
    let matches = |name: &String| dsau_transfer::fsx::matches(pattern.as_bytes(), name.as_bytes());
    names.iter().any(matches)
}

/// One word of a host list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostPattern {
    /// `*` or `any`.
    Any,
    Range(AddrRange),
    /// A host name in lower case, perhaps with wildcards.
    Name(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid host '{0}': expected a host name, a domain such as *.example.org, or an address range")]
pub struct InvalidPattern(pub String);

impl HostPattern {
    /// Parses one word of a host list. It is split at commas, and at the list separator (`Split`) unless it is an IPv6
    /// address. A name without a dot also matches in `domain`.
    pub fn parse(word: &BStr, separator: u8, domain: Option<&str>) -> Result<Vec<HostPattern>, InvalidPattern> {
        let mut patterns = Vec::new();
        for piece in word.split(|b| *b == b',' || b.is_ascii_whitespace()) {
            let address = piece.to_str().ok().and_then(|text| text.parse::<AddrRange>().ok());
            match address {
                Some(range) => patterns.push(HostPattern::Range(range)),
                None => {
                    for part in piece.split(|b| *b == separator).filter(|part| !part.is_empty()) {
                        parse_pattern(part, domain, &mut patterns)?;
                    }
                }
            }
        }
        Ok(patterns)
    }

    fn matches(&self, peer: &Peer, if_unnamed: bool) -> bool {
        match self {
            HostPattern::Any => true,
            // A host that was added by its address keeps that as its name.
            HostPattern::Range(range) => {
                let named = peer.names.first().and_then(|name| name.parse().ok());
                range.contains(peer.address) || named.is_some_and(|address| range.contains(address))
            }
            HostPattern::Name(_) if peer.names.is_empty() => if_unnamed,
            HostPattern::Name(pattern) => any_name_matches(pattern, &peer.names),
        }
    }
}

fn parse_pattern(part: &[u8], domain: Option<&str>, patterns: &mut Vec<HostPattern>) -> Result<(), InvalidPattern> {
    let text = part.to_str_lossy().to_ascii_lowercase();
    let wrong = || InvalidPattern(dsau_base::text::visible(part));
    if text == "*" || text == "any" {
        patterns.push(HostPattern::Any);
    } else if AddrRange::looks_like(text.trim_end_matches(".*")) {
        // `10.1.*` means addresses. As a name pattern it would also match 10.1.evil.example, a name that its owner can
        // confirm.
        patterns.push(HostPattern::Range(
            text.trim_end_matches(".*").parse().map_err(|_| wrong())?,
        ));
    } else if !text.contains(|c: char| c.is_ascii_alphabetic() || matches!(c, '-' | '_'))
        && text.contains(|c: char| c.is_ascii_digit())
    {
        return Err(wrong());
    } else if text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*' | '?'))
    {
        // A final dot says that the name is complete. Confirmed names have none.
        let mut text = dsau_base::text::normalized_host_name(&text).into_owned();
        // A domain, as hosts_access(5) writes it.
        if text.starts_with('.') {
            text.insert(0, '*');
        }
        // No name has an empty label, so the pattern would match nobody.
        if text.split('.').any(str::is_empty) {
            return Err(wrong());
        }
        if let Some(domain) = domain.filter(|_| !part.contains_str(".") && !text.contains(['*', '?'])) {
            patterns.push(HostPattern::Name(format!("{text}.{}", domain.to_ascii_lowercase())));
        }
        patterns.push(HostPattern::Name(text));
    } else {
        return Err(wrong());
    }
    Ok(())
}

/// Whether a list that grants something names the peer.
pub fn grants(patterns: &[HostPattern], peer: &Peer) -> bool {
    peer.is_in(patterns, false)
}

/// Whether a list that forbids something names the peer. A peer without a name matches every name.
pub fn denies(patterns: &[HostPattern], peer: &Peer) -> bool {
    peer.is_in(patterns, true)
}

pub fn names_needed(patterns: &[HostPattern]) -> bool {
    patterns.iter().any(|pattern| matches!(pattern, HostPattern::Name(_)))
}

/// An admit or deny rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// Absolute, without a trailing slash.
    pub path: BString,
    pub hosts: Vec<HostPattern>,
    /// `root=`: hosts whose root may read files that belong to others.
    pub root: Vec<HostPattern>,
    /// File and line, for the log.
    pub place: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    /// `admit:` and `grant:`, in the order of the file.
    pub admit: Vec<AccessRule>,
    /// `deny:`, in the order of the file.
    pub deny: Vec<AccessRule>,
}

/// The paths of the rules with links resolved. Resolved once for each request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedPaths {
    admit: Vec<BString>,
    deny: Vec<BString>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    Granted {
        /// The path of the rule, with links resolved.
        base: &'a BStr,
        /// The client's root may read files that belong to others.
        root: bool,
    },
    NotAdmitted,
    /// No rule for the first path that covers it names the host.
    OtherHosts(&'a AccessRule),
    /// A deny rule covers the path and names the host.
    Denied(&'a AccessRule),
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Granted { base, .. } => write!(f, "granted by the admit rule for {base}"),
            Decision::NotAdmitted => f.write_str("no admit rule covers it"),
            Decision::OtherHosts(rule) => {
                write!(
                    f,
                    "the admit rule for {} at {} does not list this host",
                    rule.path, rule.place
                )
            }
            Decision::Denied(rule) => write!(f, "the deny rule for {} at {} denies it", rule.path, rule.place),
        }
    }
}

impl AccessRules {
    pub fn resolved(&self) -> ResolvedPaths {
        let real = |rule: &AccessRule| resolve_links(rule.path.as_ref());
        ResolvedPaths {
            admit: self.admit.iter().map(real).collect(),
            deny: self.deny.iter().map(real).collect(),
        }
    }

    /// Decides whether a peer may read a path. The first path in the file that covers it counts, with all rules for that path.
    pub fn decide<'a>(&'a self, resolved: &'a ResolvedPaths, path: &BStr, peer: &Peer) -> Decision<'a> {
        let covering = |rule: &'a AccessRule, real: Option<&'a BString>| {
            let real = real.unwrap_or(&rule.path);
            [real, &rule.path]
                .into_iter()
                .find(|base| covers(base.as_ref(), path))
                .map(|base| base.as_bstr())
        };
        let mut first = None;
        for (i, rule) in self.admit.iter().enumerate() {
            if let Some(base) = covering(rule, resolved.admit.get(i)) {
                first = Some((i, rule, base));
                break;
            }
        }
        let Some((first, rule, base)) = first else {
            return Decision::NotAdmitted;
        };
        let real = |i: usize| resolved.admit.get(i).unwrap_or(&self.admit[i].path);
        let any_of_this_path = |granting: &dyn Fn(&AccessRule) -> bool| {
            let mut rules = self.admit.iter().enumerate().skip(first);
            rules.any(|(i, other)| (other.path == rule.path || real(i) == real(first)) && granting(other))
        };
        if !any_of_this_path(&|rule| grants(&rule.hosts, peer)) {
            return Decision::OtherHosts(rule);
        }
        for (i, deny) in self.deny.iter().enumerate() {
            if covering(deny, resolved.deny.get(i)).is_some() && denies(&deny.hosts, peer) {
                return Decision::Denied(deny);
            }
        }
        Decision::Granted {
            base,
            root: any_of_this_path(&|rule| grants(&rule.root, peer)),
        }
    }

    /// Decides about a whole tree at once: `Some` if every path in it is granted alike, with whether the peer's root
    /// may read files that belong to others. `None` if a rule begins inside the tree, or the tree is not granted.
    pub fn decide_tree(&self, resolved: &ResolvedPaths, top: &BStr, peer: &Peer) -> Option<bool> {
        let Decision::Granted { root, .. } = self.decide(resolved, top, peer) else {
            return None;
        };
        let touches = |rule: &AccessRule, real: Option<&BString>, outside_too: bool| {
            [real.unwrap_or(&rule.path), &rule.path]
                .into_iter()
                .any(|base| covers(top, base.as_ref()) || outside_too && covers(base.as_ref(), top))
        };
        let deciding = |(i, rule): &(usize, &AccessRule)| {
            let real = resolved.admit.get(*i).unwrap_or(&rule.path);
            covers(real.as_ref(), top) || covers(rule.path.as_ref(), top)
        };
        // An earlier rule for a path inside the tree decides there.
        let before = self.admit.iter().enumerate().take_while(|pair| !deciding(pair));
        let mut inside = before.map(|(i, rule)| touches(rule, resolved.admit.get(i), false));
        let mut denied = self.deny.iter().enumerate();
        let whole = !inside.any(|touches| touches)
            && !denied.any(|(i, deny)| touches(deny, resolved.deny.get(i), true) && denies(&deny.hosts, peer));
        whole.then_some(root)
    }

    pub fn names_needed(&self) -> bool {
        self.admit
            .iter()
            .chain(&self.deny)
            .any(|rule| names_needed(&rule.hosts) || names_needed(&rule.root))
    }
}

/// Resolves the links in a path. Of a path that does not exist yet, the existing part is resolved, so a rule below a
/// link covers what is created later.
pub fn resolve_links(path: &BStr) -> BString {
    let mut there = path.len();
    loop {
        let (head, rest) = path.split_at(there);
        if let Ok(found) = std::fs::canonicalize(if head.is_empty() { b"/" } else { head }.to_path_lossy()) {
            let mut whole = BString::from(found.into_os_string().into_encoded_bytes());
            if whole == "/" && !rest.is_empty() {
                whole.clear();
            }
            whole.extend_from_slice(rest);
            return whole;
        }
        match head.rfind_byte(b'/') {
            Some(at) if !head.is_empty() => there = at,
            _ => return path.to_owned(),
        }
    }
}

/// Whether a path is `base` or below it, compared by whole components.
pub fn covers(base: &BStr, path: &BStr) -> bool {
    let base = base.strip_suffix(b"/").unwrap_or(base);
    match path.strip_prefix(base) {
        Some(rest) => rest.is_empty() || rest.starts_with(b"/"),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(address: &str, names: &[&str]) -> Peer {
        Peer::new(
            address.parse().unwrap(),
            names.iter().map(ToString::to_string).collect(),
        )
    }

    #[test]
    fn aliases_are_looked_up_only_if_they_can_decide() {
        let mut named = peer("10.0.0.1", &["web1.example.org"]);
        named.set_aliases(|| panic!("looked up"));
        assert!(grants(&list("db1,*.example.org"), &named) && grants(&list("db1,10.0.0."), &named));
        assert!(!grants(&list("10.0.1."), &named) && !denies(&[], &named) && denies(&list("web1"), &named));
        named.set_aliases(|| vec!["www.example.org".into()]);
        assert!(grants(&list("www"), &named) && denies(&list("www"), &named));
        assert!(!grants(&list("db1"), &named) && !denies(&list("db1"), &named));
    }

    fn list(word: &str) -> Vec<HostPattern> {
        HostPattern::parse(word.into(), b':', Some("example.org")).unwrap()
    }

    fn rule(path: &str, hosts: &str) -> AccessRule {
        AccessRule {
            path: path.into(),
            hosts: list(hosts),
            root: Vec::new(),
            place: "cfservd.conf:1".into(),
        }
    }

    fn granted(access: &AccessRules, path: &str, peer: &Peer) -> bool {
        matches!(
            access.decide(&ResolvedPaths::default(), path.into(), peer),
            Decision::Granted { .. }
        )
    }

    #[test]
    fn comma_list_of_domains_is_split() {
        let patterns = list("*.abc.xyz.com,*.cde.xyz.com");
        assert!(grants(&patterns, &peer("10.0.0.1", &["h.cde.xyz.com"])));
        assert!(grants(&patterns, &peer("10.0.0.1", &["a.b.abc.xyz.com"])));
        assert!(!grants(&patterns, &peer("10.0.0.1", &["abc.xyz.com"])));
        assert!(!grants(&patterns, &peer("10.0.0.1", &["h.abc.xyz.com.evil.net"])));
    }

    #[test]
    fn separator_does_not_split_ipv6_addresses() {
        let patterns = list("10.1.:web1,2001:db8::1,fe80::/10");
        for (address, names, expected) in [
            ("10.1.9.9", &[][..], true),
            ("192.0.2.1", &["web1.example.org"], true),
            ("192.0.2.1", &["web1"], true),
            ("192.0.2.1", &["web1.evil.net"], false),
            ("2001:db8::1", &[], true),
            ("fe80::9", &[], true),
            ("2001:db8::2", &[], false),
        ] {
            assert_eq!(
                grants(&patterns, &peer(address, names)),
                expected,
                "{address} {names:?}"
            );
        }
    }

    #[test]
    fn star_after_numbers_matches_addresses_only() {
        let patterns = list("10.1.*");
        assert!(grants(&patterns, &peer("10.1.2.3", &[])));
        assert!(!grants(&patterns, &peer("192.0.2.1", &["10.1.evil.example"])));
        assert!(grants(&list("10.1.*.*"), &peer("10.1.2.3", &[])));
    }

    #[test]
    fn rules_for_one_path_add_up() {
        let access = AccessRules {
            admit: vec![
                rule("/srv", "192.0.2.0/28"),
                rule("/srv/a", "203.0.113.1"),
                rule("/srv", "198.51.100.0/24"),
                rule("/link", "10.0.0.1"),
            ],
            deny: Vec::new(),
        };
        assert!(granted(&access, "/srv/x", &peer("192.0.2.1", &[])));
        assert!(granted(&access, "/srv/x", &peer("198.51.100.9", &[])));
        assert!(!granted(&access, "/srv/a", &peer("203.0.113.1", &[])));
        // The fourth rule names the same directory by a link.
        let resolved = ResolvedPaths {
            admit: vec!["/srv".into(), "/srv/a".into(), "/srv".into(), "/srv".into()],
            deny: Vec::new(),
        };
        let by_link = access.decide(&resolved, "/srv/x".into(), &peer("10.0.0.1", &[]));
        assert!(matches!(by_link, Decision::Granted { .. }));
    }

    #[test]
    fn tree_is_decided_at_once_only_without_inner_rules() {
        let me = peer("10.0.0.1", &[]);
        let access = |admit: &[(&str, &str)], deny: &[(&str, &str)]| AccessRules {
            admit: admit.iter().map(|(path, hosts)| rule(path, hosts)).collect(),
            deny: deny.iter().map(|(path, hosts)| rule(path, hosts)).collect(),
        };
        let whole = |access: &AccessRules, top: &str| access.decide_tree(&ResolvedPaths::default(), top.into(), &me);
        let plain = access(&[("/srv", "10.0.0.1")], &[]);
        assert_eq!(whole(&plain, "/srv"), Some(false));
        assert_eq!(whole(&plain, "/srv/a/b"), Some(false));
        assert_eq!(whole(&plain, "/"), None);
        assert_eq!(whole(&plain, "/other"), None);
        assert_eq!(whole(&access(&[("/srv", "10.0.0.2")], &[]), "/srv"), None);
        // An earlier rule inside the tree decides there.
        let inner = access(&[("/srv/a", "10.0.0.2"), ("/srv", "10.0.0.1")], &[]);
        assert_eq!(whole(&inner, "/srv"), None);
        assert_eq!(whole(&inner, "/srv/b"), Some(false));
        let later = access(&[("/srv", "10.0.0.1"), ("/srv/a", "10.0.0.2")], &[]);
        assert_eq!(whole(&later, "/srv"), Some(false));
        for (deny, hosts, expected) in [
            ("/srv/a", "10.0.0.1", None),
            ("/srv/a", "10.0.0.2", Some(false)),
            ("/srv/ab", "10.0.0.1", Some(false)),
            ("/srv/a/b/c", "name.example.org", None),
        ] {
            let denied = access(&[("/srv", "10.0.0.1")], &[(deny, hosts)]);
            assert_eq!(
                whole(&denied, if deny == "/srv/ab" { "/srv/a" } else { "/srv" }),
                expected,
                "{deny}"
            );
        }
        // The path inside the tree is known only after its link was resolved.
        let resolved = ResolvedPaths {
            admit: vec!["/srv".into()],
            deny: vec!["/srv/real".into()],
        };
        let denied = access(&[("/srv", "10.0.0.1")], &[("/elsewhere", "10.0.0.1")]);
        assert_eq!(denied.decide_tree(&resolved, "/srv".into(), &me), None);
        let mut rooted = plain;
        rooted.admit[0].root = list("10.0.0.1");
        assert_eq!(whole(&rooted, "/srv"), Some(true));
    }

    #[test]
    fn malformed_pattern_is_an_error() {
        for word in [
            "10.1.0.0/99",
            "300.1.1.1",
            "a b/c",
            "$(domain_list)",
            "10.*.3.4",
            "10.1.?",
            "a..example.org",
            "..",
        ] {
            assert!(HostPattern::parse(word.into(), b':', None).is_err(), "{word}");
        }
    }

    #[test]
    fn first_covering_admit_rule_decides() {
        let access = AccessRules {
            admit: vec![rule("/srv/secret", "10.0.0.1"), rule("/srv", "10.0.0.")],
            deny: Vec::new(),
        };
        let (parse_pattern, two) = (peer("10.0.0.1", &[]), peer("10.0.0.2", &[]));
        assert!(granted(&access, "/srv/secret/x", &parse_pattern));
        assert!(!granted(&access, "/srv/secret/x", &two));
        assert!(!granted(&access, "/srv/secret", &two));
        assert!(granted(&access, "/srv/secretary", &two));
        assert!(granted(&access, "/srv", &two));
        assert!(!granted(&access, "/srvx", &two));
        assert!(!granted(&access, "/", &two));
        assert!(!granted(&access, "/srv", &peer("10.0.1.2", &[])));
    }

    #[test]
    fn deny_compares_whole_components() {
        let access = AccessRules {
            admit: vec![rule("/etc", "*")],
            deny: vec![rule("/etc/s", "*"), rule("/etc/ssh", "*.evil.net")],
        };
        let good = peer("10.0.0.1", &["h.example.org"]);
        assert!(granted(&access, "/etc/ssh/config", &good));
        assert!(!granted(&access, "/etc/s/x", &good));
        assert!(!granted(&access, "/etc/ssh", &peer("10.0.0.1", &["h.evil.net"])));
        // A host without a name may be the denied one.
        assert!(!granted(&access, "/etc/ssh", &peer("10.0.0.1", &[])));
    }

    #[test]
    fn leading_dot_means_the_domain() {
        assert!(denies(
            &list(".guest.example.org"),
            &peer("10.0.0.1", &["h.guest.example.org"])
        ));
        assert!(!denies(
            &list(".guest.example.org"),
            &peer("10.0.0.1", &["myguest.example.org"])
        ));
    }

    #[test]
    fn unnamed_host_matches_no_name() {
        assert!(!grants(&list("*.example.org,web1"), &peer("10.0.0.1", &[])));
        assert!(grants(&list("*"), &peer("10.0.0.1", &[])));
    }

    #[test]
    fn rule_for_link_covers_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().canonicalize().unwrap();
        std::fs::create_dir(real.join("v2")).unwrap();
        std::os::unix::fs::symlink("v2", real.join("current")).unwrap();
        let at = |name: &str| real.join(name).to_str().unwrap().to_string();
        let access = AccessRules {
            admit: vec![rule(&at("current"), "*")],
            deny: Vec::new(),
        };
        let resolved = access.resolved();
        let peer = peer("10.0.0.1", &[]);
        for (path, yes) in [("current/f", true), ("v2/f", true), ("v3/f", false)] {
            let decision = access.decide(&resolved, at(path).as_str().into(), &peer);
            assert_eq!(matches!(decision, Decision::Granted { .. }), yes, "{path}");
        }
        // A deny rule below a link covers the target, also before that exists.
        let access = AccessRules {
            deny: vec![rule(&at("current/not/yet"), "*")],
            ..access
        };
        let resolved = access.resolved();
        let decision = access.decide(&resolved, at("v2/not/yet/x").as_str().into(), &peer);
        assert!(matches!(decision, Decision::Denied(_)), "{decision:?}");
    }
}
