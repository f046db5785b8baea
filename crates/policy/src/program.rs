//! Loads a policy file and its imports into a [`Program`]. `evaluate` has the evaluation of each file.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::ast::Text;
use super::check;
use super::context::Scope;
use super::data::{self, ElementSet, Values};
use super::evaluate::Evaluation;
use super::look_alikes;
use super::parse::{ClassCache, parse};
use super::source::Source;
use super::{ClassExpr, Context, PolicyError, Pos, Rule, Section, Stage, World, strict, survey};
use dsau_base::diag::plain;

/// Limit of files in one program.
const MAX_FILES: usize = 10_000;
/// Size limit of one policy file, in bytes.
const MAX_FILE_SIZE: usize = 32 << 20;
/// Size limit of all files together.
const MAX_TOTAL_SIZE: usize = 512 << 20;
/// Further errors are dropped.
const MAX_ERRORS: usize = 1_000;

/// Which file is read, and for whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// `update.conf`, in scope `update`.
    Update,
    /// `cfagent.conf` or the file of `-f`, in scope `main`.
    Main,
    /// The policy of a method, in scope `private-method`.
    Method,
    /// `cfservd.conf`: access rules are valid, actions are not.
    Server,
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Accept sections of the agent and of the server, and what only a run refuses. For `-p` on any file.
    pub any_section: bool,
    /// Keep the statements that are not rules, for [`super::lint()`] and [`super::explain()`].
    pub keep_text: bool,
}

/// An entry of `actionsequence`, such as `copy.x.y` or `module:NAME args`.
#[derive(Clone, Debug, PartialEq)]
pub struct SequenceEntry {
    /// The predicate of the assignment.
    pub class: ClassExpr,
    pub text: BString,
    pub pos: Pos,
    pub stage: Stage,
}

impl SequenceEntry {
    pub(super) fn new(class: ClassExpr, text: BString, pos: Pos) -> SequenceEntry {
        let stage = Stage::Main;
        SequenceEntry {
            class,
            text,
            pos,
            stage,
        }
    }

    /// Whether it names this action, with or without classes.
    pub fn is_of(&self, action: &str) -> bool {
        let word = self.text.split(|byte| *byte == b'.').next();
        word.is_some_and(|word| word.eq_ignore_ascii_case(action.as_bytes()))
    }
}

/// A policy that is ready to run.
#[derive(Debug, Default)]
pub struct Program {
    /// The rules of all files in text order. Imports come after the file that imports them.
    pub rules: Vec<Rule>,
    pub sequence: Vec<SequenceEntry>,
    /// The sections that run only because the site is strict.
    pub unnamed_sections: Vec<Section>,
    /// Classes and variables after the policy is read.
    pub context: Context,
    /// The files in reading order. Empty if the entry file does not exist, which is no error.
    pub files: Vec<PathBuf>,
    pub warnings: Vec<PolicyError>,
    /// In a world that runs no commands: the names for which a host would refuse a function, unless it knows them.
    pub unknown_in_functions: Vec<(String, PolicyError)>,
    /// The copies that have a file for each element of a list of values.
    pub sets: Vec<ElementSet>,
    /// The user variables that this host sets.
    pub(super) assigned: Vec<(BString, Pos)>,
    /// References that were evaluated while the policy was read, before the values of the site were known.
    pub(super) early_uses: Vec<(BString, Pos)>,
    pub(super) text: Option<Box<Text>>,
    /// Variables that may be set only once, and where they were set.
    pub(super) declared: Vec<(&'static str, Pos)>,
    /// Possibly misspelled control variables: the variable, the name as written, the warning.
    pub(super) near_misses: Vec<(&'static str, BString, PolicyError)>,
    /// Bytes of all values, for the memory limit.
    pub(super) held: usize,
    /// See [`crate::survey()`].
    pub(super) is_survey: bool,
}

impl Program {
    pub fn section(&self, section: Section) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.section == section)
    }

    /// The action sequence without the early stages of a strict site.
    pub fn main_sequence(&self) -> impl Iterator<Item = &SequenceEntry> {
        self.sequence.iter().filter(|entry| entry.stage == Stage::Main)
    }

    /// The first rule that an agent without the class [`crate::facts::SERVICES_CLASS`] refuses.
    pub fn needs_new_agent(&self) -> Option<&Pos> {
        let is_new = |rule: &&Rule| {
            matches!(rule.section, Section::Services | Section::Users)
                || ["validate", "allowremove", "containers"]
                    .iter()
                    .any(|name| rule.attrs.get(name).is_some())
        };
        self.rules.iter().find(is_new).map(|rule| &rule.pos)
    }
}

impl Program {
    /// An error with its source line, if the text was kept.
    pub(super) fn error_at(&self, pos: &Pos, message: String) -> PolicyError {
        let sources = self.text.iter().flat_map(|text| &text.sources);
        match sources.into_iter().find(|source| source.holds(pos)) {
            Some(source) => source.error_at(pos.clone(), message),
            None => PolicyError {
                pos: pos.clone(),
                message,
                hint: None,
                excerpt: None,
            },
        }
    }
}

/// An import that is not read yet.
pub(super) struct Import {
    pub class: ClassExpr,
    pub name: BString,
    pub from: PolicyError,
}

/// Reads `entry` and its imports with the classes and variables in `context`. Returns all errors, not only the first.
pub fn load(
    entry: &BStr,
    phase: Phase,
    options: &Options,
    context: Context,
    world: &mut dyn World,
) -> Result<Program, Vec<PolicyError>> {
    let empty = Program {
        context,
        ..Program::default()
    };
    let (program, errors) = read_files(empty, entry, phase, options, world);
    if errors.is_empty() { Ok(program) } else { Err(errors) }
}

pub(super) fn read_files(
    mut program: Program,
    entry: &BStr,
    phase: Phase,
    options: &Options,
    world: &mut dyn World,
) -> (Program, Vec<PolicyError>) {
    program.context.set_scope(match phase {
        Phase::Update => Scope::Update,
        Phase::Main | Phase::Server => Scope::Main,
        Phase::Method => Scope::PrivateMethod,
    });
    program.context.clear_list("actionsequence");
    program.text = options.keep_text.then(Box::default);
    let mut errors = Vec::new();
    let mut cache = ClassCache::new();
    let mut seen: HashSet<PathBuf> = HashSet::new();
    let mut sum = 0usize;
    let mut unlikely = 0;
    // Files that may use unset variables. Kept because that error shows its source line.
    let mut suspects: Vec<Source> = Vec::new();
    let mut queue: VecDeque<Import> = VecDeque::new();
    let mut next: Option<Import> = None;
    loop {
        let name: BString = match &next {
            None => entry.into(),
            Some(import) => import.name.clone(),
        };
        match world.read_policy(name.as_ref()) {
            Ok((path, bytes)) => {
                sum = sum.saturating_add(bytes.len());
                if bytes.len() > MAX_FILE_SIZE || sum > MAX_TOTAL_SIZE {
                    errors.push(file_error(
                        &name,
                        "the policy is too large (32 MiB per file, 512 MiB in total)",
                    ));
                    break;
                }
                if seen.insert(path.clone()) {
                    let file: Arc<str> = Arc::from(path.to_string_lossy().as_ref());
                    let (source, odd) = match look_alikes::source(&file, bytes) {
                        Ok(read) => read,
                        Err(error) => {
                            errors.push(error);
                            break;
                        }
                    };
                    errors.extend(odd);
                    program.files.push(path);
                    let mut parsed = parse(&source, &mut cache);
                    if let Some(import) = next.as_ref().filter(|_| program.is_survey) {
                        let others = queue.iter().filter(|other| other.name == import.name);
                        let guard = others.fold(import.class.clone(), |guard, other| guard.or(&other.class));
                        survey::restrict(&mut parsed.stmts, &guard);
                    }
                    errors.extend(parsed.errors);
                    learn_env(&source.bytes, &mut program.context, world);
                    let mut evaluation = Evaluation::new(&source, phase, options, &mut program, world);
                    evaluation.run(parsed.stmts);
                    errors.append(&mut evaluation.errors);
                    unlikely += evaluation.unlikely;
                    queue.extend(evaluation.imports);
                    let suspect = check::undefined(&program.context, &source.bytes).is_some();
                    match &mut program.text {
                        Some(text) => {
                            text.predicates.extend(parsed.predicates);
                            text.sources.push(source);
                        }
                        None if suspect => suspects.push(source),
                        None => {}
                    }
                }
            }
            Err(error) => match &next {
                None if error.kind() == io::ErrorKind::NotFound => {}
                None => errors.push(file_error(&name, &plain(&format!("Can't open file {name}: {error}")))),
                Some(import) => errors.push(PolicyError {
                    message: plain(&format!("Can't open file {name}: {error}")),
                    hint: Some("imported files are looked up in the inputs directory (CFINPUTS)".into()),
                    ..import.from.clone()
                }),
            },
        }
        if errors.len() >= MAX_ERRORS || program.files.len() >= MAX_FILES {
            if program.files.len() >= MAX_FILES {
                errors.push(file_error(&name, "the policy imports more than 10,000 files"));
            }
            break;
        }
        // The predicate of an import is evaluated after the importing file is read.
        next = loop {
            match queue.pop_front() {
                Some(import) if !program.is_survey && !program.context.holds(&import.class) => continue,
                other => break other,
            }
        };
        if next.is_none() {
            break;
        }
    }
    look_alikes::name_in(&mut errors);
    if phase == Phase::Main && (errors.is_empty() || program.is_survey) {
        if program.context.site_rules().runs_in_stages {
            strict::arrange(&mut program);
        }
        errors.extend(apply_values(&mut program, world).err().into_iter().flatten());
    }
    errors.extend(check::undefined_in_rules(&program).into_iter().map(|error| {
        let source = suspects.iter().find(|source| source.holds(&error.pos));
        match source {
            Some(source) => source.error_at(error.pos, error.message).with_hint(error.hint),
            None => program.error_at(&error.pos, error.message).with_hint(error.hint),
        }
    }));
    // A variable that is used is a user variable, not a misspelled control variable.
    for (own, name, warning) in std::mem::take(&mut program.near_misses) {
        if !program.context.is_asked_for(&name) && !program.context.is_set(own) {
            let hint = format!("did you mean '{own}'?");
            program.warnings.push(warning.with_hint(Some(hint)));
        }
    }
    if unlikely > 0 {
        world.verbose(&format!(
            "{unlikely} rules are kept even though their classes are not defined yet"
        ));
    }
    sort(&mut errors, &program.files);
    errors.truncate(MAX_ERRORS);
    program.rules.shrink_to_fit();
    (program, errors)
}

/// Reads the values beside the policy, and puts them into its rules.
fn apply_values(program: &mut Program, world: &mut dyn World) -> Result<(), Vec<PolicyError>> {
    let Some(dir) = program.files.first().and_then(|file| data::values_beside(file)) else {
        return Ok(());
    };
    let values = Values::merge(
        data::read_layers(&dir, &program.context, world)?,
        data::Precedence::of(&program.context),
    )?;
    if values.is_empty() {
        return Ok(());
    }
    program.context.set_values(values);
    let rules = std::mem::take(&mut program.rules);
    let mut made = data::instantiate(program, rules, &program.context);
    let due = made.rules.iter().filter(|rule| program.context.holds(&rule.class));
    made.errors
        .extend(due.filter_map(|rule| rule.origin.as_ref()?.error.clone()));
    (program.rules, program.sets) = (made.rules, made.sets);
    if made.errors.is_empty() {
        Ok(())
    } else {
        Err(made.errors)
    }
}

/// Copies the environment variables that a file refers to.
fn learn_env(bytes: &[u8], context: &mut Context, world: &dyn World) {
    for at in bytes.find_iter(b"$") {
        let rest = &bytes[at + 1..];
        if !matches!(rest.first(), Some(b'(' | b'{')) {
            continue;
        }
        let name = &rest[1..];
        let len = name
            .iter()
            .take(256)
            .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
            .count();
        if len > 0 && matches!(name.get(len), Some(b')' | b'}')) {
            context.learn_env(name[..len].as_bstr(), world);
        }
    }
}

/// Sorts errors by file, then by position.
fn sort(errors: &mut [PolicyError], files: &[PathBuf]) {
    let order = |error: &PolicyError| files.iter().position(|file| file.to_string_lossy() == *error.pos.file);
    errors.sort_by_cached_key(|error| (order(error), error.pos.line, error.pos.col));
}

fn file_error(name: &BString, message: &str) -> PolicyError {
    PolicyError {
        pos: Pos {
            file: Arc::from(name.to_str_lossy().as_ref()),
            line: 1,
            col: 1,
        },
        message: message.into(),
        hint: None,
        excerpt: None,
    }
}
