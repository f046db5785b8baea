//! `mailcheck`: checks mailboxes.
//!
//! The host of `mailserver:` checks its boxes; every other host mounts the spool from there. The directories of
//! `SpoolDirectories` are checked on all hosts.

use std::collections::HashSet;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::{Uid, User};

use super::addmounts::{ensure_line, ensure_mount_point};
use super::fstab::FstabEntry;
use super::fstab_file::{self, FstabFile};
use super::model::{self, WantedMount};
use super::mountall::{MountState, find, mount_one};
use super::report_change;
use super::time_limit;
use crate::action::whole;
use crate::changes::{At, Operation};
use crate::run::FileChange;
use crate::{Action, BytesPath, Job, Level, Outcome, Promises, Query, RuleSwitches, Run, Work};
use dsau_base::sys::mount_table::Mounts;
use dsau_policy::Section;
use dsau_transfer::fsx::{Dir, Meta};

pub static MAILCHECK: Action = Action {
    name: "mailcheck",
    section: Section::MailServer,
    operator: "mailcheck",
    expand: whole,
    work: Work::All(work),
    ..Action::DEFAULT
};

/// The mail spool of Linux.
const SPOOL: &str = "/var/spool/mail";

/// If at least this many mailboxes have no user, and they outnumber the mailboxes that have one, nothing is deleted. A part of the user
/// database is probably unreadable then, perhaps because a directory server is down.
const TOO_MANY: usize = 3;

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    for job in promises.due(run) {
        if !promises.begin(run, &job) {
            continue;
        }
        run.effects.report.rule = run.rule_switches(&job);
        match check_mail_server(run, &job) {
            Ok(outcome) => run.record(&job, outcome),
            Err(why) => {
                run.effects.rule_error(&job, &why);
                run.record(&job, Outcome::Failed);
            }
        }
        run.effects.report.rule = RuleSwitches::default();
        promises.end(run, &job);
    }

    if !promises.is_first_pass() {
        return;
    }
    for dir in run.query.list("SpoolDirectories") {
        let outcome = check_directory(run, dir.as_path(), &FileChecks::of(&run.query, "Files")).unwrap_or_else(|why| {
            run.effects.report.error(why);
            Outcome::Failed
        });
        run.effects.count(outcome);
    }
}

/// Carries out one `mailserver:`.
fn check_mail_server(run: &mut Run<'_>, job: &Job) -> Result<Outcome, String> {
    let Some((host, path)) = model::split(&job.object) else {
        return Err(format!("{} is not of the form host:/path", job.object));
    };
    if model::is_here(&run.query, host) {
        return check_directory(run, path.as_path(), &FileChecks::of(&run.query, "Mail"));
    }

    let spool = run
        .query
        .resources
        .get("maildir")
        .cloned()
        .unwrap_or_else(|| SPOOL.into());
    if !spool.starts_with(b"/") {
        return Err(format!("maildir in the resource file is not an absolute path: {spool}"));
    }
    mount_spool(run, job, &spool)
}

/// Puts the spool of the mail server into the file system table, and mounts it.
fn mount_spool(run: &mut Run<'_>, job: &Job, spool: &BString) -> Result<Outcome, String> {
    if run.query.options.off.contains(&"addmounts") {
        run.effects.report.verbose("Mounting is disabled by an option");
        return Ok(Outcome::Kept);
    }

    let entry = FstabEntry {
        source: job.object.clone(),
        // The kernel knows the resolved path only; /var/spool/mail is often a link to /var/mail.
        target: fstab_file::real(spool),
        kind: model::kind_of(&run.query),
        options: run
            .query
            .resources
            .get("mountopts")
            .cloned()
            .unwrap_or_else(|| "defaults".into()),
    };

    let mounts = Mounts::read().map_err(|error| format!("cannot read the mount table: {error}"))?;
    let found = find(&entry, &mounts);
    if found == MountState::Other {
        return Err(format!(
            "a file system other than {} is mounted on {spool}",
            entry.source
        ));
    }

    if found == MountState::Missing && has_files(&entry.target) {
        return Err(format!(
            "{spool} contains local mail, which {} would hide: not mounted",
            entry.source
        ));
    }

    let target = entry.target.clone();
    let made = ensure_mount_point(run, &target, &mounts)
        .map_err(|error| format!("cannot create the mount point {target}: {error}"))?;
    let mut fstab = FstabFile::read(run)
        .map_err(|error| format!("cannot access {}: {error}", fstab_file::path(&run.query).display()))?;
    let want = WantedMount {
        entry,
        sets_options: false,
        sets_kind: false,
    };
    let changed = ensure_line(run, &want, &mut fstab)?;
    fstab
        .save(run)
        .map_err(|error| format!("cannot save {}: {error}", fstab.shown()))?;

    if found == MountState::Mounted {
        return Ok(if changed || made {
            Outcome::Repaired
        } else {
            Outcome::Kept
        });
    }
    if run.effects.dry {
        let what = format!("{} on {}", want.entry.source, want.entry.target);
        report_change(run, "mount", "Mounting", what);
        return Ok(Outcome::Repaired);
    }
    Ok(mount_one(run, &want.entry, &mut HashSet::new()))
}

fn has_files(path: &BString) -> bool {
    let path = path.as_path().to_path_buf();
    let names = time_limit::within(time_limit::LOOK, move || Dir::open(&path).and_then(|dir| dir.names()));
    names.is_some_and(|names| names.is_ok_and(|names| !names.is_empty()))
}

/// What happens to files without a user, and to those with the wrong owner.
struct FileChecks {
    /// An orphan is a file whose name is not that of a user.
    delete_orphans: bool,
    warn_orphans: bool,
    /// A misowned file does not belong to the user after whom it is named.
    delete_misowned: bool,
    warn_misowned: bool,
}

impl FileChecks {
    /// The switches of `control:` for `Mail` or `Files`.
    fn of(query: &Query<'_>, what: &str) -> FileChecks {
        let on = |name: &str| query.is_on(&format!("{name}{what}"));
        FileChecks {
            delete_orphans: on("DeleteNonUser"),
            warn_orphans: on("WarnNonUser"),
            delete_misowned: on("DeleteNonOwner"),
            warn_misowned: on("WarnNonOwner"),
        }
    }

    fn is_none(&self) -> bool {
        !(self.delete_orphans || self.warn_orphans || self.delete_misowned || self.warn_misowned)
    }
}

/// Checks a directory whose files are named after users.
fn check_directory(run: &mut Run<'_>, path: &Path, checks: &FileChecks) -> Result<Outcome, String> {
    let shown = path.display();
    if checks.is_none() {
        run.effects
            .report
            .verbose(format_args!("No checks are enabled for the files in {shown}"));
        return Ok(Outcome::Kept);
    }
    if !path.is_absolute() {
        return Err(format!("{shown} is not an absolute path"));
    }

    let owned = path.to_path_buf();
    let listed = time_limit::within(time_limit::LOOK, move || {
        let dir = Dir::open(&owned)?;
        dir.names().map(|names| (dir, names))
    });
    let (dir, names) = listed
        .unwrap_or_else(|| Err(time_limit::no_answer()))
        .map_err(|error| format!("cannot list {shown}: {error}"))?;

    let mut known = 0;
    let mut orphans = Vec::new();
    let mut misowned = Vec::new();
    for name in names.iter().map(|name| name.as_bstr()).filter(|name| is_box(name)) {
        let meta = dir
            .look(name)
            .map_err(|error| format!("cannot stat {shown}/{name}: {error}"))?;
        let Some(meta) = meta.filter(|meta| meta.is_file()) else {
            continue;
        };

        // A failed look-up does not mean that the user is gone.
        match user(name).map_err(|error| format!("cannot look up user {name}: {error}"))? {
            Some(uid) => {
                known += 1;
                if uid.as_raw() != meta.uid() {
                    misowned.push((name, identity(&meta)));
                }
            }
            None => orphans.push((name, identity(&meta))),
        }
    }

    if checks.delete_orphans && orphans.len() >= TOO_MANY && orphans.len() > known {
        run.effects.report.error(format_args!(
            "Of the {} files in {shown}, {} match no user name: the user database may be incomplete, so nothing is deleted",
            orphans.len() + known,
            orphans.len()
        ));
        return Ok(Outcome::Failed);
    }

    let groups = [
        BadFiles {
            files: orphans,
            delete: checks.delete_orphans,
            warn: checks.warn_orphans,
            fault: "matches no user name",
        },
        BadFiles {
            files: misowned,
            delete: checks.delete_misowned,
            warn: checks.warn_misowned,
            fault: "does not belong to the user it is named after",
        },
    ];
    delete_or_warn(run, &dir, path, groups)
}

/// Files with the same fault, and what is to be done about them.
struct BadFiles<'a> {
    files: Vec<(&'a BStr, FileIdentity)>,
    delete: bool,
    warn: bool,
    fault: &'static str,
}

fn delete_or_warn(run: &mut Run<'_>, dir: &Dir, path: &Path, groups: [BadFiles<'_>; 2]) -> Result<Outcome, String> {
    let shown = path.display();
    let mut outcome = Outcome::Kept;
    for BadFiles {
        files,
        delete,
        warn,
        fault,
    } in groups
    {
        for (name, seen) in files {
            // The file may have been replaced since it was checked.
            let same = |meta: Meta| identity(&meta) == seen;
            if delete && !dir.look(name).is_ok_and(|meta| meta.is_some_and(same)) {
                run.effects
                    .report
                    .inform(format_args!("{shown}/{name} was replaced during the check; skipped"));
            } else if delete {
                report_change(run, "delete", "Deleting", format_args!("{shown}/{name}, which {fault}"));
                outcome = Outcome::Repaired;
                let path = &path.join(name.as_path());
                let at = At { dir, name, path };
                run.effects
                    .change(FileChange::step(Operation::Discard { at, is_dir: false }))
                    .map_err(|error| format!("cannot delete {shown}/{name}: {error}"))?;
            } else if warn {
                run.effects
                    .report
                    .say(Level::Silent, format_args!("{shown}/{name} {fault}"));
            }
        }
    }

    if outcome == Outcome::Repaired {
        run.effects
            .sync_directory(dir)
            .map_err(|error| format!("cannot write {shown}: {error}"))?;
    }
    Ok(outcome)
}

/// Inode, owner and modification time. They tell a file from a later one with the same name and inode number.
type FileIdentity = ((u64, u64), u32, i128);

fn identity(meta: &Meta) -> FileIdentity {
    (meta.inode(), meta.uid(), meta.mtime())
}

/// Lock files and hidden files are not mailboxes.
fn is_box(name: &BStr) -> bool {
    !name.starts_with(b".") && !name.ends_with(b".lock")
}

fn user(name: &BStr) -> nix::Result<Option<Uid>> {
    match name.to_str() {
        Ok(name) => User::from_name(name).map(|user| user.map(|user| user.uid)),
        Err(_) => Ok(None),
    }
}
