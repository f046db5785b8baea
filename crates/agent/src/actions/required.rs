//! `required` and `disks`: paths that must exist, and free space on their file systems.

use std::io;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::mounts::{servers, time_limit};
use crate::{Action, BadAttr, BytesPath, Job, Outcome, Run, Work};
use dsau_base::sys::mount_table::{Mount, Mounts};
use dsau_policy::Section;

pub static REQUIRED: Action = named("required");

pub static DISKS: Action = named("disks");

const fn named(name: &'static str) -> Action {
    Action {
        name,
        section: Section::Disks,
        operator: "required",
        work: Work::Each(work),
        is_reversible: true,
        ..Action::DEFAULT
    }
}

/// `freespace=`: the space that must be free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FreeSpace {
    Bytes(u64),
    Percent(u64),
}

/// Parses `freespace=`. The unit is kilobytes, unless the value has `b`, `m` or `%`.
fn parse_free_space(text: &[u8]) -> Option<FreeSpace> {
    let text = text.trim().to_ascii_lowercase();
    if let Some(digits) = text.strip_suffix(b"%") {
        let percent: u64 = digits.to_str().ok()?.trim().parse().ok()?;
        return (percent <= 100).then_some(FreeSpace::Percent(percent));
    }
    crate::rules::promise::size(&text, 1024).map(FreeSpace::Bytes)
}

fn work(run: &mut Run<'_>, job: &Job) {
    let path = match servers::first(run, job.object.as_bstr()) {
        Ok(path) => path,
        Err(why) => {
            run.effects.bad_attr(job, &BadAttr(why));
            return run.record(job, Outcome::Failed);
        }
    };
    let path = path.as_path();
    let shown = path.display().to_string();
    // The space that must be free, with its text for messages.
    let wanted = match run.query.value(job, "freespace") {
        None => None,
        Some(text) => match parse_free_space(&text) {
            Some(room) => Some((room, text)),
            None => {
                run.effects.report.error(format_args!(
                    "{}: invalid value for freespace: {text}",
                    job.place_of("freespace")
                ));
                run.effects.broken = true;
                return run.record(job, Outcome::Failed);
            }
        },
    };

    if is_remote(path) {
        if !run.query.flag(job, "force", false) {
            run.effects
                .report
                .verbose(format_args!("{shown} is on NFS and is not checked"));
            return run.effects.left(job);
        }
        // Reading may block for ever on a file system of a dead server, so that is checked first.
        if let Err(error) = time_limit::look(path)
            && error.kind() == io::ErrorKind::TimedOut
        {
            run.effects.report.error(format_args!("Cannot stat {shown}: {error}"));
            return run.record(job, Outcome::Failed);
        }
    }

    let suspicious = match is_plausible(run, path) {
        Ok(sensible) => !sensible,
        Err(error) => {
            run.effects.report.error(format_args!("Cannot stat {shown}: {error}"));
            return run.record(job, Outcome::Failed);
        }
    };
    if suspicious {
        run.effects
            .report
            .error(format_args!("The file {shown} does not exist or is suspicious."));
    }

    if let Some((room, text)) = wanted
        && path.exists()
    {
        match has_room(path, room) {
            Ok(true) => {}
            Ok(false) => return report_low_space(run, job, &shown, room, &text),
            Err(error) => {
                run.effects
                    .report
                    .error(format_args!("Cannot get the free space of {shown}: {error}"));
                return run.record(job, Outcome::Failed);
            }
        }
    }

    if suspicious {
        run.record(job, Outcome::Failed);
        run.define_all(job, "define");
    } else {
        run.record(job, Outcome::Kept);
    }
}

/// Reports too little free space. That counts as a repair, which sets the classes of `define=`. `text` is the value of `freespace=`.
fn report_low_space(run: &mut Run<'_>, job: &Job, shown: &str, room: FreeSpace, text: &BString) {
    run.effects
        .report
        .inform(format_args!("Free disk space is under {text} for partition"));
    run.effects.report.inform(format_args!("containing {shown}"));

    let classes = run.query.class_list(job, "define");
    let number = text.to_str_lossy();
    let number = number.trim_end_matches(|c: char| !c.is_ascii_digit());
    // cfengine 2 prints a percentage as a negative number.
    let sign = if matches!(room, FreeSpace::Percent(_)) { "-" } else { "" };
    run.effects.report.inform(format_args!(
        "Free space below {sign}{number}, defining {}",
        BString::from(bstr::join(",", &classes))
    ));
    run.record(job, Outcome::Repaired);
}

/// Whether the path exists and is not suspiciously small.
fn is_plausible(run: &mut Run<'_>, path: &Path) -> io::Result<bool> {
    let setting = |run: &Run<'_>, name: &str, default: u64| {
        let text = run.query.get(name).map(|text| run.query.expand(text.as_bstr()));
        text.and_then(|text| text.to_str().ok()?.trim().parse().ok())
            .unwrap_or(default)
    };
    let shown = path.display();
    let meta = match std::fs::metadata(path) {
        Ok(meta) => meta,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };

    if meta.is_dir() {
        let min_count = setting(run, "SensibleCount", 2);
        let min_bytes = setting(run, "SensibleSize", 1000);
        let mut count = 0;
        let mut bytes = 0;
        for entry in std::fs::read_dir(path)? {
            count += 1;
            bytes += entry?.metadata().map_or(0, |meta| meta.len());
            if count >= min_count && bytes >= min_bytes {
                return Ok(true);
            }
        }

        // Without any minimum, an empty directory passes too.
        if min_count == 0 && min_bytes == 0 {
            return Ok(true);
        }
        if count < min_count {
            run.effects
                .report
                .error(format_args!("Filesystem {shown} has only {count} files/directories."));
        } else {
            run.effects.report.error(format_args!(
                "File system {shown} is suspiciously small! ({bytes} bytes)"
            ));
        }
        return Ok(false);
    } else if meta.is_file() {
        let min_size = setting(run, "SensibleSize", 1000);
        if meta.len() < min_size {
            run.effects.report.inform(format_args!(
                "File {shown} is only {} bytes long (expected at least {min_size})",
                meta.len()
            ));
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether enough space is free for users other than root.
fn has_room(path: &Path, room: FreeSpace) -> io::Result<bool> {
    let fs = nix::sys::statvfs::statvfs(path)?;
    let unit = u128::from(fs.fragment_size());
    let free = u128::from(fs.blocks_available()) * unit;
    let total = u128::from(fs.blocks()) * unit;
    Ok(match room {
        FreeSpace::Bytes(bytes) => free >= u128::from(bytes),
        FreeSpace::Percent(percent) => free * 100 >= total * u128::from(percent),
    })
}

/// Whether a path is on a remote file system. Only the mount table is read, because that file system may not answer.
fn is_remote(path: &Path) -> bool {
    Mounts::read().is_ok_and(|mounts| mounts.holding(path).is_some_and(Mount::is_remote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_in_kilobytes() {
        assert_eq!(parse_free_space(b"10"), Some(FreeSpace::Bytes(10 * 1024)));
        assert_eq!(parse_free_space(b"10b"), Some(FreeSpace::Bytes(10)));
        assert_eq!(parse_free_space(b"5%"), Some(FreeSpace::Percent(5)));
        assert_eq!(
            (parse_free_space(b"101%"), parse_free_space(b"x"), parse_free_space(b"")),
            (None, None, None)
        );
    }

    #[test]
    fn limits_of_free_space() {
        assert!(has_room(Path::new("/"), FreeSpace::Bytes(0)).unwrap());
        assert!(!has_room(Path::new("/"), FreeSpace::Bytes(u64::MAX)).unwrap());
    }
}
