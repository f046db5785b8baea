//! Host patterns, admit and deny rules, and the decision about a path, as cfservd.conf(5) describes them under "admit
//! and deny". The only I/O of a decision is to resolve the links in the paths of rules.
//!
//! A rule that cannot be evaluated grants nothing: a host without a confirmed name matches no name in an admit rule and
//! every name in a deny rule.

use std::cell::OnceCell;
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
        if let Some(domain) = domain
            && !part.contains_str(".")
            && !text.contains(['*', '?'])
        {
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

/// The paths of the rules with links resolved. Each is resolved once for a request, if a decision needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedPaths {
    admit: Vec<OnceCell<BString>>,
    deny: Vec<OnceCell<BString>>,
}

impl AccessRule {
    /// `resolved` is its place in [`ResolvedPaths`].
    fn real<'a>(&'a self, resolved: Option<&'a OnceCell<BString>>) -> &'a BString {
        resolved.map_or(&self.path, |real| {
            real.get_or_init(|| resolve_links(self.path.as_ref()))
        })
    }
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
        ResolvedPaths {
            admit: vec![OnceCell::new(); self.admit.len()],
            deny: vec![OnceCell::new(); self.deny.len()],
        }
    }

    /// Decides whether a peer may read a path. The first path in the file that covers it counts, with all rules for that path.
    pub fn decide<'a>(&'a self, resolved: &'a ResolvedPaths, path: &BStr, peer: &Peer) -> Decision<'a> {
        let covering = |rule: &'a AccessRule, real: Option<&'a OnceCell<BString>>| {
            [rule.real(real), &rule.path]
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

        let real = |i: usize| self.admit[i].real(resolved.admit.get(i));
        let any_of_this_path = |list: fn(&AccessRule) -> &[HostPattern]| {
            self.admit
                .iter()
                .enumerate()
                .skip(first)
                .filter(|(_, other)| !list(other).is_empty())
                .any(|(i, other)| (other.path == rule.path || real(i) == real(first)) && grants(list(other), peer))
        };
        if !any_of_this_path(|rule| &rule.hosts) {
            return Decision::OtherHosts(rule);
        }
        for (i, deny) in self.deny.iter().enumerate() {
            if covering(deny, resolved.deny.get(i)).is_some() && denies(&deny.hosts, peer) {
                return Decision::Denied(deny);
            }
        }

        Decision::Granted {
            base,
            root: any_of_this_path(|rule| &rule.root),
        }
    }

    /// Decides about a whole tree at once: `Some` if every path in it is granted alike, with whether the peer's root
    /// may read files that belong to others. `None` if a rule begins inside the tree, or the tree is not granted.
    pub fn decide_tree(&self, resolved: &ResolvedPaths, top: &BStr, peer: &Peer) -> Option<bool> {
        let Decision::Granted { root, .. } = self.decide(resolved, top, peer) else {
            return None;
        };

        let touches = |rule: &AccessRule, real: Option<&OnceCell<BString>>, outside_too: bool| {
            [rule.real(real), &rule.path]
                .into_iter()
                .any(|base| covers(top, base.as_ref()) || outside_too && covers(base.as_ref(), top))
        };
        let deciding = |(i, rule): &(usize, &AccessRule)| {
            let real = rule.real(resolved.admit.get(*i));
            covers(real.as_ref(), top) || covers(rule.path.as_ref(), top)
        };
        // An earlier rule for a path inside the tree decides there.
        let mut inside = self
            .admit
            .iter()
            .enumerate()
            .take_while(|pair| !deciding(pair))
            .map(|(i, rule)| touches(rule, resolved.admit.get(i), false));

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
mod tests;
