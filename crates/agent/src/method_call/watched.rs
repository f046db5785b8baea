//! Lends the journals of the caller's services to a method, through a file beside the call. The method returns the paths that it
//! has changed in the same file.
//!
//! A *journal* records the old state of the files that a service watches, so that the service can revert them. A method runs in another
//! process, and its changes of these files must be recorded too.

use std::ffi::OsString;
use std::path::PathBuf;

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::spool::SpoolDir;
use crate::changes::undo::{EarlyLoad, Journal, Pattern, Scope, Undo};

/// One journal in the file. Paths are stored as `OsString`, because they need not be UTF-8.
#[derive(Serialize, Deserialize)]
struct Loan {
    dir: OsString,
    /// The trees that the service watches.
    scope: Vec<OsString>,
    /// The links that the service watches: the path, and for a [`Pattern::FutureLink`] also its `rest`.
    links: Vec<(OsString, Option<OsString>)>,
    /// The service has rejected changes, which the caller holds back; see [`Journal::is_contested`].
    is_contested: bool,
    early_load: Option<EarlyLoad>,
    /// The paths that the method has changed; `None` until it returns the journal.
    touched: Option<Vec<OsString>>,
}

/// The journals of one call, on either side.
pub struct Watched {
    name: BString,
    journals: Vec<Journal>,
}

fn file_name(digest: &str) -> BString {
    format!("{digest}.watched").into()
}

fn read(spool: &SpoolDir, name: &BString) -> std::io::Result<Vec<Loan>> {
    Ok(serde_json::from_slice(&spool.read(name.as_bstr())?)?)
}

impl Watched {
    /// For the caller, before the method starts.
    pub(crate) fn lend(spool: &SpoolDir, digest: &str, undo: &Undo, is_dry: bool) -> Result<Watched, String> {
        let name = file_name(digest);
        let journals = undo.service_journals();
        if !is_dry {
            for journal in &journals {
                journal
                    .lock()
                    .map_err(|error| format!("{}: {error}", journal.dir().display()))?;
            }
        }
        undo.flush();
        let watched = Watched { name, journals };
        watched.write(spool, |_| None)?;
        Ok(watched)
    }

    /// For the caller, after the method has ended. A method that was killed has still left its changes in the journals.
    pub(crate) fn take_back(self, spool: &SpoolDir, undo: &Undo) {
        let mut loans = read(spool, &self.name).unwrap_or_default().into_iter();
        for journal in &self.journals {
            let (touched, early_load) = loans
                .next()
                .and_then(|loan| Some((loan.touched?, loan.early_load)))
                .unwrap_or_default();
            journal.set_early_load(early_load);
            journal.note_borrower(touched.into_iter().map(PathBuf::from), &undo.cause());
        }
        spool.remove(self.name.as_bstr());
    }

    /// For the method, before its first change.
    pub(crate) fn borrow(spool: &SpoolDir, digest: &str, undo: &Undo) -> Result<Watched, String> {
        let name = file_name(digest);
        let loans = match read(spool, &name) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            loans => loans.map_err(|error| format!("{name}: {error}"))?,
        };
        let journals: Vec<_> = loans.into_iter().map(Loan::into_journal).collect();
        for journal in &journals {
            undo.attach(journal);
        }
        Ok(Watched { name, journals })
    }

    /// For the method, after its last change.
    pub(crate) fn give_back(self, spool: &SpoolDir) -> Result<(), String> {
        self.write(spool, |journal| {
            Some(journal.take_for_caller().into_iter().map(Into::into).collect())
        })
    }

    fn write(&self, spool: &SpoolDir, touched: impl Fn(&Journal) -> Option<Vec<OsString>>) -> Result<(), String> {
        if self.journals.is_empty() {
            return Ok(());
        }

        let loans: Vec<_> = self
            .journals
            .iter()
            .map(|journal| Loan::of(journal, &touched))
            .collect();
        let text = serde_json::to_vec(&loans).map_err(|error| error.to_string())?;
        spool.put(self.name.as_bstr(), &text)
    }
}

impl Loan {
    fn of(journal: &Journal, touched: impl Fn(&Journal) -> Option<Vec<OsString>>) -> Loan {
        let mut scope = Vec::new();
        let mut links = Vec::new();
        if let Scope::Below(patterns) = &*journal.scope() {
            for pattern in patterns {
                match pattern {
                    Pattern::Tree(path) => scope.push(path.into()),
                    Pattern::Link(path) => links.push((path.into(), None)),
                    Pattern::FutureLink { path, rest } => links.push((path.into(), Some(rest.into()))),
                }
            }
        }

        Loan {
            dir: journal.dir().into(),
            scope,
            links,
            is_contested: journal.is_contested(),
            early_load: journal.early_load(),
            touched: touched(journal),
        }
    }

    fn into_journal(self) -> Journal {
        let trees = self.scope.into_iter().map(|path| Pattern::Tree(path.into()));
        let links = self.links.into_iter().map(|(path, rest)| match rest {
            Some(rest) => Pattern::FutureLink {
                path: path.into(),
                rest: rest.into(),
            },
            None => Pattern::Link(path.into()),
        });

        let journal = Journal::borrowed(self.dir.into(), Scope::Below(trees.chain(links).collect()));
        journal.set_contested(self.is_contested);
        journal.set_early_load(self.early_load);
        journal
    }
}
