//! The attributes of a copy rule, and when a file counts as changed. cfagent.conf(5) describes each attribute under `copy`.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::changes::undo::Scope;
use crate::objects::filters;
use crate::objects::perms::DesiredPerms;
use crate::objects::selection::Ignore;
use crate::rules::mode::ModeChange;
use crate::rules::{prerequisites, promise};
use crate::run::Part;
use crate::{BadAttr, BytesPath, Job, Query, Run};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{Backup, BackupsMade, EntryRef, Kind, Meta, Select};

/// Backups, locks and swap files of vim and Emacs, which `classdirs=true` leaves out.
const EDITOR_FILES: [&str; 4] = ["*~", "#*#", ".#*", ".*.sw[l-p]"];

/// What a copy copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyKind {
    /// A file or a tree, as it is.
    #[default]
    Plain,
    /// One template, which is rendered: the source ends in `.cftemplate`, and the destination does not.
    Template,
    /// `classdirs=true`: the directories of the source are named after classes. See [`super::class_dirs`].
    ClassDirs,
    /// The directory `values` that comes with the policy. The files in its subdirectories are secrets. See [`super::values`].
    Values,
    /// The rules and defaults of the host's roles, which come with the policy too.
    Roles,
}

/// `type=`: when a file that exists at the destination counts as changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compare {
    /// Inode or content of the source changed later than the inode of the destination.
    #[default]
    Ctime,
    /// The content of the source changed later.
    Mtime,
    /// The content differs.
    Content,
    /// Any of these.
    Any,
}

/// `linktype=`: what a symbolic link of the source becomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkType {
    /// The same link.
    #[default]
    Symbolic,
    /// A link to the absolute path.
    Absolute,
    /// A link to the relative path.
    Relative,
    /// What the link leads to.
    Copy,
}

/// `size=`: the sizes of the files that are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// `<N`
    Below(u64),
    /// `N`
    Exactly(u64),
    /// `>N`
    Above(u64),
}

/// The paths that belong with refused roles. They are neither installed nor removed.
pub struct RefusedPaths {
    pub files: HashSet<PathBuf>,
    pub trees: Scope,
}

/// `backup=`: whether a file is kept when it is replaced.
#[derive(Default)]
pub enum Backups {
    Off,
    #[default]
    On,
    /// The names of the backups contain this time.
    Stamped(jiff::ZonedDateTime),
}

/// What happens if the destination has an object of another type than the source. See [`super::type_change`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TypeChange {
    /// `typecheck=true`: the rule fails.
    #[default]
    Refuse,
    /// `classdirs=true` without `typecheck=`: the rule replaces what it has made itself, and files and links with each other.
    ReplaceOwn,
    /// `typecheck=false` or `purge=true`: the old object is moved aside.
    SetAside,
}

/// How a copy treats objects of another type that are in its way.
#[derive(Default)]
pub struct InTheWay {
    pub type_change: TypeChange,
    /// `forcedirs=`: an object in the way of a directory is moved aside, whatever `type_change` says.
    pub forcedirs: bool,
}

/// Mode, owner and access list of the copies.
#[derive(Default)]
pub struct PermOptions {
    pub desired: DesiredPerms,
    /// The rule has `owner=`, so the owner at the source is not copied.
    pub has_owner: bool,
    /// The rule has `group=`, so the group at the source is not copied.
    pub has_group: bool,
    /// `checkroot=`: the permissions also apply to the top of a tree that exists already.
    pub checkroot: bool,
}

/// How a copy treats symbolic links.
#[derive(Default)]
pub struct LinkOptions {
    pub link_type: LinkType,
    /// `symlink=`, `LinkCopies`: patterns of the files that become links to the source instead of copies.
    pub to_source: Vec<BString>,
    /// `CopyLinks`: patterns of the links whose targets are copied, whatever `link_type` says.
    pub followed: Vec<BString>,
}

/// The attributes of a copy rule, completed with the defaults of `control:`.
#[derive(Default)]
pub struct CopyOptions {
    pub kind: CopyKind,

    // Which objects are copied.
    pub select: Select,
    pub ignore: Ignore,
    pub filters: filters::Filters,
    pub size: Option<Size>,
    /// This is the early pass of a rule, before packages and accounts. It copies only the [`prerequisites`], and purges nothing.
    pub only_prerequisites: bool,
    /// Set for class directories once their source is open, if the host has a refused role.
    pub refused: OnceCell<RefusedPaths>,

    // When a file is replaced.
    pub compare: Compare,
    /// `force=`: every file counts as changed.
    pub force: bool,
    /// `SingleCopy`: patterns of the destinations that are written only once in a run.
    pub single: Vec<BString>,
    /// `validate=`: a command that must accept each new file. `%s` stands for its path.
    pub validate: Option<BString>,
    /// `action=warn`: changes are reported, but not made.
    pub warn: bool,

    // How the copies are made.
    pub perms: PermOptions,
    pub links: LinkOptions,
    /// `timestamps=preserve`: a copy gets the modification time of its source.
    pub preserve_times: bool,
    /// `stealth=`: reading the source leaves its access times unchanged.
    pub stealth: bool,

    // What happens to old objects.
    pub in_the_way: InTheWay,
    pub backups: Backups,
    /// The directory for backups, and the character that stands for `/` in their names. Without it, they lie beside their files.
    pub repository: Option<(PathBuf, u8)>,
    /// `purge=`: objects that the source does not have are removed.
    pub purge: bool,
}

/// Parses the attribute that says how files are compared. Its default is `DefaultCopyType`.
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
        let query = &run.query;
        let flag = |name| query.flag(rule, name, false);
        let word = |name| query.value(rule, name).unwrap_or_default().to_ascii_lowercase();
        let has = |name| rule.rule.attrs.get(name).is_some();

        let class_dirs = flag("classdirs");
        if class_dirs && purge {
            return Err(BadAttr("classdirs= and purge= are mutually exclusive".into()));
        }
        let is_template = rule.object.ends_with(TEMPLATE_SUFFIX) && !rule.other.ends_with(TEMPLATE_SUFFIX);
        let kind = if class_dirs {
            CopyKind::ClassDirs
        } else if is_template {
            CopyKind::Template
        } else {
            CopyKind::Plain
        };

        // A template is always compared by content, because its values may change while its time does not. Class directories are
        // compared by content unless the rule has `type=`.
        let compare = if is_template || (class_dirs && query.value(rule, "type").is_none()) {
            Compare::Content
        } else {
            compare(query, rule, "type")?
        };
        let link_type = match word("linktype").as_slice() {
            b"" if is_template => LinkType::Copy,
            b"" | b"symbolic" => LinkType::Symbolic,
            b"absolute" | b"abs" => LinkType::Absolute,
            b"relative" | b"rel" => LinkType::Relative,
            b"copy" | b"none" => LinkType::Copy,
            other => return Err(BadAttr(format!("Illegal link type {} in copy", other.as_bstr()))),
        };

        // As in rsync, a pattern that ends in a slash means directories: they are neither entered nor purged.
        let mut exclude = [query.values(rule, "exclude"), query.list("ExcludeCopy")].concat();
        let mut ignored = query.values(rule, "ignore");
        for pattern in &mut exclude {
            if pattern.len() > 1 && pattern.ends_with(b"/") {
                pattern.pop();
                ignored.push(pattern.clone());
            }
        }
        if class_dirs {
            exclude.extend(EDITOR_FILES.map(BString::from));
        }

        let validate = validator(query, rule)?;
        let ignore = query.ignored(&ignored);
        let backups = match word("backup").as_slice() {
            b"timestamp" => Backups::Stamped(query.now.clone()),
            other if promise::boolean(other) == Some(false) => Backups::Off,
            _ => Backups::On,
        };
        let type_change = if !query.flag(rule, "typecheck", true) || purge {
            TypeChange::SetAside
        } else if class_dirs && !has("typecheck") {
            TypeChange::ReplaceOwn
        } else {
            TypeChange::Refuse
        };
        // The ledger needs the digest of a file that is copied for an element of a list.
        let is_element = rule.rule.origin.as_ref().is_some_and(|origin| origin.set.is_some());

        Ok(CopyOptions {
            kind,
            filters: filters::named(query, rule).map_err(BadAttr)?,
            select: Select {
                recurse: if class_dirs { u32::MAX } else { query.recurse(rule)? },
                include: query.values(rule, "include"),
                exclude,
                ignore: ignore.below(rule.path()),
                xdev: flag("xdev"),
                digest: is_element || matches!(compare, Compare::Content | Compare::Any),
            },
            ignore,
            size: query.value(rule, "size").map(|text| size(&text)).transpose()?,
            only_prerequisites: run.effects.part_of(rule) == Some(Part::Prerequisites),
            refused: OnceCell::new(),
            compare,
            force: flag("force"),
            single: query.list("SingleCopy"),
            validate,
            warn: word("action") == b"warn",
            perms: PermOptions {
                desired,
                has_owner: has("owner"),
                has_group: has("group"),
                checkroot: flag("checkroot"),
            },
            links: LinkOptions {
                link_type,
                to_source: [query.values(rule, "symlink"), query.list("LinkCopies")].concat(),
                followed: query.list("CopyLinks"),
            },
            preserve_times: matches!(word("timestamps").as_slice(), b"preserve" | b"keep"),
            stealth: flag("stealth"),
            in_the_way: InTheWay {
                type_change,
                forcedirs: flag("forcedirs") || purge,
            },
            backups,
            repository: repository(query, rule),
            purge,
        })
    }

    /// For `copy=` of a link rule, which has none of these attributes but `copytype=`.
    pub fn of_link_rule(query: &Query<'_>, rule: &Job) -> Result<CopyOptions, BadAttr> {
        Ok(CopyOptions {
            compare: compare(query, rule, "copytype")?,
            repository: control_repository(query),
            links: LinkOptions {
                link_type: LinkType::Copy,
                ..LinkOptions::default()
            },
            ..CopyOptions::default()
        })
    }

    pub fn is_class_dirs(&self) -> bool {
        self.kind == CopyKind::ClassDirs
    }

    /// Whether this copy comes with that of the policy, and has no rule of its own.
    pub fn is_beside_policy(&self) -> bool {
        matches!(self.kind, CopyKind::Values | CopyKind::Roles)
    }

    /// Mode and owner an object should have: those of the source, changed by what the rule says. Only root can give files
    /// away, so others leave the owner alone.
    pub fn desired_perms(&self, entry: &EntryRef<'_>) -> DesiredPerms {
        let is_root = nix::unistd::geteuid().is_root();
        let mut desired = self.perms.desired.clone();
        let is_dir = entry.kind == Kind::Dir;
        desired.mode = Some(ModeChange::exactly(self.perms.desired.mode_for(entry.mode, is_dir)));
        // `mode_for` has already added the x bits of a directory, so `rxdirs` must not add them again.
        desired.rxdirs = false;
        if !self.perms.has_owner && is_root {
            desired.owners = vec![entry.uid];
        }
        if !self.perms.has_group && is_root {
            desired.groups = vec![entry.gid];
        }
        desired
    }

    /// Whether this pass of the rule copies the path `rel` below the destination. The early pass copies only prerequisites.
    pub fn has_turn(&self, destination: &Path, rel: &[u8]) -> bool {
        let rel = rel.trim_suffix(TEMPLATE_SUFFIX);
        let path = || destination.join(rel.as_bstr().as_path());
        let is_refused = |refused: &RefusedPaths| refused.files.contains(&path()) || refused.trees.contains(&path());
        (!self.only_prerequisites || prerequisites::overlaps(&path())) && !self.refused.get().is_some_and(is_refused)
    }

    pub fn makes_backups(&self) -> bool {
        !matches!(self.backups, Backups::Off)
    }

    /// The time in the names of backups, if they have one.
    pub fn backup_stamp(&self) -> Option<jiff::ZonedDateTime> {
        match &self.backups {
            Backups::Stamped(time) => Some(time.clone()),
            Backups::Off | Backups::On => None,
        }
    }

    /// How the file at `path` is backed up when it is replaced.
    pub fn backup(&self, path: &Path, made: &BackupsMade) -> Option<Backup> {
        self.makes_backups().then(|| Backup {
            made: made.clone(),
            stamp: self.backup_stamp(),
            repository: self.repository.clone(),
            ..Backup::beside(path)
        })
    }

    /// Whether a plain file is out of date. `entry` describes the source, `meta` and `old_digest` the file at the destination.
    pub fn differs(
        &self,
        compare: Compare,
        entry: &EntryRef<'_>,
        meta: &Meta,
        old_digest: impl Fn() -> std::io::Result<Option<[u8; 32]>>,
    ) -> std::io::Result<bool> {
        // No copy can be newer than a source from the future, so such a copy gets the time of its source and is compared with that.
        let is_future = is_in_future(entry);
        let mtime_differs = if is_future {
            entry.mtime != meta.mtime()
        } else {
            entry.mtime > meta.mtime()
        };
        let ctime_differs = mtime_differs || (!is_future && entry.ctime > meta.ctime());

        let content_differs = || -> std::io::Result<bool> {
            if entry.size != meta.size() {
                return Ok(true);
            }
            match entry.digest {
                Some(digest) => Ok(old_digest()? != Some(digest)),
                // The source could not read it; fetching it gives the reason.
                None => Ok(true),
            }
        };
        if self.force {
            return Ok(true);
        }
        Ok(match compare {
            Compare::Ctime => ctime_differs,
            Compare::Mtime => mtime_differs,
            Compare::Content => content_differs()?,
            Compare::Any => ctime_differs || content_differs()?,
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

/// The command of `validate=`.
fn validator(query: &Query<'_>, rule: &Job) -> Result<Option<BString>, BadAttr> {
    match query.value(rule, "validate") {
        Some(command) if !query.current_context().is_command(&command) || !command.contains_str("%s") => Err(BadAttr(
            format!("validate= must begin with an absolute path and contain %s: {command}"),
        )),
        command => Ok(command),
    }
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
