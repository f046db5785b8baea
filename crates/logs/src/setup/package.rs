//! The log server as the package `clog` of a cluster. Its file system has the logs, the cursors, the key and the host list, so another
//! node continues exactly where the last one stopped. Nobody connects to the package, so it needs no address.
//!
//! A log directory on the file system of the package `csync` works in the same way; csync_mon(8) runs its clogd.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use dsau_base::hosts::Host;
use dsau_base::sys;
use dsau_cluster::applied::Applied;

use super::{Addition, SetupError, Wizard, check_empty, create_store, host, is_plain, valid_directory};
use crate::Error;
use crate::settings::Settings;
use crate::space::Space;
use crate::store::Store;

const PACKAGE: &str = "clog";
const PACKAGE_FILE: &str = "/etc/cmcluster/clog/clog.conf";
const TEMPLATE: &str = include_str!("clog.conf.template");

/// The package's file system.
#[derive(Clone, Debug)]
pub struct Storage {
    pub device: String,
    /// The LVM volume group of the device, or `drbd:NAME`.
    pub volume_group: Option<String>,
    pub fs_type: String,
}

impl Storage {
    fn package_file(&self, dir: &str) -> Result<String, SetupError> {
        let mut text = TEMPLATE.to_string();
        for (token, what, value) in [
            ("<%SG_PKG_FS%>", "directory", Some(dir)),
            ("<%SG_PKG_LOG_VOL%>", "device", Some(&self.device)),
            ("<%SG_PKG_FS_TYPE%>", "file system type", Some(&self.fs_type)),
            ("<%SG_PKG_VOL_GRP%>", "volume group", self.volume_group.as_deref()),
        ] {
            text = match value {
                Some(value) if is_plain(value) => text.replace(token, value),
                Some(value) => {
                    let value = value.to_string();
                    let expected = "expected only letters, digits and /._-:";
                    return Err(SetupError::Invalid { what, value, expected });
                }
                None => text
                    .split_inclusive('\n')
                    .filter(|line| !line.contains(token))
                    .collect(),
            };
        }
        Ok(text)
    }
}

pub(super) fn is_mount_point(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    device(dir) != device(&dir.join(".."))
}

/// Stores the limits of these settings with the logs.
pub(super) fn write_limits(store: &Store, settings: &Settings) -> Result<(), Error> {
    let limits = store.config("limits");
    let text = format!(
        "# The limits of this log directory; see clogd(8).\n{}",
        settings.limits_text()
    );
    fs::create_dir_all(store.config(""))
        .and_then(|()| sys::replace(&limits, text.as_bytes(), 0o644))
        .map_err(Error::io("write", &limits))
}

impl Wizard<'_> {
    /// Whether the cluster has the package clog.
    pub fn has_package(&self) -> Result<bool, SetupError> {
        let applied = Applied::read(&self.paths.at("/etc/cmcluster/cmclconfig"))
            .map_err(|error| SetupError::Cluster(error.into()))?;
        Ok(applied.is_some_and(|applied| applied.packages.contains_key(PACKAGE)))
    }

    /// The log directory of the package csync, if that runs here and collects logs.
    pub(super) fn master_store(&self) -> Option<Store> {
        let store = Store::at(self.paths.at(self.master_dir.as_ref()?));
        store.is_in_use().then_some(store)
    }

    /// Whether the directory moves between the members of a cluster.
    pub(super) fn is_shared(&self, store: &Store) -> Result<bool, SetupError> {
        Ok(self.master_store().is_some_and(|shared| shared.dir() == store.dir()) || self.has_package()?)
    }

    /// The members of this system's cluster; none outside a cluster.
    pub(super) fn members(&self) -> Result<Vec<Host>, SetupError> {
        let cluster = dsau_cluster::here(self.paths).map_err(|error| SetupError::Cluster(error.into()))?;
        Ok(cluster.members().iter().flat_map(|name| Host::named(name)).collect())
    }

    fn cluster_command(&self, name: &str, args: &[&str]) -> Result<(), SetupError> {
        host::run(Command::new(self.paths.opt().join("sbin").join(name)).args(args))
    }

    /// Applies the package and starts it here. If the wizard is killed after that, the package's service completes the setup.
    pub(super) fn create_package(
        &mut self,
        store: &Store,
        dir: &str,
        storage: &Storage,
        settings: &Settings,
    ) -> Result<(), SetupError> {
        let members = self.members()?;
        let own = members
            .iter()
            .find(|member| host::is_own(&member.name))
            .ok_or(SetupError::NotMember)?;
        let path = self.paths.at(PACKAGE_FILE);
        let text = storage.package_file(dir)?;

        // Each member must be able to run the package.
        for (member, output) in members.iter().zip(self.on_hosts(&members, &["server"])) {
            let host = member.name.clone();
            output.map_err(|source| SetupError::Host { host, source })?;
        }
        self.say("Configuring the \"clog\" Serviceguard package.")?;
        fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| sys::replace(&path, text.as_bytes(), 0o644))
            .map_err(Error::io("write", &path))?;
        self.cluster_command("cmapplyconf", &["-f", "-P", &path.to_string_lossy()])?;
        self.say("Starting the \"clog\" Serviceguard package.")?;

        let added = self
            .cluster_command("cmrunpkg", &["-n", &own.name, PACKAGE])
            .and_then(|()| self.cluster_command("cmmodpkg", &["-e", PACKAGE]))
            .and_then(|()| self.enroll_members(store, dir, settings))
            .map_err(|cause| match self.delete_package() {
                Ok(()) => cause,
                Err(rollback) => SetupError::Rollback {
                    cause: cause.into(),
                    rollback: rollback.into(),
                },
            })?;
        self.say("Successfully created the \"clog\" Serviceguard package.")?;
        self.await_connections(store, added)
    }

    pub(super) fn delete_package(&self) -> Result<(), SetupError> {
        // The halt fails for a package that is down already, so its error is ignored. If the package is still up, cmdeleteconf refuses it.
        let _ = self.cluster_command("cmhaltpkg", &[PACKAGE]);
        self.cluster_command("cmdeleteconf", &["-f", "-p", PACKAGE])
    }

    /// Adds the members that are not collected yet. The package calls it regularly.
    pub fn add_members(&mut self, dir: Option<&str>) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        if !self.has_package()? {
            return Err(SetupError::NotServer);
        }
        let settings = Settings::load(self.paths)?;
        let dir = valid_directory(dir.unwrap_or(&settings.dir.to_string_lossy()))?;
        let store = Store::at(self.paths.at(&dir));
        let added = self.enroll_members(&store, &dir, &settings)?;
        self.await_connections(&store, added)
    }

    /// Creates the shared log directory if necessary, and enrolls the members of the cluster as relays. Returns the names of those added.
    pub(super) fn enroll_members(
        &mut self,
        store: &Store,
        dir: &str,
        settings: &Settings,
    ) -> Result<Vec<String>, SetupError> {
        // The directory is either the mount point of the package clog, or directly below that of the package csync.
        let is_on_csync_package = self.master_dir.as_deref() == Some(dir);
        let mount = match store.dir().parent() {
            Some(parent) if is_on_csync_package => parent,
            _ => store.dir(),
        };
        if !is_mount_point(mount) {
            return Err(Error::NoStore(store.dir().to_path_buf()).into());
        }

        // The limits move with the logs: a node with other settings must not expire them early.
        let limits = store.config("limits");
        if !limits.exists() || !store.config("hosts").exists() {
            check_empty(store)?;
            self.prepare_server()?;
            let mut settings = settings.clone();
            // On the package csync, logs must not take the room that pushes need, so they get a limit of size if there is none. Only a new
            // directory gets it: in one that was moved here with its host list, the limit would remove logs.
            if is_on_csync_package && settings.max_use.is_none() && !store.config("hosts").exists() {
                let free = Space::of(mount).map_err(Error::io("stat", mount))?.free;
                let megabytes = (free / 2) >> 20;
                settings.max_use = Some(megabytes.max(1) << 20);
                self.say(&format!(
                    "The logs may use {megabytes} MiB, half of the free space of {}; {} has the limits.",
                    mount.display(),
                    limits.display()
                ))?;
            }
            write_limits(store, &settings)?;
            create_store(store)?;
        }

        let roster = store.roster()?;
        let mut members = self.members()?;
        // Only members that are listed as relays are complete. A member that was added as an ordinary host before it joined the cluster
        // is not a relay yet and lacks the package's settings, so it is enrolled again.
        members.retain(|member| !host::of_member(&roster, member).is_some_and(|entry| entry.relay));
        let addition = Addition {
            relay: true,
            member_dir: Some(dir.to_string()),
            ..Addition::default()
        };
        self.enroll(store, &members, &addition)
    }
}
