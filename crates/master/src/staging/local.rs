//! The source from which the master's own agent copies, without a connection to `cfservd`. With staging that agent reads its revision, as
//! every other host does.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::{Catalog, Client, LookupError, Resolved, RevisionView, StagingError};
use dsau_base::sys::Paths;
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::{ContentReader, Deliver, Entry, Local, Revision, Select, Source, SourceError, Update};

/// The revision of this machine as a source. Paths outside the master's tree are read directly.
pub struct LocalRevision {
    catalog: Catalog,
    host: HostFacts,
    view: RevisionView,
    outside: Local,
    unread: Vec<(BString, String)>,
}

impl LocalRevision {
    /// `None` without staging. `candidate` is the ID of the tree that a preview reads. A dry run migrates no records.
    pub fn open(
        paths: &Paths,
        candidate: Option<&str>,
        is_dry: bool,
        outside: Local,
    ) -> Result<Option<Self>, SourceError> {
        let catalog = Catalog::new(paths).dry(is_dry);
        // Without staging there is no assignment. Ask for an unknown client first, so that the facts of this machine are detected only if
        // they are needed.
        if catalog.assign(Client::Unknown).map_err(io::Error::other)?.is_none() {
            return Ok(None);
        }

        let host = HostFacts::detect();
        let view = view_of(&catalog, &host, candidate).map_err(io::Error::other)?;
        Ok(view.map(|view| LocalRevision {
            catalog,
            host,
            view,
            outside,
            unread: Vec::new(),
        }))
    }

    fn resolve(&self, root: &Path) -> Result<Resolved, SourceError> {
        // The path is normalized, but keeps a final slash, which makes a last link be followed.
        let mut path = root.components().collect::<std::path::PathBuf>();
        let bytes = root.as_os_str().as_bytes();
        if bytes.ends_with(b"/") || bytes.ends_with(b"/.") {
            path.push("");
        }
        let resolved = self.view.resolve(path.as_os_str().as_bytes().as_bstr());
        resolved.map_err(|error| source_error(root, error))
    }
}

/// The revision that this machine has now, or the `candidate`.
fn view_of(catalog: &Catalog, host: &HostFacts, candidate: Option<&str>) -> Result<Option<RevisionView>, StagingError> {
    let Some(assignment) = catalog.assign(Client::Local(host))? else {
        return Ok(None);
    };
    let id = candidate.unwrap_or(&assignment.revision().id);
    let assignment = catalog.pin(&assignment, Client::Local(host), id)?;
    catalog.view(&assignment).map(Some)
}

fn source_error(path: &Path, error: LookupError) -> SourceError {
    match error {
        LookupError::Missing => SourceError::Missing,
        LookupError::Private => SourceError::Refused(format!("access to {} denied: {error}", path.display())),
        LookupError::Io(error) => SourceError::Io(error),
    }
}

impl Source for LocalRevision {
    fn name(&self) -> &str {
        self.outside.name()
    }

    fn revision(&self) -> Option<&Revision> {
        Some(self.view.revision())
    }

    fn ask_again(&mut self, root: &Path, select: &Select) -> Result<Option<Update>, SourceError> {
        let offered = view_of(&self.catalog, &self.host, None).map_err(io::Error::other)?;
        let offered =
            offered.ok_or_else(|| SourceError::Unreachable("this machine no longer serves revisions".into()))?;
        let entry = match self.resolve(root)? {
            Resolved::Inside(root) => offered.list(root.as_bstr(), select)?.0.to_vec().into_iter().next(),
            Resolved::Outside(_) => None,
        };
        Ok(Some(Update {
            is_new: offered.revision().generation != self.view.revision().generation,
            revision: offered.revision().clone(),
            entry,
        }))
    }

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        self.unread.clear();
        let (entries, unread) = match self.resolve(root)? {
            Resolved::Inside(root) => {
                let (entries, unread) = self.view.list(root.as_bstr(), select)?;
                (entries.to_vec(), unread)
            }
            Resolved::Outside(root) => (
                self.outside.manifest(&root.to_path_lossy(), select)?,
                self.outside.unread().to_vec(),
            ),
        };
        self.unread = unread;
        Ok(entries)
    }

    fn unread(&self) -> &[(BString, String)] {
        &self.unread
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        let inside = match self.resolve(root)? {
            Resolved::Inside(inside) => inside,
            Resolved::Outside(root) => return self.outside.fetch(&root.to_path_lossy(), wanted, deliver),
        };
        for entry in wanted {
            match self.view.open(inside.as_bstr(), entry.path.as_bstr()) {
                Ok((file, stored)) => {
                    let mut reader = VerifyingReader {
                        file,
                        hasher: blake3::Hasher::new(),
                        size: stored.size,
                        digest: stored.digest,
                    };
                    deliver(entry, Ok(&mut reader))?;
                }
                Err(error) => deliver(entry, Err(source_error(root, error)))?,
            }
        }
        Ok(())
    }
}

/// Reads a stored content, and fails before its last byte unless it has the recorded size and digest.
struct VerifyingReader {
    file: File,
    hasher: blake3::Hasher,
    size: u64,
    digest: Option<[u8; 32]>,
}

impl ContentReader for VerifyingReader {}

impl Read for VerifyingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let VerifyingReader {
            file,
            hasher,
            size,
            digest,
        } = self;
        let read = file.read(buffer)?;
        hasher.update(&buffer[..read]);
        let is_end = hasher.count() >= *size || (read == 0 && !buffer.is_empty());
        if is_end && Some(*hasher.finalize().as_bytes()) != *digest {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "its content in the revision is damaged",
            ));
        }
        Ok(read)
    }
}
