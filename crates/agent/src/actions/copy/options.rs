//! The attributes of a copy rule, and when a file counts as changed.

use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::objects::filters;
use crate::objects::perms::DesiredPerms;
use crate::rules::mode::ModeChange;
use crate::rules::{prerequisites, promise};
use crate::run::Part;
use crate::{BadAttr, BytesPath, Job, Query, Run};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{Backup, BackupsMade, EntryRef, Kind, Meta, Select};

/// Backups, locks and swap files of vim and Emacs, which `classdirs=true` leaves out.
const EDITOR_FILES: [&str; 4] = ["*~", "#*#", ".#*", ".*.sw[l-p]"];

/// When a file that is there counts as changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    /// Inode or content of the source changed later than the inode of the destination.
    Ctime,
    /// The content of the source changed later.
    Mtime,
    /// The content differs.
    Content,
    /// Any of these.
    Any,
}

/// `linktype=`: what a symbolic link of the source becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkType {
    /// The same link.
    Symbolic,
    /// A link to the absolute path.
    Absolute,
    /// A link to the relative path.
    Relative,
    /// What the link leads to.
    Copy,
}

/// `size=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// `<N`
    Below(u64),
    /// `N`
    Exactly(u64),
    /// `>N`
    Above(u64),
}

/// What a rule says, with the defaults of `control:`.
pub struct CopyOptions {
    pub select: Select,
    pub ignore: crate::objects::selection::Ignore,
    pub filters: filters::Filters,
    pub compare: Compare,
    pub desired: DesiredPerms,
    /// The rule names owners; otherwise those of the source count.
    pub owners_given: bool,
    pub groups_given: bool,
    pub backup: bool,
    /// `backup=timestamp`: the time that the names of backups have.
    pub backup_stamp: Option<jiff::Zoned>,
    pub repository: Option<(PathBuf, u8)>,
    pub force: bool,
    pub purge: bool,
    /// The directories of the source are named after classes: [`super::class_dirs`].
    pub class_dirs: bool,
    /// The rule names a template, and another destination.
    pub is_template: bool,
    /// The copy is that of [`super::values`].
    pub is_values: bool,
    /// The files in its subdirectories are secrets.
    pub has_secrets_below: bool,
    /// Only the [`crate::rules::prerequisites`] are copied, and nothing is purged.
    pub only_prerequisites: bool,
    pub typecheck: bool,
    /// See [`super::type_change`].
    pub changes_types: bool,
    /// Move aside what is in the way of a directory.
    pub forcedirs: bool,
    pub preserve_times: bool,
    pub checkroot: bool,
    pub stealth: bool,
    pub size: Option<Size>,
    pub link_type: LinkType,
    /// Files that become symbolic links to the source.
    pub symlink: Vec<BString>,
    /// Links whose targets are copied.
    pub copy_links: Vec<BString>,
    /// `SingleCopy`: destinations that are written only once in a run.
    pub single: Vec<BString>,
    /// `action=warn`: report changes, make none.
    pub warn: bool,
    /// `validate=`: a command line with `%s`.
    pub validate: Option<BString>,
}

/// What the attribute says, or `DefaultCopyType`.
fn compare(query: &Query<'_>, rule: &Job, attribute: &str) -> Result<Compare, BadAttr> {
    let kind = query
        .value(rule, attribute)
        .filter(|word| !word.is_empty())
        .or_else(|| query.setting("DefaultCopyType"))
        .unwrap_or_default()
        .to_ascii_lowercase();
    Ok(match kind.as_slice() {
        b"" | b"ctime" => Compare::Ctime,
        b"mtime" => Compare::Mtime,
        b"checksum" | b"sum" | b"byte" | b"binary" => Compare::Content,
        b"any" => Compare::Any,
        other => return Err(BadAttr(format!("Unknown copy type {}", other.as_bstr()))),
    })
}

impl CopyOptions {
    pub fn of(run: &mut Run<'_>, rule: &Job) -> Result<CopyOptions, BadAttr> {
        let purge = run.query.flag(rule, "purge", false);
        let desired = run.desired_perms(rule)?;
        let run = &*run;
        let class_dirs = run.query.flag(rule, "classdirs", false);
        if class_dirs && purge {
            return Err(BadAttr("classdirs= and purge= are mutually exclusive".into()));
        }

        let word = |name| run.query.value(rule, name).unwrap_or_default().to_ascii_lowercase();
        let is_template = rule.object.ends_with(TEMPLATE_SUFFIX) && !rule.other.ends_with(TEMPLATE_SUFFIX);
        let is_element = rule.rule.origin.as_ref().is_some_and(|origin| origin.set.is_some());
        let compare = if is_template || class_dirs && run.query.value(rule, "type").is_none() {
            Compare::Content
        } else {
            compare(&run.query, rule, "type")?
        };

        let link_type = match word("linktype").as_slice() {
            b"" if is_template => LinkType::Copy,
            b"" | b"symbolic" => LinkType::Symbolic,
            b"absolute" | b"abs" => LinkType::Absolute,
            b"relative" | b"rel" => LinkType::Relative,
            b"copy" | b"none" => LinkType::Copy,
            other => return Err(BadAttr(format!("Illegal link type {} in copy", other.as_bstr()))),
        };

        // As rsync has it, a pattern that ends in a slash means directories: they are neither entered nor purged.
        let mut exclude = [run.query.values(rule, "exclude"), run.query.list("ExcludeCopy")].concat();
        let mut ignored = run.query.values(rule, "ignore");
        for pattern in exclude
            .iter_mut()
            .filter(|pattern| pattern.len() > 1 && pattern.ends_with(b"/"))
        {
            pattern.pop();
            ignored.push(pattern.clone());
        }

        if class_dirs {
            exclude.extend(EDITOR_FILES.map(BString::from));
        }

        let validate = run.query.value(rule, "validate");
        if let Some(command) = validate
            .as_ref()
            .filter(|command| !command.starts_with(b"/") || !command.contains_str("%s"))
        {
            return Err(BadAttr(format!(
                "validate= must begin with an absolute path and contain %s: {command}"
            )));
        }

        let ignore = run.query.ignored(&ignored);
        let backup = word("backup");
        Ok(CopyOptions {
            filters: filters::named(&run.query, rule).map_err(BadAttr)?,
            select: Select {
                recurse: if class_dirs { u32::MAX } else { run.query.recurse(rule)? },
                include: run.query.values(rule, "include"),
                exclude,
                ignore: ignore.below(rule.path()),
                xdev: run.query.flag(rule, "xdev", false),
                digest: is_element || matches!(compare, Compare::Content | Compare::Any),
            },
            ignore,
            compare,
            owners_given: rule.rule.attrs.get("owner").is_some(),
            groups_given: rule.rule.attrs.get("group").is_some(),
            desired,
            backup: promise::boolean(&backup) != Some(false),
            backup_stamp: (backup == b"timestamp").then(|| run.query.now.clone()),
            repository: repository(&run.query, rule),
            force: run.query.flag(rule, "force", false),
            purge,
            class_dirs,
            is_template,
            is_values: false,
            has_secrets_below: false,
            only_prerequisites: run.effects.part_of(rule) == Some(Part::Prerequisites),
            typecheck: run.query.flag(rule, "typecheck", true) && !purge,
            changes_types: class_dirs && rule.rule.attrs.get("typecheck").is_none(),
            forcedirs: run.query.flag(rule, "forcedirs", false) || purge,
            preserve_times: matches!(word("timestamps").as_slice(), b"preserve" | b"keep"),
            checkroot: run.query.flag(rule, "checkroot", false),
            stealth: run.query.flag(rule, "stealth", false),
            size: match run.query.value(rule, "size") {
                Some(text) => Some(size(&text)?),
                None => None,
            },
            link_type,
            symlink: [run.query.values(rule, "symlink"), run.query.list("LinkCopies")].concat(),
            copy_links: run.query.list("CopyLinks"),
            single: run.query.list("SingleCopy"),
            warn: word("action") == b"warn",
            validate,
        })
    }

    /// For `copy=` of a link rule, which has none of these attributes but `copytype=`.
    pub fn of_link_rule(query: &Query<'_>, rule: &Job) -> Result<CopyOptions, BadAttr> {
        Ok(CopyOptions {
            select: Select::default(),
            ignore: crate::objects::selection::Ignore::default(),
            filters: filters::Filters::default(),
            compare: compare(query, rule, "copytype")?,
            desired: DesiredPerms::default(),
            owners_given: false,
            groups_given: false,
            backup: true,
            backup_stamp: None,
            repository: control_repository(query),
            force: false,
            purge: false,
            class_dirs: false,
            is_template: false,
            is_values: false,
            has_secrets_below: false,
            only_prerequisites: false,
            typecheck: true,
            changes_types: false,
            forcedirs: false,
            preserve_times: false,
            checkroot: false,
            stealth: false,
            size: None,
            link_type: LinkType::Copy,
            symlink: Vec::new(),
            copy_links: Vec::new(),
            single: Vec::new(),
            warn: false,
            validate: None,
        })
    }

    /// Mode and owner an object should have: those of the source, changed by what the rule says. Only root can give files
    /// away, so others leave the owner alone.
    pub fn desired_perms(&self, entry: &EntryRef<'_>) -> DesiredPerms {
        let root = nix::unistd::geteuid().is_root();
        let mut desired = self.desired.clone();
        let is_dir = entry.kind == Kind::Dir;
        desired.mode = Some(ModeChange::exactly(self.desired.mode_for(entry.mode, is_dir)));
        // The x bits are in the mode already.
        desired.rxdirs = false;
        if !self.owners_given && root {
            desired.owners = vec![entry.uid];
        }
        if !self.groups_given && root {
            desired.groups = vec![entry.gid];
        }
        desired
    }

    /// Whether this turn of the rule concerns a path below the destination.
    pub fn has_turn(&self, destination: &Path, rel: &[u8]) -> bool {
        let rel = rel.strip_suffix(TEMPLATE_SUFFIX).unwrap_or(rel);
        !self.only_prerequisites || prerequisites::overlaps(&destination.join(rel.as_bstr().as_path()))
    }

    /// How the file that is replaced is backed up.
    pub fn backup(&self, path: &Path, made: &BackupsMade) -> Option<Backup> {
        self.backup.then(|| Backup {
            made: made.clone(),
            stamp: self.backup_stamp.clone(),
            repository: self.repository.clone(),
            ..Backup::beside(path)
        })
    }

    /// Whether a plain file is out of date.
    pub fn differs(
        &self,
        compare: Compare,
        entry: &EntryRef<'_>,
        meta: &Meta,
        old_digest: impl Fn() -> std::io::Result<Option<[u8; 32]>>,
    ) -> std::io::Result<bool> {
        let (mtime, ctime) = if is_in_future(entry) {
            // No copy can be newer than this, so a copy gets the time of the source and is compared with it.
            (entry.mtime != meta.mtime(), entry.mtime != meta.mtime())
        } else {
            (
                entry.mtime > meta.mtime(),
                entry.ctime > meta.ctime() || entry.mtime > meta.mtime(),
            )
        };

        let content = || -> std::io::Result<bool> {
            if entry.size != meta.size() {
                return Ok(true);
            }
            match entry.digest {
                Some(digest) => Ok(old_digest()? != Some(digest)),
                // The source could not read it; fetching it gives the reason.
                None => Ok(true),
            }
        };
        Ok(self.force
            || match compare {
                Compare::Ctime => ctime,
                Compare::Mtime => mtime,
                Compare::Content => content()?,
                Compare::Any => ctime || content()?,
            })
    }

    /// `size=`: why a file of that size is left out.
    pub fn wrong_size(&self, size: u64) -> Option<String> {
        match self.size? {
            Size::Below(limit) if size > limit => Some(format!("is > {limit} bytes")),
            Size::Above(limit) if size < limit => Some(format!("is < {limit} bytes")),
            Size::Exactly(wanted) if size != wanted => Some(format!("is not {wanted} bytes")),
            _ => None,
        }
    }
}

/// Whether a file was saved by a clock that is ahead of ours. Its times then say nothing about which file is newer.
pub(super) fn is_in_future(entry: &EntryRef<'_>) -> bool {
    entry.mtime.max(entry.ctime) > jiff::Timestamp::now().as_nanosecond()
}

fn size(text: &[u8]) -> Result<Size, BadAttr> {
    let bad = || BadAttr(format!("Illegal size {}", text.as_bstr()));
    let number = |text: &[u8]| promise::size(text, 1).ok_or_else(bad);
    match text.first() {
        Some(b'<') => Ok(Size::Below(number(&text[1..])?)),
        Some(b'>') => Ok(Size::Above(number(&text[1..])?)),
        _ => Ok(Size::Exactly(number(text)?)),
    }
}

/// `Repository` of `control:`, and `RepChar`, the character that stands for `/` in its names.
fn control_repository(query: &Query<'_>) -> Option<(PathBuf, u8)> {
    let dir = query.get("Repository")?;
    let dir = query.expand(dir.as_bstr());
    dir.starts_with(b"/")
        .then(|| (dir.as_path().to_path_buf(), rep_char(query)))
}

fn rep_char(query: &Query<'_>) -> u8 {
    query
        .get("RepChar")
        .and_then(|text| text.first().copied())
        .filter(|byte| *byte != b'/')
        .unwrap_or(b'_')
}

/// The repository a rule names, or that of `control:`; `none` and `off` mean no repository.
fn repository(query: &Query<'_>, rule: &Job) -> Option<(PathBuf, u8)> {
    match query.value(rule, "repository") {
        Some(word) if matches!(word.to_ascii_lowercase().as_slice(), b"none" | b"off") => None,
        Some(dir) => Some((dir.as_path().to_path_buf(), rep_char(query))),
        None => control_repository(query),
    }
}
