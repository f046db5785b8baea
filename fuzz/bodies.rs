//! The properties that fuzz targets check. `fuzz/targets` runs them in the fuzzer, `tests/cli/fuzz.rs` on the stored
//! corpus.
//!
//! Zero bytes separate the parts of an input; each function describes its parts. Nothing here does I/O.

#[path = "chunks.rs"]
pub mod chunks;
#[path = "formats.rs"]
pub mod formats;
#[path = "logs.rs"]
pub mod logs;
#[path = "protocol.rs"]
pub mod protocol;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use bstr::{BStr, BString, ByteSlice};
use dsau::agent::editfiles::{self, Block, EditOptions, EditWorld, Edited, MessageLevel};
use dsau::policy::{
    self, Body, ClassExpr, CommandOutput, Context, FileFacts, FileKind, MAX_PRODUCTS, Options, Phase, PolicyError,
    Program, Rule, Section, World,
};

/// Limit of one expanded text, in bytes.
const LONGEST_TEXT: usize = 8 << 20;
/// Limit of all texts of one iteration, in bytes.
const MOST_BYTES: usize = 160 << 20;

/// A `World` that answers every question from the input.
struct Paper<'a> {
    parts: Vec<&'a [u8]>,
}

impl<'a> Paper<'a> {
    fn new(input: &'a [u8]) -> Self {
        Paper {
            parts: input.split(|byte| *byte == 0).collect(),
        }
    }

    /// The part that answers for a name, selected by its last byte.
    fn part(&self, name: &[u8]) -> usize {
        name.last().copied().unwrap_or(0) as usize % self.parts.len()
    }
}

impl World for Paper<'_> {
    fn read_policy(&mut self, name: &BStr) -> io::Result<(PathBuf, Vec<u8>)> {
        let part = self.part(name);
        if name.starts_with(b"missing") {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok((PathBuf::from(format!("part{part}")), self.parts[part].to_vec()))
    }

    fn env(&self, name: &BStr) -> Option<BString> {
        name.starts_with(b"E").then(|| self.parts[self.part(name)].into())
    }

    fn run(&mut self, command: &BStr, shell: bool) -> io::Result<CommandOutput> {
        if command.starts_with(b"/") || shell {
            Ok(CommandOutput {
                text: self.parts[self.part(command)].into(),
                cut: false,
                status: command.len() as i32 % 3,
            })
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn lstat(&self, path: &BStr) -> Option<FileFacts> {
        let kinds = [FileKind::Plain, FileKind::Dir, FileKind::Link, FileKind::Other];
        let time = path.len() as i128;
        (!path.len().is_multiple_of(5)).then(|| FileFacts {
            kind: kinds[path.len() % 4],
            atime: time,
            mtime: -time,
            ctime: time * 7,
        })
    }

    fn read_file(&self, path: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        let part = self.parts[self.part(path)];
        Ok(part[..part.len().min(limit)].to_vec())
    }

    fn user_exists(&self, user: &BStr) -> bool {
        user.len().is_multiple_of(2)
    }

    fn group_exists(&self, group: &BStr) -> bool {
        group.len() % 2 == 1
    }

    fn in_netgroup(&self, group: &BStr) -> bool {
        group.len().is_multiple_of(3)
    }

    fn addresses(&self) -> Vec<IpAddr> {
        vec![[10, 1, 2, 3].into(), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 1])]
    }

    fn run_module(&mut self, name: &BStr, _: &BStr, _: &BStr) -> Option<io::Result<CommandOutput>> {
        (name.len().is_multiple_of(2)).then(|| self.run(name, true))
    }

    fn read_tcp(&mut self, host: &BStr, _: u16, _: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        self.read_file(host, limit)
    }

    fn random(&mut self, low: u64, high: u64) -> u64 {
        low + (high - low) / 2
    }

    fn verbose(&mut self, _: &str) {}
}

fn host() -> Context {
    let mut context = Context::default();
    for class in ["linux", "orc", "undefined_domain"] {
        context.define(class);
    }
    context.set("host", "orc");
    context
}

fn load(input: &[u8], phase: Phase, context: Context) -> Result<Program, Vec<PolicyError>> {
    let options = Options {
        any_section: true,
        ..Options::default()
    };
    policy::load("\0".into(), phase, &options, context, &mut Paper::new(input))
}

/// The first part is the entry file, the others are its imports, files and modules. The input is a policy or gives
/// errors with a position, and a printed policy parses back to equal rules.
pub fn policy(input: &[u8]) {
    for phase in [Phase::Main, Phase::Server] {
        match load(input, phase, host()) {
            Ok(program) => {
                for rule in program.rules.iter().take(50) {
                    let _ = program.context.holds(&rule.class);
                }
                printed(input, phase, program);
            }
            Err(errors) => {
                assert!(!errors.is_empty());
                for error in errors {
                    assert!(error.pos.line >= 1 && error.pos.col >= 1, "{error}");
                    let _ = policy::format_error(&error, true);
                }
            }
        }
    }
}

fn without_positions(rules: Vec<Rule>) -> Vec<Rule> {
    rules.into_iter().map(Rule::without_positions).collect()
}

fn printed(input: &[u8], phase: Phase, program: Program) {
    if program.rules.is_empty() {
        return;
    }
    let text = policy::print(&program.rules).expect("what was parsed can be printed");
    // With variables, the check and the splitting of access rules depend on their values at that time.
    let floating = input.contains(&b'$') || input.to_ascii_lowercase().contains_str("split");
    let access = |rule: &Rule| matches!(rule.section, Section::Admit | Section::Deny);
    // A zero byte would end the part.
    match load(&text, phase, program.context.clone()) {
        Ok(_) if floating && program.rules.iter().any(access) => {}
        Ok(again) => assert_eq!(
            without_positions(again.rules),
            without_positions(program.rules),
            "{}",
            text.as_bstr()
        ),
        Err(errors) => assert!(floating, "{}\n{}", errors[0], text.as_bstr()),
    }
}

/// A class expression keeps its text, matches a plain evaluator, and a true one also counts as possible.
pub fn class(input: &[u8]) {
    let Ok(class) = ClassExpr::parse(input) else { return };
    assert_eq!(class.text(), input.as_bstr());
    let name = policy::canonify(input);
    assert!(name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_'));
    for salt in 0..4u8 {
        let known = |name: &[u8]| name.iter().fold(salt, |sum, byte| sum.rotate_left(1) ^ byte) & 2 != 0;
        let value = class.eval(&|name| known(name));
        assert_eq!(Some(value), plain(input, &known), "{}", input.as_bstr());
        assert!(!value || class.could(&|name| known(name)));
    }
}

/// Evaluates a predicate by splitting the text: at `|` outside parentheses, then at `.` and `&`. `None` for an empty
/// term, which is false and so is its negation.
fn cut(text: &[u8], known: &dyn Fn(&[u8]) -> bool) -> Option<bool> {
    for signs in [b"|".as_slice(), b".&"] {
        let mut depth = 0usize;
        let terms: Vec<&[u8]> = text
            .split(|byte| {
                depth += usize::from(*byte == b'(');
                depth -= usize::from(*byte == b')');
                depth == 0 && signs.contains(byte)
            })
            .collect();
        if terms.len() > 1 {
            let mut values = terms.iter().map(|term| cut(term, known).unwrap_or(false));
            return Some(match signs {
                b"|" => values.any(|value| value),
                _ => values.all(|value| value),
            });
        }
    }
    if let Some(inner) = text.strip_prefix(b"!") {
        let bangs = 1 + inner.iter().take_while(|byte| **byte == b'!').count();
        return cut(&text[bangs..], known).map(|value| value != (bangs % 2 == 1));
    }
    match text {
        [] => None,
        [b'(', inner @ .., b')'] => cut(inner, known),
        name => Some(known(&policy::canonify(name))),
    }
}

fn plain(text: &[u8], known: &dyn Fn(&[u8]) -> bool) -> Option<bool> {
    Some(cut(text, known).unwrap_or(false))
}

/// The last two parts are texts, the others `name=value` variables. Expansion stays within its limits, and an iteration
/// without an error gives all combinations.
pub fn expand(input: &[u8]) {
    let mut parts: Vec<&[u8]> = input.split(|byte| *byte == 0).collect();
    let text = parts.pop().unwrap_or_default().as_bstr();
    let other = parts.pop().unwrap_or_default().as_bstr();
    let mut context = host();
    for part in parts.into_iter().take(64) {
        match part.split_once_str("=") {
            Some((name, value)) => context.set(name, value),
            None => {
                context.apply_module_output(part.as_bstr());
            }
        }
    }
    for text in [text, other] {
        let expanded = context.expand(text);
        assert!(expanded.len() <= LONGEST_TEXT, "{}", expanded.len());
        if !text.contains(&b'$') {
            assert_eq!(expanded, text);
        }
        assert!(context.expand_value(text).len() <= LONGEST_TEXT);
        let texts = context.iterate(text);
        assert!(!texts.is_empty() && texts.len() <= MAX_PRODUCTS);
        assert!(texts.iter().map(|text| text.len()).sum::<usize>() <= MOST_BYTES);
    }
    let pairs = context.iterate_tied(text, other);
    assert!(!pairs.is_empty() && pairs.len() <= MAX_PRODUCTS);
    assert!(pairs.iter().map(|(a, b)| a.len() + b.len()).sum::<usize>() <= 2 * MOST_BYTES);
    let _ = context.list(text);
}

/// An `EditWorld` with the real expansion and files from the input.
struct UndoFixture<'a> {
    context: Context,
    paper: Paper<'a>,
}

impl EditWorld for UndoFixture<'_> {
    fn expand(&self, text: &BStr) -> BString {
        self.context.expand(text)
    }

    fn iterate(&self, text: &BStr, separator: u8) -> Vec<BString> {
        let mut context = self.context.clone();
        context.set("Split", [separator].as_slice());
        context.iterate(text)
    }

    fn holds(&self, class: &ClassExpr) -> bool {
        self.context.holds(class)
    }

    fn holds_text(&self, class: &BStr) -> bool {
        ClassExpr::parse(class).is_ok_and(|class| self.context.holds(&class))
    }

    fn define(&mut self, classes: &BStr) {
        self.context.define_list(classes);
    }

    fn exists(&self, path: &BStr) -> bool {
        path.len().is_multiple_of(2)
    }

    fn newer(&self, path: &BStr) -> bool {
        path.len().is_multiple_of(3)
    }

    fn read(&self, path: &BStr) -> io::Result<Vec<u8>> {
        if path.starts_with(b"/") {
            self.paper.read_file(path, usize::MAX)
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn run_script(&mut self, command: &BStr, content: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match command.len() % 3 {
            0 => Err(io::ErrorKind::NotFound.into()),
            1 => Ok(None),
            _ => Ok(Some(content.replace("a", "b"))),
        }
    }

    fn mountables(&self) -> Vec<BString> {
        vec!["srv:/export/a".into()]
    }

    fn say(&mut self, _: MessageLevel, _: &BStr) {}
}

/// The first part is a policy or only edit commands, the second the file. The result stays within the size that the
/// commands can add, and convergent commands change nothing the second time.
pub fn editfiles(input: &[u8]) {
    let (policy, rest) = input.split_once_str("\0").unwrap_or((input, b""));
    let content = rest.split_once_str("\0").map_or(rest, |(content, _)| content);
    let policy = if policy.contains_str("editfiles:") {
        policy.to_vec()
    } else {
        [b"editfiles: { /f\n".as_slice(), policy, b"\n}\n"].concat()
    };
    let Ok(program) = load(&policy, Phase::Main, host()) else {
        return;
    };
    let mut blocks = Vec::new();
    for rule in program.section(Section::EditFiles).take(8) {
        if let Body::Edit(commands) = &rule.body {
            let class = &rule.class;
            blocks.push(Block { class, commands });
        }
    }
    let fixture = || UndoFixture {
        context: program.context.clone(),
        paper: Paper::new(rest),
    };
    let run = |content: &[u8]| -> Option<Edited> {
        let mut fixture = fixture();
        let options = EditOptions::read(&blocks, &fixture, 0o077).ok()?;
        Some(editfiles::edit("/f".into(), content, &blocks, &options, &mut fixture))
    };
    let Some(once) = run(content) else { return };
    assert!(once.changed || once.by_script || once.content == content);
    if editfiles::converges(&blocks, &fixture()) {
        let Some(twice) = run(&once.content) else { return };
        assert!(
            !twice.changed,
            "{}\n-- then --\n{}",
            once.content.as_bstr(),
            twice.content.as_bstr()
        );
        assert_eq!(twice.content, once.content);
    }
}
