//! What a built release needs of the source of its download: the members, the golden files that join them, and the label.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::rc::Rc;

use bstr::{BString, ByteSlice};

use super::destination::host_links::HostLinks;
use super::layers::Layers;
use super::listing::Listing;
use super::members::reuse;
use super::members::takeover::Known;
use super::members::unpack::Target;
use super::options::CopyOptions;
use super::role_files::with_source_of;
use super::source::templates::Rendered;
use super::tree;
use crate::Run;
use crate::changes::Owner;
use crate::releases::{Account, SharedKind};
use crate::run::releases::Offer;
use dsau_transfer::fsx::{Dir, Kind, Label, Source, SourceError, Sync, Update};
use dsau_transfer::state::key_of;

/// Reads from the source of an offer. A connection does not outlast a long build, so a lost one is opened again.
fn with_source(
    run: &mut Run<'_>,
    offer: &Offer,
    mut read: impl FnMut(&mut Run<'_>, &mut dyn Source) -> Result<(), SourceError>,
) -> io::Result<()> {
    let mut result = Ok(());
    for delay in crate::actions::copy::RETRIES {
        std::thread::sleep(delay);
        result = with_source_of(run, &offer.copy, &mut read);
        if !matches!(result, Err(SourceError::Unreachable(_))) {
            break;
        }
    }
    result.map_err(|error| match error {
        SourceError::Io(error) => error,
        error => io::Error::other(error),
    })
}

/// What the master knows about the release of an offer, for a host with this value of `database=`.
pub fn label(run: &mut Run<'_>, offer: &Offer, database: &str) -> io::Result<Label> {
    let mut label = Label::default();
    with_source(run, offer, |_, source| {
        let entries = source.manifest(offer.top(), &Label::select(database))?;
        label = entries.first().map_or_default(Label::of);
        Ok(())
    })?;
    Ok(label)
}

/// What the master offers by now. The entry is the top of the download, with its label. Unless `is_patient`, this is tried only once.
pub fn ask_again(run: &mut Run<'_>, offer: &Offer, database: &str, is_patient: bool) -> io::Result<Option<Update>> {
    let mut update = None;
    let ask = |_: &mut Run<'_>, source: &mut dyn Source| {
        update = source.ask_again(offer.top(), &Label::select(database))?;
        Ok(())
    };
    if is_patient {
        with_source(run, offer, ask)?;
    } else {
        with_source_of(run, &offer.copy, ask).map_err(io::Error::other)?;
    }
    Ok(update)
}

/// Fills a release with the members. What `earlier` directories have of them is not fetched. The caller syncs the release.
pub fn unpack(run: &mut Run<'_>, offer: &Offer, release: &Dir, earlier: &[Dir], account: &Account) -> io::Result<()> {
    let target = Target {
        top: release,
        owner: Owner {
            uid: Some(account.uid),
            gid: Some(account.gid),
        },
        sync: Sync::Off,
    };
    for part in &offer.parts {
        let lacking = reuse::copy_unchanged(&target, &part.members, earlier)?;
        with_source(run, offer, |_, source| {
            target.unpack_over(source, &part.from, &lacking, earlier)
        })?;
    }
    Ok(())
}

/// The topmost objects in a directory that are neither in the offer nor shared.
pub fn extras(offer: &Offer, shared: &BTreeMap<BString, SharedKind>, dir: &Dir) -> io::Result<Vec<BString>> {
    let mut known = Known::default();
    for part in &offer.parts {
        for entry in part.members.iter().chain(part.golden.iter()) {
            known.all.insert(entry.path);
            if entry.kind == Kind::Dir {
                known.entered.insert(entry.path);
            }
        }
    }
    for path in shared.keys() {
        let parents = path.find_iter("/").map(|end| path[..end].as_bstr());
        known.all.extend(parents.clone().chain([path.as_bstr()]));
        known.entered.extend(parents);
        known.entered.remove(path.as_bstr());
    }

    let mut extras = Vec::new();
    known.find_extras(dir, "".into(), &mut extras)?;
    Ok(extras)
}

/// The golden files of an offer, by their escaped paths.
pub fn golden_paths(offer: &Offer) -> BTreeSet<String> {
    offer
        .parts
        .iter()
        .flat_map(|part| part.golden.iter())
        .filter(|entry| entry.kind != Kind::Dir)
        .map(|entry| key_of(entry.path))
        .collect()
}

/// Copies the golden files to `release` as any others, with journals and reports. The rules of `files:` know them by paths below `link`.
pub fn install_golden(run: &mut Run<'_>, offer: &Offer, link: &Path, release: &Path) -> io::Result<()> {
    // The first entry of each part is the top.
    let parts: Vec<_> = offer.parts.iter().filter(|part| part.golden.len() > 1).collect();
    if parts.is_empty() {
        return Ok(());
    }
    let mut options = CopyOptions::of(run, &offer.copy).map_err(|bad| io::Error::other(bad.0))?;
    options.purge = false;
    options.perms.checkroot = false;

    let failures_before = run.effects.activity.failures;
    with_source(run, offer, |run, source| {
        let mut layers = Layers {
            taken: Default::default(),
            links: HostLinks::new(release, run.effects.files.clone(), Rc::clone(&run.effects.ledger)),
            provider: None,
            alias: Some(link.into()),
            has_errors: false,
        };
        let mut source = Rendered::with_contents(source, run.query.context(), offer.rendered.clone());
        parts.iter().try_for_each(|part| {
            let listing = Listing::of(part.golden.clone(), &options);
            tree::apply(
                run,
                (&offer.copy, &options),
                &mut source,
                (&part.from, release),
                listing,
                Some(&mut layers),
            )
        })
    })?;

    if run.effects.activity.failures != failures_before {
        return Err(io::Error::other("its golden files were not installed"));
    }
    Ok(())
}
