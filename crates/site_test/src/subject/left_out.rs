//! The files of a site that a test leaves out, although their author may expect otherwise.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BString, ByteSlice};

use super::files::{Object, path_of};
use super::tree::{MASTER_FILES, STAND_INS, SiteTree, TESTS};
use super::values::VALUES;
use crate::error::TestError;
use dsau_policy::data::{Layer, Precedence, Rank, Subgroups, Values};
use dsau_policy::role_paths::ROLES;
use dsau_site_check::HostSummary;

const MAX_IGNORED: usize = 5;
const LINK: &str = "the scripts behind a link to a directory are not run";

/// A line for each program in these directories of tests that is neither run nor named by another file. It would look like a test that
/// has passed.
pub(super) fn idle_programs(tree: &SiteTree, directories: &BTreeSet<&String>) -> Vec<String> {
    let files = &tree.files;
    let content = |path: &BString| files.content(path).unwrap_or_default();

    let mut lines = Vec::new();
    for dir in directories {
        if let Some(Object::Link(_)) = files.get(dir) {
            lines.push(format!("{dir}: {LINK}"));
        }
        let scripts: Vec<_> = files
            .below(dir)
            .filter(|(name, ..)| name.ends_with(b"sh"))
            .map(|(_, path, _)| content(path))
            .collect();

        for (name, path, object) in files.below(dir) {
            let is_run = name.ends_with(b".sh") && !name.contains(&b'/');
            if is_run || name.starts_with(STAND_INS.as_bytes()) || !tree.is_in_tests(dir, path) {
                continue;
            }
            if matches!(object, Object::Link(_)) && files.dir.join(path_of(path)).is_dir() {
                lines.push(format!("{path}: {LINK}"));
            }
            let Object::File { mode } = object else { continue };

            let has_suffix = [".sh", ".bash", ".bats", ".py"]
                .iter()
                .any(|suffix| name.ends_with(suffix.as_bytes()));
            let is_program = has_suffix || mode & 0o100 != 0 || content(path).starts_with(b"#!");
            if is_program && !scripts.iter().any(|script| script.contains_str(name)) {
                lines.push(format!("{path}: only the files {dir}/*.sh are run"));
            }
        }
    }
    lines.sort();
    lines
}

/// A line for the values of a host that a file of its tests replaces by others.
pub(super) fn replaced_values(tree: &SiteTree, host: &str, summary: &HostSummary) -> Result<Vec<String>, TestError> {
    // The site of a role has no values but those of its tests.
    if tree.is_for_role {
        return Ok(Vec::new());
    }

    let real = summary.context.values().leaves();
    let is_within = |inner: &str, outer: &str| format!("{inner}.").starts_with(&format!("{outer}."));
    let mut replaced = BTreeMap::<_, BTreeSet<_>>::new();
    for dir in tree.test_directories(host) {
        let file = format!("{dir}/{VALUES}");
        if tree.files.get(&file).is_none() {
            continue;
        }
        let layer = Layer::parse(&file, &tree.files.content(&file)?)?;
        let subgroups = Subgroups::default();
        let precedence = Precedence::new(tree.site.outline().site_rules(), &subgroups);
        let values = Values::merge(vec![(Rank::Host, host.into(), layer.into())], precedence).unwrap_or_default();

        let unset = values.unset().map(|(name, _)| (name.clone(), String::new()));
        for (name, text) in values
            .leaves()
            .into_iter()
            .map(|(name, text, _)| (name, text))
            .chain(unset)
        {
            for (real_name, real_text, source) in &real {
                if (is_within(real_name, &name) || is_within(&name, real_name)) && *real_text != text {
                    replaced
                        .entry((source, file.clone()))
                        .or_default()
                        .insert(real_name.as_str());
                }
            }
        }
    }
    Ok(replaced
        .into_iter()
        .map(|((source, file), names)| format!("{source}: {file} replaces {}", Vec::from_iter(names).join(", ")))
        .collect())
}

/// A line with the files that hosts or tests would use if git did not ignore them.
pub(super) fn ignored_files(tree: &SiteTree) -> Option<String> {
    let is_used = |path: &&BString| {
        let top = path.split_str("/").next().unwrap_or_default();
        ["inputs", MASTER_FILES, ROLES, TESTS, "values"]
            .iter()
            .any(|name| name.as_bytes() == top)
    };
    let mut names: Vec<_> = tree
        .files
        .ignored
        .iter()
        .filter(is_used)
        .map(ToString::to_string)
        .collect();
    if names.len() > MAX_IGNORED {
        names.truncate(MAX_IGNORED);
        names.push("and more".into());
    }
    (!names.is_empty()).then(|| format!("{}: ignored by git", names.join(", ")))
}
