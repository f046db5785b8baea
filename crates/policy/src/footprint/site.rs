//! Which files of the site the source of a copy names. The source is a path on the master; the results are relative to the top of the
//! site, such as `master_files/web/etc/motd`.

use bstr::{BStr, BString, ByteSlice};

/// The name of an encrypted file of the site ends in this. Hosts get the file without it.
pub const SECRET_SUFFIX: &str = ".age";

/// The top of the site, on a single master and on the disk of a cluster package.
const TOP: &str = "/cfengine_master/";

/// For a source whose variables are expanded. The result has no `.` and no repeated slashes. `None` if it is outside of the site.
pub fn path_in_site(source: &[u8]) -> Option<BString> {
    let source = [source, b"/"].concat();
    let start = match source.find("/master_files/") {
        Some(slash) => slash + 1,
        None => source.find(TOP)? + TOP.len(),
    };
    let names = source[start..]
        .split_str("/")
        .filter(|name| !matches!(*name, b"" | b"."));
    Some(bstr::join("/", names).into())
}

/// For a pattern. A `*` at its start may stand for the top of the site, so such a pattern is returned whole.
pub fn pattern_in_site(source: &[u8]) -> Option<&[u8]> {
    if let Some(slash) = source.find("/master_files") {
        return Some(&source[slash + 1..]);
    }
    if let Some((_, inside)) = source.split_once_str(TOP) {
        return Some(inside);
    }
    source.starts_with(b"*").then_some(source)
}

/// Removes the top of the site from a path. Any other path stays as it is.
pub fn below_site(path: &[u8]) -> &BStr {
    path.rsplit_str(TOP).next().unwrap_or_default().as_bstr()
}
