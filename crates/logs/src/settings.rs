//! The settings in `/etc/rc.config.d/clog`; clogd(8) lists them.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use dsau_base::rcconf::{RcError, RcFile, UnknownLines};
use dsau_base::sys::Paths;
use dsau_base::text::did_you_mean;

use crate::Error;
use crate::error::optional;

pub const RC_FILE: &str = "/etc/rc.config.d/clog";
/// The directory of drop-in files, `*.conf`, which name further text logs.
pub const DROP_INS: &str = "/etc/dsau/clog.d";
const LOG_DIRS: &str = "CLOG_ADDITIONAL_LOG_DIRS";
const LOG_START: &str = "CLOG_ADDITIONAL_LOG_START";
const KEYS: [&str; 11] = [
    "CLOG_CONFIGURED",
    "CLOG_SERVER",
    "CLOG_DIR",
    "CLOG_KEEP_DAYS",
    "CLOG_MAX_USE",
    "CLOG_MAX_RATE",
    "CLOG_SPOOL_SIZE",
    LOG_DIRS,
    LOG_START,
    // Settings of HP's DSAU, which are accepted and ignored.
    "CLOG_TCP_PORT",
    "CLOG_LAYOUTS_DIR",
];

/// A text log, a directory of them, or a pattern of either.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TextLogSetting {
    pub path: PathBuf,
    /// Whether to skip the lines that the files already have when this setting is added.
    pub from_end: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub configured: bool,
    /// clogd.service runs here. False in a cluster, where the package runs clogd.
    pub server: bool,
    pub dir: PathBuf,
    /// For this limit and the next two, `None` means no limit.
    pub keep_days: Option<u64>,
    /// Bytes of all day files.
    pub max_use: Option<u64>,
    /// Bytes per second and host.
    pub max_rate: Option<u64>,
    pub text_logs: Vec<TextLogSetting>,
    /// Bytes of text lines that wait on a host.
    pub spool_size: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            configured: false,
            server: false,
            dir: PathBuf::from("/clog"),
            keep_days: Some(90),
            max_use: None,
            max_rate: Some(5 << 20),
            text_logs: Vec::new(),
            spool_size: 256 << 20,
        }
    }
}

impl Settings {
    /// The settings of this machine.
    pub fn load(paths: &Paths) -> Result<Self, Error> {
        Settings::default().overridden_by(&paths.at(RC_FILE))
    }

    /// As [`Settings::load`], with the text logs of the drop-in files. An invalid one is skipped, and its error is returned too.
    pub fn load_with_drop_ins(paths: &Paths) -> Result<(Self, Vec<Error>), Error> {
        let mut settings = Settings::load(paths)?;
        let dir = paths.at(DROP_INS);
        let names = std::fs::read_dir(&dir).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<OsString> = optional(names).map_err(Error::io("read", &dir))?.unwrap_or_default();
        names.retain(|name| name.as_encoded_bytes().ends_with(b".conf") && !name.as_encoded_bytes().starts_with(b"."));
        names.sort();

        let mut invalid = Vec::new();
        for name in names {
            match settings.clone().with_drop_in(&dir.join(name)) {
                Ok(extended) => settings = extended,
                Err(error) => invalid.push(error.into()),
            }
        }
        Ok((settings, invalid))
    }

    fn with_drop_in(self, path: &Path) -> Result<Self, RcError> {
        let file = RcFile::load(path, UnknownLines::Refuse)?;
        let settings = self.with(&file)?;
        if let Some(other) = file
            .settings()
            .find(|setting| !setting.key.starts_with("CLOG_ADDITIONAL_LOG_"))
        {
            return Err(file.error(other.line, format!("{} can be set only in {RC_FILE}", other.key)));
        }
        Ok(settings)
    }

    /// The settings of another machine.
    pub(crate) fn parse(text: &str) -> Result<Self, RcError> {
        Settings::default().with(&RcFile::parse("clog", text.as_bytes(), UnknownLines::Refuse)?)
    }

    /// The log directory, below `DSAU_ROOT` if that is set.
    pub fn dir(&self, paths: &Paths) -> PathBuf {
        paths.at(&self.dir.to_string_lossy())
    }

    /// Applies a file, if it exists.
    pub fn overridden_by(self, path: &Path) -> Result<Self, Error> {
        match RcFile::load(path, UnknownLines::Refuse) {
            Err(RcError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(self),
            file => Ok(self.with(&file?)?),
        }
    }

    fn with(mut self, file: &RcFile) -> Result<Self, RcError> {
        for setting in file.settings() {
            let key = setting.key;
            let value = setting.value.to_str_lossy();
            let invalid = |expected| file.error(setting.line, format!("invalid {key} '{value}': expected {expected}"));
            let flag = || match &*value {
                "0" | "1" => Ok(value == "1"),
                _ => Err(invalid("0 or 1")),
            };
            let path = || match Path::new(&*value) {
                path if path.is_absolute() => Ok(path.to_path_buf()),
                _ => Err(invalid("an absolute path")),
            };

            // An empty value and 0 both mean no limit.
            let limit = |parse: fn(&str) -> Option<u64>, expected| match parse(&value) {
                None if !value.is_empty() => Err(invalid(expected)),
                limit => Ok(limit.filter(|limit| *limit > 0)),
            };
            match key.split('[').next().unwrap_or(key) {
                "CLOG_CONFIGURED" => self.configured = flag()?,
                "CLOG_SERVER" => self.server = flag()?,
                "CLOG_DIR" => self.dir = path()?,
                "CLOG_KEEP_DAYS" => self.keep_days = limit(|text| text.parse().ok(), "a number of days")?,
                "CLOG_MAX_USE" => self.max_use = limit(size, "a size such as 20G")?,
                "CLOG_MAX_RATE" => self.max_rate = limit(size, "a size such as 5M")?,
                "CLOG_SPOOL_SIZE" => {
                    self.spool_size = size(&value)
                        .filter(|size| *size >= crate::spool::MIN_LIMIT)
                        .ok_or_else(|| invalid("a size of at least 16M"))?;
                }
                // `CLOG_ADDITIONAL_LOG_START[3]` says where reading begins in `CLOG_ADDITIONAL_LOG_DIRS[3]`.
                LOG_DIRS if !value.is_empty() => self.text_logs.push(TextLogSetting {
                    path: path()?,
                    from_end: file
                        .get(&key.replace(LOG_DIRS, LOG_START))
                        .is_some_and(|start| start == "end"),
                }),
                LOG_START if !["", "beginning", "end"].contains(&&*value) => return Err(invalid("beginning or end")),
                name if KEYS.contains(&name) => {}
                // An unknown setting is an error. If a misspelled limit were ignored, the default limit would delete logs.
                name => {
                    let similar = did_you_mean(name.as_bytes(), KEYS).map(|hint| format!("; {hint}"));
                    let message = format!("unknown setting {name}{}", similar.unwrap_or_default());
                    return Err(file.error(setting.line, message));
                }
            }
        }
        Ok(self)
    }

    /// The limits, as lines of the file.
    pub(crate) fn limits_text(&self) -> String {
        let [days, size, rate] = [self.keep_days, self.max_use, self.max_rate].map(Option::unwrap_or_default);
        format!("CLOG_KEEP_DAYS={days}\nCLOG_MAX_USE={size}\nCLOG_MAX_RATE={rate}\n")
    }
}

/// Adds and removes text logs in the settings of this machine. Nothing changes if one to remove is not there.
pub fn change_text_logs(paths: &Paths, add: &[TextLogSetting], remove: &[PathBuf]) -> Result<(), Error> {
    let path = paths.at(RC_FILE);
    let mut file = RcFile::load(&path, UnknownLines::Refuse)?;
    let keys_of = |file: &RcFile, log: &Path| -> Vec<String> {
        file.settings()
            .filter(|setting| setting.key.starts_with(LOG_DIRS))
            .filter(|setting| setting.value.to_path_lossy() == log)
            .map(|setting| setting.key.to_string())
            .collect()
    };

    for log in remove {
        let keys = keys_of(&file, log);
        if keys.is_empty() {
            return Err(Error::UnknownTextLog {
                log: log.clone(),
                file: RC_FILE,
            });
        }
        for key in &keys {
            file.set(key, "")?;
        }
    }

    for log in add {
        // A log that is set already keeps its index. A new one gets the first that is free.
        let free = (0..u32::MAX)
            .map(|index| format!("{LOG_DIRS}[{index}]"))
            .find(|key| file.get(key).is_none_or(|value| value.is_empty()));
        let key = keys_of(&file, &log.path).pop().or(free).unwrap_or_default();
        file.set(&key, log.path.as_os_str().as_encoded_bytes())?;
        let start = key.replace(LOG_DIRS, LOG_START);
        if log.from_end || file.get(&start).is_some() {
            file.set(&start, if log.from_end { "end" } else { "beginning" })?;
        }
    }

    // The changed file must still be valid.
    Settings::default().with(&file)?;
    dsau_base::sys::replace(&path, &file.to_bytes(), 0o644).map_err(Error::io("write", &path))
}

/// Bytes, with K, M, G or T for powers of 1024.
fn size(text: &str) -> Option<u64> {
    let (digits, shift) = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)]
        .into_iter()
        .find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_ins_add_only_text_logs() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let write = |name: &str, text: &str| std::fs::write(paths.at(DROP_INS).join(name), text).unwrap();
        std::fs::create_dir_all(paths.at(DROP_INS)).unwrap();
        write(
            "a.conf",
            "CLOG_ADDITIONAL_LOG_DIRS[0]=/a\nCLOG_ADDITIONAL_LOG_START[0]=end\n",
        );
        write("b.conf", "CLOG_ADDITIONAL_LOG_DIRS[0]=/b\n");
        write("b.conf.cfsaved", "CLOG_ADDITIONAL_LOG_DIRS[0]=/old\n");

        let logs = Settings::load_with_drop_ins(&paths).unwrap().0.text_logs;
        let logs: Vec<_> = logs
            .iter()
            .map(|log| (log.path.to_str().unwrap(), log.from_end))
            .collect();
        assert_eq!(logs, [("/a", true), ("/b", false)]);
        write("c.conf", "CLOG_KEEP_DAYS=1\n");
        write("d.conf", "CLOG_ADDITIONAL_LOG_DIRS[0]=/d\n");

        let (settings, invalid) = Settings::load_with_drop_ins(&paths).unwrap();
        assert_eq!((settings.text_logs.len(), settings.keep_days), (3, Some(90)));
        let error = invalid[0].to_string();
        assert!(error.contains("c.conf:1: CLOG_KEEP_DAYS can be set only in"), "{error}");
    }

    #[test]
    fn shipped_file_has_the_defaults() {
        let shipped = include_str!("../../../init/rc.config.d/clog");
        assert_eq!(Settings::parse(shipped).unwrap(), Settings::default());
    }

    #[test]
    fn windows_file_is_read() {
        let text = "\u{feff}CLOG_MAX_USE=2G\r\nCLOG_KEEP_DAYS=0\r\nCLOG_ADDITIONAL_LOG_DIRS[0]=/srv/log\r\n";
        let settings = Settings::parse(text).unwrap();
        assert_eq!((settings.max_use, settings.keep_days), (Some(2 << 30), None));
        assert_eq!(settings.text_logs[0].path, Path::new("/srv/log"));
    }

    #[test]
    fn mistakes_are_reported_with_their_line() {
        for (text, message) in [
            ("\nCLOG_KEEP_DAY=365", "clog:2: unknown setting CLOG_KEEP_DAY; did you"),
            ("CLOG_KEEP_DAYS=1y", "clog:1: invalid CLOG_KEEP_DAYS '1y'"),
            ("CLOG_MAX_USE=20 G", "clog:1: "),
            ("CLOG_MAX_USE=99999999999T", "clog:1: invalid CLOG_MAX_USE"),
            ("CLOG_SPOOL_SIZE=1M", "at least 16M"),
            ("CLOG_ADDITIONAL_LOG_START[0]=tail", "beginning or end"),
            ("CLOG_DIR=clog", "expected an absolute path"),
        ] {
            let error = Settings::parse(text).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}
