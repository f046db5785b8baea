//! Files by directory descriptor: walks, manifests, atomic replacement, backups. No path is resolved twice.
//!
//! | file | owns |
//! |---|---|
//! | `entry` | the entries of a tree: [`Entry`] |
//! | `source` | where trees come from: [`Source`] |
//! | `label` | what a master knows about a built release: [`Label`] |
//! | `manifest` | many entries in their encoded form: [`Manifest`] |
//! | `place` | an object by its name in an open directory: [`Place`] |
//! | `scan` | walking a tree: [`scan()`] |
//! | `digests` | a cache of file digests: [`Digests`] |
//! | `local` | this machine as a source: [`Local`] |
//! | `replace` | atomic replacement of a file: [`StagedFile`] |
//! | `ready` | many replacements with one sync: [`ReadyFile`] |
//! | `create` | directories, links and devices with their SELinux label |
//! | `pipelined_write` | reading and writing a large file in parallel |
//! | `temp_files` | temporary files, and parts of large files from interrupted transfers |
//! | `backup` | replacement with a backup, as `F.cfsaved` or in the repository: [`Backup`] |
//! | `link` | replacing a name by a link; restoring what had a name: [`SavedLink`] |
//! | `remove` | removing trees |

mod backup;
mod create;
mod digests;
mod entry;
mod label;
mod link;
mod local;
mod manifest;
mod pipelined_write;
mod place;
mod ready;
mod remove;
mod replace;
mod scan;
mod source;
mod sparse;
mod temp_files;

pub use backup::{Backup, BackupsMade, Saved, canonical, save, save_unsynced, write_whole};
pub use create::{make_dir, make_node, make_owned_dir};
pub use digests::{Digested, Digests, Stamp, UnsavedDigests};
pub use dsau_base::sys::at::{Dir, Meta, Node, Object};
pub use dsau_base::text::wildcard::{any_matches, matches};
pub use entry::{Entry, EntryRef, Kind, PERSON};
pub use label::{Label, Standing};
pub use link::{SavedLink, place_hard_link, place_symlink};
pub use local::Local;
pub(crate) use manifest::{MIN_ENTRY, encode as encode_entry, encode_time};
pub use manifest::{Manifest, manifest_order};
pub use place::Place;
pub use ready::{ReadyFile, batch_len, make_ready, split_name};
pub use remove::remove_tree;
pub use replace::{FileAttributes, StagedFile, Sync, rename_or_overwrite, sync_staged, write_staged};
pub use scan::{Bounds, DigestOf, WORK_FILES, digest_of, is_work_file, scan, scan_encoded, scan_in};
pub use source::{
    BasisFiles, ContentReader, Deliver, FileList, LARGE, OwnerNames, RefetchWhole, Revision, Select, Source,
    SourceError, Update, WriteAt,
};
pub use temp_files::{drop_parts, is_temporary, parts, sweep, temp_name};
