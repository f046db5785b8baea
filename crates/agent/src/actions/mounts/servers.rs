//! Files on binary servers: `$(binserver)` in links and required paths, and `linkchildren`.

use std::io;
use std::path::PathBuf;

use bstr::{BStr, BString, ByteSlice};

use super::model::{binary_servers, is_here, mountables, same_host};
use super::time_limit;
use crate::{BytesPath, Query, Run};

const VARIABLE: [&str; 2] = ["$(binserver)", "${binserver}"];

/// The target of `+>` that is searched on the binary servers.
pub const LINK_CHILDREN: &str = "linkchildren";

/// The paths that a text with `$(binserver)` may mean: that of this host first, then one for each binary server.
pub fn candidates(query: &Query<'_>, text: &BStr) -> Vec<BString> {
    if !VARIABLE.iter().any(|variable| text.contains_str(variable)) {
        return vec![text.to_owned()];
    }

    let own = query.get("host").unwrap_or_default();
    let servers = binary_servers(query)
        .into_iter()
        .filter(|server| !is_here(query, server.as_bstr()));
    std::iter::once(own)
        .chain(servers)
        .map(|server| {
            let text = text.replace(VARIABLE[0], &server);
            text.replace(VARIABLE[1], &server).into()
        })
        .collect()
}

/// The first path that exists. A server that does not answer counts as one that lacks it.
pub(crate) fn first(run: &mut Run<'_>, text: &BStr) -> Result<BString, String> {
    let all = candidates(&run.query, text);
    if let [only] = all.as_slice() {
        return Ok(only.clone());
    }
    for path in &all {
        if is_there(run, path) {
            return Ok(path.clone());
        }
    }
    Err(format!(
        "no binary server has {text}; tried {}",
        bstr::join(", ", &all).as_bstr()
    ))
}

fn is_there(run: &mut Run<'_>, path: &BString) -> bool {
    match time_limit::look(path.as_path()) {
        Ok(_) => true,
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => {
            run.effects.report.error(format_args!("Cannot access {path}: {error}"));
            false
        }
    }
}

/// Finds the directory on a binary server whose children are linked into `from`. For `/usr/local/bin`, that is an export that ends in
/// `bin`, or else `bin` in one that ends in `local`, or else `local/bin` in one that ends in `usr`. The exports are tried in the order of
/// `mountables:`.
pub(crate) fn children_of(run: &mut Run<'_>, from: &BStr) -> Result<PathBuf, String> {
    let servers = binary_servers(&run.query);
    let mut resources = mountables(&run.query);
    resources.retain(|(host, _)| servers.iter().any(|server| same_host(&run.query, server, host)));
    let parts: Vec<&[u8]> = from
        .split_str("/")
        .filter(|part| !part.is_empty() && *part != b".")
        .collect();
    // `parts[at]` is the component in which an export must end. The components after it are appended to the path of that export.
    for at in (0..parts.len()).rev() {
        for (_, path) in &resources {
            let last_component = path.trim_end_with(|c| c == '/').rsplit_str("/").next();
            if last_component != Some(parts[at]) {
                continue;
            }
            let mut whole = path.as_path().to_path_buf();
            whole.extend(parts[at + 1..].iter().map(|part| part.as_bstr().as_path()));
            let name = BString::from(whole.as_os_str().as_encoded_bytes());
            // A link to the directory itself would be endless.
            if name != from.trim_end_with(|c| c == '/') && is_there(run, &name) {
                return Ok(whole);
            }
        }
    }
    Err(format!("no binary server provides the directory {from}"))
}
