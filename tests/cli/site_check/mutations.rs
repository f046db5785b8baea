//! One mistake at a time in the imported site. The check must fail, and name the file that has it, unless the rules stay the same.
//!
//! `DSAU_SEED` chooses other mistakes. The names that cfcheck(7) lists under LIMITS are left alone, because they have no second
//! place to be compared with.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use dsau::policy::facts::{HostFacts, Machine};
use dsau::policy::{Phase, load, print};
use dsau::sys::Paths;
use regex::Regex;

use super::example::Example;

/// The example has no nested helper and no values for one host.
const ADDED: &[(&str, &str)] = &[
    (
        "values/web2.toml",
        "gzip = true\nvhosts.shop.max_body = \"50m\"\nmail.relay = \"relay\"",
    ),
    (
        "master_files/web/etc/conditions.cftemplate",
        "{{#if (eq port 80)}}a{{else if (and gzip (not databases))}}b{{/if}}
{{#unless (or (gt backlog 1) (ne mail.relay \"\"))}}{{indent (json packages) 2}}{{/unless}}
{{#each vhosts}}{{#if max_body}}{{name}}{{/if}}{{/each}} {{default (first packages) \"\"}}",
    ),
];

/// The kind, the files, the parts of their text, and within those the words to misspell or the parentheses to drop.
#[rustfmt::skip]
const TARGETS: &[(&str, &str, &str, &str)] = &[
    ("value in a rule", "^inputs/", r"\$\(([\w.]+)\)", r"\w+"),
    ("value or helper in a template", "cftemplate$", r#"\{\{([^}"]*)"#, r"[a-z_]{2,}"),
    ("key of a value", "toml$", r"(?m)(?:^|[{,] )([\w.]+) =|^\[(\w+)", r"\w+"),
    ("group or member", r"cf\.site", r"(\w+ += \(.*\))", r"\w+"),
    ("class", "^inputs/", r"(\w+)::|define=(\w+)", r"\w+"),
    ("attribute", "^inputs/", r" (\w+)=", r"\w+"),
    ("word of an attribute", "^inputs/", r"(?:action|onchange|purgekeys|allowremove)=(\w+)", r"\w+"),
    ("section", "^inputs/", r"(?m)^(\w+):", r"\w+"),
    ("source", "^inputs/", r"\(masterdir\)(\S+)| (cf\.\w+)", r"\w+"),
    ("parentheses", "^inputs/|cftemplate$", r"(.+)", r"\("),
];

/// Files and directories that have the name of a class or a value.
const NAMED: &[&str] = &[
    "master_files/balancers",
    "master_files/databases",
    "master_files/servers",
    "master_files/web",
    "values/all.toml",
    "values/balancers.toml",
    "values/databases.toml",
    "values/shop.toml",
    "values/web.toml",
    "values/web2.toml",
    "values/shop",
    "values/shop/db_password.age",
];

/// Valid words that a slip can give: `users:` has both `groups=` and `group=`.
const OTHER_WORDS: &[&str] = &["group", "web"];

struct Typist(u64);

impl Typist {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn misspell(&mut self, word: &str) -> String {
        let (mut letters, at) = (Vec::from_iter(word.chars()), self.below(word.len()));
        match self.below(4) {
            0 => drop(letters.remove(at)),
            1 => letters.insert(at, letters[at]),
            2 => letters.swap(at, at.saturating_sub(1)),
            _ => letters[at] = char::from(b'a' + self.below(26) as u8),
        }
        Some(String::from_iter(letters))
            .filter(|typed| typed != word && !OTHER_WORDS.contains(&typed.as_str()))
            .unwrap_or_else(|| self.misspell(word))
    }
}

/// The text begins with the opening one.
fn without_parentheses(text: &str) -> String {
    let mut depth = 0;
    let end = text.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    [&text[1..end.unwrap()], &text[end.unwrap() + 1..]].concat()
}

/// The kind of each mistake, and the text that has it.
fn mutations(file: &str, text: &str, typist: &mut Typist) -> BTreeSet<(&'static str, String)> {
    let (regex, mut all) = (|pattern| Regex::new(pattern).unwrap(), BTreeSet::new());
    for (kind, _, parts, words) in TARGETS.iter().filter(|target| regex(target.1).is_match(file)) {
        let words = regex(words);
        for part in regex(parts)
            .captures_iter(text)
            .filter_map(|found| found.iter().flatten().nth(1))
        {
            for word in words.find_iter(part.as_str()) {
                let (before, rest) = text.split_at(part.start() + word.start());
                let is_comment = before.rsplit('\n').next().unwrap().trim_start().starts_with('#');
                for _ in (0..2).filter(|_| !is_comment) {
                    let rest = match word.as_str() {
                        "(" => without_parentheses(rest),
                        word => typist.misspell(word) + &rest[word.len()..],
                    };
                    all.insert((*kind, format!("{before}{rest}")));
                }
            }
        }
    }
    all
}

/// The rules of a policy file in their normal form.
fn rules(site: &Example, file: &str) -> Option<Vec<u8>> {
    let name = file.strip_prefix("inputs/")?;
    let mut machine = Machine::new(&Paths::from_env(), HostFacts::default()).with_inputs(site.path("inputs"));
    // In this phase no values are read.
    let program = load(
        name.into(),
        Phase::Update,
        &Default::default(),
        Default::default(),
        &mut machine,
    );
    print(&program.ok()?.rules)
}

#[test]
fn sample_of_mistakes_is_found() {
    try_mistakes(10);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn each_mistake_is_found_in_its_file() {
    try_mistakes(1);
}

/// Of the mistakes of each kind, the first one is checked, and then one in every `stride`.
fn try_mistakes(stride: usize) {
    testkit::needs!("age");
    let mut typist = Typist(testkit::seed(1));
    let (site, mut counts, mut missed) = (Example::new(), BTreeMap::<&str, usize>::new(), Vec::new());
    let mut judge = |kind, file: &str, what: &str| {
        let count = counts.entry(kind).or_default();
        *count += 1;
        if !(*count - 1).is_multiple_of(stride) {
            return;
        }
        let (status, findings) = site.check(&[]);
        if status != 1 || !findings.iter().any(|finding| finding.to_string().contains(file)) {
            missed.push(format!("{kind}: {file}: {what} (status {status})"));
        }
    };
    site.sh("(cd \"$PROJECT/tests/data/imported-site\" && find * -type f) | LC_ALL=C sort >list");
    let list = fs::read_to_string(site.path("list")).unwrap();
    let mut harmless = 0;
    site.with(ADDED, || {
        assert_eq!(site.check(&["-v"]), (0, Vec::new()));
        for file in list.lines().chain(ADDED.iter().map(|(file, _)| *file)) {
            let text = fs::read_to_string(site.path(file)).unwrap();
            let original = rules(&site, file);
            for (kind, changed) in mutations(file, &text, &mut typist) {
                fs::write(site.path(file), &changed).unwrap();
                // An attribute can be abbreviated.
                if kind == "attribute" && original.is_some() && rules(&site, file) == original {
                    harmless += 1;
                    continue;
                }
                judge(
                    kind,
                    file,
                    changed
                        .lines()
                        .zip(text.lines())
                        .find(|(new, old)| new != old)
                        .unwrap()
                        .0,
                );
            }
            fs::write(site.path(file), text).unwrap();
        }
        for path in NAMED {
            let (dir, name) = path.rsplit_once('/').unwrap();
            let (stem, suffix) = name.split_at(name.find('.').unwrap_or(name.len()));
            let renamed = format!("{dir}/{}{suffix}", typist.misspell(stem));
            if !site.path(&renamed).exists() {
                fs::rename(site.path(path), site.path(&renamed)).unwrap();
                judge("name of a file", &renamed, path);
                fs::rename(site.path(&renamed), site.path(path)).unwrap();
            }
        }
    });
    let total: usize = counts.values().sum();
    println!("{harmless} mistakes change no rule; the {total} others: {counts:#?}");
    assert!(total >= 500 && counts.len() > TARGETS.len());
    assert!(missed.is_empty(), "{} missed:\n{}", missed.len(), missed.join("\n"));
}
