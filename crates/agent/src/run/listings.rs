//! Passes each manifest that a copy gets from a server to the writer of the run's report. From that report the master can tell whether
//! the host has seen the current files.

use std::path::Path;

use bstr::BString;

use crate::reporting::report::{Listing, ListingObserver};
use dsau_transfer::fsx::{BasisFiles, Deliver, Entry, FileList, Manifest, Select, Source, SourceError};

/// A source whose manifests are observed.
pub(super) struct Observed<'s> {
    pub source: &'s mut dyn Source,
    pub observer: ListingObserver,
    /// For `classdirs=true`: the classes of this host, until the first manifest, which lists the class directories.
    pub classes: Option<Vec<BString>>,
}

impl Source for Observed<'_> {
    dsau_transfer::forward_source!(self, self.source);

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        Ok(self.manifest_while(root, select, &mut |_| ())?.to_vec())
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        let result = self.source.manifest_while(root, select, meanwhile);
        let entries = match &result {
            Ok(entries) => entries,
            Err(SourceError::Missing) => &Manifest::default(),
            Err(_) => return result,
        };
        (self.observer)(&Listing {
            root,
            select,
            entries,
            classes: self.classes.take().as_deref(),
            revision: self.source.revision(),
        });
        result
    }

    fn unread(&self) -> &[(BString, String)] {
        self.source.unread()
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        self.source.fetch(root, wanted, deliver)
    }

    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        basis: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        self.source.fetch_over(root, wanted, basis, deliver)
    }
}
