//! Package files, and what the scripts of `--install` report.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dsau_base::log::clean;

/// A package file.
#[derive(Clone, Debug)]
pub struct Package {
    /// The absolute path of the file.
    pub(crate) path: PathBuf,
    /// `deb` or `rpm`.
    pub(crate) format: &'static str,
    pub(crate) bytes: Arc<[u8]>,
}

/// Why a file cannot be installed.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("cannot read {}: {}", .0.display(), dsau_base::text::error_text(.1))]
    Read(PathBuf, std::io::Error),
    #[error("{} is neither a deb nor an rpm package", .0.display())]
    Format(PathBuf),
}

impl Package {
    /// Reads a package, and tells its format by its first bytes. Name, version and architecture are checked on each host, by its own
    /// package manager.
    pub fn read(path: &Path) -> Result<Package, PackageError> {
        let bytes = fs::read(path).map_err(|error| PackageError::Read(path.into(), error))?;
        let format = match bytes.as_slice() {
            [0xed, 0xab, 0xee, 0xdb, ..] => "rpm",
            bytes if bytes.starts_with(b"!<arch>\ndebian-binary") => "deb",
            _ => return Err(PackageError::Format(path.into())),
        };
        let bytes = bytes.into();
        let path = std::path::absolute(path).map_err(|error| PackageError::Read(path.into(), error))?;
        Ok(Package { path, format, bytes })
    }
}

/// The output of `inspect.sh`.
#[derive(Clone, Debug, Default)]
pub(crate) struct System {
    /// The architecture.
    pub machine: String,
    /// Empty if dsau is not installed completely.
    pub version: String,
    /// The format of the system's packages.
    pub format: String,
    /// dsau belongs to a package.
    pub is_packaged: bool,
}

impl System {
    pub fn parse(output: &str) -> System {
        let value = |key: &str| {
            let last = output.lines().rev().find_map(|line| line.strip_prefix(key));
            clean(last.unwrap_or_default())
        };
        System {
            machine: value("machine "),
            version: value("version "),
            format: value("format "),
            is_packaged: !value("packaged ").is_empty(),
        }
    }
}

/// The result of `install_package.sh`.
pub(crate) enum Installed {
    Done,
    /// The installed version is up to date.
    Current,
    /// The package is for another architecture. The text is the script's message.
    OtherArchitecture(String),
}
