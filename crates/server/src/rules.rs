//! Host patterns, admit and deny rules, and the decision about a path, as cfservd.conf(5) describes them under "admit
//! and deny". The only I/O of a decision is to resolve the links in the paths of rules.
//!
//! A rule that cannot be evaluated grants nothing: a host without a confirmed name matches no name in an admit rule and
//! every name in a deny rule.
//!
//! The path of a rule has two forms: as *written* in the file, and *resolved*, with all links followed. If `/srv/www` is a link to
//! `/data/www`, a rule for `/srv/www` *covers* both directories and everything below them.

use std::cell::OnceCell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};

use bstr::{BStr, BString, ByteSlice};

use dsau_base::hosts::AddrRange;

/// Stands for a machine on a link that has no recorded address.
pub(crate) const NO_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

type NameLookup = Box<dyn FnOnce() -> Vec<String> + Send>;

/// What the access rules know about a client.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Never an IPv4 address mapped into IPv6.
    pub address: IpAddr,
    /// The name that its key is stored for, and names that lead to the address and back; in lower case.
    pub names: Vec<String>,
    /// Further names of a client whose key already names it. They are looked up when a rule first needs them.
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

    /// `if_unnamed` is whether a name pattern matches a client that has no name.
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
            // The key of a host may be stored for an address in place of a name. That address is then the first name, and counts too.
            HostPattern::Range(range) => {
                let name_as_address = peer.names.first().and_then(|name| name.parse().ok());
                range.contains(peer.address) || name_as_address.is_some_and(|address| range.contains(address))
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
        return Ok(());
    }

    // `10.1.*` means addresses. As a name pattern it would also match 10.1.evil.example, a name that its owner can
    // confirm.
    let range = text.trim_end_matches(".*");
    if AddrRange::looks_like(range) {
        patterns.push(HostPattern::Range(range.parse().map_err(|_| wrong())?));
        return Ok(());
    }

    // Something like `10.1.?` is a mistyped address, and must not become a name pattern either.
    let is_numeric = text.contains(|c: char| c.is_ascii_digit())
        && !text.contains(|c: char| c.is_ascii_alphabetic() || matches!(c, '-' | '_'));
    let has_valid_characters = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*' | '?'));
    if is_numeric || !has_valid_characters {
        return Err(wrong());
    }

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
    // A plain name such as `web1`, without a dot or a wildcard, also stands for `web1.DOMAIN`.
    if let Some(domain) = domain
        && !part.contains_str(".")
        && !text.contains(['*', '?'])
    {
        patterns.push(HostPattern::Name(format!("{text}.{}", domain.to_ascii_lowercase())));
    }
    patterns.push(HostPattern::Name(text));
    Ok(())
}

/// Whether a list that grants something names the peer.
pub fn grants(patterns: &[HostPattern], peer: &Peer) -> bool {
    let if_unnamed = false;
    peer.is_in(patterns, if_unnamed)
}

/// Whether a list that forbids something names the peer. A peer without a name matches every name.
pub fn denies(patterns: &[HostPattern], peer: &Peer) -> bool {
    let if_unnamed = true;
    peer.is_in(patterns, if_unnamed)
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
    /// If the rule covers `path`, returns the form of the rule's path that does so. The resolved form is tried first.
    fn covering_path<'a>(&'a self, cache: Option<&'a OnceCell<BString>>, path: &BStr) -> Option<&'a BStr> {
        self.both_paths(cache)
            .into_iter()
            .find(|rule_path| covers(rule_path, path))
    }

    /// Whether the rule's path, resolved or as written, is `top` or lies below it.
    fn lies_in(&self, cache: Option<&OnceCell<BString>>, top: &BStr) -> bool {
        self.both_paths(cache)
            .into_iter()
            .any(|rule_path| covers(top, rule_path))
    }

    fn both_paths<'a>(&'a self, cache: Option<&'a OnceCell<BString>>) -> [&'a BStr; 2] {
        [self.resolved_path(cache).as_bstr(), self.path.as_bstr()]
    }

    /// The rule's path with links resolved. The first call stores the result in `cache`, the rule's cell in [`ResolvedPaths`].
    fn resolved_path<'a>(&'a self, cache: Option<&'a OnceCell<BString>>) -> &'a BString {
        cache.map_or(&self.path, |cell| {
            cell.get_or_init(|| resolve_links(self.path.as_ref()))
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    Granted {
        /// The path of the admit rule, in the form that covers the requested path: resolved, or else as written.
        base: &'a BStr,
        /// The client's root may read files that belong to others.
        root: bool,
    },
    NotAdmitted,
    /// This is the first admit rule that covers the path, and no rule with the same path names the host.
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
    /// An empty cache for the resolved paths of these rules. Decisions fill it.
    pub fn resolved(&self) -> ResolvedPaths {
        ResolvedPaths {
            admit: vec![OnceCell::new(); self.admit.len()],
            deny: vec![OnceCell::new(); self.deny.len()],
        }
    }

    /// Decides whether a peer may read a path. The first admit rule that covers the path counts, together with later rules for the same
    /// path as that rule. A deny rule overrides them.
    pub fn decide<'a>(&'a self, resolved: &'a ResolvedPaths, path: &BStr, peer: &Peer) -> Decision<'a> {
        let mut covering = None;
        for (i, rule) in self.admit.iter().enumerate() {
            if let Some(base) = rule.covering_path(resolved.admit.get(i), path) {
                covering = Some((i, rule, base));
                break;
            }
        }

        let Some((first, rule, base)) = covering else {
            return Decision::NotAdmitted;
        };

        // Several admit rules may have the same path, as written or resolved, and then their lists add up. So the peer is looked for in the
        // covering rule and in each later rule for that path. `list_of` picks the list to search: the hosts of a rule, or its `root=`.
        let resolved_path = |i: usize| self.admit[i].resolved_path(resolved.admit.get(i));
        let has_same_path = |i: usize| self.admit[i].path == rule.path || resolved_path(i) == resolved_path(first);
        let is_peer_listed_in = |list_of: fn(&AccessRule) -> &[HostPattern]| {
            self.admit
                .iter()
                .enumerate()
                .skip(first)
                .filter(|(_, candidate)| !list_of(candidate).is_empty())
                .any(|(i, candidate)| has_same_path(i) && grants(list_of(candidate), peer))
        };
        if !is_peer_listed_in(|rule| &rule.hosts) {
            return Decision::OtherHosts(rule);
        }
        for (i, deny) in self.deny.iter().enumerate() {
            if deny.covering_path(resolved.deny.get(i), path).is_some() && denies(&deny.hosts, peer) {
                return Decision::Denied(deny);
            }
        }

        Decision::Granted {
            base,
            root: is_peer_listed_in(|rule| &rule.root),
        }
    }

    /// Decides about a whole tree at once: `Some` if every path in it is granted alike, with whether the peer's root
    /// may read files that belong to others. `None` if a rule begins inside the tree, or the tree is not granted.
    pub fn decide_tree(&self, resolved: &ResolvedPaths, top: &BStr, peer: &Peer) -> Option<bool> {
        let Decision::Granted { root, .. } = self.decide(resolved, top, peer) else {
            return None;
        };

        // An admit rule for a path inside the tree decides about that part, if it comes before the first rule that covers the whole tree.
        // Then there is no single answer for the tree.
        for (i, rule) in self.admit.iter().enumerate() {
            let cache = resolved.admit.get(i);
            if rule.covering_path(cache, top).is_some() {
                break;
            }
            if rule.lies_in(cache, top) {
                return None;
            }
        }

        for (i, deny) in self.deny.iter().enumerate() {
            let cache = resolved.deny.get(i);
            // A deny rule matters if its path lies inside the tree, or if it covers the whole tree.
            let overlaps = deny.lies_in(cache, top) || deny.covering_path(cache, top).is_some();
            if overlaps && denies(&deny.hosts, peer) {
                return None;
            }
        }
        Some(root)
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
    // Shorten the head by one component at a time until it exists, and then append the rest unchanged.
    let mut head_len = path.len();
    loop {
        let (head, rest) = path.split_at(head_len);
        let dir = if head.is_empty() { b"/" } else { head };
        if let Ok(found) = std::fs::canonicalize(dir.to_path_lossy()) {
            let mut whole = BString::from(found.into_os_string().into_encoded_bytes());
            // `rest` begins with a slash, which must not be doubled.
            if whole == "/" && !rest.is_empty() {
                whole.clear();
            }
            whole.extend_from_slice(rest);
            return whole;
        }
        match head.rfind_byte(b'/') {
            Some(at) if !head.is_empty() => head_len = at,
            _ => return path.to_owned(),
        }
    }
}

/// Whether a path is `base` or below it, compared by whole components.
pub fn covers(base: &BStr, path: &BStr) -> bool {
    let base = base.trim_suffix(b"/");
    match path.strip_prefix(base) {
        Some(rest) => rest.is_empty() || rest.starts_with(b"/"),
        None => false,
    }
}

#[cfg(test)]
mod tests;
