//! The resource file `cfrc`: how this kind of system mounts, and where its tables are.
//!
//! Its lines are `class.name: value`; those for the classes of other systems are ignored.

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::Path;

use bstr::{BString, ByteSlice};

use crate::reporting::report::Report;
use dsau_base::sys::{Paths, at};

/// Bytes of the largest file that is read.
const MAX_BYTES: u64 = 64 * 1024;

/// The names that the file may set. One that has no effect here comes with the reason.
static NAMES: &[(&str, Option<&str>)] = &[
    ("mountcomm", None),
    ("unmountcomm", None),
    ("ethernet", None),
    ("mountopts", None),
    ("fstab", None),
    ("maildir", None),
    ("netstat", Some("routes are read from the kernel")),
    ("pscomm", Some("processes are read from the kernel")),
    ("psopts", Some("processes are read from the kernel")),
];

/// The values for this class of system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources(HashMap<&'static str, BString>);

impl Resources {
    /// Reads the file, if there is one. Wrong lines are reported, and the others count.
    pub fn load(paths: &Paths, class: &str, report: &mut Report<'_>) -> Resources {
        let path = paths.inputs().join("cfrc");
        match read(&path) {
            Ok(text) => Resources::parse(&text, class, &path, report),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Resources::default(),
            Err(error) => {
                report.error(format_args!("Cannot read {}: {error}", path.display()));
                Resources::default()
            }
        }
    }

    fn parse(text: &[u8], class: &str, path: &Path, report: &mut Report<'_>) -> Resources {
        let mut found = Resources::default();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }

            let place = format!("{}:{}", path.display(), number + 1);
            let parts = line.split_once_str(":").and_then(|(left, value)| {
                let (line_class, name) = left.trim().split_once_str(".")?;
                Some((line_class.trim(), name.trim(), value.trim()))
            });
            let Some((line_class, name, value)) = parts else {
                report.error(format_args!("{place}: expected class.name: value"));
                continue;
            };

            match NAMES
                .iter()
                .find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name))
            {
                None => {
                    let known: Vec<&str> = NAMES.iter().map(|(name, _)| *name).collect();
                    report.error(format_args!(
                        "{place}: unknown name {}; known: {}",
                        name.as_bstr(),
                        known.join(" ")
                    ));
                }
                Some(_) if line_class != class.as_bytes() => {}
                Some((name, Some(why))) => {
                    report.verbose(format_args!("{place}: {name} has no effect here: {why}"));
                }
                Some((name, None)) => {
                    found.0.insert(name, value.into());
                }
            }
        }
        found
    }

    /// An empty value counts as none.
    pub fn get(&self, name: &str) -> Option<&BString> {
        self.0.get(name).filter(|value| !value.is_empty())
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    at::open_plain(path)?.take(MAX_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "file too large for a resource file",
        ));
    }
    match dsau_base::text::read(&text) {
        Ok(text) => Ok(text.into_owned()),
        Err(why) => Err(io::Error::new(io::ErrorKind::InvalidData, why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reporting::report::testing::Lines;
    use crate::reporting::report::{Levels, Report};

    #[test]
    fn only_lines_of_this_class_count() {
        let text = "# ours\nlinux.mountcomm: /bin/mount -va\nhpux.fstab:/etc/checklist\nlinux.fstab :/etc/tab\n\
            linux.psopts: -ef\nlinux.mount: x\nnonsense\nlinux.maildir:\n";
        let mut lines = Lines::default();
        let levels = Levels {
            verbose: true,
            ..Levels::default()
        };
        let mut report = Report::new(&mut lines, "p", levels);
        let found = Resources::parse(text.as_bytes(), "linux", Path::new("/i/cfrc"), &mut report);
        assert_eq!(found.get("mountcomm").unwrap(), "/bin/mount -va");
        assert_eq!(found.get("fstab").unwrap(), "/etc/tab");
        assert_eq!((found.get("psopts"), found.get("maildir")), (None, None));

        assert_eq!(
            lines.0,
            [
                "p: /i/cfrc:5: psopts has no effect here: processes are read from the kernel",
                "p: /i/cfrc:6: unknown name mount; known: mountcomm unmountcomm ethernet mountopts fstab maildir netstat pscomm psopts",
                "p: /i/cfrc:7: expected class.name: value",
            ]
        );
    }
}
