//! No two files or folders of the agent import each other, directly or through others: one that is read needs only what is
//! below it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{root, rust_files};

/// The paths of a `use` tree, `a::{b, c::d}`, each as its parts.
fn leaves(tree: &str) -> Vec<Vec<String>> {
    let Some((before, rest)) = tree.split_once('{') else {
        let path = tree.split(" as ").next().unwrap_or_default();
        return vec![path.split("::").map(|part| part.trim().to_string()).collect()];
    };
    let inner = rest.rsplit_once('}').map_or(rest, |(inner, _)| inner);
    let (mut depth, mut parts) = (0, vec![String::new()]);
    for c in inner.chars() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        match c {
            ',' if depth == 0 => parts.push(String::new()),
            _ => parts.last_mut().unwrap().push(c),
        }
    }
    let parts = parts.iter().filter(|part| !part.trim().is_empty());
    parts
        .flat_map(|part| leaves(&format!("{before}{}", part.trim())))
        .collect()
}

/// What a file imports or names, without its tests.
fn paths(text: &str) -> Vec<Vec<String>> {
    let code: String = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default()
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect::<Vec<_>>()
        .join("\n");
    let mut out = Vec::new();
    for statement in code.split(';') {
        if let Some((_, tree)) = statement.rsplit_once("use ").filter(|(before, _)| {
            let line = before.rsplit('\n').next().unwrap_or_default();
            line.trim().is_empty() || line.trim_start().starts_with("pub")
        }) {
            out.extend(leaves(tree));
            continue;
        }
        for start in ["crate::", "super::"] {
            for (at, _) in statement.match_indices(start) {
                if !statement[..at].ends_with(':') {
                    let is_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
                    let path: String = statement[at..].chars().take_while(|c| is_path(*c)).collect();
                    out.extend(leaves(&path));
                }
            }
        }
    }
    out
}

/// A file or folder directly below `agent` or `agent/actions`, or a file of `copy`.
fn unit(path: &[String]) -> Option<String> {
    match path {
        [actions, copy, file, ..] if actions == "actions" && copy == "copy" => Some(format!("actions/copy/{file}")),
        [actions, action, ..] if actions == "actions" => Some(format!("actions/{action}")),
        [first, ..] => Some(first.clone()),
        [] => None,
    }
}

/// The units that each unit imports.
fn imports() -> BTreeMap<String, BTreeSet<String>> {
    let agent = root().join("crates/agent/src");
    let text = |name: &str| fs::read_to_string(agent.join(name)).unwrap();
    // `agent::Run` is `agent::run::Run`.
    let exported: BTreeMap<String, Vec<String>> = paths(&text("lib.rs"))
        .into_iter()
        .filter_map(|path| Some((path.last()?.clone(), path)))
        .collect();
    let mut out: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in rust_files(&agent) {
        let inside = file.strip_prefix(&agent).unwrap().with_extension("");
        let mut module: Vec<String> = inside.iter().map(|part| part.to_str().unwrap().into()).collect();
        if module.last().is_some_and(|last| last == "mod") {
            module.pop();
        }
        // The two that put everything together.
        if module == ["lib"] || module == ["actions"] {
            continue;
        }
        let ours = unit(&module).unwrap();
        for path in paths(&fs::read_to_string(&file).unwrap()) {
            let ups = path.iter().take_while(|part| *part == "super").count();
            let named = match path.as_slice() {
                [first, rest @ ..] if first == "crate" => rest.to_vec(),
                _ if (1..=module.len()).contains(&ups) => [&module[..module.len() - ups], &path[ups..]].concat(),
                _ => continue,
            };
            let named = match named.first().and_then(|first| exported.get(first)) {
                Some(whole) => whole.clone(),
                None => named,
            };
            out.entry(ours.clone()).or_default().extend(unit(&named));
        }
    }
    out
}

#[test]
fn agent_has_no_import_circle() {
    let mut left = imports();
    for (unit, imported) in &mut left {
        imported.remove(unit);
    }
    // What imports nothing that is left is in no circle.
    loop {
        let known: BTreeSet<String> = left.keys().cloned().collect();
        let free: Vec<String> = left
            .iter()
            .filter(|(_, imported)| imported.is_disjoint(&known))
            .map(|(unit, _)| unit.clone())
            .collect();
        if free.is_empty() {
            break;
        }
        left.retain(|unit, _| !free.contains(unit));
    }
    let circle: Vec<String> = left
        .iter()
        .map(|(unit, imported)| {
            let known = imported.iter().filter(|name| left.contains_key(*name));
            format!("{unit} imports {}", known.cloned().collect::<Vec<_>>().join(", "))
        })
        .collect();
    assert!(circle.is_empty(), "a circle, or leads to one:\n{}", circle.join("\n"));
}
