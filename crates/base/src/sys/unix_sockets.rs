//! Sockets in the file system that a process has bound.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Component, Path, PathBuf};

/// Whether the socket at a path is in use. Of a socket that was bound to a relative path or below another root, only the end of
/// the path is known (`private/smtp` of postfix); any path with that ending counts as in use.
pub fn is_in_use(path: &Path) -> bool {
    any_bound(&|name| path.ends_with(known_part(name)) || fs::canonicalize(name).is_ok_and(|name| name == path))
}

/// Whether a socket in a directory, or below it, is in use.
pub fn is_any_in_use(directory: &Path) -> bool {
    let is_socket = |path: PathBuf| path.symlink_metadata().is_ok_and(|meta| meta.file_type().is_socket());
    any_bound(&|name| {
        // The path to which a socket was bound may be relative, or below another root. So it counts if the directory has a socket with
        // its last component, or with its known ending, or if the path really leads into the directory.
        name.file_name().is_some_and(|last| is_socket(directory.join(last)))
            || is_socket(directory.join(known_part(name)))
            || fs::canonicalize(name).is_ok_and(|name| name.starts_with(directory))
    })
}

/// Whether the path of any bound socket satisfies `is_meant`. If the table cannot be read, every socket may be in use.
fn any_bound(is_meant: &dyn Fn(&Path) -> bool) -> bool {
    fs::read("/proc/net/unix").map_or(true, |table| names(&table).any(|name| is_meant(&name)))
}

/// The end of a path after its last `..` or its root. This part is the same from any root and working directory.
fn known_part(name: &Path) -> PathBuf {
    name.components()
        .rev()
        .take_while(|part| matches!(part, Component::Normal(_)))
        .collect::<Vec<_>>()
        .into_iter()
        .rev()
        .collect()
}

/// The eighth column of proc_net_unix(5), which sockets without a name do not have. Abstract names begin with `@`.
fn names(table: &[u8]) -> impl Iterator<Item = PathBuf> + '_ {
    table.split(|byte| *byte == b'\n').skip(1).filter_map(|line| {
        let mut rest = line;
        // Skip seven columns. The line cannot simply be split, because the path may have blanks.
        for _ in 0..7 {
            let start = rest.iter().position(|byte| *byte != b' ')?;
            let end = rest[start..].iter().position(|byte| *byte == b' ')?;
            rest = &rest[start + end..];
        }
        let name = rest.strip_prefix(b" ")?;
        let is_path = !name.is_empty() && !name.starts_with(b"@");
        is_path.then(|| PathBuf::from(std::ffi::OsStr::from_bytes(name)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_blanks_are_read() {
        let table = b"Num       RefCount Protocol Flags    Type St Inode Path\n\
                      0000000000000000: 00000002 00000000 00010000 0001 01 2219 /run/a b\n\
                      0000000000000000: 00000002 00000000 00010000 0001 01 2220 @abstract\n\
                      0000000000000000: 00000003 00000000 00000000 0001 03    1\n\
                      0000000000000000: 00000002 00000000 00010000 0001 01   17 private/smtp\n";
        let found: Vec<PathBuf> = names(table).collect();
        assert_eq!(found, [Path::new("/run/a b"), Path::new("private/smtp")]);
    }
}
