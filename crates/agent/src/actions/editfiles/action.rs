//! The action `editfiles`: finds the files that a rule names, reads each, runs the edit commands on it, and saves the result.
//!
//! All `{ file … }` groups for one file become one edit, in the order of the policy, each with its class.

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::save::{self, OnDisk};
use super::{Block, EditOptions, Edited, edit, held, warn_missing};
use crate::action::whole;
use crate::objects::filters;
use crate::rules::path_text::is_absolute_or_home;
use crate::run::{Planned, PlannedSource};
use crate::{Action, BytesPath, Job, Level, Outcome, Promises, Query, RuleSwitches, Run, Work};
use dsau_policy::{Body, Section};
use dsau_transfer::fsx::{Kind, Local, Meta, Place, Select, Source};

pub static ACTION: Action = Action {
    name: "editfiles",
    section: Section::EditFiles,
    operator: "editfile",
    expand: whole,
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Levels of a directory without `Recurse`, as in cfengine 2.
const ONE_LEVEL: u32 = 1;

const MAX_LINKS: u32 = 16;

/// Backups and temporary files. Ignored when a directory is edited.
const LEFTOVERS: &[&str] = &["*.cfsaved", "*.cfdisabled", "*.cfnew", "*.cfedited"];

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    // Group the jobs by file, in the order in which the files first appear. `numbers` has the index of each file.
    let mut files: Vec<(BString, Vec<Job>)> = Vec::new();
    let mut numbers: HashMap<BString, usize> = HashMap::new();
    for job in promises.due(run) {
        let number = *numbers.entry(job.object.clone()).or_insert(files.len());
        match files.get_mut(number) {
            Some((_, jobs)) => jobs.push(job),
            None => files.push((job.object.clone(), vec![job])),
        }
    }

    for (file, mut jobs) in files {
        jobs.retain(|job| promises.begin(run, job));
        if jobs.is_empty() {
            continue;
        }

        let outcome = edit_named(run, &file, &jobs);
        for job in &jobs {
            match outcome {
                Some(outcome) => run.record(job, outcome),
                None => run.effects.left(job),
            }
            promises.end(run, job);
        }

        run.effects.report.rule = RuleSwitches::default();
        if run.effects.stop.is_some() {
            return;
        }
    }
}

/// Edits the file, directory or home files that `file` names. `jobs` are all `{ file … }` groups for that name. Returns the worst
/// outcome, or `None` if no file was edited.
fn edit_named(run: &mut Run<'_>, file: &BString, jobs: &[Job]) -> Option<Outcome> {
    let blocks: Vec<Block<'_>> = jobs
        .iter()
        .filter_map(|job| match &job.rule.body {
            Body::Edit(commands) => Some(Block {
                class: &job.rule.class,
                commands,
            }),
            _ => None,
        })
        .collect();

    let has_empty_variable = |job: &&Job| {
        run.query
            .empty_name(job.rule.promiser.as_bstr(), file.as_bstr())
            .is_some()
    };
    if let Some(job) = jobs.iter().find(has_empty_variable) {
        let pos = &job.rule.pos;
        let written = &job.rule.promiser;
        run.effects.report.error(format_args!(
            "{pos}: a variable in {written} is empty: refusing to edit the files in {file}"
        ));
        return Some(Outcome::Failed);
    }

    if !is_absolute_or_home(file.as_bstr()) {
        let pos = jobs.first().map(|job| &job.rule.pos);
        let place = pos.map_or_default(|pos| format!("{}:{}: ", pos.file, pos.line));
        run.effects
            .report
            .error(format_args!("{place}{file} is not an absolute path; skipped"));
        return Some(Outcome::Failed);
    }

    let umask = run.query.umask();
    let world = save::Machine::asking(run);
    let options = match EditOptions::read(&blocks, &world, umask) {
        Ok(mut options) => {
            options.padding = world.padding();
            options
        }
        Err(bad) => {
            run.effects.report.error(bad.0);
            run.effects.broken = true;
            return Some(Outcome::Failed);
        }
    };
    run.effects.report.rule = RuleSwitches {
        inform: options.inform,
        syslog: options.syslog.map(|on| on && run.effects.may_log()),
    };

    let mut outcome = None;
    for path in paths(&run.query, file.as_bstr()) {
        let next = match run.effects.files.meta(&path) {
            Ok(meta) if meta.is_dir() => directory(run, &path, &blocks, &options),
            _ => edit_file(run, &path, &blocks, &options),
        };
        outcome = worse(outcome, next);
    }
    outcome
}

/// The path itself, or one in each home directory.
fn paths(query: &Query<'_>, file: &BStr) -> Vec<PathBuf> {
    match file.strip_prefix(b"home/") {
        Some(rest) => query
            .homes()
            .into_iter()
            .map(|home| home.join(rest.as_bstr().as_path()))
            .collect(),
        None => vec![file.as_path().to_path_buf()],
    }
}

fn worse(a: Option<Outcome>, b: Option<Outcome>) -> Option<Outcome> {
    let rank = |outcome: Option<Outcome>| match outcome {
        None => 0,
        Some(Outcome::Kept) => 1,
        Some(Outcome::Repaired) => 2,
        Some(Outcome::Failed) => 3,
    };
    if rank(a) >= rank(b) { a } else { b }
}

/// Edits the chosen files of a directory.
fn directory(run: &mut Run<'_>, path: &Path, blocks: &[Block<'_>], options: &EditOptions) -> Option<Outcome> {
    let mut exclude = options.exclude.clone();
    exclude.extend(LEFTOVERS.iter().map(|pattern| BString::from(*pattern)));
    let select = Select {
        recurse: options.recurse.unwrap_or(ONE_LEVEL),
        include: options.include.clone(),
        exclude,
        ignore: run.query.ignored(&options.ignore).below(path),
        ..Select::default()
    };

    let mut source = PlannedSource {
        local: Local::new(false),
        planned: run.effects.files.clone(),
    };
    // The `.` makes the listing follow the named directory if that is a link. Links below it are not followed.
    let entries = source.manifest(&path.join("."), &select);
    for (name, error) in source.unread() {
        let shown = path.join(name.as_path());
        run.effects
            .report
            .error(format_args!("Cannot read {}: {error}", shown.display()));
    }

    let entries = match entries {
        Ok(entries) => entries,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot read {}: {error}", path.display()));
            return Some(Outcome::Failed);
        }
    };

    let mut worst = None;
    for entry in entries.iter().filter(|entry| entry.kind == Kind::File) {
        let outcome = edit_file(run, &path.join(entry.path.as_path()), blocks, options);
        worst = worse(worst, outcome);
        if run.effects.stop.is_some() {
            break;
        }
    }
    worst
}

fn edit_file(run: &mut Run<'_>, path: &Path, blocks: &[Block<'_>], options: &EditOptions) -> Option<Outcome> {
    match try_edit_file(run, path, blocks, options) {
        Ok(outcome) => outcome,
        Err(why) => {
            run.effects.report.error(why);
            Some(Outcome::Failed)
        }
    }
}

/// Says that `AutoCreate` creates a file, and returns the mode of that file.
fn announce_creation(run: &mut Run<'_>, path: &Path, options: &EditOptions) -> u32 {
    let shown = path.display();
    let mode = 0o644 & !options.umask;
    run.effects.say_change(
        format_args!("Creating file {shown}, mode {mode:o}"),
        format_args!("create file {shown}, mode {mode:o}"),
    );
    mode
}

/// Finds or creates one file, and edits it. `None` if it is skipped: it is missing, is filtered out, or a service has rejected the edit.
fn try_edit_file(
    run: &mut Run<'_>,
    path: &Path,
    blocks: &[Block<'_>],
    options: &EditOptions,
) -> Result<Option<Outcome>, String> {
    if run.effects.awaits_held(path) {
        return Ok(None);
    }

    let shown = path.display();
    let files = run.effects.files.clone();
    // In a dry run, an earlier command or package might have brought the missing file or directory. The edit may then follow, with
    // either result, so both of its lists of classes may be defined.
    let missing_dir = path.parent().filter(|dir| files.meta(dir).is_err());
    let is_missing = || missing_dir.is_some() || (!options.auto_create && files.meta(path).is_err());
    if is_missing() && run.effects.may_follow(&shown, "content updated") {
        for list in options.define.iter().chain(&options.else_define) {
            for class in save::classes(list.as_bstr()) {
                run.may_define(class);
            }
        }
        return Ok(Some(Outcome::Repaired));
    }

    if options.auto_create
        && let Some(dir) = missing_dir
    {
        announce_creation(run, path, options);
        run.effects.report.error(format_args!("Unable to create file {shown}"));
        return Err(format!("there is no directory {}", dir.display()));
    }

    // Find the file, and create it if `AutoCreate` says so.
    let fail = |error: &dyn std::fmt::Display| format!("Cannot edit {}: {error}", path.display());
    let place = follow(&files, path).map_err(|why| fail(&why))?;
    let mut meta = files.look_at(&place).map_err(|error| fail(&error))?;
    let made = meta.is_none();
    if made {
        let shown = place.path.display();
        if !options.auto_create {
            let name = save::name_of(&place.path);
            warn_missing(name.as_bstr(), blocks, &mut save::Machine::asking(run));
            let level = if run.query.site_rules().names_missing_files {
                Level::Inform
            } else {
                Level::Verbose
            };
            let text = format_args!("File {shown} does not exist, and AutoCreate is not set");
            run.effects.report.say(level, text);
            return Ok(None);
        }
        if held::is_held(run, &place.path, None, blocks, options) {
            return Ok(None);
        }

        let mode = announce_creation(run, &place.path, options);
        run.effects.show(&place.path, [format!("new file mode {mode:o}")]);
        save::create(run, &place, mode).map_err(|error| format!("Cannot create {shown}: {error}"))?;
        meta = files.look_at(&place).map_err(|error| fail(&error))?;
    }
    let Some(meta) = meta else {
        return Err(fail(&io::Error::from(io::ErrorKind::NotFound)));
    };

    let filters = filters::by_name(&run.query, &options.filters)?;
    if !filters.pass(run, &place.dir, place.name(), &place.path, &meta) {
        return Ok(None);
    }
    let content = read(run, &place, &meta, options)?;
    if !made && held::is_held(run, &place.path, Some(&content), blocks, options) {
        return Ok(None);
    }

    let disk = OnDisk {
        place: &place,
        content,
        made,
        meta,
        saved: false,
        secret_mode: None,
    };
    edit_and_save(run, disk, blocks, options).map(Some)
}

/// Runs the commands, saves the result, and defines the classes of the edit. A file that was made for an edit that fails is removed.
fn edit_and_save(
    run: &mut Run<'_>,
    mut disk: OnDisk<'_>,
    blocks: &[Block<'_>],
    options: &EditOptions,
) -> Result<Outcome, String> {
    let OnDisk { place, made, .. } = disk;
    let name = save::name_of(&place.path);
    let content = disk.content.clone();
    let edited = edit(
        name.as_bstr(),
        &content,
        blocks,
        options,
        &mut save::Machine::editing(run, &mut disk, options),
    );
    let Edited {
        changed,
        by_script,
        failed,
        ..
    } = edited;
    let saved = if changed {
        disk.save(run, options, &edited.content)
    } else {
        disk.note_secret(run)
    };
    if let Err(why) = saved {
        if made {
            save::take_back(run, place);
        }
        return Err(why);
    }

    if failed && made && !disk.saved {
        save::take_back(run, place);
        return Ok(Outcome::Failed);
    }

    let repaired = changed || by_script || made || disk.saved;
    // Note which rule has written the file, so that a conflict with another rule can be reported.
    if let Some(command) = blocks.iter().find_map(|block| block.commands.first())
        && repaired
        && !run.effects.dry
    {
        run.effects
            .conflicts
            .gave_content(&mut run.effects.report, &place.path, &command.pos, false);
    }

    let classes = if repaired {
        &options.define
    } else {
        &options.else_define
    };
    for list in classes {
        save::define_list(run, list.as_bstr());
    }

    Ok(if failed {
        Outcome::Failed
    } else if repaired {
        Outcome::Repaired
    } else {
        Outcome::Kept
    })
}

/// Resolves the links of the edited file. Only links of root and of the effective user are followed: any other owner could
/// make root edit another file.
fn follow(files: &Planned, path: &Path) -> Result<Place, String> {
    let mut path: PathBuf = path.to_path_buf();
    for _ in 0..MAX_LINKS {
        let place = files.place(&path).map_err(|error| error.to_string())?;
        let Some(meta) = files
            .look_at(&place)
            .map_err(|error| error.to_string())?
            .filter(Meta::is_link)
        else {
            return Ok(place);
        };

        let our_uid = nix::unistd::geteuid().as_raw();
        if meta.uid() != 0 && meta.uid() != our_uid {
            return Err(format!("refusing to follow a link that belongs to user {}", meta.uid()));
        }

        let target = files.read_link(&place).map_err(|error| error.to_string())?;
        path.pop();
        path.push(target.as_path());
    }
    Err("too many links".into())
}

/// Reads the file that is to be edited, unless it exceeds the size limit of `control:`. A limit of 0 means none.
fn read(run: &mut Run<'_>, place: &Place, meta: &Meta, options: &EditOptions) -> Result<Vec<u8>, String> {
    let shown = place.path.display();
    if !meta.is_file() {
        return Err(format!("{shown} is not a plain file, cannot edit it"));
    }

    let (name, default) = if options.binary {
        ("EditBinaryFileSize", 10_000_000)
    } else {
        ("EditFileSize", 10_000)
    };
    let limit = match run.query.get(name) {
        None => default,
        Some(text) => {
            let text = run.query.expand(text.as_bstr());
            text.to_str()
                .ok()
                .and_then(|text| text.trim().parse::<u64>().ok())
                .ok_or_else(|| format!("invalid value for {name}: {text}"))?
        }
    };
    if limit > 0 && meta.size() > limit {
        let setting = name.to_ascii_lowercase();
        run.effects
            .report
            .error(format_args!("File {shown} is bigger than the limit <{setting}>"));
        return Err(format!("{name} = {limit} bytes: {shown} was not edited"));
    }

    let file = run
        .effects
        .files
        .read(place)
        .map_err(|error| format!("Cannot read {shown}: {error}"))?
        .ok_or_else(|| format!("Cannot preview the edit of {shown}: its new content is too large"))?;
    let mut content = Vec::with_capacity(usize::try_from(meta.size().min(1 << 20)).unwrap_or_default() + 1);

    // The file may have grown since its size was checked. If the policy sets no limit, `MAX_BYTES` applies.
    let max_bytes = if limit > 0 { limit } else { save::MAX_BYTES };
    file.take(max_bytes + 1)
        .read_to_end(&mut content)
        .map_err(|error: io::Error| format!("Cannot read {shown}: {error}"))?;
    if content.len() as u64 > max_bytes {
        return Err(format!(
            "File {shown} is bigger than {max_bytes} bytes and was not edited"
        ));
    }
    Ok(content)
}
