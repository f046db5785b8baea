//! Serves the master's tree from a revision. The access rules apply as they do to the working tree: to the requested path, and to
//! the path that the links of the revision lead to.

use std::borrow::Cow;
use std::os::unix::ffi::OsStrExt;

use bstr::{BStr, BString, ByteSlice};

use super::{AccessView, OpenedFile, Root, WORLD_READABLE, changed, failed, join, missing, parent, refused};
use crate::rules::{Decision, covers, resolve_links};
use crate::session::RequestRefusal;
use crate::trees::TreeSnapshot;
use dsau_base::sys::clock::Moment;
use dsau_master::staging::{LookupError, Resolved, RevisionView};
use dsau_transfer::fsx::Select;
use dsau_transfer::wire::FileRequest;

fn refusal(path: &BStr, error: LookupError) -> RequestRefusal {
    match error {
        LookupError::Missing => missing(path),
        LookupError::Private => refused(path, format!("{path}: {error}")),
        LookupError::Io(error) => failed(path, &error),
    }
}

impl AccessView<'_> {
    /// As [`AccessView::open`], but refuses all paths outside the revision, whether they exist or not.
    pub fn open_in_revision(&self, asked: &BStr) -> Result<Root, RequestRefusal> {
        let not_staged = |path: &BStr| Err(refused(asked, format!("{path} is in no revision")));
        match self.revision {
            Some(revision) => self.open_staged(revision, asked, not_staged),
            None => not_staged(asked),
        }
    }

    /// `open_outside` gets a path that leads out of the revision.
    pub(super) fn open_staged(
        &self,
        revision: &RevisionView,
        asked: &BStr,
        open_outside: impl FnOnce(&BStr) -> Result<Root, RequestRefusal>,
    ) -> Result<Root, RequestRefusal> {
        // A path that no admit rule covers is not refused yet, because a link may lead from it into an admitted tree.
        let decision = self.access.decide(&self.resolved, asked, self.peer);
        if decision != Decision::NotAdmitted {
            self.granted(asked, asked)?;
        }

        let resolve = |path: &BStr| {
            revision.resolve(path).map_err(|error| match decision {
                // No admit rule covers the path, so the answer must not disclose whether it exists.
                Decision::NotAdmitted => refused(asked, format!("{asked}: {decision}")),
                _ => refusal(asked, error),
            })
        };
        let path = match resolve(asked)? {
            Resolved::Inside(path) => path,
            Resolved::Outside(outside) => {
                // The path ends outside the revision, but a link of this machine may lead back into the master's tree. So resolve the links
                // of its directory and ask again. Only a path that is still outside is opened live.
                let dir = parent(outside.as_bstr());
                let real = [&resolve_links(dir)[..], &outside[dir.len()..]].concat();
                match resolve(real.as_bstr())? {
                    Resolved::Inside(path) => path,
                    Resolved::Outside(_) => return open_outside(outside.as_bstr()),
                }
            }
        };
        let real = join(revision.top(), path.as_bstr());
        self.granted(real.as_bstr(), asked)?;
        Ok(Root::Staged { path, real })
    }

    /// The paths of the working tree and of the records, which no client reads directly while staging is on.
    pub(super) fn withheld(&self) -> impl Iterator<Item = &BStr> {
        self.revision
            .into_iter()
            .flat_map(RevisionView::withheld)
            .map(|path| path.as_os_str().as_bytes().as_bstr())
    }

    pub(super) fn is_withheld(&self, real: &BStr) -> bool {
        self.withheld().any(|top| covers(top, real))
    }

    /// Whether a path is served from a revision whose clients map owners by name, never by number. Such a path needs no `root=`.
    pub(super) fn has_owners_by_name(&self, real: &BStr) -> bool {
        self.revision
            .is_some_and(|revision| revision.site_rules().owners_by_name && covers(revision.top(), real))
    }

    /// Opens one file below a root of the revision. `whole` is its path on this machine.
    pub(super) fn staged_file<'w>(
        &self,
        (revision, root): (&RevisionView, &BStr),
        whole: &BStr,
        want: &'w FileRequest,
        map_root: bool,
    ) -> Result<OpenedFile<'w>, RequestRefusal> {
        let opened = revision.open(root, want.path.as_bstr());
        let (file, entry) = opened.map_err(|error| refusal(whole, error))?;
        self.check_readable(whole, map_root, entry.mode, entry.uid)?;
        // A digest is proof enough. A push can change the time of a member of a download within one revision.
        let is_same = want
            .digest
            .map_or(entry.mtime == want.mtime, |wanted| Some(wanted) == entry.digest);
        if entry.size != want.size || !is_same {
            return Err(changed(whole));
        }

        // The stored file may have another time than the entry that the client has seen, so the check while it is sent must expect that
        // time. With the digest, that check also finds a stored content that is damaged.
        let stored = FileRequest {
            mtime: dsau_base::sys::at::file_meta(&file)
                .map_err(|e| failed(whole, &e))?
                .mtime(),
            digest: entry.digest,
            ..want.clone()
        };
        Ok(OpenedFile {
            file,
            want: Cow::Owned(stored),
            is_world_readable: entry.mode & WORLD_READABLE != 0,
        })
    }
}

/// Returns the cache key for the listing of a root, and a function that makes the listing. A small listing is not cached and has no key.
/// The listing of a revision never changes.
pub(super) fn listing<'a>(
    revision: &'a RevisionView,
    (root, asked): (&'a BStr, &'a BStr),
    select: &'a Select,
) -> (
    Option<BString>,
    impl FnOnce() -> Result<TreeSnapshot, RequestRefusal> + 'a,
) {
    let list = move || {
        let (entries, unread) = revision.list(root, select).map_err(|error| failed(asked, &error))?;
        let stable = true;
        Ok(TreeSnapshot::new(entries, unread, select, Moment::now(), stable))
    };
    (revision.listing_key(root, select), list)
}
