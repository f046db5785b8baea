//! Whether a service starts at boot: the links of its units.

use std::ffi::OsStr;
use std::fs::DirEntry;
use std::path::PathBuf;

use super::Systemd;
use crate::quiet_command::{Exit, Failed};
use crate::services::decisions::spec::Spec;
use crate::services::managers::family;
use crate::services::managers::unit::Unit;
use dsau_base::sys::Paths;

/// Where `systemctl enable` creates links.
const LINK_DIR: &str = "/etc/systemd/system";

/// The entries of [`LINK_DIR`] that can be read.
fn link_dir_entries(paths: &Paths) -> impl Iterator<Item = DirEntry> {
    paths.at(LINK_DIR).read_dir().into_iter().flatten().flatten()
}

/// The links by which units start others.
pub fn boot_links(paths: &Paths) -> impl Iterator<Item = DirEntry> {
    link_dir_entries(paths)
        .map(|dir| dir.path())
        .filter(|dir| {
            dir.extension()
                .is_some_and(|kind| kind == "wants" || kind == "requires")
        })
        .flat_map(|dir| dir.read_dir().into_iter().flatten().flatten())
}

/// The instances that start at boot and have the prefix of this template, of any type.
pub fn enabled_instances(template: &Spec, paths: &Paths) -> Vec<Spec> {
    let prefix = template.name.split('@').next();
    boot_links(paths)
        .filter_map(|link| link.file_name().into_string().ok())
        .filter(|name| name.split('@').next() == prefix)
        .map(|name| Spec::named(name.trim_suffix(".service")))
        .filter(|spec| spec.instance().is_some() && !spec.is_template())
        .collect()
}

/// The links by which units have other names, or lie elsewhere.
pub fn alias_links(paths: &Paths) -> impl Iterator<Item = PathBuf> {
    link_dir_entries(paths)
        .map(|entry| entry.path())
        .filter(|path| path.is_symlink())
}

impl Systemd {
    /// Removes the boot links to the removed unit files of the service. They would enable a later unit with the same name.
    pub(super) fn remove_dead_links(&self) -> Result<(), Failed> {
        let names = self.spec.units();
        let dead_links = boot_links(&self.paths)
            .filter(|link| names.iter().any(|name| link.file_name() == name.as_str()))
            .map(|link| link.path())
            .filter(|link| !link.exists());
        for link in dead_links {
            std::fs::remove_file(&link).map_err(|error| Failed {
                exit: Exit::Status(1),
                output: vec![format!("cannot remove {}: {error}", link.display())],
            })?;
        }
        Ok(())
    }

    /// Disables the service, and its socket, which would start it again.
    ///
    /// `systemctl disable` removes too much: also the link to a unit file outside of the search path, and an alias by which the rule
    /// names the unit. Without these the rule would no longer find its unit, so they are noted first and restored afterwards.
    pub(super) fn disable(&self) -> Result<(), Failed> {
        let main = &self.family.main;
        let is_named = |name: &OsStr| self.spec.units().iter().any(|candidate| name == candidate.as_str());
        // If the rule does not name the unit by its real name, it uses an alias. That alias is restored only if the unit has `WantedBy=`:
        // otherwise the alias itself is what starts the unit at boot, and must go.
        let needs_alias = !is_named(main.id().as_ref()) && main.has_install_setting("WantedBy");
        let mut links: Vec<_> = link_dir_entries(&self.paths)
            .filter_map(|entry| {
                let name = entry.file_name();
                let target = entry.path().read_link().ok()?;
                let is_linked_unit = target.file_name() == Some(&name);
                (is_linked_unit || (needs_alias && is_named(&name))).then(|| (target, entry.path()))
            })
            .collect();

        let socket = if self.spec.has_socket_rule {
            None
        } else {
            self.family.socket.as_ref()
        };
        let result = self.systemctl("disable", socket.into_iter().chain([main]));
        links.retain(|(_, path)| !path.is_symlink());
        for (target, path) in &links {
            std::os::unix::fs::symlink(target, path).map_err(|error| Failed {
                exit: Exit::Status(1),
                output: vec![format!("cannot restore {}: {error}", path.display())],
            })?;
        }

        if links.is_empty() {
            result
        } else {
            result.and(self.daemon_reload())
        }
    }

    /// Whether the service starts at boot; `None` if it can be neither enabled nor disabled. This calls `systemctl is-enabled`, which
    /// reads the links on the disk, because the property `UnitFileState` changes only with a daemon-reload.
    pub(super) fn is_enabled(&self) -> Option<bool> {
        let unit = if self.spec.has_socket_rule {
            &self.family.main
        } else {
            self.family.leader()
        };
        let meaning = |state: &str| match state {
            "enabled" => Some(true),
            "disabled" | "enabled-runtime" | "linked" | "linked-runtime" | "masked" | "masked-runtime" => Some(false),
            _ => None,
        };

        let loaded = unit.text("UnitFileState");
        // A static unit, for example, can be neither enabled nor disabled. A generated one may be a start script, for which systemctl
        // asks the SysV tools.
        if meaning(loaded).is_none() && loaded != "generated" {
            return None;
        }

        let lines = family::systemctl("is-enabled", &[unit.id()], self.timeout).unwrap_or_else(|failed| failed.output);
        let is_enabled = lines.iter().find_map(|line| meaning(line)).or(meaning(loaded))?;
        Some(is_enabled && !self.has_only_alias(unit))
    }

    /// systemctl calls a unit enabled that has the link of its alias, but not the one that starts it.
    fn has_only_alias(&self, unit: &Unit) -> bool {
        let has_link = || link_dir_entries(&self.paths).any(|dir| dir.path().join(unit.id()).is_symlink());
        unit.names(&["Names"]).len() > 1 && unit.has_install_setting("WantedBy") && !has_link()
    }
}
