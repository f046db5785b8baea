//! What remains of a client after its removal, so that the administrator can decide about it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;
use dsau_base::text::same_host;

use crate::site::current_config::CurrentConfig;
use crate::site::staging;

/// How many of the files that the master has distributed are listed by name.
const MAX_LISTED: usize = 10;

/// The lines that say what is left of the client `name`, there and on the master. `is_unconfigured`: management was ended on the client
/// too, and not only on the master. `site`: the configuration without this client.
pub(super) fn report(paths: &Paths, site: &CurrentConfig, name: &str, is_unconfigured: bool) -> Vec<String> {
    let short = HostName::new(name).short();
    // The master distributes the files below `all` to every host, and those below a host's name to that host.
    let golden = paths.master().join("master_files");
    let mut own_dirs: Vec<PathBuf> = [short, name].map(|dir| golden.join(dir)).into();
    own_dirs.dedup();

    let mut lines = vec![format!("Left on {name}:")];
    if !is_unconfigured {
        lines.push("  its policy, cfservd and scheduled runs: if it returns, it will keep applying that policy".into());
    }
    lines.push("  the dsau package, its key pair, and the master's line in /etc/hosts".into());

    let mut files = Vec::new();
    for dir in [&golden.join("all")].into_iter().chain(&own_dirs) {
        collect_files(dir, Path::new("/"), &mut files);
    }
    files.sort();
    files.dedup();

    let such_as = if files.is_empty() { "" } else { ", such as" };
    lines.push(format!(
        "  all files, cron jobs, accounts and packages that the policy installed{such_as}"
    ));
    lines.extend(
        files
            .iter()
            .take(MAX_LISTED)
            .map(|file| format!("    {}", file.display())),
    );
    if files.len() > MAX_LISTED {
        lines.push(format!("    and {} more", files.len() - MAX_LISTED));
    }

    // Files and rules under the short name are still needed while another host has that name too.
    let is_shared = site.hosts().any(|other| same_host(HostName::new(other).short(), short));
    let mut own_names = BTreeSet::from([short, name]);
    if is_shared {
        own_names.remove(short);
    }

    let values = own_names
        .iter()
        .flat_map(|class| [format!("values/{class}.toml"), format!("values/{class}")]);
    let mut on_master: Vec<String> = own_names
        .iter()
        .map(|dir| golden.join(dir))
        .chain(values.map(|path| paths.master().join(path)))
        .filter(|path| path.exists())
        .map(|path| format!("  {}", path.display()))
        .collect();
    // The short name sorts first. A search for it also finds the full name, because `mentions` splits words at dots.
    if let Some(shortest) = own_names.first() {
        on_master.extend(mentions(&paths.master().join("inputs"), shortest));
    }
    if !on_master.is_empty() {
        lines.push("Left on the master:".into());
        lines.extend(on_master);
    }
    lines
}

/// The lines about the secrets that these hosts have received. Call it while the hosts are still in cfrun.hosts.
pub(crate) fn known_secrets(paths: &Paths, names: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    let Some(master) = staging::staged_master(paths) else {
        return lines;
    };

    for name in names {
        match master.secrets_of(name) {
            Ok(files) if files.is_empty() => {}
            Ok(files) => {
                lines.push(format!(
                    "{name} keeps these secrets, also below /var/opt/dsau/cfengine; rotate them:"
                ));
                lines.extend(files.iter().map(|file| format!("  {file}")));
            }
            Err(error) => lines.push(format!("Cannot list the secrets of {name}: {error}")),
        }
    }
    lines
}

/// Adds the files below `dir` under their paths on a client.
fn collect_files(dir: &Path, installed: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let mut path = installed.join(entry.file_name());
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect_files(&entry.path(), &path, files);
        } else {
            // These suffixes are not part of the installed name.
            for suffix in ["age", "cftemplate", "cfdownload"] {
                if path.extension().is_some_and(|extension| extension == suffix) {
                    path.set_extension("");
                }
            }
            files.push(path);
        }
    }
}

/// The lines of the policy that name the host, as in a group.
fn mentions(inputs: &Path, name: &str) -> Vec<String> {
    let mut files: Vec<PathBuf> = fs::read_dir(inputs)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    files.sort();

    let class = name.replace(['-', '.'], "_");
    let mut found = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file).unwrap_or_default();
        for (number, line) in (1..).zip(text.lines()) {
            let code = line.split('#').next().unwrap_or_default();
            let is_mentioned = code
                .split(|c: char| !c.is_alphanumeric() && !"_-.".contains(c))
                // A dot is part of a host name, but it also joins classes.
                .flat_map(|word| word.split('.').chain([word]))
                .any(|word| word == name || word == class);
            if is_mentioned {
                found.push(format!("  {}:{number}: {}", file.display(), code.trim()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_their_installed_names() {
        for name in ["shop.cfdownload", "shop.cftemplate.age"] {
            let dir = tempfile::tempdir().unwrap();
            let mut files = Vec::new();
            fs::write(dir.path().join(name), "").unwrap();
            collect_files(dir.path(), Path::new("/opt"), &mut files);
            assert_eq!(files, [Path::new("/opt/shop")]);
        }
    }

    #[test]
    fn files_of_a_namesake_are_not_leftovers() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        for dir in ["inputs", "master_files/web", "master_files/web.dc2", "values/web"] {
            fs::create_dir_all(paths.master().join(dir)).unwrap();
        }
        fs::write(
            paths.master().join("inputs/cf.main"),
            "web::\na = ( web.dc1 )\nb = ( web.dc2 )\n",
        )
        .unwrap();

        let left_beside = |other: &str| {
            let site = CurrentConfig {
                clients: vec![other.into()],
                ..CurrentConfig::default()
            };
            let prefix = format!("  {}/", paths.master().display());
            let lines = report(&paths, &site, "web.dc2", true);
            lines
                .iter()
                .filter_map(|line| line.strip_prefix(&prefix))
                .map(String::from)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            left_beside("web.dc1"),
            ["master_files/web.dc2", "inputs/cf.main:3: b = ( web.dc2 )"]
        );
        assert_eq!(
            left_beside("db.dc1")[..3],
            ["master_files/web", "master_files/web.dc2", "values/web"]
        );
    }
}
