//! Mounts the file system of the package `csync` on this member while the package does not run, so that the wizard can use its files.

use std::path::PathBuf;

use dsau_base::sys::Paths;
use dsau_master::Master;

use crate::error::{ClusterError, WizardError};
use crate::remote::scripts::ACTIVATE_GROUP;
use crate::site::package_settings::{DRBD, PackageSettings};
use crate::this_node::ClusterHost;

/// The file system, mounted here until [`Mounted::end`] or a failure.
pub(crate) struct Mounted<'a> {
    host: &'a dyn ClusterHost,
    paths: &'a Paths,
    package: &'a PackageSettings,
    mounted: bool,
    /// Whether unmounting has been tried, so that `drop` does not repeat it.
    ended: bool,
}

impl<'a> Mounted<'a> {
    /// Mounts the file system at its mount point. No member may have it mounted.
    pub fn new(host: &'a dyn ClusterHost, paths: &'a Paths, package: &'a PackageSettings) -> Result<Self, WizardError> {
        let mut file_system = Mounted {
            host,
            paths,
            package,
            mounted: false,
            ended: false,
        };
        file_system.activate(true)?;

        let point = paths.at(&package.mount_point);
        std::fs::create_dir_all(&point).map_err(WizardError::io(format!("cannot create {}", point.display())))?;
        let mut args = vec!["-t", package.fs_type.as_str()];
        args.extend(package.mount_options.split_whitespace());
        args.extend([package.device.as_str(), package.mount_point.as_str()]);
        file_system.run("mount", &args)?;
        file_system.mounted = true;
        Ok(file_system)
    }

    /// Unmounts what a killed wizard has left mounted.
    pub fn end_leftover(host: &'a dyn ClusterHost, paths: &'a Paths, package: &'a PackageSettings) {
        let leftover = Mounted {
            host,
            paths,
            package,
            mounted: true,
            ended: false,
        };
        if let Err(error) = leftover.end() {
            ::log::debug!("nothing was left mounted: {error}");
        }
    }

    /// Unmounts the file system and deactivates its device.
    pub fn end(mut self) -> Result<(), WizardError> {
        self.unmount()
    }

    fn unmount(&mut self) -> Result<(), WizardError> {
        self.ended = true;
        if self.mounted {
            self.mounted = false;
            self.run("umount", &[&self.package.mount_point])?;
        }
        self.activate(false)
    }

    /// Activates the volume group here, or makes the DRBD resource primary, or takes that back.
    fn activate(&self, active: bool) -> Result<(), WizardError> {
        let Some(group) = &self.package.volume_group else {
            return Ok(());
        };

        match group.strip_prefix(DRBD) {
            Some(name) => self.run("drbdadm", &[if active { "primary" } else { "secondary" }, name]),
            None => {
                let group = group.trim_start_matches("/dev/");
                if active {
                    self.run("/bin/sh", &["-c", ACTIVATE_GROUP, "sh", group])
                } else {
                    self.run("vgchange", &["-a", "n", group])
                }
            }
        }
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<(), WizardError> {
        self.host.storage(self.paths, program, args).map_err(|error| {
            let why = match error {
                WizardError::Program { why, .. } => why,
                other => other.to_string(),
            };
            let device = self.package.device.clone();
            ClusterError::Storage { device, why }.into()
        })
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        if !self.ended
            && let Err(error) = self.unmount()
        {
            ::log::warn!("{error}");
        }
    }
}

/// The master's directory on the package's file system, while that is mounted.
pub(crate) fn master_place(paths: &Paths, package: &PackageSettings) -> PathBuf {
    paths.at(&package.mount_point).join("dsau/cfengine_master")
}

/// The master whose files are on the package's file system.
pub(crate) fn on_package(paths: &Paths, package: &PackageSettings) -> Master {
    Master::on_package(paths, &paths.at(&package.mount_point))
}

/// Copies history, revisions and reports.
pub(crate) fn copy_records(from: &Master, to: &Master) -> Result<(), WizardError> {
    let what = format!("cannot copy {} to {}", from.records().display(), to.records().display());
    from.copy_records_to(to).map_err(WizardError::io(what))
}
