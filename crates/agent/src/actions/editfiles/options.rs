//! Commands that set options of the whole edit. They are read before it; the last one counts.

use bstr::{BString, ByteSlice};

use super::table::{self, Op, Setting};
use super::text::number;
use super::{Block, EditWorld};
use crate::BadAttr;
use crate::rules::promise::boolean;

/// `Backup`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EditBackup {
    /// `F_EPOCH_DATE_.cfsaved`
    #[default]
    Stamped,
    /// `F.cfsaved`
    Single,
    /// No backup.
    Off,
}

/// The options of an edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditOptions {
    /// `AutoCreate`
    pub auto_create: bool,
    /// The kind of backup.
    pub backup: EditBackup,
    /// `EditMode "Binary"`
    pub binary: bool,
    /// `BinaryPaddingChar`; set by the caller.
    pub padding: u8,
    /// `DefineClasses`
    pub define: Vec<BString>,
    /// `ElseDefineClasses`
    pub else_define: Vec<BString>,
    /// `Inform`
    pub inform: Option<bool>,
    /// `Syslog`
    pub syslog: Option<bool>,
    /// `Recurse`: levels of directories; `u32::MAX`: all.
    pub recurse: Option<u32>,
    /// Patterns of the names to edit in a directory.
    pub include: Vec<BString>,
    /// Patterns of the names not to edit.
    pub exclude: Vec<BString>,
    /// As `exclude`, also for directories, which are not entered.
    pub ignore: Vec<BString>,
    /// Names of filters.
    pub filters: Vec<BString>,
    /// The directory of backups; `off` and `none`: beside the file.
    pub repository: Option<BString>,
    /// For new files and scripts.
    pub umask: u32,
    /// Run scripts with a shell.
    pub use_shell: bool,
    /// In minutes.
    pub if_elapsed: Option<u64>,
    /// In minutes.
    pub expire_after: Option<u64>,
}

impl Default for EditOptions {
    fn default() -> Self {
        EditOptions {
            auto_create: false,
            backup: EditBackup::default(),
            binary: false,
            padding: b' ',
            define: Vec::new(),
            else_define: Vec::new(),
            inform: None,
            syslog: None,
            recurse: None,
            include: Vec::new(),
            exclude: Vec::new(),
            ignore: Vec::new(),
            filters: Vec::new(),
            repository: None,
            umask: 0o077,
            use_shell: true,
            if_elapsed: None,
            expire_after: None,
        }
    }
}

impl EditOptions {
    /// Reads the options of all groups whose class holds. `umask` is the default.
    pub fn read(blocks: &[Block<'_>], world: &dyn EditWorld, umask: u32) -> Result<EditOptions, BadAttr> {
        let mut options = EditOptions {
            umask,
            ..EditOptions::default()
        };
        for block in blocks.iter().filter(|block| world.holds(block.class)) {
            for command in block.commands {
                if let Some(Op::Setting(setting)) = table::find(command.name) {
                    let arg = world.expand(command.arg.as_bstr());
                    options.set(setting, arg).map_err(|arg| {
                        BadAttr(format!(
                            "{}: invalid value for {}: \"{arg}\"",
                            command.pos, command.name
                        ))
                    })?;
                }
            }
        }
        Ok(options)
    }

    /// Applies one command. An invalid argument is returned as the error.
    fn set(&mut self, setting: Setting, arg: BString) -> Result<(), BString> {
        let word = arg.to_ascii_lowercase();
        let minutes = || number(arg.as_bstr()).and_then(|n| u64::try_from(n).ok());
        match setting {
            Setting::AutoCreate => self.auto_create = true,
            Setting::Backup => match word.as_slice() {
                b"false" | b"off" | b"none" => self.backup = EditBackup::Off,
                b"single" | b"one" => self.backup = EditBackup::Single,
                b"timestamp" | b"stamp" | b"true" | b"on" => self.backup = EditBackup::Stamped,
                _ => return Err(arg),
            },
            Setting::EditMode => match word.as_slice() {
                b"binary" => self.binary = true,
                b"ascii" | b"text" => self.binary = false,
                _ => return Err(arg),
            },
            Setting::DefineClasses => self.define.push(arg),
            Setting::ElseDefineClasses => self.else_define.push(arg),
            Setting::Inform => self.inform = Some(boolean(&word).ok_or(arg)?),
            Setting::Syslog => self.syslog = Some(boolean(&word).ok_or(arg)?),
            // Read by the agent, see `run/statistics`.
            Setting::Audit => {
                boolean(&word).ok_or(arg)?;
            }
            Setting::Recurse if word == b"inf" => self.recurse = Some(u32::MAX),
            Setting::Recurse => {
                self.recurse = Some(number(arg.as_bstr()).and_then(|n| u32::try_from(n).ok()).ok_or(arg)?);
            }
            Setting::Include => self.include.push(arg),
            Setting::Exclude => self.exclude.push(arg),
            Setting::Ignore => self.ignore.push(arg),
            Setting::Filter => self.filters.push(arg),
            Setting::Repository => self.repository = Some(arg),
            Setting::Umask => {
                let mask = arg
                    .to_str()
                    .ok()
                    .and_then(|text| u32::from_str_radix(text.trim(), 8).ok());
                self.umask = mask.filter(|mask| *mask <= 0o777).ok_or(arg)?;
            }
            Setting::UseShell => self.use_shell = word == b"dumb" || boolean(&word).ok_or(arg)?,
            Setting::IfElapsed => self.if_elapsed = Some(minutes().ok_or(arg)?),
            Setting::ExpireAfter => self.expire_after = Some(minutes().ok_or(arg)?),
        }
        Ok(())
    }
}
