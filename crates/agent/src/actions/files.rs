//! `files:`: mode, owner, existence and content of files and trees.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};
use nix::libc::{S_IFDIR, S_IFREG};

use super::mounts::servers::LINK_CHILDREN;
use crate::changes::{At, Operation, Owner};
use crate::objects::perms::{DesiredPerms, Enforcement, check_object};
use crate::objects::suspicious::Suspicion;
use crate::objects::{checksums, filters, selection};
use crate::releases::directories::follow_links;
use crate::reporting::notice::Notice;
use crate::rules::mode::ModeChange;
use crate::run::FileChange;
use crate::run::releases::Layout;
use crate::services::Intent;
use crate::{Action, BadAttr, BytesPath, Job, Level, Outcome, Run, Work};
use dsau_policy::Section;
use dsau_transfer::fsx::{Dir, FileAttributes, Meta, Place, any_matches};

pub static ACTION: Action = Action {
    name: "files",
    section: Section::Files,
    operator: "files",
    work: Work::Each(run),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Levels of directories that are entered; each holds a descriptor.
const MAX_DEPTH: u32 = 250;

/// `action=`: what a rule does with the objects that it selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    /// Reports wrong permissions.
    Warn,
    /// Only reports that the object exists.
    Alert,
    /// Repairs permissions.
    Fix,
    /// As `Fix`, and creates a missing object.
    Create,
    /// As `Create`, and sets the time stamps of files.
    Touch,
    Compress,
}

impl Task {
    fn changes(self) -> bool {
        !matches!(self, Task::Warn | Task::Alert)
    }

    fn creates(self) -> bool {
        matches!(self, Task::Create | Task::Touch)
    }
}

/// `action=`: the types of objects that a rule concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Types {
    All,
    /// Everything but directories.
    Plain,
    Directories,
}

fn parse_action(word: &BStr) -> Result<(Task, Types), BadAttr> {
    Ok(match word.to_ascii_lowercase().as_slice() {
        b"" | b"warnall" => (Task::Warn, Types::All),
        b"alert" => (Task::Alert, Types::All),
        b"warnplain" => (Task::Warn, Types::Plain),
        b"warndirs" => (Task::Warn, Types::Directories),
        b"fixall" => (Task::Fix, Types::All),
        b"fixplain" => (Task::Fix, Types::Plain),
        b"fixdirs" => (Task::Fix, Types::Directories),
        b"touch" => (Task::Touch, Types::All),
        b"create" => (Task::Create, Types::All),
        b"compress" => (Task::Compress, Types::Plain),
        _ => return Err(BadAttr(format!("Unknown action type {word}"))),
    })
}

/// One rule while its objects are checked.
struct FileCheck<'j> {
    job: &'j Job,
    task: Task,
    types: Types,
    /// The value of `action=`, for messages.
    word: BString,
    desired: DesiredPerms,
    recurse: u32,
    include: Vec<BString>,
    exclude: Vec<BString>,
    ignore: selection::Ignore,
    suspicion: Suspicion,
    filters: filters::Filters,
    /// `links=traverse`: enter directories behind links.
    follow: bool,
    /// `links=tidy`, `-L`: remove dead links.
    removes_dead_links: bool,
    /// `xdev=true`: the device to stay on.
    device: Option<u64>,
    algorithms: Vec<&'static str>,
    /// Set while the top of a rule for `/dir/.` is checked, because messages name the directory in that form.
    path_as_written: Option<PathBuf>,
    changed: bool,
    failed: bool,
}

impl FileCheck<'_> {
    fn repaired(&mut self, run: &mut Run<'_>) {
        self.changed = true;
        run.effects.mark(self.job, Outcome::Repaired);
    }

    /// How wrong permissions are treated, and what messages call the object.
    fn enforcement(&self) -> Enforcement {
        if !self.task.changes() {
            return Enforcement::Warn;
        }
        Enforcement::Fix(match self.types {
            Types::All => "Object",
            Types::Plain => "Plain file",
            Types::Directories => "Directory",
        })
    }

    /// Records the result of checking mode and owner.
    fn checked(&mut self, run: &mut Run<'_>, differs: bool) {
        match (differs, self.task.changes()) {
            (true, true) => self.repaired(run),
            (true, false) => run.effects.left(self.job),
            (false, _) => run.effects.mark(self.job, Outcome::Kept),
        }
    }

    fn fail(&mut self, run: &mut Run<'_>, path: &Path, error: &io::Error) {
        run.effects
            .report
            .error(format_args!("Cannot check {}: {error}", path.display()));
        self.failed = true;
        run.effects.mark(self.job, Outcome::Failed);
    }
}

fn run(run: &mut Run<'_>, job: &Job) {
    if !run.is_absolute_or_home(job) || run.is_widened(job) {
        return;
    }

    let word = run.query.value(job, "action").unwrap_or_default();
    if word.eq_ignore_ascii_case(LINK_CHILDREN.as_bytes()) {
        for path in places(run, &job.object) {
            let clean: PathBuf = path.components().collect();
            super::links::from_servers(run, job, &clean);
        }
        return;
    }

    if let Some(link) = run.query.release_of(job) {
        // The class of this rule may hold only since the switch.
        if let Some(current) = run.effects.state.releases.current.get(&link) {
            return check_in_release(run, job, &current.layout.clone(), Missing::Fails);
        }
        let text = format_args!("{} is checked with the release {}", job.object, link.display());
        return run.effects.report.verbose(text);
    }
    let paths = places(run, &job.object);
    check_paths(run, job, &paths);
}

/// What it means that a built release lacks the object of a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The build may still make it.
    IsExpected,
    /// The rule creates it or fails, unless it only warns, or it is data that the application may make later.
    Fails,
}

/// Carries out a promise for a path of a built release.
pub(super) fn check_in_release(run: &mut Run<'_>, job: &Job, layout: &Layout, missing: Missing) {
    let mut paths = Vec::new();
    for mut place in layout.places(job.path()) {
        // The data may have stayed where it was before a takeover.
        if layout.shared.iter().any(|rel| layout.shared_dir().join(rel) == place)
            && let Ok(target) = follow_links(&place)
        {
            place = target.path;
        }
        paths.extend(selection::expand(
            &run.effects.files,
            place.as_os_str().as_bytes().as_bstr(),
        ));
    }
    let Some(first) = paths.first().cloned() else { return };
    paths.retain(|path| matches!(run.effects.files.node(path), Ok(Some(_))));

    if paths.is_empty() {
        let word = run.query.value(job, "action").unwrap_or_default();
        let task = parse_action(word.as_bstr()).map_or(Task::Fix, |(task, _)| task);
        let is_data = first.starts_with(layout.shared_dir());
        if missing == Missing::IsExpected || !task.changes() || (is_data && !task.creates()) {
            return;
        }
        let asks_for_directory = job.object.ends_with(b"/") || job.object.ends_with(b"/.");
        paths.push(if asks_for_directory { first.join("") } else { first });
    }
    check_paths(run, job, &paths);
}

/// Carries out a promise on these paths, and sets its classes.
fn check_paths(run: &mut Run<'_>, job: &Job, paths: &[PathBuf]) {
    let mut check = match read_rule(run, job) {
        Ok(check) => check,
        Err(bad) => {
            run.effects.bad_attr(job, &bad);
            return run.record(job, Outcome::Failed);
        }
    };
    let mut missing = false;
    for path in paths {
        match check_top(run, job, path, &mut check) {
            Ok(true) => {}
            Ok(false) => {
                missing = true;
                run.effects.mark(job, Outcome::Failed);
            }
            Err(error) => check.fail(run, path, &error),
        }
    }

    let outcome = if check.changed {
        Outcome::Repaired
    } else if check.failed || missing {
        Outcome::Failed
    } else {
        Outcome::Kept
    };
    // [`Run::mark`] has counted each object. A rule that only warns sets no classes.
    match outcome {
        Outcome::Kept if !check.task.changes() => run.effects.report.tally.add(outcome),
        _ => run.record_classes(job, outcome),
    }
}

/// The paths of a rule: its own, what a wildcard matches, or one in each home directory.
fn places(run: &Run<'_>, object: &BString) -> Vec<PathBuf> {
    let rest = match object.strip_prefix(b"home") {
        Some(rest) if rest.is_empty() || rest.starts_with(b"/") => rest,
        _ => return selection::expand(&run.effects.files, object.as_bstr()),
    };
    let homes = run.query.homes();
    homes
        .into_iter()
        .map(|home| {
            let rest = rest.strip_prefix(b"/").unwrap_or_default();
            if rest.is_empty() {
                home
            } else {
                home.join(rest.as_bstr().as_path())
            }
        })
        .collect()
}

fn read_rule<'j>(run: &mut Run<'_>, job: &'j Job) -> Result<FileCheck<'j>, BadAttr> {
    let word = run.query.value(job, "action").unwrap_or_default();
    let links = run.query.value(job, "links").unwrap_or_default().to_ascii_lowercase();
    let desired = run.desired_perms(job)?;
    let (task, types) = parse_action(word.as_bstr())?;
    if let Some(pattern) = run.query.empty_pattern(job, &["include"]) {
        return Err(BadAttr(format!("{pattern} is empty; skipping {}", job.object)));
    }

    Ok(FileCheck {
        job,
        task,
        types,
        word: if word.is_empty() { "warnall".into() } else { word },
        desired,
        recurse: run.query.recurse(job)?,
        include: run.query.values(job, "include"),
        exclude: run.query.values(job, "exclude"),
        ignore: run.query.ignored(&run.query.values(job, "ignore")),
        suspicion: Suspicion::of(&run.query),
        filters: filters::named(&run.query, job).map_err(BadAttr)?,
        follow: matches!(links.as_slice(), b"traverse" | b"follow" | b"true"),
        removes_dead_links: links == b"tidy" || run.query.options.delete_stale_links,
        device: None,
        algorithms: checksums::algorithms(run.query.value(job, "checksum").unwrap_or_default().as_bstr())?,
        path_as_written: None,
        changed: false,
        failed: false,
    })
}

/// Checks the object of a rule and what is below it. Returns false if it is missing and the rule fails for that.
fn check_top(run: &mut Run<'_>, job: &Job, path: &Path, check: &mut FileCheck<'_>) -> io::Result<bool> {
    let bytes = path.as_os_str().as_bytes();
    let as_dir = bytes.ends_with(b"/.") || bytes.ends_with(b"/");
    let clean: PathBuf = path.components().collect();
    if clean == Path::new("/") {
        let dir = Dir::open(&clean)?;
        check_children(run, &dir, &clean, check, 0);
        return Ok(true);
    }

    let place = match run.effects.files.place(&clean) {
        Ok(place) => Some(place),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let meta = match &place {
        Some(place) => run.effects.files.look_at(place)?,
        None => None,
    };
    let (Some(place), Some(meta)) = (place, meta) else {
        return create_missing(run, job, &clean, as_dir, check);
    };
    if job.rule.attrs.get("xdev").is_some() && run.query.flag(job, "xdev", false) {
        let (device, _) = meta.inode();
        check.device = Some(device);
    }
    // A final `/` or `/.` asks for the directory behind a link. Only the contents of that directory are checked.
    if as_dir && meta.is_link() {
        let dir = run.effects.files.open(path)?;
        check_children(run, &dir, &clean, check, 0);
        return Ok(true);
    }
    check.path_as_written = bytes.ends_with(b"/.").then(|| path.to_path_buf());
    check_entry(run, &place.dir, place.name(), &clean, &meta, check, 0)?;
    check.path_as_written = None;
    Ok(true)
}

/// Makes an object that does not exist, if the rule says so. Returns false if it stays missing and the rule fails for that.
fn create_missing(
    run: &mut Run<'_>,
    job: &Job,
    path: &Path,
    as_dir: bool,
    check: &mut FileCheck<'_>,
) -> io::Result<bool> {
    let shown = path.display();
    let default = if as_dir { 0o755 } else { 0o644 };
    let change = run
        .query
        .value(job, "mode")
        .map_or(Ok(ModeChange::exactly(default)), |text| ModeChange::parse(&text))
        .map_err(|error| error.to_string());
    // There is no old mode. A change that only adds bits starts from the default, and any other from nothing.
    let mode = change.map_or(default, |change| {
        change.apply(if change.clear == 0 { default } else { 0 })
    });
    let intent = Intent::Create(mode | if as_dir { S_IFDIR } else { S_IFREG });
    // It is no failure if the object is missing because a service has rejected its creation, by another rule or by this one.
    if run.effects.awaits_held(path) || (check.task.creates() && run.effects.is_held(path, intent)) {
        return Ok(true);
    }
    // In a dry run, an earlier command or package might have brought the object.
    if !check.task.creates() && check.task.changes() && run.may_follow(job, &shown, "mode or owner changed") {
        return Ok(true);
    }
    run.effects
        .report
        .inform(format_args!("Cannot access file/directory {shown}"));

    if !check.task.creates() {
        run.effects.report.inform(format_args!(
            "File/Dir {shown} did not exist and was marked ({})",
            check.word
        ));
        return Ok(false);
    }

    let what = if as_dir { "directory" } else { "file" };
    run.effects.say_change(
        format_args!("Creating {what} {shown}, mode = {mode:o}"),
        format_args!("create {what} {shown}, mode = {mode:o}"),
    );
    run.effects.show(path, [format!("new {what} mode {mode:o}")]);
    check.repaired(run);

    let place = run.effects.place_with_parents(path)?;
    let uid = check.desired.owners.first().copied();
    let gid = check.desired.groups.first().copied();
    let at = At::of(&place);
    let owner = Owner { uid, gid };
    let attributes = FileAttributes {
        mode,
        uid,
        gid,
        carry: false,
        ..FileAttributes::default()
    };

    run.effects.remove_stale_temporaries(at.dir);
    run.effects.change(if as_dir {
        FileChange::step(Operation::Directory {
            at,
            mode,
            owner,
            is_atomic: false,
        })
        .syncing(at.dir)
    } else {
        FileChange::step(Operation::write(at, b"", &attributes, None))
    })?;
    set_acl(run, &place, path, check)?;
    Ok(true)
}

/// Sets the access list of a new object.
fn set_acl(run: &mut Run<'_>, place: &Place, path: &Path, check: &FileCheck) -> io::Result<()> {
    if check.desired.acl.is_some() {
        let meta = run.effects.files.look_at(place)?.ok_or(io::ErrorKind::NotFound)?;
        check_object(
            &mut run.effects,
            At {
                dir: &place.dir,
                name: place.name(),
                path,
            },
            &meta,
            &check.desired,
            Enforcement::Fix("Object"),
        )?;
    }
    Ok(())
}

/// Checks one object, and what is below it if it is a directory. `depth` is 0 for the object that the rule names.
fn check_entry(
    run: &mut Run<'_>,
    dir: &Dir,
    name: &BStr,
    path: &Path,
    meta: &Meta,
    check: &mut FileCheck<'_>,
    depth: u32,
) -> io::Result<()> {
    // The filters also run for a link, whose mode is not checked, because they may define classes.
    let passes = check.filters.pass(run, dir, name, path, meta);
    if meta.is_link() {
        return check_link(run, dir, name, path, check, depth);
    }
    if check.task == Task::Alert && passes && is_selected(check, path) {
        let mode = meta.mode();
        let uid = meta.uid();
        let gid = meta.gid();
        let shown = path.display();
        run.effects.report.say(
            Level::Silent,
            format_args!("Alert specified on file {shown} (m={mode:o},o={uid},g={gid})"),
        );
    }

    if meta.is_dir() {
        if check.types != Types::Plain && check.task != Task::Alert && passes {
            // A directory is checked before its content, so that messages come in the order of the tree.
            let enforcement = check.enforcement();
            let shown = check.path_as_written.take().unwrap_or_else(|| path.to_path_buf());
            let differs = check_object(
                &mut run.effects,
                At {
                    dir,
                    name,
                    path: &shown,
                },
                meta,
                &check.desired,
                enforcement,
            )?;
            check.checked(run, differs);
        }

        let other_device = check.device.is_some_and(|device| device != meta.inode().0);
        if depth < check.recurse && !other_device {
            if depth >= MAX_DEPTH {
                return Err(io::Error::other(format!("more than {MAX_DEPTH} levels of directories")));
            }
            let below = run.effects.files.enter(dir, name, path)?;
            check_children(run, &below, path, check, depth);
        }
        return Ok(());
    }

    let checks_files = check.task != Task::Alert && check.types != Types::Directories;
    if !checks_files || !passes || !is_selected(check, path) {
        return Ok(());
    }
    if check.task == Task::Compress {
        return compress(run, dir, path, check);
    }
    if check.task == Task::Touch {
        touch(run, dir, name, path, check)?;
    }
    // A file that a dry run has planned to change gets no checksum, because its content is not on the disk.
    if meta.is_file() && !check.algorithms.is_empty() && run.effects.files.changed(path).is_none() {
        let algorithms = check.algorithms.clone();
        checksums::check(run, dir, name, path, &algorithms)?;
    }

    // Report a new set-uid program of root that the walk finds, unless this rule takes the bit away.
    let stays_setuid = meta.mode() & check.desired.mode_for(meta.mode(), false) & 0o4000 != 0;
    if meta.is_file() && depth > 0 && meta.uid() == 0 && stays_setuid {
        checksums::note_setuid(run, path);
    }

    let enforcement = check.enforcement();
    let differs = check_object(
        &mut run.effects,
        At { dir, name, path },
        meta,
        &check.desired,
        enforcement,
    )?;
    check.checked(run, differs);
    Ok(())
}

fn is_selected(check: &FileCheck<'_>, path: &Path) -> bool {
    let name: BString = path.file_name().map_or_default(|name| name.as_bytes().into());
    (check.include.is_empty() || any_matches(&check.include, name.as_bstr()))
        && !any_matches(&check.exclude, name.as_bstr())
}

/// Checks everything in a directory. An error does not stop the others.
fn check_children(run: &mut Run<'_>, dir: &Dir, path: &Path, check: &mut FileCheck<'_>, depth: u32) {
    let names = match run.effects.files.names(dir, path) {
        Ok(names) => names,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot read directory {}: {error}", path.display()));
            check.failed = true;
            return run.effects.mark(check.job, Outcome::Failed);
        }
    };

    for name in names {
        let below = path.join(name.as_path());
        if check.ignore.covers(&below) || any_matches(&check.exclude, name.as_bstr()) {
            continue;
        }

        let result = match run.effects.files.look(dir, name.as_bstr(), &below) {
            Ok(Some(meta)) => {
                check.suspicion.look(run, &below, name.as_bstr(), meta.is_dir());
                check_entry(run, dir, name.as_bstr(), &below, &meta, check, depth + 1)
            }
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            check.fail(run, &below, &error);
        }
    }
}

/// Removes a dead link if the rule says so. With `links=traverse`, enters the directory behind the link, if the link belongs to root or
/// to the effective user.
fn check_link(
    run: &mut Run<'_>,
    dir: &Dir,
    name: &BStr,
    path: &Path,
    check: &mut FileCheck<'_>,
    depth: u32,
) -> io::Result<()> {
    let target_meta = run.effects.files.look_through(dir, name, path)?;
    if target_meta.is_none() && check.removes_dead_links {
        if super::links::remove_dead(run, At { dir, name, path }, "deleted link".into())? {
            check.repaired(run);
        }
        return Ok(());
    }
    if !check.follow || depth >= check.recurse.min(MAX_DEPTH) {
        return Ok(());
    }

    // Anybody else's link could lead root anywhere.
    let owner = run
        .effects
        .files
        .look(dir, name, path)?
        .ok_or(io::ErrorKind::NotFound)?
        .uid();
    if owner != 0 && owner != nix::unistd::geteuid().as_raw() {
        return Ok(());
    }

    if target_meta.is_some_and(|meta| meta.is_dir()) {
        let (target, _) = run.effects.files.follow(path)?;
        // A link to a parent directory is an endless loop.
        if path.starts_with(&target) {
            return Ok(());
        }
        let below = run.effects.files.enter_following(dir, name, path)?;
        check_children(run, &below, path, check, depth);
    }
    Ok(())
}

fn touch(run: &mut Run<'_>, dir: &Dir, name: &BStr, path: &Path, check: &mut FileCheck<'_>) -> io::Result<()> {
    check.repaired(run);
    let at = At { dir, name, path };
    let needed = Notice::Needed(format!("Need to touch {}", path.display()));
    run.effects
        .change(FileChange::new(Operation::Touch { at }).before(needed))
        .map(drop)
}

/// `action=compress`
fn compress(run: &mut Run<'_>, dir: &Dir, path: &Path, check: &mut FileCheck<'_>) -> io::Result<()> {
    use dsau_base::sys::process::{Argv, Command};
    let bytes = path.as_os_str().as_bytes();
    if selection::is_compressed(bytes) {
        return Ok(());
    }

    let mut argv = dsau_base::sys::process::split(&run.query.compress_command());
    // The program gets a name in the open directory, because the path may lead elsewhere by now.
    argv.push(selection::name_argument(path));
    let shown = path.display();
    run.effects.say_change(
        format_args!("Compressing file {shown}"),
        format_args!("compress file {shown}"),
    );
    check.repaired(run);

    let mut output = Vec::new();
    let mut command = Command::new(Argv::Direct(argv));
    command.chdir = Some(dir.proc_path());
    let outcome = run
        .effects
        .execute(&command, |_, line| output.push(BString::from(line)))?;
    // There is no outcome in a dry run, which counts as a success.
    let Some(outcome) = outcome.filter(|outcome| !outcome.success()) else {
        run.effects.changed_irreversibly(shown, "compressed");
        return Ok(());
    };

    Err(io::Error::other(format!(
        "the compressor exited with status {}: {}",
        outcome.status,
        bstr::join(" ", output).to_str_lossy()
    )))
}
