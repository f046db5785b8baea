//! The mode and owner that the rules of `files:` give to a path. On the master, git keeps neither modes nor owners, so a copy looks them
//! up here and installs its files with them.

use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::BytesPath;
use crate::mode::ModeChange;
use dsau_policy::{Context, Rule, Section};
use dsau_transfer::fsx::{any_matches, matches};

/// One path or pattern of a rule.
pub struct FileRule {
    pattern: PathBuf,
    recurse: usize,
    /// Whether the `action=` of the rule repairs plain files, and whether it repairs directories.
    has_files: bool,
    has_directories: bool,
    include: Vec<BString>,
    exclude: Vec<BString>,
    mode: Option<ModeChange>,
    /// `rxdirs=`
    has_search_bits: bool,
    /// As the rule has them; empty if it has none.
    pub owner: BString,
    pub group: BString,
}

#[derive(Default)]
pub struct FileRules(Vec<FileRule>);

impl FileRules {
    /// The rules that repair, and whose classes hold. Those with filters depend on the disk, and are left out.
    pub fn of<'r>(rules: impl Iterator<Item = &'r Rule> + Clone, context: &Context) -> FileRules {
        let holding =
            rules.filter(|rule| matches!(rule.section, Section::Files | Section::Ignore) && context.holds(&rule.class));
        let has_ignore_section = holding.clone().any(|rule| rule.section == Section::Ignore);
        let mut all = Vec::new();
        for rule in holding.filter(|rule| rule.section == Section::Files) {
            let values = |name| Vec::from_iter(rule.attrs.all(name).map(|attr| context.expand(attr.value.as_bstr())));
            let value = |name| values(name).pop().unwrap_or_default();
            let (has_files, has_directories) = match value("action").to_ascii_lowercase().as_slice() {
                b"fixall" | b"touch" | b"create" => (true, true),
                b"fixplain" => (true, false),
                b"fixdirs" => (false, true),
                _ => continue,
            };

            // With `ignore` or `xdev`, the directories that the rule enters depend on the disk. Only its top is certain, so it counts as
            // not recursive.
            let skips_directories =
                has_ignore_section || ["ignore", "xdev"].iter().any(|name| rule.attrs.get(name).is_some());
            let recurse = match value("recurse").to_ascii_lowercase().as_slice() {
                _ if skips_directories => 0,
                b"inf" | b"*" => usize::MAX,
                levels => levels.to_str_lossy().trim().parse().unwrap_or(0),
            };
            if rule.attrs.get("filter").is_some() {
                continue;
            }

            for path in context.iterate(rule.promiser.as_bstr()) {
                all.push(FileRule {
                    pattern: path.as_path().components().collect(),
                    recurse,
                    has_files,
                    has_directories,
                    include: values("include"),
                    exclude: values("exclude"),
                    mode: values("mode").pop().and_then(|text| ModeChange::of(&text)),
                    has_search_bits: crate::boolean(&value("rxdirs")) != Some(false),
                    owner: value("owner"),
                    group: value("group"),
                });
            }
        }
        FileRules(all)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rules that apply to a path, in the order in which they run.
    pub fn naming(&self, path: &Path, is_dir: bool) -> impl Iterator<Item = &FileRule> {
        self.0.iter().filter(move |rule| rule.names(path, is_dir))
    }

    /// Whether a rule sets the mode of a plain file.
    pub fn sets_mode(&self, path: &Path) -> bool {
        self.naming(path, false).any(|rule| rule.mode.is_some())
    }

    pub fn mode_for(&self, path: &Path, mode: u32, is_dir: bool) -> u32 {
        self.naming(path, is_dir).fold(mode, |mode, rule| match rule.mode {
            Some(change) if is_dir => change.apply_to_dir(mode, rule.has_search_bits),
            Some(change) => change.apply(mode),
            None => mode,
        })
    }
}

impl FileRule {
    fn names(&self, path: &Path, is_dir: bool) -> bool {
        let repairs_kind = if is_dir { self.has_directories } else { self.has_files };
        repairs_kind
            && self
                .below_pattern(path)
                .is_some_and(|rest| rest.iter().count() <= self.recurse && self.selects(rest, is_dir))
    }

    /// The rest of a path whose beginning matches the pattern. As in a shell, a wildcard does not match a leading dot.
    fn below_pattern<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let mut names = path.components();
        for pattern in &self.pattern {
            let pattern = pattern.as_encoded_bytes();
            let name = names.next()?.as_os_str().as_encoded_bytes();
            let is_hidden = name.starts_with(b".") && !pattern.starts_with(b".");
            if name != pattern && (is_hidden || !matches(pattern, name)) {
                return None;
            }
        }
        Some(names.as_path())
    }

    /// Whether `include=` and `exclude=` select a path, which is relative to the pattern. With either, the top itself is not selected.
    fn selects(&self, rest: &Path, is_dir: bool) -> bool {
        if self.include.is_empty() && self.exclude.is_empty() {
            return true;
        }
        let rest = BStr::new(rest.as_os_str().as_encoded_bytes());
        if rest.is_empty() {
            return false;
        }

        // A path is also excluded if a directory above it is.
        let is_excluded = rest
            .find_iter("/")
            .map(|end| &rest[..end])
            .chain([rest])
            .any(|path| any_matches(&self.exclude, path));
        // `include=` selects only files, so with that attribute no directory is selected.
        !is_excluded && (self.include.is_empty() || (!is_dir && any_matches(&self.include, rest)))
    }
}
