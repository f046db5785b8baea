//! What `--diff` prints.

use std::io::Read;
use std::path::Path;

use bstr::BString;

use dsau_base::diff;

/// Bytes of the largest content that is shown as a diff.
pub const MAX_SIZE: u64 = 1 << 20;

/// A change besides the content: a line with the path, then one for each side.
pub fn about(path: &Path, lines: impl IntoIterator<Item = String>) -> Vec<BString> {
    let mut out = vec![BString::from(format!("diff {}", path.display()))];
    out.extend(lines.into_iter().map(BString::from));
    if out.len() == 1 { Vec::new() } else { out }
}

/// `old mode 600`, `new mode 644`; nothing if they are equal.
pub fn mode(old: u32, new: u32) -> Vec<String> {
    old_and_new("mode", (old != new).then(|| (format!("{old:o}"), format!("{new:o}"))))
}

/// `old owner …`, `new owner …`, and the like.
pub fn old_and_new(what: &str, change: Option<(String, String)>) -> Vec<String> {
    change.map_or_default(|(old, new)| vec![format!("old {what} {old}"), format!("new {what} {new}")])
}

/// A unified diff of two contents; nothing if they are equal. For binary content, one line says that it differs.
pub fn unified(path: &Path, old: &[u8], new: &[u8]) -> Vec<BString> {
    if old != new && (old.contains(&0) || new.contains(&0)) {
        return vec![format!("Binary content of {} differs", path.display()).into()];
    }
    let shown = path.display();
    diff::unified(&shown.to_string(), &format!("{shown} (new)"), old, new)
}

/// Stands for the diff of contents above [`MAX_SIZE`].
pub fn too_large(path: &Path) -> Vec<BString> {
    vec![format!("{} is too large to display", path.display()).into()]
}

/// Stands for the diff of a file that not everybody may read.
pub fn private(path: &Path) -> Vec<BString> {
    vec![format!("Content of {} differs (not shown: the file is private)", path.display()).into()]
}

/// Stands for the diff of a file that has a secret.
pub fn secret(path: &Path) -> Vec<BString> {
    vec![format!("Content of {} differs (not shown: it has a secret)", path.display()).into()]
}

/// As [`unified`], with the content of the old file, if there is one.
pub fn with_file(path: &Path, old: Option<impl Read>, new: &[u8]) -> Vec<BString> {
    let mut content = Vec::new();
    if let Some(file) = old {
        // An unreadable file is shown as empty; replacing it fails with the reason.
        let _ = file.take(MAX_SIZE + 1).read_to_end(&mut content);
    }
    if content.len().max(new.len()) as u64 > MAX_SIZE {
        too_large(path)
    } else {
        unified(path, &content, new)
    }
}

#[cfg(test)]
mod tests {
    use bstr::ByteSlice;

    use super::*;

    fn diff(old: &str, new: &str) -> String {
        bstr::join("\n", unified(Path::new("/f"), old.as_bytes(), new.as_bytes()))
            .to_str_lossy()
            .into_owned()
    }

    #[test]
    fn changed_line_has_context() {
        let old = "1\n2\n3\n4\n5\n6\n7\n8\n";
        let new = "1\n2\n3\n4\nfive\n6\n7\n8\n";
        assert_eq!(
            diff(old, new),
            "--- /f\n+++ /f (new)\n@@ -2,7 +2,7 @@\n 2\n 3\n 4\n-5\n+five\n 6\n 7\n 8"
        );
        assert_eq!(diff("", "a\n"), "--- /f\n+++ /f (new)\n@@ -0,0 +1,1 @@\n+a");
        assert_eq!(diff("a", "a"), "");
        assert_eq!(
            diff("a", "a\n"),
            "--- /f\n+++ /f (new)\n@@ -1,1 +1,1 @@\n-a\n\\ No newline at end of file\n+a"
        );
    }

    #[test]
    fn binary_content_is_not_shown() {
        assert_eq!(diff("\0a", "b"), "Binary content of /f differs");
    }
}
