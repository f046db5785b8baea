//! Three ways to save a line make code hard to read. The product keeps the few uses that are the clearest way to say something.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use super::{root, rust_files};

struct Habit {
    /// Returns the offsets of its uses in a text.
    find: fn(&str) -> Vec<usize>,
    /// The uses in the product. Lower the number when one goes.
    limit: usize,
    advice: &'static str,
}

const HABITS: [Habit; 4] = [
    Habit {
        find: tuple_lets,
        limit: 0,
        advice: "give each variable its own 'let'",
    },
    Habit {
        find: split_chains,
        limit: 10,
        advice: "write the chain in one piece, and name its result",
    },
    Habit {
        find: filters_as_conditions,
        limit: 0,
        advice: "use 'if' for a condition that does not depend on the item",
    },
    Habit {
        find: dropped_damage,
        limit: 0,
        advice: "use 'Store::load', which has a damaged file reported",
    },
];

/// `Store::peek(path).ok()`
fn dropped_damage(code: &str) -> Vec<usize> {
    static PEEK: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"Store::peek[^;{}]*?\)\s*\.ok\(\)|Ok\(Some\(\w+\)\) = Store::peek").unwrap());
    PEEK.find_iter(code).map(|found| found.start()).collect()
}

/// `let (a, b) = (x, y);`
fn tuple_lets(code: &str) -> Vec<usize> {
    static LET: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"let \([a-z0-9_, ]+\)(: [^=;]+)? =\s+\([^;]*,[^;]*\);").unwrap());
    LET.find_iter(code).map(|found| found.start()).collect()
}

/// A variable that takes an iterator, and with which the next statement begins.
fn split_chains(code: &str) -> Vec<usize> {
    static LET: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"let (?:mut )?(\w+) = [^;\n]*\.(?:iter|into_iter|values|keys|lines|split)\([^;\n]*;\n").unwrap()
    });
    static NEXT: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^\s*(?:let [^=\n]+= |if |match |for \w+ in )?!?(\w+)\.(\w+)").unwrap());

    // After such a call the variable holds a result, and no iterator.
    static CONSUMER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\.(all|any|collect|count|find|find_map|max|min|next|position|rfind)\b").unwrap());

    let mut offsets = Vec::new();
    for binding in LET.captures_iter(code) {
        let statement = binding.get(0).unwrap();
        let Some(next) = NEXT.captures(&code[statement.end()..]) else {
            continue;
        };
        // An iterator that is consumed item by item needs its variable.
        if next[1] == binding[1] && &next[2] != "next" && !CONSUMER.is_match(statement.as_str()) {
            offsets.push(statement.start());
        }
    }
    offsets
}

/// `.filter(|_| condition)`
fn filters_as_conditions(code: &str) -> Vec<usize> {
    code.match_indices(".filter(|_|").map(|(offset, _)| offset).collect()
}

fn is_test_file(path: &Path) -> bool {
    path.with_extension("").iter().any(|name| {
        let name = name.to_string_lossy();
        name.ends_with("tests") || ["testing", "samples", "fake"].contains(&&*name)
    })
}

/// Each file of the product with its text, up to its module of tests.
fn product_code() -> Vec<(String, String)> {
    static TESTS: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(?m)^#\[cfg\(test\)\]\n(#.*\n)*(pub\S* )?mod \w+ \{").unwrap());

    let mut files = Vec::new();
    for path in ["crates", "src"].iter().flat_map(|dir| rust_files(&root().join(dir))) {
        let name = path.strip_prefix(root()).unwrap();
        if !is_test_file(name) {
            let text = fs::read_to_string(&path).unwrap();
            let code = TESTS.split(&text).next().unwrap();
            files.push((name.display().to_string(), code.to_string()));
        }
    }
    files
}

#[test]
fn line_saving_habits_do_not_grow() {
    let files = product_code();
    assert!(files.len() > 1000, "only {} files were found", files.len());

    for Habit { find, limit, advice } in HABITS {
        let mut places = Vec::new();
        for (name, code) in &files {
            for offset in find(code) {
                places.push(format!("{name}:{}", code[..offset].matches('\n').count() + 1));
            }
        }
        assert!(
            places.len() <= limit,
            "{} uses, but at most {limit} are allowed; {advice}:\n{}",
            places.len(),
            places.join("\n")
        );
    }
}

#[test]
fn each_habit_is_recognized() {
    let examples = [
        (
            "let (mut size, dropped) = (0, 0);",
            "let (name, rest) = line.split_once(' ')?;",
        ),
        (
            "let names = list.iter().filter(is_up);\n    names.count()",
            "let count = list.iter().count();\n    names.truncate(count);",
        ),
        (
            "user.take().filter(|_| is_unknown)",
            "user.filter(|user| user.is_known())",
        ),
    ];
    for (habit, (bad, good)) in HABITS.iter().zip(examples) {
        assert_eq!((habit.find)(bad).len(), 1, "{bad}");
        assert!((habit.find)(good).is_empty(), "{good}");
    }
}
