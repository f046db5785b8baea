//! Whether a rule whose variables are known reaches a path: wildcards in its object, recursion, and the patterns that select files.

use bstr::{BStr, BString, ByteSlice};

use super::site::SECRET_SUFFIX;
use crate::{Context, Program, Rule, Section};
use dsau_base::text::wildcard::{self, any_matches};

/// A list in one attribute is followed this far.
const MAX_PATTERNS: usize = 1000;

/// How the object of a rule, which is its promiser or its destination, relates to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The object is the path.
    Named,
    /// A wildcard in the object matches the path.
    Matched,
    /// The path is this many levels below the object.
    Below(usize),
}

/// Matches a path name by name: no wildcard matches `/`.
pub(crate) fn matches_by_name(pattern: &[u8], path: &[u8]) -> bool {
    levels(pattern) == levels(path)
        && pattern
            .split_str("/")
            .zip(path.split_str("/"))
            .all(|(pattern, name)| wildcard::matches(pattern, name))
}

/// The number of parts between the slashes of a path, including the empty one at the start of an absolute path.
fn levels(path: &[u8]) -> usize {
    path.split_str("/").count()
}

/// `path` relative to `object`, or `None` if it is not below it.
fn below<'a>(object: &[u8], path: &'a BStr) -> Option<&'a [u8]> {
    let dir = object.trim_suffix(b"/");
    path.strip_prefix(dir)?
        .strip_prefix(b"/")
        .filter(|rest| !rest.is_empty())
}

/// `None` unless the object of a rule is the path, or a directory above it.
pub(crate) fn reach(object: &BString, path: &BStr) -> Option<Reach> {
    let object = object.trim_suffix(b"/.");
    let object = match object.trim_end_with(|c| c == '/') {
        b"" => b"/",
        trimmed => trimmed,
    };

    // `home` stands for all home directories. Only a run knows them, so any directory may be one.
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
        return Some(Reach::Below(levels(rest)));
    }

    if !object.contains(&b'*') && !object.contains(&b'?') {
        return None;
    }
    if matches_by_name(object, path) {
        return Some(Reach::Matched);
    }

    // The wildcard may match a directory above the path. Compare it with as many leading names of the path as the object has.
    let top_end = path.find_iter("/").nth(levels(object) - 1)?;
    matches_by_name(object, &path[..top_end]).then(|| Reach::Below(levels(path) - levels(object)))
}

/// The value of `recurse=`, in levels.
pub(crate) fn recursion_depth(program: &Program, rule: &Rule) -> usize {
    let Some(attr) = rule.attrs.get("recurse") else {
        return 0;
    };
    let text = program.context.expand(attr.value.as_bstr());
    if text.eq_ignore_ascii_case(b"inf") || text == "*" {
        return usize::MAX;
    }
    text.to_str_lossy().parse().unwrap_or(0)
}

/// Says which pattern makes a recursive rule skip a path, if one does. The path is `depth` levels below the object of the rule.
pub(crate) fn exclusion(program: &Program, rule: &Rule, path: &BStr, depth: usize) -> Option<String> {
    let patterns_of = |attribute: &'static str| -> Vec<BString> {
        rule.attrs
            .all(attribute)
            .flat_map(|attr| program.context.iterate(attr.value.as_bstr()))
            .take(MAX_PATTERNS)
            .collect()
    };

    // `include=` and `exclude=` apply to the name of the file. `tidy:` takes nothing without a pattern, other sections everything.
    let name = path.rsplit_str("/").next().unwrap_or_default();
    let matches_name = |pattern: &BString| matches_by_name(pattern, name);
    let is_tidy = rule.section == Section::Tidy;
    let mut includes = patterns_of("include");
    if is_tidy {
        includes.extend(patterns_of("pattern"));
    }
    if (is_tidy || !includes.is_empty()) && !includes.iter().any(matches_name) {
        return Some("the rule's patterns do not match it".into());
    }
    if let Some(pattern) = patterns_of("exclude").into_iter().find(matches_name) {
        return Some(format!("exclude={pattern} excludes it"));
    }

    // `ignore=` and the section `ignore:` also apply to the directories on the way to the file.
    let ignores_path = |pattern: &BString| {
        if pattern.starts_with(b"/") {
            matches_by_name(pattern, path) || reach(pattern, path).is_some_and(|reach| reach != Reach::Named)
        } else {
            path.rsplit_str("/")
                .take(depth)
                .any(|name| matches_by_name(pattern, name))
        }
    };
    if let Some(pattern) = patterns_of("ignore").into_iter().find(ignores_path) {
        return Some(format!("ignore={pattern} skips it"));
    }
    program
        .section(Section::Ignore)
        .filter(|ignore| program.context.holds(&ignore.class))
        .find_map(|ignore| {
            let patterns = program.context.iterate(ignore.promiser.as_bstr());
            let pattern = patterns.into_iter().take(MAX_PATTERNS).find(ignores_path)?;
            Some(format!("ignore: {pattern} ({}) skips it", ignore.pos))
        })
}

/// Returns a test of whether a `copy` rule takes a file of the site, given its path below the source of the rule.
/// A pattern for a name also matches the encrypted file of that name.
pub fn selection(rule: &Rule, context: &Context) -> impl Fn(&BStr) -> bool + use<> {
    let [include, exclude, ignore] = ["include", "exclude", "ignore"].map(|name| {
        rule.attrs
            .all(name)
            .map(|attr| context.expand(attr.value.as_bstr()))
            .collect::<Vec<_>>()
    });

    move |path| {
        let plain = path.strip_suffix(SECRET_SUFFIX.as_bytes()).map(BStr::new);
        let matches =
            |patterns: &[BString]| any_matches(patterns, path) || plain.is_some_and(|path| any_matches(patterns, path));
        (include.is_empty() || matches(&include))
            && !matches(&exclude)
            && !matches(&ignore)
            && !path.find_iter("/").any(|end| any_matches(&ignore, &path[..end]))
    }
}
