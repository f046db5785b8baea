//! The file systems that the policy wants on this machine: `mountables:` of our home and binary servers, and all of
//! `miscmounts:`.
//!
//! As in cfengine 2, `mountables:` lists the exports of all servers. A host mounts those with home directories from its `homeservers:`, and
//! the others from its `binservers:`.

use bstr::{BStr, BString, ByteSlice};

use super::fstab::{FstabEntry, mount_point};
use crate::{BytesPath, Job, Query};
use dsau_policy::{Body, Rule, Section};
use dsau_transfer::fsx::any_matches;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedMount {
    /// The line in the file system table.
    pub entry: FstabEntry,
    /// The policy sets options, so a line with other ones is changed.
    pub sets_options: bool,
    /// The policy sets the type (`nfstype`).
    pub sets_kind: bool,
}

/// Source and mount point of a rule. For `mountables:` the mount point is the path of the source.
pub fn sides(query: &Query<'_>, rule: &Rule) -> (BString, BString) {
    let source = query.expand(rule.promiser.as_bstr());
    let target = match &rule.body {
        Body::Members(words) => words.first().map(|(word, _)| query.expand(word.as_bstr())),
        _ => split(&source).map(|(_, path)| path.into()),
    };
    (source, target.unwrap_or_default())
}

/// Splits `host:/path`; an IPv6 address is in brackets.
pub fn split(source: &[u8]) -> Option<(&BStr, &BStr)> {
    let at = source.find(":/")?;
    let host = &source[..at];
    let path = &source[at + 1..];
    let begins_like_host = host
        .first()
        .is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'[');
    let has_host_characters = host
        .iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(byte));
    (begins_like_host && has_host_characters).then(|| (host.as_bstr(), path.as_bstr()))
}

/// The file system of a rule; `None`: it is our own, or that of a server we do not use.
pub(crate) fn want(query: &Query<'_>, job: &Job) -> Result<Option<WantedMount>, String> {
    let source = &job.object;
    let target = &job.other;
    let (host, path) = split(source).ok_or_else(|| format!("{source} is not of the form host:/path"))?;
    let is_absolute = target.starts_with(b"/") && target.as_path().components().all(|part| part.as_os_str() != "..");
    if !is_absolute || target == "/" {
        return Err(format!("{target} is not an absolute path; cannot mount {source} there"));
    }
    if source.iter().chain(target.iter()).any(u8::is_ascii_control) {
        return Err(format!("{source:?} contains a control character"));
    }
    if is_here(query, host) {
        return Ok(None);
    }

    // An export has home directories if its last component matches `HomePattern`.
    let home = query.list("HomePattern");
    let last = path.rsplit_str("/").next().unwrap_or_default();
    let servers = if any_matches(&home, last.as_bstr()) {
        hosts(query, Section::Homeservers)
    } else {
        binary_servers(query)
    };
    let misc = job.rule.section == Section::MiscMounts;
    if !misc && !servers.iter().any(|server| same_host(query, server, host)) {
        return Ok(None);
    }

    let (options, sets_options) = if misc {
        misc_options(query, job)
    } else {
        options(query, job)
    };
    if options
        .iter()
        .any(|byte| byte.is_ascii_whitespace() || byte.is_ascii_control())
    {
        return Err(format!("the options '{options}' for {source} contain whitespace"));
    }

    let entry = FstabEntry {
        source: source.clone(),
        target: mount_point(target),
        kind: kind_of(query),
        options,
    };
    // `nfstype` always has a value; the default does not count as set.
    let sets_kind = entry.kind != "nfs";
    Ok(Some(WantedMount {
        entry,
        sets_options,
        sets_kind,
    }))
}

pub fn kind_of(query: &Query<'_>) -> BString {
    query
        .get("nfstype")
        .map(|kind| query.expand(kind.as_bstr()))
        .filter(|kind| !kind.is_empty())
        .unwrap_or_else(|| "nfs".into())
}

/// `mountoptions=`, or those of the resource file, and `readonly=`. Also returns whether the policy sets any.
fn options(query: &Query<'_>, job: &Job) -> (BString, bool) {
    let usual = query.resources.get("mountopts").cloned();
    let own = query.value(job, "mountoptions").or(usual);
    let sets_options = own.is_some() || job.rule.attrs.get("readonly").is_some();
    let read_only = query.flag(job, "readonly", false).then_some(b"ro");
    (combine(own, read_only), sets_options)
}

/// As [`options`], for `miscmounts:`, which has `mode=` or the old words `ro` and `rw`.
fn misc_options(query: &Query<'_>, job: &Job) -> (BString, bool) {
    let usual = query.resources.get("mountopts").cloned();
    let word = match &job.rule.body {
        Body::Members(words) => words.get(1).map(|(word, _)| query.expand(word.as_bstr())),
        _ => None,
    };
    let mode = query.value(job, "mode").or(word);
    let sets_options = usual.is_some() || mode.is_some();
    (combine(usual, mode.as_ref().map(|mode| mode.as_slice())), sets_options)
}

/// Joins options: the later one of `ro` and `rw` counts, and none is repeated.
fn combine(base: Option<BString>, more: Option<impl AsRef<[u8]>>) -> BString {
    let mut all: Vec<BString> = Vec::new();
    let base = base.unwrap_or_default();
    let more = more.as_ref().map_or_default(AsRef::as_ref);
    for option in base.split_str(",").chain(more.split_str(",")) {
        let opposite: &[u8] = match option {
            b"ro" => b"rw",
            b"rw" => b"ro",
            _ => b"",
        };
        all.retain(|known| known != option && known != opposite);
        if !option.is_empty() {
            all.push(option.into());
        }
    }

    if all.is_empty() {
        return "defaults".into();
    }
    bstr::join(",", all).into()
}

/// The hosts of a section whose classes hold.
fn hosts(query: &Query<'_>, section: Section) -> Vec<BString> {
    query
        .rules(section)
        .into_iter()
        .filter(|rule| query.holds(&rule.class))
        .flat_map(|rule| query.iterate(rule.promiser.as_bstr()))
        .collect()
}

pub fn binary_servers(query: &Query<'_>) -> Vec<BString> {
    hosts(query, Section::Binservers)
}

/// The host and path of each rule of `mountables:` whose class holds, in the order of the policy.
pub fn mountables(query: &Query<'_>) -> Vec<(BString, BString)> {
    query
        .rules(Section::Mountables)
        .into_iter()
        .filter(|rule| query.holds(&rule.class))
        .filter_map(|rule| {
            let source = query.expand(rule.promiser.as_bstr());
            split(&source).map(|(host, path)| (host.to_owned(), path.to_owned()))
        })
        .collect()
}

/// Whether a name or address is that of this machine.
pub fn is_here(query: &Query<'_>, host: &BStr) -> bool {
    use dsau_policy::World;
    let name = |variable: &str| query.get(variable).unwrap_or_default();
    if host == "localhost" || same_host(query, &name("host"), host) || same_host(query, &name("fqhost"), host) {
        return true;
    }
    let address: Option<std::net::IpAddr> = host
        .to_str()
        .ok()
        .and_then(|text| text.trim_matches(['[', ']']).parse().ok());
    address.is_some_and(|address| address.is_loopback() || query.machine.addresses().contains(&address))
}

/// Compares two host names. A name without a dot is taken to be in the domain of this host.
pub fn same_host(query: &Query<'_>, a: &[u8], b: &[u8]) -> bool {
    let domain = query.get("domain").map(|domain| query.expand(domain.as_bstr()));
    let full = |name: &[u8]| {
        let mut name = name.to_ascii_lowercase();
        if let Some(domain) = &domain
            && !name.contains(&b'.')
        {
            name.push(b'.');
            name.extend_from_slice(&domain.to_ascii_lowercase());
        }
        name
    };
    !a.is_empty() && full(a) == full(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_is_host_and_path() {
        let parts =
            |text: &'static str| split(text.as_bytes()).map(|(host, path)| (host.to_string(), path.to_string()));
        let pair = |host: &str, path: &str| Some((host.to_string(), path.to_string()));
        assert_eq!(parts("srv:/a/b"), pair("srv", "/a/b"));
        assert_eq!(parts("[fe80::1]:/a"), pair("[fe80::1]", "/a"));
        for wrong in ["/a", "srv", "srv:a", ":/a", "-o:/a", "a b:/c"] {
            assert_eq!(parts(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn later_options_win() {
        let made = |base: Option<&str>, more: Option<&str>| combine(base.map(Into::into), more).to_string();
        assert_eq!(made(None, None), "defaults");
        assert_eq!(made(Some("rw,hard"), Some("ro")), "hard,ro");
        assert_eq!(made(Some("hard,hard"), Some("ro,soft")), "hard,ro,soft");
        assert_eq!(made(None, Some("rw")), "rw");
    }
}
