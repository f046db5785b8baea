//! A checkout on another machine as the source of a push: `cfrun --master`.
//!
//! That machine asks git, as the master would for `--from`, and sends an [`Offer`] with the answers and the digests of all files. The
//! master then fetches only the contents that it has not stored.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::source_error::{SourceError, site_directory};
use crate::checkout::{Checkout, CheckoutError, Commit, Lineage, Writer};
use crate::history::{ObjectKind, TreeState, path_of};
use crate::secrets::CommandOutputs;
use dsau_base::hosts::kernel_host_name;
use dsau_base::sys::at::open_plain;
use dsau_policy::secret_commands::SECRET_COMMANDS;
use dsau_transfer::state::key_of;

/// What the other machine says about its checkout. Paths are below the top of the site, and escaped by [`key_of`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    pub(super) machine: String,
    pub(super) dir: String,
    /// Why the checkout must not be pushed. The tree then has only the policy, by which the master records for which hosts the push
    /// was meant.
    pub(super) refusal: Option<Refusal>,
    pub(super) tree: TreeState,
    title: String,
    author: String,
    ignored: Vec<String>,
    edits: Vec<String>,
    empty_directories: Vec<String>,
    /// See [`super::Source::guessed_modes`]. The tree has their modes unchanged.
    guessed_modes: Vec<String>,
    /// See [`crate::checkout::Tracking::file_mode`].
    pub(super) file_mode: Option<u32>,
    /// `None` without git.
    pub(super) lineage: Option<Lineage>,
    pub(super) command_outputs: CommandOutputs,
}

/// A [`CheckoutError`] as text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub message: String,
    pub remedy: String,
}

/// Supplies the master with the contents of an [`Offer`].
pub trait Uploader {
    /// Asks for the files with these escaped paths.
    fn request(&mut self, paths: &[String]) -> io::Result<()>;
    /// Writes the content of the next requested file.
    fn receive(&mut self, content: &mut dyn Write) -> io::Result<()>;
}

fn keys<'p>(paths: impl IntoIterator<Item = &'p BString>) -> Vec<String> {
    paths.into_iter().map(|path| key_of(path)).collect()
}

impl Offer {
    /// Describes the site in `dir` on this machine.
    pub fn of(dir: &Path) -> Result<Offer, SourceError> {
        let dir = site_directory(dir)?;
        let unreadable = |error| SourceError::Freeze(dir.clone(), error);
        let offer = Offer {
            machine: kernel_host_name(),
            dir: key_of(dir.as_os_str().as_encoded_bytes()),
            ..Offer::default()
        };

        let inspected = Checkout::complete(&dir).and_then(|checkout| {
            let lineage = checkout.repository.as_ref().map(|repository| repository.lineage());
            let lineage = lineage
                .transpose()
                .map_err(|error| CheckoutError::Git(dir.clone(), error))?;
            Ok((checkout, lineage))
        });
        let (checkout, lineage) = match inspected {
            Ok(inspected) => inspected,
            Err(refusal) => {
                return Ok(Offer {
                    tree: policy_of(&dir).map_err(unreadable)?,
                    refusal: Some(Refusal {
                        message: refusal.to_string(),
                        remedy: refusal.remedy(),
                    }),
                    ..offer
                });
            }
        };

        let mut tree = TreeState::read_except(&dir, &checkout.ignored).map_err(unreadable)?;
        checkout.remove_other_umask(&mut tree, Writer::Git);
        if !Checkout::complete(&dir).is_ok_and(|after| after == checkout) {
            return Err(unreadable(io::Error::other("it changed while being read")));
        }
        Ok(Offer {
            tree,
            lineage,
            file_mode: checkout.file_mode(),
            ignored: keys(&checkout.ignored),
            edits: keys(&checkout.edits),
            empty_directories: keys(&checkout.empty_directories),
            guessed_modes: keys(checkout.with_other_umask(Writer::Person)),
            title: checkout.commit.title,
            author: checkout.commit.author,
            ..offer
        })
    }

    /// The file that names the commands of secrets is among the offered ones, and the master will not refuse the offer anyway.
    pub fn has_secret_commands(&self) -> bool {
        self.refusal.is_none() && self.tree.objects.contains_key(SECRET_COMMANDS)
    }

    /// Adds the secrets from commands.
    pub fn set_command_outputs(&mut self, outputs: CommandOutputs) {
        self.command_outputs = outputs;
    }

    /// Opens a file that the master has requested. It gets only those that were offered.
    pub fn open(&self, key: &str) -> io::Result<File> {
        match self.tree.objects.get(key) {
            Some(object) if object.kind == ObjectKind::File => {
                open_plain(&self.directory().join(path_of(key).to_path_lossy()))
            }
            _ => Err(io::Error::other("it is no file of the site")),
        }
    }

    /// The directory of the checkout on its machine.
    pub fn directory(&self) -> PathBuf {
        path_of(&self.dir).to_path_lossy().into()
    }

    pub(super) fn checkout(&self) -> Checkout {
        let paths = |keys: &[String]| keys.iter().map(|key| path_of(key)).collect::<Vec<_>>();
        Checkout {
            ignored: paths(&self.ignored).into_iter().collect(),
            edits: paths(&self.edits).into_iter().collect(),
            empty_directories: paths(&self.empty_directories),
            other_umask: paths(&self.guessed_modes)
                .into_iter()
                .map(|path| (path, Writer::Person))
                .collect(),
            ..Checkout::of_commit(Commit {
                title: self.title.clone(),
                author: self.author.clone(),
            })
        }
    }
}

/// The tree of a site without anything but `inputs`.
fn policy_of(dir: &Path) -> io::Result<TreeState> {
    let mut left_out = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        left_out.insert(BString::from(entry?.file_name().into_encoded_bytes()));
    }
    left_out.remove(b"inputs".as_bstr());
    TreeState::read_except(dir, &left_out)
}
