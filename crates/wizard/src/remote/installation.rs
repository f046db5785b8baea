//! Package files, and the steps on a client that install dsau.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::ByteSlice;

use super::client::{CHECKING, ClientStep, call, last_output, simple_step};
use super::first_run::{FetchFailure, FirstRun};
use super::route_steps::values;
use super::scripts;
use crate::error::ClientError;
use dsau_base::log::clean;
use dsau_base::text::versions;
use dsau_master::fleet::RunReport;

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
    /// Reads a package, and tells its format by its first bytes.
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
    /// The architecture, as uname(1) names it.
    pub machine: String,
    /// The format of the system's packages, and the architecture as they name it.
    pub format: String,
    pub architecture: String,
    /// Empty without dsau.
    pub version: String,
    /// An installation was interrupted, or a daemon still runs a program that was replaced.
    pub is_incomplete: bool,
    /// dsau belongs to a package.
    pub is_packaged: bool,
    pub has_policy: bool,
    /// It is a node of a cluster, and is not halted.
    pub is_running_node: bool,
}

impl System {
    /// Whether an installation of this version is due. None is on a system with a newer one.
    pub fn lacks(&self, version: &str) -> bool {
        versions::compare(&self.version, version)
            .is_none_or(|order| order.is_lt() || (order.is_eq() && self.is_incomplete))
    }
}

/// Asks for the facts that an installation depends on.
pub(crate) fn inspect(host: &str) -> ClientStep<System> {
    simple_step(CHECKING, call(host, scripts::INSPECT, Vec::new(), b""), |output| {
        let value = |keyword| clean(values(&output.stdout, keyword).last().unwrap_or_default());
        let has = |keyword| values(&output.stdout, keyword).next().is_some();
        Ok(System {
            machine: value("machine"),
            format: value("format"),
            architecture: value("architecture"),
            version: value("version"),
            is_incomplete: has("incomplete") || has("replaced"),
            is_packaged: has("packaged"),
            has_policy: has("client"),
            is_running_node: has("running-node"),
        })
    })
}

/// What a client gets to install.
pub(crate) struct Payload {
    pub form: Form,
    pub version: String,
    /// As [`System::architecture`] for a package, and as [`System::machine`] for programs.
    pub architecture: String,
    pub bytes: Arc<[u8]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// dsau and then cfservd, which have these sizes, compressed with gzip.
    Programs([u64; 2]),
    /// `deb` or `rpm`.
    Package(&'static str),
}

/// Has the package manager of a host read a package. Returns the name of the package too.
pub(crate) fn describe(host: &str, package: &Package) -> ClientStep<(String, Payload)> {
    let mut call = call(host, scripts::DESCRIBE_PACKAGE, vec![package.format.into()], b"");
    call.stdin = Arc::clone(&package.bytes);
    let package = package.clone();
    simple_step("reading the package", call, move |output| {
        let line = last_output(&output);
        let mut words = line.split(' ');
        let mut next = || words.next().unwrap_or_default();
        let name = next().into();
        let payload = Payload {
            form: Form::Package(package.format),
            // The revision of a deb follows a hyphen.
            version: next().split('-').take(1).collect(),
            architecture: next().into(),
            bytes: Arc::clone(&package.bytes),
        };
        Ok((name, payload))
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Install,
    /// The new programs check the stored policy before they are installed.
    Upgrade,
    /// They only check it.
    Check,
}

pub(crate) fn install(host: &str, payload: &Payload, mode: Mode) -> ClientStep<()> {
    let (word, what) = match mode {
        Mode::Install => ("install", "installing dsau"),
        Mode::Upgrade => ("upgrade", "installing dsau"),
        Mode::Check => ("check", "checking the upgrade"),
    };
    let (script, args) = match payload.form {
        Form::Programs([dsau, cfservd]) => (
            scripts::INSTALL_PROGRAMS,
            vec![word.into(), dsau.to_string(), cfservd.to_string()],
        ),
        Form::Package(format) => (
            scripts::INSTALL_PACKAGE,
            vec![
                word.into(),
                format.into(),
                payload.bytes.len().to_string(),
                payload.version.clone(),
            ],
        ),
    };
    let mut call = call(host, script, args, b"");
    call.stdin = Arc::clone(&payload.bytes);
    simple_step(what, call, |_| Ok(()))
}

/// Checks that the daemons run the installed programs, and makes a dry run. Returns the state that it has found, as the report of a run
/// that has changed nothing.
pub(crate) fn preview(host: &str) -> ClientStep<Result<RunReport, FetchFailure>> {
    const STEP: &str = "trying the new version";
    simple_step(STEP, call(host, scripts::PREVIEW, Vec::new(), b""), |output| {
        if let Some(failure) = FirstRun::parse(&output.stdout).cannot_fetch {
            return Ok(Err(failure));
        }
        let encoded: Vec<u8> = output
            .stdout
            .lines()
            .filter_map(|line| line.strip_prefix(b"report "))
            .flatten()
            .copied()
            .collect();
        let mut report = RunReport::decode(&encoded).ok_or_else(|| ClientError::Step {
            step: STEP,
            why: "cfagent has made no report".into(),
        })?;
        report.dry = false;
        if values(&output.stdout, "differs").next().is_some() {
            // The host is behind: it lacks the revision that it was served, or without staging the changes of the working tree.
            report.unapplied = report.revision.take().is_none();
            report.repaired = 0;
            report.changes.clear();
        }
        Ok(Ok(report))
    })
}
