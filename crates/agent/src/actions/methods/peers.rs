//! `MethodPeers`: the hosts that call methods here, or that methods are called on. Fetches files from their `rpc_out`.

use std::io::Read;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::method_call::bundle::LIMIT;
use crate::method_call::{bundle, spool};
use crate::sources::is_local;
use crate::{BytesPath, Query, Run};
use dsau_base::hosts::HostName;
use dsau_transfer::fsx::{Entry, Kind, Select, Source, SourceError};

/// The most files that are fetched from one host for one rule in a run.
pub const AT_ONCE: usize = 64;

/// The name of a file, and its content or an error.
pub(crate) type Fetched = (BString, Result<Vec<u8>, String>);

/// The hosts of `MethodPeers`, each as [`qualified`] returns it. Invalid names are left out.
pub fn listed(query: &Query<'_>) -> Vec<BString> {
    let words = query.list("MethodPeers");
    words
        .iter()
        .map(|word| qualified(query, word))
        .filter(|host| bundle::is_host(host))
        .collect()
}

/// The name in lower case. A name without a domain gets that of this host.
pub fn qualified(query: &Query<'_>, host: &[u8]) -> BString {
    let mut name = BString::from(host.trim().to_ascii_lowercase());
    let domain = HostName::new(&query.machine.host().full).domain();
    if let Some(domain) = domain
        && !name.contains_str(".")
        && !name.contains_str(":")
    {
        name.push(b'.');
        name.extend_from_slice(domain.to_ascii_lowercase().as_bytes());
    }
    name
}

pub fn is_own_name(query: &Query<'_>, host: &BStr) -> bool {
    let own = query.machine.host();
    let address = host.to_str().ok().and_then(|text| text.parse().ok());
    qualified(query, host) == own_name(query)
        || host.eq_ignore_ascii_case(own.short.as_bytes())
        || own.interfaces.iter().any(|one| Some(one.address) == address)
}

pub fn own_name(query: &Query<'_>) -> BString {
    query.machine.host().full.to_ascii_lowercase().into()
}

/// The directory in which a peer leaves files for `host`. All hosts have the same work directory.
pub fn left_for(query: &Query<'_>, host: &BStr) -> PathBuf {
    spool::outgoing(query.paths).join(host.as_path())
}

/// Fetches the calls that a peer has left in `dir`, and whose file names pass `fits`.
pub(crate) fn calls(
    run: &mut Run<'_>,
    peer: &BStr,
    dir: &Path,
    fits: &dyn Fn(&BStr) -> bool,
) -> Result<Vec<Fetched>, String> {
    // `join("")` adds a slash at the end. That slash is needed because the server grants access to the directory only, and not to the
    // directories above it.
    let dir = &dir.join("");
    let found = ask(run, peer, |source| {
        let entries = source.manifest(dir, &direct_children())?;
        if let Some((_, why)) = source.unread().first() {
            return Err(SourceError::Refused(format!("some remote files cannot be read: {why}")));
        }
        let wanted = entries
            .iter()
            .filter(|entry| entry.kind == Kind::File && fits(entry.path.as_bstr()));
        fetch(source, dir, &wanted.take(AT_ONCE).collect::<Vec<_>>())
    });
    match found {
        Err(SourceError::Missing) => Ok(Vec::new()),
        other => other.map_err(|error| describe_error(peer, &error)),
    }
}

/// One file of a peer; `None`: it does not exist yet.
pub(crate) fn fetch_file(run: &mut Run<'_>, peer: &BStr, dir: &Path, name: &BStr) -> Result<Option<Vec<u8>>, String> {
    let path = dir.join(name.as_path());
    let found = ask(run, peer, |source| {
        let entries = source.manifest(&path, &Select::default())?;
        let wanted = entries.iter().filter(|entry| entry.kind == Kind::File);
        fetch(source, &path, &wanted.take(1).collect::<Vec<_>>())
    });
    match found.map(|mut found| found.pop()) {
        Ok(Some((_, content))) => content
            .map(Some)
            .map_err(|why| format!("answer from {peer} rejected: {}", dsau_base::log::clean(&why))),
        Ok(None) => Err(format!("{peer}: the answer is not a regular file")),
        Err(SourceError::Missing) => Ok(None),
        Err(error) => Err(describe_error(peer, &error)),
    }
}

fn direct_children() -> Select {
    Select {
        recurse: 1,
        ..Select::default()
    }
}

/// Calls `ask` with a connection to the cfservd of a peer.
fn ask<T>(
    run: &mut Run<'_>,
    peer: &BStr,
    ask: impl FnOnce(&mut dyn Source) -> Result<T, SourceError>,
) -> Result<T, SourceError> {
    if is_local(peer) {
        return Err(SourceError::Unreachable("it is this machine".into()));
    }
    let options = run.open_options();
    run.with_source(peer, &options, |_, source| ask(source))?
}

/// Files larger than [`LIMIT`] are not fetched.
fn fetch(source: &mut dyn Source, root: &Path, wanted: &[&Entry]) -> Result<Vec<Fetched>, SourceError> {
    let (fit, large): (Vec<&Entry>, Vec<&Entry>) = wanted.iter().partition(|entry| entry.size <= LIMIT as u64);
    let mut found: Vec<Fetched> = large
        .into_iter()
        .map(|entry| (entry.path.clone(), Err("it is too large".into())))
        .collect();
    source.fetch(root, &fit, &mut |entry, content| {
        let content = content.map_err(|error| error.to_string()).and_then(|content| {
            let mut bytes = Vec::new();
            let read = content.take(LIMIT as u64 + 1).read_to_end(&mut bytes);
            read.map(|_| bytes).map_err(|error| error.to_string())
        });
        found.push((entry.path.clone(), content));
        Ok(())
    })?;
    Ok(found)
}

fn describe_error(peer: &BStr, error: &SourceError) -> String {
    let text = dsau_base::log::clean(&error.to_string());
    match error {
        SourceError::Unreachable(_) => format!("{peer} cannot be reached: {text}"),
        SourceError::Authentication(_) => format!("authentication with {peer} failed: {text}"),
        SourceError::Refused(_) => format!("{peer} denied access to this host: {text}"),
        _ => format!("{peer}: {text}"),
    }
}
