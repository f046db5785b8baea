//! The options with which `cfrole diff` and `cfrole update` name another source for a role from git.

use dsau_roles::NewSource;

#[derive(clap::Args)]
pub(super) struct SourceOptions {
    /// Use this address of the repository instead of the recorded one
    #[arg(long, value_name = "URL", requires = "names")]
    git: Option<String>,
    /// Use this tag, branch or commit instead of the recorded one
    #[arg(long = "ref", value_name = "REF", requires = "names")]
    reference: Option<String>,
    /// Use this directory of the repository instead of the recorded one
    #[arg(long, value_name = "DIR", requires = "names")]
    path: Option<String>,
}

impl SourceOptions {
    pub fn new_source(&self) -> NewSource<'_> {
        NewSource {
            address: self.git.as_deref(),
            reference: self.reference.as_deref(),
            path: self.path.as_deref(),
        }
    }
}
