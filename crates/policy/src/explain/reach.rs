//! Whether a rule reaches an object: wildcards in the promiser, recursion, include and exclude patterns.

use bstr::{BStr, BString, ByteSlice};

use crate::{Program, Rule, Section};
use dsau_base::text::wildcard;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The rule names the object.
    Named,
    /// A wildcard matches the object.
    Matched,
    /// The object is this many levels below the named directory.
    Below(usize),
}

/// Matches a path name by name: no wildcard matches `/`.
pub(super) fn matches(pattern: &[u8], path: &[u8]) -> bool {
    let patterns = pattern.split_str("/");
    let names = path.split_str("/");
    pattern.find_iter("/").count() == path.find_iter("/").count()
        && patterns
            .zip(names)
            .all(|(pattern, name)| wildcard::matches(pattern, name))
}

/// `path` relative to `object`, or `None` if it is not below it.
fn below<'a>(object: &[u8], path: &'a BStr) -> Option<&'a [u8]> {
    if object == b"/" {
        return path.strip_prefix(b"/").filter(|rest| !rest.is_empty());
    }
    path.strip_prefix(object)?
        .strip_prefix(b"/")
        .filter(|rest| !rest.is_empty())
}

/// Whether the object of a rule is the path or a directory above it.
pub(super) fn reach(object: &BString, path: &BStr) -> Option<Reach> {
    let object = object.strip_suffix(b"/.").unwrap_or(object);
    let object = match object.trim_end_with(|c| c == '/') {
        b"" => b"/",
        trimmed => trimmed,
    };
    // Home directories are known only to a run, so any directory may be one.
    if let Some(rest) = object.strip_prefix(b"home") {
        return match rest {
            b"" => Some(Reach::Below(1)),
            rest if rest.starts_with(b"/") && path.ends_with(rest) && path.len() > rest.len() => Some(Reach::Matched),
            _ => None,
        };
    }

    if object == path.as_bytes() {
        return Some(Reach::Named);
    }
    if let Some(rest) = below(object, path) {
        return Some(Reach::Below(rest.split(|byte| *byte == b'/').count()));
    }
    if !object.contains(&b'*') && !object.contains(&b'?') {
        return None;
    }
    if matches(object, path) {
        return Some(Reach::Matched);
    }

    // A wildcard in the directory part, and the path is below a match.
    let levels = object.split(|byte| *byte == b'/').count();
    let parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
    let top = bstr::join("/", parts.get(..levels)?);
    (parts.len() > levels && matches(object, &top)).then_some(Reach::Below(parts.len() - levels))
}

/// The depth of `recurse=`.
pub(super) fn depth(program: &Program, rule: &Rule) -> usize {
    let value = rule
        .attrs
        .get("recurse")
        .map(|attr| program.context.expand(attr.value.as_bstr()));
    match value {
        None => 0,
        Some(text) if text.eq_ignore_ascii_case(b"inf") || text == "*" => usize::MAX,
        Some(text) => text.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(0),
    }
}

/// The attribute that excludes the object from a sweep, if any.
pub(super) fn left_out(program: &Program, rule: &Rule, path: &BStr, levels: usize) -> Option<String> {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let values = |attribute: &'static str| -> Vec<BString> {
        rule.attrs
            .all(attribute)
            .flat_map(|attr| program.context.iterate(attr.value.as_bstr()))
            .take(1000)
            .collect()
    };

    let fits = |patterns: &[BString]| patterns.iter().find(|pattern| matches(pattern, name)).cloned();
    let chosen: Vec<BString> = match rule.section {
        Section::Tidy => values("pattern").into_iter().chain(values("include")).collect(),
        _ => values("include"),
    };
    if fits(&chosen).is_none() && (!chosen.is_empty() || rule.section == Section::Tidy) {
        return Some("the rule's patterns do not match it".into());
    }
    if let Some(pattern) = fits(&values("exclude")) {
        return Some(format!("exclude={pattern} excludes it"));
    }

    let parts: Vec<&[u8]> = path.rsplit(|byte| *byte == b'/').take(levels).collect();
    let ignored = |pattern: &BString| {
        if pattern.starts_with(b"/") {
            matches(pattern, path) || reach(pattern, path).is_some_and(|reach| reach != Reach::Named)
        } else {
            parts.iter().any(|part| matches(pattern, part))
        }
    };
    if let Some(pattern) = values("ignore").iter().find(|pattern| ignored(pattern)) {
        return Some(format!("ignore={pattern} skips it"));
    }

    let section = program
        .section(Section::Ignore)
        .filter(|ignore| program.context.holds(&ignore.class));
    for ignore in section {
        let patterns = program.context.iterate(ignore.promiser.as_bstr());
        if let Some(pattern) = patterns.iter().take(1000).find(|pattern| ignored(pattern)) {
            return Some(format!("ignore: {pattern} ({}) skips it", ignore.pos));
        }
    }
    None
}
