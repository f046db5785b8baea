//! Classes of the distribution from os-release(5): `debian`, `debian_12`, `debian_12_11`, `debian_bookworm`,
//! `lsb_compliant`.

use std::path::Path;

use crate::canonify;

/// The variable with the name of the release, such as `bookworm`.
pub const CODENAME: &str = "dsau_codename";

fn release_of(root: &Path) -> Vec<(String, String)> {
    let text = ["etc/os-release", "usr/lib/os-release"]
        .iter()
        .find_map(|file| std::fs::read_to_string(root.join(file)).ok())
        .unwrap_or_default();
    os_release(&text)
}

/// `None` for a system whose releases have no names.
pub fn codename(root: &Path) -> Option<String> {
    let (_, name) = release_of(root)
        .into_iter()
        .find(|(key, _)| key == "VERSION_CODENAME")?;
    (!name.is_empty()).then_some(name)
}

/// The sorted classes of the distribution. `root` is the directory with the files of the system, usually `/`.
pub fn classes(root: &Path) -> Vec<String> {
    let release = release_of(root);
    let mut out = from_os_release(|key| release.iter().find(|(k, _)| k == key).map(|(_, v)| v.clone()));
    // On Debian, os-release has only the major version. This file has the minor one too, or a code name such as `trixie/sid`.
    // Ubuntu has the file too, but is no release of Debian, whatever the file says.
    if let Ok(version) = std::fs::read_to_string(root.join("etc/debian_version"))
        && !out.iter().any(|class| class == "ubuntu")
    {
        let version = version.trim();
        if version.starts_with(|c: char| c.is_ascii_digit()) {
            add_versions(&mut out, "debian", Some(version));
        }
    }

    if root.join("etc/lsb-release").exists() || root.join("usr/bin/lsb_release").exists() {
        out.push("lsb_compliant".into());
    }
    out.sort();
    out.dedup();
    out
}

/// The classes of the distribution itself (`ID`), and of its relatives, from which it is derived (`ID_LIKE`). `get` looks up a key.
fn from_os_release(get: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let get = |key: &str| get(key).filter(|value| !value.is_empty());
    let Some(id) = get("ID") else {
        return Vec::new();
    };

    let version = get("VERSION_ID");
    let mut out = Vec::new();
    for name in names(&id) {
        add_versions(&mut out, name, version.as_deref());
        out.extend(get("VERSION_CODENAME").map(|codename| canonify(format!("{name}_{codename}")).to_string()));
    }

    let like = get("ID_LIKE").unwrap_or_default();
    let platform = get("PLATFORM_ID").unwrap_or_default();
    let mut relatives: Vec<&str> = like.split_whitespace().flat_map(names).collect();
    let is_redhat = names(&id).contains(&"redhat") || relatives.contains(&"redhat");
    // `PLATFORM_ID` is `platform:el9` on a relative of RHEL 9, and `platform:f40` on Fedora 40.
    let platform_major = platform.strip_prefix("platform:el");
    // A relative of RHEL gets the classes of its release. A remix of Fedora does not, although it may list rhel in `ID_LIKE`.
    let is_fedora = platform.starts_with("platform:f");
    if platform_major.is_some() || (is_redhat && !is_fedora) {
        // Rocky Linux, for example, also lists these two in `ID_LIKE`. But the classes `centos` and `fedora` stand for exactly those
        // distributions, so a relative does not get them.
        relatives.retain(|name| !["centos", "fedora"].contains(name));
        for name in names("rhel") {
            add_versions(&mut out, name, redhat_version(version.as_deref(), platform_major));
        }
    }

    out.extend(relatives.into_iter().map(|name| canonify(name).to_string()));
    for (name, key) in [("debian", "DEBIAN_CODENAME"), ("ubuntu", "UBUNTU_CODENAME")] {
        out.extend(get(key).map(|codename| canonify(format!("{name}_{codename}")).to_string()));
    }
    out
}

/// Adds `NAME`, `NAME_MAJOR` and `NAME_MAJOR_MINOR`.
fn add_versions(out: &mut Vec<String>, name: &str, version: Option<&str>) {
    out.push(canonify(name).to_string());
    if let Some(version) = version {
        out.extend([version, major(version)].map(|version| canonify(format!("{name}_{version}")).to_string()));
    }
}

fn major(version: &str) -> &str {
    version.split_once('.').map_or(version, |(major, _)| major)
}

/// The release of RHEL that a relative follows. Some relatives have numbers of their own: Amazon Linux 2 and 2018.03, Alibaba Cloud
/// Linux 3. So `version` counts only if it agrees with the platform, or, without a platform, if it looks like a release of RHEL.
/// Otherwise the result is the major version of the platform.
fn redhat_version<'a>(version: Option<&'a str>, platform_major: Option<&'a str>) -> Option<&'a str> {
    let follows = |version: &&str| match platform_major {
        Some(platform) => major(version) == platform,
        None => major(version).parse().is_ok_and(|major: u32| (6..20).contains(&major)),
    };
    version.filter(follows).or(platform_major)
}

/// The classes for an `ID` of os-release, with those that cfengine 2 policies use.
fn names(id: &str) -> Vec<&str> {
    match id {
        "rhel" => vec!["redhat", "rhel"],
        "ol" => vec!["ol", "redhat"],
        "sles" | "sles_sap" | "sle_hpc" => vec![id, "SuSE", "suse", "SLES", "sles"],
        "opensuse" | "opensuse-leap" | "opensuse-tumbleweed" => vec![id, "SuSE", "suse", "opensuse"],
        "suse" | "sled" => vec![id, "SuSE", "suse"],
        other => vec![other],
    }
}

/// Parses `KEY=value` lines with optional quotes.
fn os_release(text: &str) -> Vec<(String, String)> {
    text.lines()
        .filter_map(|line| line.trim().split_once('='))
        .filter(|(key, _)| !key.starts_with('#'))
        .map(|(key, value)| (key.to_string(), value.trim_matches(['"', '\'']).to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debian_has_its_classes() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("etc")).unwrap();
        let release = "ID=debian\nVERSION_ID=\"12\"\nVERSION_CODENAME=bookworm\n";
        std::fs::write(root.path().join("etc/os-release"), release).unwrap();
        std::fs::write(root.path().join("etc/debian_version"), "12.11\n").unwrap();
        assert_eq!(
            classes(root.path()),
            ["debian", "debian_12", "debian_12_11", "debian_bookworm"]
        );
    }

    #[test]
    fn ubuntu_is_no_release_of_debian() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("etc")).unwrap();
        let release = "ID=ubuntu\nID_LIKE=debian\nVERSION_ID=\"24.04\"\n";
        std::fs::write(root.path().join("etc/os-release"), release).unwrap();
        std::fs::write(root.path().join("etc/debian_version"), "12.11\n").unwrap();
        assert_eq!(classes(root.path()), ["debian", "ubuntu", "ubuntu_24", "ubuntu_24_04"]);
    }

    /// `release` has `;` for line breaks.
    fn classes_of(release: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("etc")).unwrap();
        std::fs::write(root.path().join("etc/os-release"), release.replace(';', "\n")).unwrap();
        classes(root.path()).join(" ")
    }

    #[test]
    fn relatives_of_red_hat_have_its_versions() {
        for (release, expected) in [
            (
                "ID=\"rocky\";VERSION_ID='9.3';ID_LIKE=\"rhel centos fedora\";PLATFORM_ID=\"platform:el9\";# no",
                "redhat redhat_9 redhat_9_3 rhel rhel_9 rhel_9_3 rocky rocky_9 rocky_9_3",
            ),
            (
                "ID=rhel;VERSION_ID=8.10;ID_LIKE=fedora;PLATFORM_ID=platform:el8",
                "redhat redhat_8 redhat_8_10 rhel rhel_8 rhel_8_10",
            ),
            (
                "ID=centos;VERSION_ID=10;ID_LIKE='rhel fedora'",
                "centos centos_10 redhat redhat_10 rhel rhel_10",
            ),
            (
                "ID=ol;VERSION_ID=7.9;ID_LIKE=fedora",
                "ol ol_7 ol_7_9 redhat redhat_7 redhat_7_9 rhel rhel_7 rhel_7_9",
            ),
            (
                "ID=other;VERSION_ID=2;ID_LIKE=fedora;PLATFORM_ID=platform:el9",
                "other other_2 redhat redhat_9 rhel rhel_9",
            ),
            (
                "ID=amzn;VERSION_ID=2;ID_LIKE='centos rhel fedora'",
                "amzn amzn_2 redhat rhel",
            ),
        ] {
            assert_eq!(classes_of(release), expected);
        }
    }

    #[test]
    fn other_families_have_their_classes() {
        for (release, expected) in [
            ("ID=fedora;VERSION_ID=41;VERSION_CODENAME=\"\"", "fedora fedora_41"),
            ("ID=amzn;VERSION_ID=2023;ID_LIKE=fedora", "amzn amzn_2023 fedora"),
            (
                "ID=remix;VERSION_ID=39;ID_LIKE='rhel fedora';PLATFORM_ID=platform:f39",
                "fedora redhat remix remix_39 rhel",
            ),
            (
                "ID=sles;VERSION_ID=16;ID_LIKE=suse",
                "SLES SLES_16 SuSE SuSE_16 sles sles_16 suse suse_16",
            ),
            (
                "ID=opensuse-leap;VERSION_ID=16;ID_LIKE='suse opensuse'",
                "SuSE SuSE_16 opensuse opensuse_16 opensuse_leap opensuse_leap_16 suse suse_16",
            ),
            (
                "ID=linuxmint;VERSION_ID=22;ID_LIKE='ubuntu debian';UBUNTU_CODENAME=noble",
                "debian linuxmint linuxmint_22 ubuntu ubuntu_noble",
            ),
        ] {
            assert_eq!(classes_of(release), expected);
        }
    }

    #[test]
    fn missing_os_release_gives_no_class() {
        assert!(classes(tempfile::tempdir().unwrap().path()).is_empty());
    }
}
