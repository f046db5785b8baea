//! The errors of all layers.

mod client;
mod cluster;
mod files;
mod wizard;

pub use client::ClientError;
pub use cluster::ClusterError;
pub use files::FilesError;
pub use wizard::WizardError;
pub(crate) use wizard::first_failure;
