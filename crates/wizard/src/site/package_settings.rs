//! The settings of the cluster package `csync`, as which a highly available master runs: its storage and its address.
//!
//! The values become part of a shell script that root runs, so only characters without a meaning for the shell are valid.

use std::fs;
use std::net::IpAddr;

use bstr::ByteSlice;
use dsau_base::sys::Paths;
use dsau_base::template::{self, Language, Values};

use crate::error::{FilesError, WizardError};
use crate::names::{self, ResolvedHost};

/// The directory of the package files, the same on all members.
pub(crate) const PACKAGE_DIR: &str = "/etc/cmcluster/csync";

/// The prefix that marks a DRBD resource in the place of a volume group.
pub(crate) const DRBD: &str = "drbd:";

pub(crate) const VOLUME_GROUP: Field = Field {
    key: "VOLUME_GROUP",
    token: "SG_PKG_VOL_GRP",
    check: |value| match value.strip_prefix(DRBD) {
        _ if value.is_empty() || value == "none" => Ok(String::new()),
        Some(name) if names::is_name(name) => Ok(value.to_string()),
        _ => path("a volume group such as /dev/vgcsync, drbd:NAME or none", value),
    },
};
pub(crate) const LOGICAL_VOLUME: Field = Field {
    key: "LOGICAL_VOLUME",
    token: "SG_PKG_LOG_VOL",
    check: |value| path("the full path of a block device", value),
};
pub(crate) const FILE_SYSTEM: Field = Field {
    key: "FILE_SYSTEM",
    token: "SG_PKG_FS",
    check: |value| path("the full path of a mount point", value),
};
pub(crate) const MOUNT_OPTIONS: Field = Field {
    key: "MOUNT_OPTIONS",
    token: "SG_PKG_MNT_OPT",
    check: mount_options,
};
pub(crate) const FS_TYPE: Field = Field {
    key: "FILE_SYSTEM_TYPE",
    token: "SG_PKG_FS_TYPE",
    check: |value| {
        if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric()) {
            Ok(value.to_string())
        } else {
            Err(format!("'{value}' is not a valid file system type"))
        }
    },
};

const IP_ADDRESS: Field = Field {
    key: "IP_ADDRESS",
    token: "SG_PKG_IP",
    check: |value| match value.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) => Err(format!("'{value}' is not an IP address")),
    },
};

const SUBNET: Field = Field {
    key: "SUBNET",
    token: "SG_PKG_SUBNET",
    check: |value| {
        let (address, prefix) = value.split_once('/').unwrap_or((value, "0"));
        if address.parse::<IpAddr>().is_ok() && prefix.parse::<u8>().is_ok_and(|prefix| prefix <= 128) {
            Ok(value.to_string())
        } else {
            Err(format!("'{value}' is not a subnet such as 192.10.25.0"))
        }
    },
};

const FIELDS: [Field; 7] = [
    VOLUME_GROUP,
    LOGICAL_VOLUME,
    FILE_SYSTEM,
    MOUNT_OPTIONS,
    FS_TYPE,
    IP_ADDRESS,
    SUBNET,
];

/// The name of the package. Other parts of the suite look for it.
pub(crate) const PACKAGE: &str = "csync";

/// The answers about the package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageSettings {
    /// The LVM volume group, or a DRBD resource as `drbd:NAME`; `None`: the device is used as it is.
    pub volume_group: Option<String>,
    /// The logical volume, or another block device that all members can open.
    pub device: String,
    /// Where it is mounted.
    pub mount_point: String,
    /// Options for mount(8).
    pub mount_options: String,
    /// ext4, xfs ...
    pub fs_type: String,
    /// The address that moves with the package.
    pub address: IpAddr,
    /// Its subnet, with the length of the prefix.
    pub subnet: String,
}

/// The contents of the two files that define the package.
pub(crate) struct PackageFiles {
    /// `csync.conf`
    pub conf: Vec<u8>,
    /// The control script `csync`.
    pub script: Vec<u8>,
}

/// One answer: its name in the answer file, its token in the templates, and what is valid.
pub(crate) struct Field {
    pub key: &'static str,
    token: &'static str,
    check: fn(&str) -> Result<String, String>,
}

impl Field {
    /// The value as it is kept, or what is wrong with it.
    pub(crate) fn check(&self, value: &str) -> Result<String, String> {
        (self.check)(value)
    }
}

impl PackageSettings {
    /// Whether a setting of an answer file belongs here.
    pub(crate) fn has(key: &str) -> bool {
        FIELDS.iter().any(|field| field.key == key)
    }

    /// Checks one setting of an answer file.
    pub(crate) fn check(key: &str, value: &str) -> Result<String, String> {
        match FIELDS.iter().find(|field| field.key == key) {
            Some(field) => field.check(value),
            None => Err(format!("unknown setting {key}")),
        }
    }

    /// Builds the settings from `value`, which returns the checked value for a key of the answer file. An error names what is missing.
    pub(crate) fn from_values(value: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let needed = |field: &Field| value(field.key).ok_or_else(|| format!("{} is missing", field.key));
        Ok(PackageSettings {
            volume_group: value(VOLUME_GROUP.key).filter(|group| !group.is_empty()),
            device: needed(&LOGICAL_VOLUME)?,
            mount_point: needed(&FILE_SYSTEM)?,
            mount_options: value(MOUNT_OPTIONS.key).unwrap_or_default(),
            fs_type: needed(&FS_TYPE)?,
            address: needed(&IP_ADDRESS)?
                .parse()
                .map_err(|_| "IP_ADDRESS is not a valid address".to_string())?,
            subnet: needed(&SUBNET)?,
        })
    }

    /// The values in the order of [`FIELDS`].
    fn values(&self) -> [String; 7] {
        [
            self.volume_group.clone().unwrap_or_default(),
            self.device.clone(),
            self.mount_point.clone(),
            self.mount_options.clone(),
            self.fs_type.clone(),
            self.address.to_string(),
            self.subnet.clone(),
        ]
    }

    /// The lines of the answer file.
    pub(crate) fn to_text(&self) -> String {
        FIELDS
            .iter()
            .zip(self.values())
            .map(|(field, value)| match (field.key, value.as_str()) {
                ("VOLUME_GROUP", "") => "VOLUME_GROUP=none\n".to_string(),
                (key, value) if value.contains(' ') => format!("{key}=\"{value}\"\n"),
                (key, value) => format!("{key}={value}\n"),
            })
            .collect()
    }

    /// The settings of the package that this system has, made by the wizard or by hand.
    pub(crate) fn installed(paths: &Paths) -> Option<Self> {
        let script = fs::read(paths.at(PACKAGE_DIR).join("csync")).ok()?;
        PackageSettings::from_script(&script)
    }

    /// Reads the lines `NAME[0]="value"` of a control script.
    fn from_script(script: &[u8]) -> Option<Self> {
        // The variables of the script, in the order of `FIELDS`.
        let names = ["VG", "LV", "FS", "FS_MOUNT_OPT", "FS_TYPE", "IP", "SUBNET"];
        let value = |key: &str| {
            let (field, name) = FIELDS.iter().zip(names).find(|(field, _)| field.key == key)?;
            let start = format!("{name}[0]=");
            let line = script.lines().find_map(|line| line.strip_prefix(start.as_bytes()))?;
            let value = line.to_str().ok()?.trim().trim_matches('"');
            field.check(value).ok()
        };
        PackageSettings::from_values(value).ok()
    }

    /// Makes the package files from their templates.
    pub(crate) fn files(&self, paths: &Paths) -> Result<PackageFiles, WizardError> {
        let mut values = Values::default();
        let settings = FIELDS.iter().map(|field| field.token).zip(self.values());
        let unused = ["SG_PKG_FS_UMOUNT_OPT", "SG_PKG_FS_FSCK_OPT"].map(|token| (token, String::new()));
        for (token, value) in settings.chain(unused) {
            values
                .set(token, value.as_str())
                .map_err(|e| FilesError::InvalidValue(e.to_string()))?;
        }

        let render = |name: &str| -> Result<Vec<u8>, WizardError> {
            let path = paths.at("/opt/dsau/share/serviceguard/templates").join(name);
            let shown = path.display().to_string();
            let text = fs::read(&path).map_err(|error| FilesError::Read(shown.clone(), error))?;
            Ok(template::render(Language::Tokens, &shown, &text, &values).map_err(FilesError::from)?)
        };
        Ok(PackageFiles {
            conf: render("csync.conf.template")?,
            script: render("csync.script.template")?,
        })
    }
}

/// Checks an absolute path. `what` says in the error what was expected.
fn path(what: &str, value: &str) -> Result<String, String> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"/._-+:@".contains(&b);
    let valid = value.len() > 1 && value.starts_with('/') && value.bytes().all(plain);
    if valid && !value.split('/').any(|part| part == "..") {
        Ok(value.trim_end_matches('/').to_string())
    } else {
        Err(format!("'{value}' is not {what}"))
    }
}

/// Checks mount options, and returns them as `-o A,B`, or empty if there are none. The option `largefiles` from the manual of HP is
/// dropped, because on Linux files may always be large.
fn mount_options(value: &str) -> Result<String, String> {
    let list = value.trim_prefix("-o");
    let options: Vec<&str> = list
        .split(',')
        .map(str::trim)
        .filter(|option| !option.is_empty())
        .collect();
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"=._-:/".contains(&b);
    if !options.iter().all(|option| option.bytes().all(plain)) {
        return Err(format!(
            "'{value}' is not a list of mount options such as -o rw,noatime"
        ));
    }

    let options: Vec<&str> = options.into_iter().filter(|option| *option != "largefiles").collect();
    Ok(if options.is_empty() {
        String::new()
    } else {
        format!("-o {}", options.join(","))
    })
}

/// The package that this master runs as.
pub(crate) fn package_of(paths: &Paths, master: &ResolvedHost) -> Option<PackageSettings> {
    PackageSettings::installed(paths).filter(|package| master.addresses.contains(&package.address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> PackageSettings {
        PackageSettings {
            volume_group: Some("/dev/vgcsync".into()),
            device: "/dev/vgcsync/lvol1".into(),
            mount_point: "/csync".into(),
            mount_options: "-o rw,noatime".into(),
            fs_type: "ext4".into(),
            address: "10.0.0.9".parse().unwrap(),
            subnet: "10.0.0.0/24".into(),
        }
    }

    #[test]
    fn text_for_the_shell_is_refused() {
        for bad in ["/dev/$(reboot)", "/a b", "relative", "/a\"", "/a/../b", "/a;b", "/"] {
            assert!(LOGICAL_VOLUME.check(bad).is_err(), "{bad}");
        }
        for bad in ["-o rw;reboot", "-o $(x)", "-o rw -o ro", "-o `x`"] {
            assert!(MOUNT_OPTIONS.check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn mount_options_of_the_manual_work_on_linux() {
        assert_eq!(MOUNT_OPTIONS.check("-o rw, largefiles").unwrap(), "-o rw");
        assert_eq!(MOUNT_OPTIONS.check("largefiles").unwrap(), "");
    }

    #[test]
    fn settings_are_read_back_from_the_control_script() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        let templates = paths.at("/opt/dsau/share/serviceguard/templates");
        fs::create_dir_all(&templates).unwrap();
        for name in ["csync.conf.template", "csync.script.template"] {
            let from = concat!(env!("CARGO_MANIFEST_DIR"), "/../../share/templates/serviceguard");
            fs::copy(std::path::Path::new(from).join(name), templates.join(name)).unwrap();
        }

        let device = PackageSettings {
            volume_group: None,
            device: "/dev/sdb".into(),
            ..settings()
        };
        let drbd = PackageSettings {
            volume_group: Some("drbd:r0".into()),
            device: "/dev/drbd0".into(),
            ..settings()
        };
        for settings in [settings(), device, drbd] {
            let files = settings.files(&paths).unwrap();
            assert_eq!(PackageSettings::from_script(&files.script), Some(settings));
            let package = dsau_cluster::files::read_package("csync.conf", &files.conf).unwrap();
            assert_eq!(package.config.name.as_str(), "csync");
        }
    }
}
