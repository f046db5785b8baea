//! Packs files for `unpack.sh`, so that no system needs tar. Each has a line `KIND MODE TIME SIZE PATH`, and then its content.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::WizardError;

/// Packs `parts`, each of which is a directory and the name of a file or tree in it. Within a tree, entries whose file name `is_excluded`
/// are left out. Links are left out everywhere.
pub(crate) fn pack(parts: &[(&Path, &str)], is_excluded: &dyn Fn(&[u8]) -> bool) -> Result<Vec<u8>, WizardError> {
    let mut out = Vec::new();
    for (dir, name) in parts {
        let failed = WizardError::io(format!("cannot read {}", dir.join(name).display()));
        add(&mut out, dir, Path::new(name), is_excluded).map_err(failed)?;
    }
    Ok(out)
}

fn add(out: &mut Vec<u8>, top: &Path, name: &Path, is_excluded: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
    let path = top.join(name);
    let bytes = name.as_os_str().as_bytes();
    let meta = fs::symlink_metadata(&path)?;
    if bytes.contains(&b'\n') {
        return Err(io::Error::other(format!("{name:?} has a newline in its name")));
    }

    let (kind, content) = match meta.file_type() {
        kind if kind.is_dir() => ('d', Vec::new()),
        kind if kind.is_file() => ('f', fs::read(&path)?),
        _ => return Ok(()),
    };

    out.extend(format!("{kind} {:o} {} {} ", meta.mode() & 0o777, meta.mtime(), content.len()).bytes());
    // The slash after the path keeps the shell from dropping blanks at its end.
    out.extend([bytes, b"/\n", &content].concat());

    if meta.is_dir() {
        for entry in fs::read_dir(&path)? {
            let entry = entry?.file_name();
            if !is_excluded(entry.as_bytes()) {
                add(out, top, &name.join(entry), is_excluded)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_setup::process::run_with_input;

    #[test]
    fn shell_unpacks_what_was_packed() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let files: [(&str, &[u8]); 3] = [("a/empty", b""), ("a/b/ $x\\ ", b"f 1 2 3\n\0\xff"), ("a/z", b"z")];
        fs::create_dir_all(from.path().join("a/b")).unwrap();
        for (name, content) in files.iter().chain([&("a/.hidden", &b""[..])]) {
            fs::write(from.path().join(name), content).unwrap();
        }

        let packed = pack(&[(from.path(), "a")], &|name| name.starts_with(b".")).unwrap();
        let mut shell = std::process::Command::new("/bin/sh");
        let script = concat!(include_str!("scripts/unpack.sh"), "set -e; unpack \"$1\" \"$2\"");
        shell
            .args(["-c", script, "sh", &packed.len().to_string()])
            .arg(to.path());
        assert_eq!(run_with_input(&mut shell, &packed).unwrap().status, 0);
        for (name, content) in files {
            let [old, new] = [&from, &to].map(|dir| fs::metadata(dir.path().join(name)).unwrap());
            assert_eq!((old.mode(), old.mtime()), (new.mode(), new.mtime()));
            assert_eq!(fs::read(to.path().join(name)).unwrap(), content);
        }
        assert!(!to.path().join("a/.hidden").exists());
    }
}
