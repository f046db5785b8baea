//! Loads a policy file and its imports into a [`Program`]. `statements` has the evaluation of each file.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::roles::RoleFiles;
use super::site_values::apply_values;
use super::stages;
use super::statements::{Evaluation, Import};
use crate::context::Scope;
use crate::syntax::ast::Stmt;
use crate::syntax::parse::{ClassCache, parse};
use crate::syntax::source::Source;
use crate::syntax::{look_alikes, role_scope};
use crate::{ClassExpr, Context, Options, Phase, PolicyError, Pos, Program, World, validate};
use dsau_base::diag::plain;

/// Limit of files in one program.
const MAX_FILES: usize = 10_000;
/// Size limit of one policy file, in bytes.
const MAX_FILE_SIZE: usize = 32 << 20;
/// Size limit of all files together.
const MAX_TOTAL_SIZE: usize = 512 << 20;
/// Further errors are dropped.
const MAX_ERRORS: usize = 1_000;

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

/// As [`load`], but follows every import, and adds its class to those of the statements in the file. Errors become warnings.
/// The result is not meant to run.
pub fn survey(entry: &BStr, phase: Phase, context: Context, world: &mut dyn World) -> Program {
    let options = Options {
        keep_text: true,
        ..Options::default()
    };
    let empty = Program {
        context,
        is_survey: true,
        ..Program::default()
    };
    let (mut program, errors) = read_files(empty, entry, phase, &options, world);
    program.warnings.extend(errors);
    program
}

/// Limits statements to the class of their import.
fn restrict(stmts: &mut [Stmt], guard: &ClassExpr) {
    for stmt in stmts {
        let class = match stmt {
            Stmt::Assign(assignment) => &mut assignment.class,
            Stmt::Rule(rule, _) => &mut rule.class,
            Stmt::Import { class, .. } | Stmt::Access { class, .. } => class,
            Stmt::Section(..) => continue,
        };
        *class = guard.and(class);
    }
}

fn read_files(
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
    let mut roles: Option<RoleFiles> = None;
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
                    if let Some(role) = next.as_ref().and_then(|import| import.role.as_ref()) {
                        role_scope::confine(&mut parsed, &source, role, &program.context.role_directory(role));
                        program.context.roles.push(role.clone());
                    }
                    if let Some(import) = next.as_ref()
                        && program.is_survey
                    {
                        let others = queue.iter().filter(|other| other.name == import.name);
                        let guard = others.fold(import.class.clone(), |guard, other| guard.or(&other.class));
                        restrict(&mut parsed.stmts, &guard);
                    }

                    errors.extend(parsed.errors);
                    learn_env(&source.bytes, &mut program.context, world);
                    let mut evaluation = Evaluation::new(&source, phase, options, &mut program, world);
                    evaluation.run(parsed.stmts);
                    errors.append(&mut evaluation.errors);
                    unlikely += evaluation.unlikely;
                    queue.extend(evaluation.imports);

                    let suspect = validate::undefined(&program.context, &source.bytes).is_some();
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
                None if phase == Phase::Main && roles.is_none() => {
                    let found = RoleFiles::beside(&program, world).map_err(|error| errors.push(error));
                    queue.extend(roles.insert(found.unwrap_or_default()).imports());
                }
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
            stages::arrange(&mut program);
        }
        errors.extend(
            apply_values(&mut program, &roles.unwrap_or_default(), world)
                .err()
                .into_iter()
                .flatten(),
        );
    }

    errors.extend(validate::undefined_in_rules(&program).into_iter().map(|error| {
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
            context.learn_env(name[..len].as_bstr(), |name| world.env(name));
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
        kind: None,
    }
}
