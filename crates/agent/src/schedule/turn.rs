//! How much of a promise is carried out when the action sequence reaches it. No promise is to fail for the lack of something that the
//! same run provides: the edit of `/etc/nginx/nginx.conf`, for example, waits until the package nginx is installed.
//!
//! An *entry* is one item of the action sequence. On a strict site the entries form three *stages*: one that prepares the installation of
//! packages, one that creates missing accounts, and the main one.

use std::collections::HashSet;

use bstr::{BStr, BString, ByteSlice};

use crate::rules::path_text::is_pattern;
use crate::rules::promise::{BytesPath, Job};
use crate::rules::{owner, prerequisites};
use crate::run::{Part, Query, Run};
use dsau_policy::{BEFORE_PACKAGES, Body, Section, SequenceEntry, Stage};

/// What happens to a promise at the current entry.
pub(super) enum Turn {
    /// The promise belongs to a later stage.
    Later,
    /// The promise is tried again after each entry that may bring what it lacks.
    Wait,
    /// Only this part is carried out. The promise stays open, and is carried out as a whole later.
    Only(Part),
    Whole,
}

/// Decides the turn of a promise in a stage. `providers_follow` says whether later entries may bring files or accounts.
pub(super) fn of(run: &Run<'_>, job: &Job, stage: Stage, providers_follow: bool) -> Turn {
    let query = &run.query;
    let turn = match stage {
        // The class of this rule holds at no other time.
        Stage::BeforePackages if job.rule.class.names().contains(&BEFORE_PACKAGES.into()) => return Turn::Whole,
        Stage::BeforePackages => before_packages(job),
        // If the rule changes the ID of an account, that is done now, so that the files of later rules get the new ID.
        Stage::Accounts if has_other_uid(query, job) => Turn::Whole,
        Stage::Accounts => Turn::Only(Part::Account),
        Stage::Main => Turn::Whole,
    };
    match turn {
        // The stage has chosen a turn. Postpone or reduce that turn if the promise needs a file or an owner that is missing.
        Turn::Only(Part::Prerequisites) if lacks_file(run, job) => Turn::Later,
        Turn::Whole if providers_follow && lacks_file(run, job) => Turn::Wait,
        Turn::Whole if providers_follow && lacks_owner(query, job) => Turn::Only(Part::KnownOwners),
        turn => turn,
    }
}

/// The promises that wait for a later entry.
#[derive(Default)]
pub(super) struct Waiting {
    /// The entries that have such promises, in order.
    entries: Vec<SequenceEntry>,
    /// The classes that those promises may define.
    classes: HashSet<BString>,
    /// A promise of the current entry waits.
    has_grown: bool,
}

impl Waiting {
    pub fn add(&mut self, query: &Query<'_>, job: &Job) {
        for attribute in ["define", "elsedefine"] {
            self.classes.extend(query.class_list(job, attribute));
        }
        if let Body::Edit(commands) = &job.rule.body {
            for command in commands {
                if matches!(command.name, "DefineClasses" | "ElseDefineClasses" | "DefineInGroup") {
                    let list = query.expand(command.arg.as_bstr());
                    self.classes.extend(dsau_policy::class_list(&list));
                }
            }
        }
        self.has_grown = true;
    }

    /// Whether `job` is a command that must wait too, because its condition uses a class that a waiting promise may define. A command runs
    /// only once in a phase, so it must not run before a change that would trigger it.
    pub fn holds_up(&self, job: &Job) -> bool {
        matches!(job.rule.section, Section::ShellCommands | Section::Processes)
            && job.rule.class.names().iter().any(|name| self.classes.contains(*name))
    }

    pub fn end_entry(&mut self, entry: &SequenceEntry) {
        if std::mem::take(&mut self.has_grown) {
            self.entries.push(entry.clone());
        }
    }

    /// The entries to repeat after `entry`. Only `packages`, `users` and `copy` can bring a missing file or account, so after other
    /// entries there are none. The promises that must still wait add themselves again when they are repeated.
    pub fn take_after(&mut self, entry: &SequenceEntry) -> Vec<SequenceEntry> {
        let may_provide = ["packages", "users", "copy"].iter().any(|word| entry.is_of(word));
        if may_provide {
            std::mem::take(self).entries
        } else {
            Vec::new()
        }
    }
}

/// Whether one of the `later` entries has a rule that may bring files or accounts which `entry` needs.
pub(super) fn providers_follow(query: &Query<'_>, entry: &SequenceEntry, later: &[SequenceEntry]) -> bool {
    let follows = |word: &str, section| {
        later.iter().any(|entry| entry.is_of(word)) && query.rules(section).iter().any(|rule| query.holds(&rule.class))
    };
    follows("packages", Section::Packages)
        || follows("users", Section::Users)
        || (query.site_rules().runs_in_stages && !entry.is_of("copy") && follows("copy", Section::Copy))
}

/// The turn in the first stage, which prepares the installation of packages.
fn before_packages(job: &Job) -> Turn {
    use Section::{Copy, Directories, Disable, EditFiles, Files, Links, Tidy, Users};
    let rule = &job.rule;
    let destination = job.other.as_path();
    match rule.section {
        Users if rule.attrs.get("uid").is_some() => Turn::Only(Part::UserId),
        Copy if prerequisites::contains(destination) => Turn::Whole,
        Copy if destination.is_absolute() && prerequisites::overlaps(destination) => Turn::Only(Part::Prerequisites),
        Directories | Disable | EditFiles | Files | Links | Tidy if prerequisites::contains(job.path()) => Turn::Whole,
        _ => Turn::Later,
    }
}

/// Whether an account exists with another ID than its rule sets.
fn has_other_uid(query: &Query<'_>, job: &Job) -> bool {
    let differs = |wanted| owner::uid(job.object.as_bstr()).is_ok_and(|uid| wanted != uid.to_string());
    query.value(job, "uid").is_some_and(differs)
}

/// Whether the promise needs a file that it does not create itself, and that is missing.
fn lacks_file(run: &Run<'_>, job: &Job) -> bool {
    let query = &run.query;
    let rule = &job.rule;
    let is_missing = |name: &BStr| {
        // A relative name, such as the target of a link, is taken from the directory of the promiser. In a dry run, a file that
        // an earlier rule would have created is not missing.
        let path = job.path().with_file_name(name.as_path());
        path.is_absolute()
            && !is_pattern(name)
            && path.symlink_metadata().is_err()
            && matches!(run.effects.files.node(&path), Ok(None))
    };

    match rule.section {
        Section::Copy => rule.attrs.get("server").is_none() && is_missing(job.object.as_bstr()),
        Section::EditFiles => is_missing(job.object.as_bstr()) && !is_auto_created(query, job),
        Section::Files => {
            let action = query.value(job, "action").unwrap_or_default().to_ascii_lowercase();
            !matches!(action.as_slice(), b"create" | b"touch") && is_missing(job.object.as_bstr())
        }
        Section::Links => {
            let is_single = matches!(rule.body, Body::Link { children: false, .. });
            is_single && rule.attrs.get("nofile").is_none() && is_missing(job.other.as_bstr())
        }
        _ => false,
    }
}

/// Whether any block of `editfiles:` for this file has `AutoCreate`. All blocks for one file are carried out together.
fn is_auto_created(query: &Query<'_>, job: &Job) -> bool {
    query.rules(Section::EditFiles).iter().any(|rule| {
        query.edit_setting(rule, "AutoCreate").is_some() && query.iterate(rule.promiser.as_bstr()).contains(&job.object)
    })
}

/// Whether the promise names an owner or a group that does not exist.
fn lacks_owner(query: &Query<'_>, job: &Job) -> bool {
    let lacks = |attribute, lookup: fn(&BStr) -> Result<u32, String>| {
        let names = query.value(job, attribute).unwrap_or_default();
        let (_, unknown) = owner::known(names.as_bstr(), lookup);
        !unknown.is_empty()
    };
    matches!(job.rule.section, Section::Copy | Section::Directories | Section::Files)
        && (lacks("owner", owner::uid) || lacks("group", owner::gid))
}
