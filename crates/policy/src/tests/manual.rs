//! cfagent.conf(5) and cflegacy(5) together are complete.

use super::*;
use crate::keywords::{attr, builtin_variables, edit, function_names};

#[test]
fn manual_names_every_keyword() {
    let pages = concat!(
        include_str!("../../../../man/cfagent.conf.5"),
        include_str!("../../../../man/cflegacy.5"),
    )
    .to_ascii_lowercase();
    let words: std::collections::HashSet<&str> = pages
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-')
        .collect();
    let tables = [
        attr::NAMES,
        builtin_variables::SCALARS,
        builtin_variables::LISTS,
        builtin_variables::FACTS,
    ];
    let missing: Vec<String> = Section::keywords()
        .chain(tables.into_iter().flatten().copied())
        .chain(function_names::all())
        .chain(edit::COMMANDS.iter().map(|(name, _)| *name))
        .map(str::to_ascii_lowercase)
        .filter(|name| !words.contains(name.as_str()))
        .collect();
    assert_eq!(missing, Vec::<String>::new());
}
