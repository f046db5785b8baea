//! Reads the tree of golden files on a master, for [`dsau_policy::golden_files`].

use std::io::{self, Read};
use std::path::Path;

use bstr::{BStr, ByteSlice};

use dsau_policy::{self as policy, Finding, GoldenFile, Program, SiteNames};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::{Entry, Kind, Select, scan};

/// What is probably wrong in the tree `dir` (`master_files`), with the policy that copies it. `hosts` are the names of the managed
/// hosts: a directory may have the name of one.
pub fn check_golden_files(
    dir: &Path,
    program: &Program,
    hosts: &[String],
    site: &dyn SiteNames,
) -> io::Result<Vec<Finding>> {
    let select = Select {
        recurse: u32::MAX,
        ..Select::default()
    };
    let entries = scan(dir, &select, &mut |_, _| ())?;
    let read = |entry: &Entry| {
        golden_file(entry.path.as_bstr(), entry, || {
            beginning(&dir.join(entry.path.as_path()))
        })
    };
    let files: Vec<_> = entries.iter().filter_map(read).collect();
    Ok(policy::golden_files(
        program,
        &dir.display().to_string(),
        &files,
        hosts,
        site,
    ))
}

/// `path` is that of the entry below the top of the golden files, and `read` returns its [`beginning`].
pub(crate) fn golden_file(path: &BStr, entry: &Entry, read: impl FnOnce() -> Vec<u8>) -> Option<GoldenFile> {
    if !matches!(entry.kind, Kind::File | Kind::Dir | Kind::Link) || path.is_empty() {
        return None;
    }

    let text = if entry.kind == Kind::File { Some(read()) } else { None };
    Some(GoldenFile {
        is_dir: entry.kind == Kind::Dir,
        is_link: entry.kind == Kind::Link,
        mode: if entry.kind == Kind::Link { 0 } else { entry.mode },
        text: text
            .filter(|text| policy::may_have_stray_text(text))
            .unwrap_or_default()
            .into(),
        path: path.into(),
        in_role: None,
    })
}

/// The finding that a master has files for every machine, and that its policy copies none of them.
pub fn check_uncopied_golden_files(program: &Program) -> Option<Finding> {
    let dir = program.context.expand("$(master_files)".into());
    let select = Select {
        recurse: u32::MAX,
        ..Select::default()
    };
    // Usually a rule copies them, and the tree need not be read.
    let finding = policy::uncopied_golden_files(program, &dir.to_str_lossy())?;
    let entries = scan(&dir.as_path().join("all"), &select, &mut |_, _| ()).ok()?;
    entries.iter().any(|entry| entry.kind != Kind::Dir).then_some(finding)
}

/// Reads as much of a file as the lints look at. Empty if the file cannot be read, or no check would find anything in it.
pub(crate) fn beginning(path: &Path) -> Vec<u8> {
    // The buffer gets its full size at once. Otherwise `read_to_end` would begin with a read of only 32 bytes.
    let mut text = Vec::with_capacity(policy::LINTED_BYTES as usize);
    let read =
        dsau_base::sys::at::open_plain(path).and_then(|file| file.take(policy::LINTED_BYTES).read_to_end(&mut text));
    match read {
        Ok(_) if policy::may_have_finding(&text) => text.into_boxed_slice().into(),
        _ => Vec::new(),
    }
}
