//! What is tried: a site, an earlier commit of it, or a role. A role is put into a small site of its own, so the rest sees only sites.
//!
//! | file | owns |
//! |---|---|
//! | `files` | the files of a directory, as a push would take them |
//! | `settings` | `cftest.toml` |
//! | `values` | merging the values of tests |
//! | `tree` | a site with its hosts and its tests |
//! | `role`, `commit` | the site of a role; the site of a commit |
//! | `likeness` | whether two hosts get the same |
//! | `selection` | which hosts are tried |
//! | `ignored` | what a container leaves out, or does not act on |
//! | `left_out` | the files that a test leaves out, although their author may expect otherwise |
//! | `plan` | what a test needs to know about each of its hosts |
//! | `bundle` | the copy of a site that enters a lab, with its stand-ins |

mod bundle;
mod commit;
mod files;
mod ignored;
mod left_out;
mod likeness;
mod plan;
mod role;
mod selection;
mod settings;
#[cfg(test)]
pub(crate) mod tests;
mod tree;
mod values;

use std::path::Path;

pub(crate) use bundle::Bundle;
pub(crate) use commit::check_out;
pub(crate) use files::{file_header, folded_paths};
pub(crate) use plan::{DEFAULT_IMAGE, HostPlan, Plan};
pub use role::{Role, ShippedFiles};
pub(crate) use selection::{Selection, select};
pub use tree::SiteTree;

pub enum Subject {
    Site(Box<SiteTree>),
    Role(Role),
}

impl Subject {
    /// The canonical directory, by which kept hosts are found again.
    pub(crate) fn dir(&self) -> &Path {
        match self {
            Subject::Site(tree) => &tree.files.dir,
            Subject::Role(role) => &role.dir,
        }
    }
}
