//! The files from which Podman's Quadlet generates services; see podman-systemd.unit(5). systemd knows the source of a unit only once
//! that is generated, but a preview and a revert need it before.

use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;

const DIRS: [&str; 3] = [
    "/etc/containers/systemd",
    "/run/containers/systemd",
    "/usr/share/containers/systemd",
];

/// The extension of a file, and what it adds to the name of its service.
const TYPES: [(&str, &str); 8] = [
    ("container", ""),
    ("kube", ""),
    ("pod", "-pod"),
    ("volume", "-volume"),
    ("network", "-network"),
    ("image", "-image"),
    ("build", "-build"),
    ("artifact", "-artifact"),
];

pub fn dirs(paths: &Paths) -> [PathBuf; 3] {
    DIRS.map(|dir| paths.at(dir))
}

/// Splits `web@red` into `web` and `@red`. Without an `@`, the second part is empty.
fn split_instance(stem: &str) -> (&str, &str) {
    stem.split_at(stem.find('@').unwrap_or(stem.len()))
}

/// The system service that a file defines, unless the file has `ServiceName=`.
pub fn service_of(path: &Path) -> Option<String> {
    let top = path.ancestors().find(|dir| dir.ends_with("containers/systemd"))?;
    // Files in these directories define services of users, not of the system.
    if top.ends_with(".config/containers/systemd") || path.starts_with(top.join("users")) {
        return None;
    }
    let (stem, extension) = path.file_name()?.to_str()?.rsplit_once('.')?;
    let (_, suffix) = TYPES.iter().find(|(known, _)| *known == extension)?;
    let (name, instance) = split_instance(stem);
    Some(format!("{name}{suffix}{instance}.service"))
}

/// The names of the files that would define a unit.
pub fn file_names(unit: &str) -> Vec<String> {
    let file_name = |(extension, suffix): &(&str, &str)| {
        let (name, instance) = split_instance(unit.strip_suffix(".service")?);
        Some(format!("{}{instance}.{extension}", name.strip_suffix(suffix)?))
    };
    TYPES.iter().filter_map(file_name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_services_name_each_other() {
        let dir = Path::new(DIRS[0]);
        for (file, service) in [
            ("shop.container", "shop.service"),
            ("shop@.container", "shop@.service"),
            ("shop.v2.kube", "shop.v2.service"),
            ("shop.pod", "shop-pod.service"),
            ("data@red.volume", "data-volume@red.service"),
        ] {
            assert_eq!(service_of(&dir.join("sub").join(file)).as_deref(), Some(service));
            assert!(file_names(service).contains(&file.into()), "{file}");
        }

        for other in [
            "shop.env",
            "users/1000/shop.container",
            "/etc/systemd/network/lan.network",
        ] {
            assert_eq!(service_of(&dir.join(other)), None, "{other}");
        }
    }
}
