//! The work of cfrole(1): adds roles to a site, compares them with their sources, and updates them.
//!
//! Three versions of a role take part. The *copy* is the directory in the site. Its *base* is the version that was copied, of which only
//! digests are known. The *upstream* version is what the library or a git repository has now. What differs between base and copy is a
//! local edit, and what differs between base and upstream is the update.
//!
//! | file | owns |
//! |---|---|
//! | `error` | why a command fails or is refused |
//! | `tree` | the files of one version, and what counts as a difference |
//! | `directory` | reading a role from a disk |
//! | `record` | the source and the digests of a version, and their form in a file |
//! | `library`, `git` | the two sources; `library` also knows the versions of all releases |
//! | `base` | which version a copy was made from |
//! | `site` | the roles of a site and their states |
//! | `update` | what an update changes, and when it is refused |
//! | `writer` | putting a role in place atomically |
//! | `values` | the values of a role with their defaults |

#![forbid(unsafe_code)]

mod base;
mod directory;
mod error;
mod git;
mod library;
mod record;
mod site;
#[cfg(test)]
mod tests;
mod tree;
mod update;
mod values;
mod writer;

pub use error::RoleError;
pub use git::{NewSource, Repository};
pub use library::{Library, PackagedFile, unreleased};
pub use record::{GitSource, RECORD, Record, Upstream};
pub use site::{Site, SiteRole, State};
pub use tree::{Change, Object, Tree};
pub use update::{Difference, OnEdits, Update};
pub use values::RoleValue;
pub use writer::Writer;
