//! Copies to many hosts. Each host says what it has; what differs is packed once for all hosts and sent to each as one
//! stream. There it is checked by digest and put in place by renames, so that a file is always the old one or the new
//! one.
//!
//! The copy is a dialogue with a script on each host (`fan/protocol`), which passes through `fan/wrapper` under sudo. A host without tar
//! gets an archive that a shell can unpack (`plain_archive`).

mod archive;
mod file_list;
mod host_upload;
mod plain_archive;
mod shared;

pub use file_list::FileList;
pub use shared::{Upload, UploadOptions, UploadStats};

use std::ffi::OsString;
use std::sync::Arc;

use super::job::Input;
use super::protocol::{HostProtocol, ProtocolFactory};
use super::wrapper::Sudo;
use host_upload::HostUpload;

impl Upload {
    /// The dialogue with [`Upload::command`]. `first` is the index of the run's first job among all hosts of the copy.
    pub fn input(self: &Arc<Self>, first: usize) -> Input {
        Input::Protocol(Arc::new(UploadBatch(Arc::clone(self), first)))
    }

    /// [`Upload::command`] and [`Upload::input`], under sudo if that is given.
    pub fn start(self: &Arc<Self>, first: usize, sudo: Option<&Sudo>) -> (Vec<OsString>, Input) {
        match sudo {
            Some(sudo) => sudo.wrap(&self.command(), Arc::new(UploadBatch(Arc::clone(self), first))),
            None => (self.command(), self.input(first)),
        }
    }

    #[cfg(test)]
    fn talk(self: &Arc<Self>) -> Box<dyn HostProtocol> {
        Box::new(HostUpload::new(Arc::clone(self), 0))
    }
}

/// One batch of an upload, with the index of its first host among all hosts.
#[derive(Debug)]
struct UploadBatch(Arc<Upload>, usize);

impl ProtocolFactory for UploadBatch {
    fn begin(self: Arc<Self>, job: usize) -> Box<dyn HostProtocol> {
        Box::new(HostUpload::new(Arc::clone(&self.0), self.1 + job))
    }
}

#[cfg(test)]
mod tests;
