//! Reads and writes the marks that package managers keep for installed packages: automatically installed, and held.

use std::fs;
use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::database::DPKG_QUERY;
use super::error::{Output, PackageError};
use super::frontend::Frontend;
use super::lock::LockWait;
use super::subprocess::{capture, words};
use crate::Run;
use dsau_transfer::fsx::{FileAttributes, Place, StagedFile};

const APT_MARK: &str = "/usr/bin/apt-mark";
/// This file is read directly, because apt-mark(8) would load all package lists in every run.
const APT_STATES: &str = "/var/lib/apt/extended_states";
/// zypper has no command that changes this file.
const ZYPP_AUTOMATIC: &str = "/var/lib/zypp/AutoInstalled";
/// See locks(5).
const ZYPP_LOCKS: &str = "/etc/zypp/locks";
/// Keeps dnf and yum from loading or fetching package lists.
const OFFLINE: &str = "--disablerepo=*";

pub(super) struct Marks<'a, 'r> {
    pub run: &'a mut Run<'r>,
    pub lock: &'a LockWait,
    pub frontend: Frontend,
}

impl Marks<'_, '_> {
    fn call(&mut self, command: &[&str], name: Option<&BStr>) -> Result<Output, PackageError> {
        let mut line = words(command);
        line.extend(name.map(BString::from));
        match self.lock.retry(self.run, |_| capture(line.clone()))? {
            output if output.status == 0 => Ok(output),
            output => Err(PackageError::Command(output)),
        }
    }

    fn read(&self, path: &'static str) -> Result<Vec<u8>, PackageError> {
        match fs::read(self.run.query.paths.at(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            result => result.map_err(|source| PackageError::File { path, source }),
        }
    }

    /// The packages that were installed only as dependencies. Those of apt have the form `NAME:ARCHITECTURE`.
    pub fn automatic(&mut self) -> Result<Vec<BString>, PackageError> {
        Ok(match self.frontend {
            Frontend::Apt => self
                .read(APT_STATES)?
                .split_str("\n\n")
                .filter_map(automatic_of_apt)
                .collect(),
            Frontend::Zypper => self.read(ZYPP_AUTOMATIC)?.lines().map(BString::from).collect(),
            Frontend::Dnf => {
                let format = "--queryformat=%{name} %{reason}\\n";
                let program = self.frontend.program();
                let output = self.call(
                    &[program, "-q", "--noplugins", "repoquery", "--installed", format],
                    None,
                )?;
                output
                    .lines
                    .iter()
                    .filter_map(|line| line.split_once_str(" "))
                    .filter(|(_, reason)| reason.to_ascii_lowercase().ends_with(b"dependency"))
                    .map(|(name, _)| name.into())
                    .collect()
            }
            Frontend::Yum | Frontend::Microdnf => Vec::new(),
        })
    }

    /// Takes a name that [`Marks::automatic`] has returned.
    pub fn set_manual(&mut self, name: &BStr) -> Result<(), PackageError> {
        match self.frontend {
            Frontend::Apt => self.call(&[APT_MARK, "manual"], Some(name)).map(drop),
            Frontend::Zypper => {
                let path = ZYPP_AUTOMATIC;
                remove_line(&self.run.query.paths.at(path), name).map_err(|source| PackageError::File { path, source })
            }
            frontend => {
                let mut mark = |word| self.call(&[frontend.program(), "-y", OFFLINE, "mark", word], Some(name));
                // dnf5 has renamed the subcommand.
                mark("install")
                    .or_else(|error| mark("user").map_err(|_| error))
                    .map(drop)
            }
        }
    }

    pub fn held(&mut self) -> Result<Vec<BString>, PackageError> {
        let after = |prefix: &str, line: &[u8]| line.strip_prefix(prefix.as_bytes()).map(|name| name.trim().into());
        Ok(match self.frontend {
            Frontend::Apt => {
                let output = self.call(&[DPKG_QUERY, "-W", "-f=${db:Status-Want} ${Package}\\n"], None)?;
                output.lines.iter().filter_map(|line| after("hold ", line)).collect()
            }
            Frontend::Zypper => self
                .read(ZYPP_LOCKS)?
                .lines()
                .filter_map(|line| after("solvable_name:", line))
                .collect(),
            Frontend::Dnf | Frontend::Yum => {
                match self.call(&[self.frontend.program(), "-q", OFFLINE, "versionlock", "list"], None) {
                    Err(PackageError::Command(output)) if output.contains("No such command") => {
                        return Err(PackageError::NoHolds);
                    }
                    result => result?.lines.iter().filter_map(|line| locked_name(line)).collect(),
                }
            }
            Frontend::Microdnf => return Err(PackageError::NoHolds),
        })
    }

    pub fn set_held(&mut self, name: &BStr, is_held: bool) -> Result<(), PackageError> {
        let program = self.frontend.program();
        let command: &[&str] = match (self.frontend, is_held) {
            (Frontend::Apt, true) => &[APT_MARK, "hold"],
            (Frontend::Apt, false) => &[APT_MARK, "unhold"],
            (Frontend::Zypper, true) => &[program, "--non-interactive", "addlock"],
            (Frontend::Zypper, false) => &[program, "--non-interactive", "removelock"],
            (_, true) => &[program, OFFLINE, "versionlock", "add"],
            (_, false) => &[program, OFFLINE, "versionlock", "delete"],
        };
        self.call(command, Some(name)).map(drop)
    }
}

fn automatic_of_apt(stanza: &[u8]) -> Option<BString> {
    let field = |name: &str| stanza.lines().find_map(|line| line.strip_prefix(name.as_bytes()));
    let name = [field("Package: ")?, b":", field("Architecture: ")?].concat();
    (field("Auto-Installed: ")? == b"1").then(|| name.into())
}

/// Parses a line of `versionlock list`: `Package name: NAME`, `NAME-EPOCH:VERSION-RELEASE` or `EPOCH:NAME-VERSION-RELEASE`.
fn locked_name(line: &[u8]) -> Option<BString> {
    if let Some(name) = line.strip_prefix(b"Package name: ") {
        return Some(name.into());
    }
    // The name may have dashes too, so the version and the release are cut off from the end.
    let name = line.rsplitn_str(3, "-").nth(2)?;
    Some(name.split_once_str(":").map_or(name, |(_epoch, name)| name).into())
}

fn remove_line(path: &Path, unwanted: &[u8]) -> io::Result<()> {
    let place = Place::of(path)?;
    let old = fs::read(path)?;
    let new = bstr::concat(old.lines_with_terminator().filter(|line| line.trim() != unwanted));
    let mut staged = StagedFile::new(&place.dir)?;
    staged.fill(&mut new.as_slice())?;
    let wanted = FileAttributes {
        mode: 0o644,
        ..FileAttributes::default()
    };
    staged.commit(place.name(), &wanted, None).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_of_dnf_yum_and_dnf5_are_read() {
        for line in ["a-b-0:1.2-3.el9.*", "0:a-b-1.2-3.el7.*", "Package name: a-b"] {
            assert_eq!(locked_name(line.as_bytes()).unwrap(), "a-b");
        }
    }
}
