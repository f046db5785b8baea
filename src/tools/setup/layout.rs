//! Where each file goes, also for `make install` and the packages; see `pkg/install`.

use std::io;
use std::path::PathBuf;

use clap_complete::Shell;

use crate::tools::all;
use crate::tools::fan::spellings;
use crate::tools::packaged::FILES;
use dsau_base::sys::Paths;

pub(super) const EXAMPLE_SITE: &str = "/opt/dsau/share/cfengine/site/";
pub(super) const ROLE_LIBRARY: &str = "/opt/dsau/share/roles/";

/// Source directory, target directory, and mode of the files. The first entry that matches a file counts.
const DIRECTORIES: &[(&str, &str, u32)] = &[
    (
        "share/templates/cfengine/",
        "/opt/dsau/share/cfengine/templates/",
        0o644,
    ),
    (
        "share/templates/serviceguard/",
        "/opt/dsau/share/serviceguard/templates/",
        0o644,
    ),
    ("share/examples/", "/opt/dsau/share/cfengine/examples/", 0o644),
    ("share/site/", EXAMPLE_SITE, 0o644),
    ("share/roles/", ROLE_LIBRARY, 0o644),
    ("share/doc/", "/opt/dsau/share/doc/", 0o644),
    ("share/mibs/", "/usr/share/snmp/mibs/", 0o644),
    ("init/init.d/", "/usr/sbin/init.d/", 0o755),
    ("init/resource.d/", "/usr/lib/ocf/resource.d/dsau/", 0o755),
    ("init/libexec/", "/opt/dsau/libexec/", 0o755),
    ("init/systemd/", "/usr/lib/systemd/system/", 0o644),
    ("init/system-preset/", "/usr/lib/systemd/system-preset/", 0o644),
    ("init/tmpfiles.d/", "/usr/lib/tmpfiles.d/", 0o644),
    ("init/sysusers.d/", "/usr/lib/sysusers.d/", 0o644),
    ("init/", "/etc/", 0o644),
];

/// The source directories whose scripts are installed as executable, because administrators copy them into their own policy.
const WITH_SCRIPTS: [&str; 2] = ["share/site/", "share/roles/"];

/// The directories that are installed empty, with their modes.
const EMPTY: &[(&str, u32)] = &[
    ("/opt/dsau/libexec", 0o755),
    ("/etc/cmcluster", 0o755),
    ("/var/opt/dsau/cfengine", 0o755),
    ("/var/opt/dsau/cfengine/inputs", 0o755),
    ("/var/opt/dsau/cfengine/ppkeys", 0o700),
    ("/var/opt/dsau/cfengine/outputs", 0o700),
    ("/var/opt/dsau/cfengine/state", 0o700),
];

pub(super) enum Content {
    Bytes(Vec<u8>),
    /// A copy of this file.
    Program(PathBuf),
    Link(PathBuf),
    Directory,
}

pub(super) struct Entry {
    /// Without the prefix of `DSAU_ROOT`.
    pub path: String,
    pub mode: u32,
    pub content: Content,
    /// A file for the administrator, which is never replaced.
    pub setting: bool,
}

impl Entry {
    pub fn file(path: impl Into<String>, mode: u32, content: &[u8]) -> Entry {
        let path = path.into();
        Entry {
            setting: path.starts_with("/etc/"),
            path,
            mode,
            content: Content::Bytes(content.to_vec()),
        }
    }

    fn new(path: impl Into<String>, mode: u32, content: Content) -> Entry {
        Entry {
            path: path.into(),
            mode,
            content,
            setting: false,
        }
    }

    fn link(path: impl Into<String>, target: impl Into<PathBuf>) -> Entry {
        Entry::new(path, 0o777, Content::Link(target.into()))
    }
}

/// All that is installed.
pub(super) fn entries(paths: &Paths) -> io::Result<Vec<Entry>> {
    let mut entries = programs(paths)?;
    for (path, mode) in EMPTY {
        entries.push(Entry::new(*path, *mode, Content::Directory));
    }
    for (source, content, target) in FILES {
        if let Some(page) = source.strip_prefix("man/") {
            let section = page.rsplit('.').next().unwrap_or_default();
            entries.push(Entry::file(
                format!("/usr/share/man/man{section}/{page}"),
                0o644,
                content,
            ));
        } else if let Some((from, to, mode)) = DIRECTORIES.iter().find(|(from, ..)| source.starts_with(from)) {
            let path = format!("{to}{}", &source[from.len()..]);
            entries.push(match target {
                Some(target) => Entry::link(path, target),
                None if WITH_SCRIPTS.contains(from) && content.starts_with(b"#!") => Entry::file(path, 0o755, content),
                None => Entry::file(path, *mode, content),
            });
        }
    }

    // Where /sbin is not a link to /usr/sbin, the start scripts need a link there.
    if paths.at("/sbin").is_dir() && !paths.at("/sbin").is_symlink() {
        entries.push(Entry::link("/sbin/init.d", "../usr/sbin/init.d"));
    }
    entries.push(Entry::link(
        "/etc/cmcluster/scripts/mscripts/utils.sh",
        "../../../../opt/dsau/libexec/package_utils.sh",
    ));
    entries.push(Entry::link("/opt/dsau/doc/cfengine", "../share/doc/cfengine"));
    for name in ["cfagent", "cfexecd", "cfkey", "cfrun", "cfservd", "cfshow"] {
        let path = format!("/var/opt/dsau/cfengine/bin/{name}");
        entries.push(Entry::link(path, format!("/opt/dsau/sbin/{name}")));
    }

    entries.extend(completions());
    Ok(entries)
}

/// The completion scripts of all tools for bash, zsh and fish.
fn completions() -> Vec<Entry> {
    let mut entries = Vec::new();
    for tool in all() {
        // The package bash-completion already has files of these two names, for another suite. So ours go to a directory of dsau.
        let bash = match tool.name {
            "cfagent" | "cfrun" => "/opt/dsau/share/bash-completion/",
            _ => "/usr/share/bash-completion/completions/",
        };
        let name = tool.name;
        for (shell, path) in [
            (Shell::Bash, format!("{bash}{name}")),
            (Shell::Zsh, format!("/usr/share/zsh/vendor-completions/_{name}")),
            (Shell::Fish, format!("/usr/share/fish/vendor_completions.d/{name}.fish")),
        ] {
            let text = crate::tools::completion::generate(shell, tool);
            entries.push(Entry::new(path, 0o644, Content::Bytes(text)));
        }
    }
    entries
}

/// The programs, and the links by which the tools are called.
fn programs(paths: &Paths) -> io::Result<Vec<Entry>> {
    let dsau = std::env::current_exe()?;
    // Each tool is a link to dsau, except cfservd, which has a program of its own. `cargo install` puts it beside this program.
    // If it is neither there nor installed already, cfservd becomes a link too.
    let beside = dsau.with_file_name("cfservd");
    let installed = paths.opt().join("sbin/cfservd");
    let cfservd = [beside, installed].into_iter().find(|path| path.is_file());
    let notices = dsau.with_file_name("NOTICES");
    let mut entries = vec![Entry::new("/opt/dsau/bin/dsau", 0o755, Content::Program(dsau))];
    // The archive of a release has this file.
    if notices.is_file() {
        entries.push(Entry::new("/opt/dsau/share/NOTICES", 0o644, Content::Program(notices)));
    }
    for (name, directory) in super::tools() {
        let path = format!("/opt/dsau/{directory}/{name}");
        match (name, &cfservd) {
            ("dsau", _) => {}
            ("cfservd", Some(from)) => entries.push(Entry::new(path, 0o755, Content::Program(from.clone()))),
            _ if directory == "bin" => entries.push(Entry::link(path, "dsau")),
            _ => entries.push(Entry::link(path, "../bin/dsau")),
        }
        let target = format!("../../opt/dsau/{directory}/{name}");
        entries.push(Entry::link(format!("/usr/{directory}/{name}"), target));
    }

    // Any user may run `cfrun --check`, and both tools with `--master`, so they are also in /usr/bin.
    for name in ["cfrun", "cfshow"] {
        entries.push(Entry::link(
            format!("/usr/bin/{name}"),
            format!("../../opt/dsau/sbin/{name}"),
        ));
    }
    for spelling in spellings::ALL {
        let path = format!("/opt/dsau/lib/spellings/{}", spelling.name);
        entries.push(Entry::link(path, "../../bin/dsau"));
    }
    Ok(entries)
}
