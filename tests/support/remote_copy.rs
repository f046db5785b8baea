//! A server that serves the directory `srv`, and a client that keeps a copy of it in `copy`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::server::{Host, Master, SERVER};

pub struct RemoteCopy {
    pub master: Master,
    pub client: Host,
}

impl RemoteCopy {
    /// `options` are those of cfservd; `control` is added to its configuration.
    pub fn new(client: Host, options: &[&str], control: &str) -> RemoteCopy {
        let server = Host::new(SERVER);
        server.meets(&client);
        let address = client.address;
        let rules = format!(
            "control:\n AllowMultipleConnectionsFrom = ( 127. )\n{control}admit:\n $ROOT/srv {address} root={address}\n"
        );
        let master = Master::start_by(server, &rules, Command::new("env"), options);
        RemoteCopy { master, client }
    }

    /// A path in the served directory.
    pub fn there(&self, path: &str) -> PathBuf {
        below(&self.master.host.root.path().join("srv"), path)
    }

    /// A path in the copy.
    pub fn here(&self, path: &str) -> PathBuf {
        below(&self.client.root.path().join("copy"), path)
    }

    /// Writes the client's policy: one rule with these attributes, which copies `source` of the served directory.
    pub fn policy(&self, control: &str, source: &str, attributes: &str) -> PathBuf {
        let (source, dest) = (self.there(source), self.here(""));
        let (source, dest) = (source.display(), dest.display());
        let policy = format!(
            "control:\n actionsequence = ( copy )\n{control}copy:\n {source} dest={dest} recurse=inf {attributes}\n"
        );
        self.client.write("p.cf", &policy)
    }
}

/// Without a trailing slash if `path` is empty.
fn below(directory: &Path, path: &str) -> PathBuf {
    directory.join(path).components().collect()
}
