//! Why a policy file cannot be made.

use std::io;

use dsau_base::template::TemplateError;

/// Why a policy file cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A template or an existing file cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(String, io::Error),
    /// A template is invalid.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// A value is invalid in a template, or a name is invalid in cfrun.hosts.
    #[error("{0}")]
    InvalidValue(String),
}
