//! No two entries of a source directory import each other, directly or through others. A module may use what its ancestors define.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::LazyLock;

use regex::Regex;

use super::{root, rust_files};

/// The pairs that are mutually recursive by nature.
const ALLOWED: &[[&str; 2]] = &[];

/// The name of a crate, and those of the modules below it.
type Module = Vec<String>;
type Graph = BTreeMap<String, BTreeSet<String>>;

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

/// The paths that a file imports or names, outside of its tests and comments.
fn paths(text: &str) -> Vec<Vec<String>> {
    static IGNORED: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(?m)^ *//.*|^#\[cfg\(test\)\]\n(#.*\n)*(.*;$|(?s:.*?)^\})").unwrap());
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?m)^ *(?:pub[^ ]* )?use ([^;]+);|(?-u:\b)((?:crate|super)(?:::[A-Za-z0-9_]+)+)").unwrap()
    });
    let code = IGNORED.replace_all(text, "");
    PATH.captures_iter(&code)
        .flat_map(|found| leaves(found.extract::<1>().1[0]))
        .collect()
}

/// The paths that each module names.
struct Sources(BTreeMap<Module, Vec<Vec<String>>>);

impl Sources {
    /// `files` are paths from the root of the project, each with its text.
    fn new<'a>(files: impl Iterator<Item = (&'a str, String)>) -> Sources {
        let mut modules = BTreeMap::new();
        for (file, text) in files {
            let file = file
                .trim_start_matches("crates/")
                .trim_end_matches(".rs")
                .replace("/src/", "/");
            let parts = file.split('/').filter(|part| !["mod", "lib"].contains(part));
            let module: Module = parts.map(String::from).collect();
            if !module.iter().any(|part| part.ends_with("tests") || part == "testing") {
                modules.insert(module, paths(&text));
            }
        }
        Sources(modules)
    }

    /// The module that defines what a path names in `from`. It follows at most `hops` re-exports, because two items may have one name.
    fn resolve(&self, from: &[String], path: &[String], hops: usize) -> Module {
        let mut module = from.to_vec();
        for (index, part) in path.iter().enumerate() {
            let child = [&module[..], std::slice::from_ref(part)].concat();
            match part.as_str() {
                "crate" => module.truncate(1),
                "super" => _ = module.pop(),
                "self" => {}
                _ if self.0.contains_key(&child) => module = child,
                _ => {
                    let mut imports = self.0.get(&module).into_iter().flatten();
                    return match imports.find(|import| import.last() == Some(part)) {
                        Some(import) if module != from && hops > 0 => {
                            self.resolve(&module, &[import, &path[index + 1..]].concat(), hops - 1)
                        }
                        _ => module,
                    };
                }
            }
        }
        module
    }

    /// The entries of its directory that each file or directory imports.
    fn graph(&self) -> Graph {
        let mut graph = Graph::new();
        for (module, paths) in &self.0 {
            for target in paths.iter().map(|path| self.resolve(module, path, 6)) {
                if let Some(fork) = module.iter().zip(&target).position(|(one, other)| one != other) {
                    graph
                        .entry(module[..=fork].join("/"))
                        .or_default()
                        .insert(target[..=fork].join("/"));
                }
            }
        }
        graph
    }

    /// The sets of entries of which each reaches all others.
    fn circles(&self) -> Vec<Vec<String>> {
        let graph = self.graph();
        let mut circles = BTreeSet::new();
        for start in graph.keys() {
            let mut circle = reachable(&graph, start);
            if circle.contains(start) {
                circle.retain(|other| reachable(&graph, other).contains(start));
                circles.insert(Vec::from_iter(circle));
            }
        }
        circles.into_iter().collect()
    }
}

fn reachable(graph: &Graph, start: &String) -> BTreeSet<String> {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(entry) = pending.pop() {
        pending.extend(
            graph
                .get(entry)
                .into_iter()
                .flatten()
                .filter(|next| seen.insert(next.to_string())),
        );
    }
    seen
}

#[test]
fn no_directory_has_an_import_circle() {
    let files = ["crates", "src"].map(|dir| rust_files(&root().join(dir))).concat();
    let sources = Sources::new(files.iter().map(|file| {
        let name = file.strip_prefix(root()).unwrap().to_str().unwrap();
        (name, fs::read_to_string(file).unwrap())
    }));
    assert_eq!(sources.circles(), ALLOWED);
}

#[test]
fn circle_through_a_reexport_is_found() {
    let files = [
        ("crates/x/src/lib.rs", "pub use a::inner::A;"),
        ("crates/x/src/a/mod.rs", ""),
        ("crates/x/src/a/inner.rs", "fn f() { crate::b::g() }"),
        ("crates/x/src/b.rs", "use super::{\n A,\n c::C,\n};"),
        (
            "crates/x/src/c.rs",
            "// crate::b\n#[cfg(test)]\nmod tests {\n use crate::b;\n}",
        ),
    ];
    let sources = Sources::new(files.into_iter().map(|(name, text)| (name, text.into())));
    assert_eq!(sources.circles(), [["x/a", "x/b"]]);
}
