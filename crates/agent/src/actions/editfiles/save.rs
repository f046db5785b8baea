//! Connects the engine with the machine: saves files, runs scripts, answers questions about variables and classes.

use std::borrow::Cow;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::{EditBackup, EditOptions, EditWorld, MessageLevel};
use crate::changes::undo::Xattrs;
use crate::changes::{At, Operation};
use crate::commands::launch::{environment, label};
use crate::records::remnant::Remnant;
use crate::reporting::diff;
use crate::reporting::event::{ChangeKind, Digest, program_of};
use crate::reporting::notice::Notice;
use crate::run::{FileChange, ShownDiff};
use crate::{BytesPath, Level, Run};
use dsau_base::sys::process::{Argv, Command};
use dsau_policy::{ClassExpr, Section};
use dsau_transfer::fsx::{Backup, FileAttributes, Meta, Place};

/// Bytes of the largest file that is read.
pub const MAX_BYTES: u64 = 256 * 1024 * 1024;

pub fn name_of(path: &Path) -> BString {
    path.as_os_str().as_bytes().into()
}

/// The classes of a list.
pub fn classes(list: &BStr) -> impl Iterator<Item = &BStr> {
    list.split(|byte| matches!(byte, b':' | b',' | b'.'))
        .filter(|class| !class.is_empty())
        .map(|class| class.trim().as_bstr())
}

pub fn define_list(run: &mut Run<'_>, list: &BStr) {
    for class in classes(list) {
        run.define(class);
    }
}

/// Creates an empty file, for `AutoCreate`.
pub fn create(run: &mut Run<'_>, place: &Place, mode: u32) -> io::Result<()> {
    let attributes = FileAttributes {
        mode,
        carry: false,
        ..FileAttributes::default()
    };
    let write = Operation::write(At::of(place), b"", &attributes, None);
    run.effects.change(FileChange::step(write)).map(drop)
}

/// Removes the file that `AutoCreate` made for an edit that failed.
pub fn take_back(run: &mut Run<'_>, place: &Place) {
    if let Err(error) = run.effects.change(FileChange::step(Operation::unlink(At::of(place)))) {
        let shown = place.path.display();
        run.effects.report.error(format_args!("Cannot remove {shown}: {error}"));
    }
}

/// The edited file.
pub struct OnDisk<'a> {
    pub place: &'a Place,
    pub content: Vec<u8>,
    /// This edit made the file.
    pub made: bool,
    /// The metadata from before the edit.
    pub meta: Meta,
    /// This edit saved the file.
    pub saved: bool,
    /// If this edit has taken lines from files with secrets: the permission bits that all those files have.
    pub secret_mode: Option<u32>,
}

impl OnDisk<'_> {
    /// Records that the file has a secret, if the edit has given it one, so that reports hide its content.
    pub(crate) fn note_secret(&self, run: &mut Run<'_>) -> Result<(), String> {
        if self.secret_mode.is_none() {
            return Ok(());
        }
        let path = &self.place.path;
        let store = run.effects.state.writable_store();
        let noted = run.effects.report.redaction.add_file(path, store);
        noted.map_err(|error| format!("Cannot record that {} has a secret: {error}", path.display()))
    }

    /// The mode for the saved file. If the edit has taken a secret from a file that others cannot read, and others could read this file,
    /// then only its owner keeps any permission.
    fn new_mode(&self, mode: u32) -> u32 {
        let would_open = mode & 0o004 != 0 && self.secret_mode.is_some_and(|source| source & 0o004 == 0);
        if would_open { mode & 0o700 } else { mode }
    }

    /// Saves the content atomically, with a backup; mode and owner stay.
    pub(crate) fn save(&mut self, run: &mut Run<'_>, options: &EditOptions, content: &[u8]) -> Result<(), String> {
        let shown = self.place.path.display().to_string();
        run.effects.say_change(
            format_args!("Saving edit changes to file {shown}"),
            format_args!("edit file {shown}"),
        );

        let path = &self.place.path;
        self.note_secret(run)?;
        let lines = run
            .query
            .options
            .diff
            .then(|| diff::unified(path, &self.content, content));
        let diff = run
            .effects
            .show_diff(path, lines.unwrap_or_default(), &[self.meta.mode()]);
        self.write(run, options, content, diff)
            .map_err(|error| format!("Cannot save {shown}: {error}"))?;
        self.saved = true;
        run.effects
            .say(Notice::DoneAt(Level::Verbose, format!("Edited file {shown} ")));

        if run.effects.report.wants_digests() {
            // None for a new file.
            let before = (!self.made).then(|| Digest::of(&self.content));
            let name = name_of(&self.place.path);
            run.effects.report.changed(&name, before, Some(Digest::of(content)));
        }
        self.content = content.to_vec();
        Ok(())
    }

    fn write(&self, run: &mut Run<'_>, options: &EditOptions, content: &[u8], diff: ShownDiff) -> io::Result<()> {
        let old = run.effects.files.look_at(self.place)?;
        // Only root can keep the owner of the old file.
        let owned = if nix::unistd::geteuid().is_root() { old } else { None };
        let attributes = FileAttributes {
            mode: self.new_mode(old.unwrap_or(self.meta).mode()),
            uid: owned.map(|old| old.uid()),
            gid: owned.map(|old| old.gid()),
            ..FileAttributes::default()
        };

        if old.is_some_and(|old| old.nlink() > 1) {
            let shown = self.place.path.display();
            let text = format!("File {shown} has other hard links, which still point to the old content");
            run.effects.say(Notice::DoneAt(Level::Silent, text));
        }
        if self.secret_mode.is_some() {
            run.effects.state.trial.note_secret(&self.place.path);
        }

        let keep = self.backup(run, options);
        let write = Operation::write(At::of(self.place), content, &attributes, keep.as_ref());
        run.effects
            .change(FileChange::step(write).with_diff(diff).reporting_backup())
            .map(drop)
    }

    fn backup(&self, run: &Run<'_>, options: &EditOptions) -> Option<Backup> {
        let repository = run.query.repository(options.repository.as_ref());
        // A service would read a backup that lies beside its files, so none is made there. The journal of the service has the old
        // content.
        let is_in_the_way = repository.is_none() && run.effects.state.undo().is_watched(&self.place.path);
        (options.backup != EditBackup::Off && !self.made && !is_in_the_way).then(|| Backup {
            made: run.effects.backups_made.clone(),
            stamp: (options.backup == EditBackup::Stamped).then(|| run.query.now.clone()),
            repository,
            ..Backup::beside(&self.place.path)
        })
    }
}

/// The [`EditWorld`] of a real run or a dry run on this machine.
pub struct Machine<'a, 'r, 'd> {
    run: &'a mut Run<'r>,
    disk: Option<(&'a mut OnDisk<'d>, &'a EditOptions)>,
}

impl<'a, 'r, 'd> Machine<'a, 'r, 'd> {
    /// For questions before an edit, when there is no file yet.
    pub fn asking(run: &'a mut Run<'r>) -> Self {
        Machine { run, disk: None }
    }

    /// During the edit of that file.
    pub fn editing(run: &'a mut Run<'r>, disk: &'a mut OnDisk<'d>, options: &'a EditOptions) -> Self {
        Machine {
            run,
            disk: Some((disk, options)),
        }
    }

    pub fn has(&self, class: &BStr) -> bool {
        self.run.query.has(class)
    }

    /// In a dry run, resolves the links that earlier rules would have made. Otherwise returns the path as it is.
    fn real_path(&self, path: &BStr) -> PathBuf {
        let files = &self.run.effects.files;
        if !files.is_empty()
            && let Ok((real, _)) = files.follow(path.as_path())
        {
            return real;
        }
        path.as_path().into()
    }

    /// `BinaryPaddingChar`, which may be `\0`, `\n` or `\\`.
    pub fn padding(&self) -> u8 {
        let text = self.run.query.get("BinaryPaddingChar").unwrap_or_default();
        match text.as_slice() {
            [b'\\', b'0'] => 0,
            [b'\\', b'n'] => b'\n',
            [byte, ..] => *byte,
            [] => b' ',
        }
    }
}

impl EditWorld for Machine<'_, '_, '_> {
    fn expand(&self, text: &BStr) -> BString {
        self.run.query.expand(text)
    }

    fn iterate(&self, text: &BStr, separator: u8) -> Vec<BString> {
        self.run.query.iterate_split_at(text, separator)
    }

    fn holds(&self, class: &ClassExpr) -> bool {
        self.run.query.holds(class)
    }

    fn holds_text(&self, class: &BStr) -> bool {
        ClassExpr::parse(class).is_ok_and(|class| self.run.query.holds(&class))
    }

    fn define(&mut self, classes: &BStr) {
        define_list(self.run, classes);
    }

    fn exists(&self, path: &BStr) -> bool {
        self.run
            .effects
            .files
            .node(path.as_path())
            .is_ok_and(|node| node.is_some())
    }

    fn newer(&self, path: &BStr) -> bool {
        let Some((disk, _)) = &self.disk else { return false };
        let other = self.run.effects.files.meta(path.as_path());
        disk.made || other.is_ok_and(|other| other.mtime() > disk.meta.mtime())
    }

    fn read(&self, path: &BStr) -> io::Result<Vec<u8>> {
        let path = self.real_path(path);
        if let Some(content) = self.run.effects.files.planned_content(&path) {
            return Ok(content);
        }
        let file = dsau_base::sys::at::open_plain(&path)?;
        let mut content = Vec::new();
        file.take(MAX_BYTES + 1).read_to_end(&mut content)?;
        if content.len() as u64 > MAX_BYTES {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the file is too large"));
        }
        Ok(content)
    }

    fn read_lines_from(&mut self, path: &BStr) -> io::Result<Vec<u8>> {
        let real = self.real_path(path);
        let effects = &self.run.effects;
        let is_secret = [path.as_path(), &real]
            .iter()
            .any(|path| effects.report.redaction.has_file(path));
        if let Some((disk, _)) = self.disk.as_mut()
            && is_secret
        {
            let mode = effects.files.meta(&real).map_or(0, |meta| meta.mode());
            disk.secret_mode = Some(disk.secret_mode.unwrap_or(mode) & mode);
        }
        self.read(path)
    }

    fn run_script(&mut self, command: &BStr, content: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let Some((disk, options)) = &mut self.disk else {
            return Ok(None);
        };
        if lines_differ(&disk.content, content) {
            disk.save(self.run, options, content).map_err(io::Error::other)?;
        }

        let path = name_of(&disk.place.path);
        let class = self.run.query.get("class").unwrap_or_else(|| "linux".into());
        let line = command.to_str_lossy();
        let program = program_of(&line);
        self.run.effects.changed_showing(
            program,
            ChangeKind::Executed,
            format_args!("on {path}"),
            vec![command.into()],
        );

        if self.run.effects.dry {
            self.run.effects.plan_unknown_effects();
            self.run
                .effects
                .report
                .say(Level::Silent, format_args!("execute script {command} {path} {class}"));
            return Ok(None);
        }

        self.run
            .effects
            .report
            .inform(format_args!("Running command: {command} {path} {class}"));
        let program = || Remnant::promise("editfiles", format_args!("script {}", program_of(&command.to_string())));
        self.run.effects.state.trial.note_irreversible(program);

        let place = disk.place;
        let before = place.look()?;
        let status = script(self.run, options, command, path.as_bstr(), class.as_bstr())?;
        if status != 0 {
            self.run
                .effects
                .report
                .error(format_args!("Script {command} ended with status {status}"));
        }

        // Read what the script has left. If that differs, the undo log gets the content from before the script.
        let mut after = Vec::new();
        disk.place
            .dir
            .read(disk.place.name())?
            .take(MAX_BYTES)
            .read_to_end(&mut after)?;
        if let Some(before) = before
            && before.is_file()
            && after != disk.content
        {
            let undo = self.run.effects.undo();
            // The extended attributes from before the script are not known, so the current ones stand in. Scripts rarely change them.
            let xattrs = Xattrs::of(&place.dir.read(place.name())?)?;
            let entry = undo.record_rewritten((&place.dir, place.name(), &place.path), &before, &disk.content, &xattrs);
            self.run.effects.list_if_unrecorded(&place.path, &[entry]);
        }
        disk.content.clone_from(&after);
        Ok(Some(after))
    }

    fn mountables(&self) -> Vec<BString> {
        let rules = self.run.query.rules(Section::Mountables);
        rules
            .iter()
            .filter(|rule| self.run.query.holds(&rule.class))
            .map(|rule| self.run.query.expand(rule.promiser.as_bstr()))
            .collect()
    }

    fn say(&mut self, level: MessageLevel, text: &BStr) {
        let has_secret = self.disk.as_ref().is_some_and(|(disk, _)| disk.secret_mode.is_some());
        let text = if has_secret {
            self.run.effects.report.redaction.output(text)
        } else {
            Cow::Borrowed(text.as_bytes())
        };
        let text = text.as_bstr();
        let report = &mut self.run.effects.report;
        match level {
            MessageLevel::Error => report.say_bytes(Level::Error, text),
            MessageLevel::Warning => report.bare(Level::Silent, text),
            MessageLevel::Inform => report.say_bytes(Level::Inform, text),
            MessageLevel::Verbose => report.say_bytes(Level::Verbose, text),
        }
    }
}

/// Whether the lines differ; a missing line feed at the end does not count.
fn lines_differ(a: &[u8], b: &[u8]) -> bool {
    a.trim_suffix(b"\n") != b.trim_suffix(b"\n")
}

/// Runs a script; gives its status. File and class are arguments of their own; with a shell they are `$1` and `$2`.
fn script(run: &mut Run<'_>, options: &EditOptions, command: &BStr, file: &BStr, class: &BStr) -> io::Result<i32> {
    let mut words = dsau_base::sys::process::split(command);
    if options.use_shell {
        let mut line = command.to_vec();
        line.extend_from_slice(b" \"$@\"");
        words = vec!["/bin/sh".into(), "-c".into(), line.into(), "sh".into()];
    }
    words.extend([file.to_owned(), class.to_owned()]);

    let mut command_line = Command::new(Argv::Direct(words));
    command_line.umask = Some(options.umask);
    command_line.env = environment(run);
    let mark = label(command).to_owned();
    let report = &mut run.effects.report;
    let outcome = dsau_base::sys::process::run(&command_line, &mut |line| {
        if !line.trim().is_empty() {
            report.labelled(&mark, line);
        }
    })?;
    Ok(outcome.status)
}
