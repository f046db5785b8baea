//! What a control script and its log say about the file systems and addresses of the package.
//!
//! The kernel does not record who mounted a file system, and other packages may start at the same time. The log is the only record that
//! the scripts of Serviceguard and of earlier versions keep.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// The most that is read of a script or a log.
const MAX_BYTES: u64 = 4 << 20;
/// The most characters that are quoted from an error in a log.
const MAX_ERROR: usize = 1000;

/// The text of a regular file from `offset` on; empty if it cannot be read.
pub(super) fn read_from(path: &Path, offset: u64) -> String {
    let mut bytes = Vec::new();
    if fs::metadata(path).is_ok_and(|file| file.is_file()) {
        let _ = File::open(path).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            file.take(MAX_BYTES).read_to_end(&mut bytes)
        });
    }
    String::from_utf8_lossy_owned(bytes)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"'=;()`,".contains(c)))
        .filter(|word| !word.is_empty())
}

/// The paths and addresses in a script, and in the files of its directory that it names.
pub(super) fn named_by(script: &Path) -> BTreeSet<String> {
    let text = read_from(script, 0);
    // The last path component of each word. A file next to the script is read too if its name is among them.
    let used: BTreeSet<&str> = words(&text).filter_map(|word| word.rsplit('/').next()).collect();
    let mut texts: Vec<String> = script
        .parent()
        .and_then(|dir| fs::read_dir(dir).ok())
        .into_iter()
        .flatten()
        .flatten()
        .filter(|file| file.file_name().to_str().is_some_and(|name| used.contains(name)))
        .map(|file| read_from(&file.path(), 0))
        .collect();
    texts.push(text.clone());

    texts
        .iter()
        .flat_map(|text| words(text))
        .filter_map(path_or_address)
        .collect()
}

/// The normal form of an absolute path, or of an IP address without its prefix length. `None` for any other word.
fn path_or_address(word: &str) -> Option<String> {
    let before_slash = word.split_once('/').map_or(word, |(first, _)| first);
    // Nothing precedes the first slash of an absolute path. In `10.0.0.1/24`, the address does.
    if before_slash.is_empty() {
        return Some(word.trim_end_matches('/').to_string());
    }
    before_slash.parse::<std::net::IpAddr>().ok().map(|ip| ip.to_string())
}

/// The end of a log.
fn tail(log: &Path) -> String {
    let length = fs::metadata(log).map_or(0, |file| file.len());
    read_from(log, length.saturating_sub(MAX_BYTES))
}

/// The first error that a control script made from our template has logged since the last start or halt began.
pub(super) fn first_error(log: &Path) -> Option<String> {
    let text = tail(log);
    let begun = text
        .rfind("\": Starting package at ")
        .max(text.rfind("\": Halting package at "))?;
    let error = text[begun..].lines().find_map(|line| line.split_once("\": ERROR: "))?.1;
    Some(
        error
            .trim_end_matches("; undoing the start")
            .chars()
            .take(MAX_ERROR)
            .collect(),
    )
}

/// A path as the mount table has it: without symbolic links.
fn as_mounted(point: &str) -> String {
    let point = fs::canonicalize(point).unwrap_or_else(|_| point.into());
    point.to_string_lossy().into_owned()
}

/// What a script has logged, in the words of Serviceguard's template and of ours.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Logged {
    pub mount_points: BTreeSet<String>,
    /// Those of them where the script found its file system mounted already.
    pub adopted: BTreeSet<String>,
    /// The mount points whose users it has killed.
    pub busy: BTreeSet<String>,
    /// In the order of activation; DRBD resources as `drbd:NAME`.
    pub volume_groups: Vec<String>,
}

impl Logged {
    /// From this offset of the log on.
    pub fn since(log: &Path, offset: u64) -> Logged {
        Logged::parse(&read_from(log, offset))
    }

    /// Since the last start of the package.
    pub fn since_last_start(log: &Path) -> Logged {
        let text = tail(log);
        let last = text.rsplit_once("\": Starting package at ");
        Logged::parse(last.map_or("", |(_, last)| last))
    }

    fn parse(text: &str) -> Logged {
        let mut logged = Logged::default();
        let messages = text
            .lines()
            .filter_map(|line| line.split_once(" - Node \"")?.1.split_once("\": "));
        for (_, message) in messages {
            // A mount is logged as `Mounting DEVICE at POINT`, or as `DEVICE is mounted at POINT already`. The second form makes it
            // adopted.
            let between = |before: &str, after: &str| message.split_once(before)?.1.strip_suffix(after);
            let mounting = message
                .strip_prefix("Mounting ")
                .and_then(|rest| rest.split_once(" at "));
            if let Some(point) = mounting
                .map(|(_, point)| point)
                .or(between(" is mounted at ", " already"))
            {
                let point = as_mounted(point);
                if mounting.is_none() {
                    logged.adopted.insert(point.clone());
                }
                logged.mount_points.insert(point);
            } else if let Some(point) = message.strip_prefix("Killing the processes that use ") {
                logged.busy.insert(as_mounted(point));
            } else if let Some(rest) = message.strip_prefix("Activating volume group ") {
                let name = rest.split(' ').next().unwrap_or_default().trim_end_matches('.');
                logged.volume_groups.push(name.trim_start_matches("/dev/").to_string());
            } else if let Some(name) = between("Making the DRBD resource ", " primary") {
                logged.volume_groups.push(format!("drbd:{name}"));
            }
        }
        logged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_and_included_file_name_paths_and_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("control");
        fs::write(&script, "# /comment\n. $dir/vars\nip addr add 10.0.0.9/24 dev eth0\n").unwrap();
        fs::write(dir.path().join("vars"), "FS[0]=\"/srv/a/\"; X=1\n").unwrap();
        fs::write(dir.path().join("other"), "FS[0]=/srv/b\n").unwrap();
        assert_eq!(Vec::from_iter(named_by(&script)), ["/srv/a", "10.0.0.9"]);
    }

    /// Released scripts keep these lines, so they are a format and must not be reworded.
    #[test]
    fn lines_of_the_template_are_understood() {
        let template = include_str!("../../../../share/templates/serviceguard/csync.script.template");
        let messages = template
            .lines()
            .filter_map(|line| line.trim().strip_prefix("log \"")?.strip_suffix('"'));
        let logged = Logged::parse(&String::from_iter(
            messages.map(|text| format!("- - Node \"a\": {text}\n")),
        ));
        assert_eq!(logged.volume_groups, ["drbd:$1", "$vg"]);
        for points in [logged.mount_points, logged.adopted, logged.busy] {
            assert_eq!(Vec::from_iter(points), ["${FS[i]}"]);
        }
    }

    #[test]
    fn log_names_storage() {
        let logged = Logged::parse(
            "Jun 15 04:52:10 - Node \"a\": Activating volume group /dev/vg01 with exclusive option.\n\
             Jun 15 04:52:10 - Node \"a\": Making the DRBD resource r0 primary\n\
             Jun 15 04:52:12 - Node \"a\": Mounting /dev/vg01/lvol1 at /no such\n\
             Jun 15 04:52:12 - Node \"a\": /dev/b is mounted at /none already\nMounting /dev/c at /output\n",
        );
        assert_eq!(logged.volume_groups, ["vg01", "drbd:r0"]);
        assert_eq!(Vec::from_iter(logged.mount_points), ["/no such", "/none"]);
    }
}
