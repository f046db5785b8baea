//! A master in a temporary directory, for the tests of this crate.

use std::fs;
use std::path::Path;

use crate::Master;
use crate::history::{Push, PushLog, Retention};
use dsau_base::sys::Paths;

pub struct Site {
    _top: tempfile::TempDir,
    pub master: Master,
}

pub fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Restores the tree of a push, as a rollback without staging does.
pub fn restore(log: &PushLog, number: u64) -> std::io::Result<Vec<bstr::BString>> {
    let mut tree = log.tree_at(number)?;
    log.with_site(&mut tree, None)?;
    log.restore(&log.working_tree()?, &tree)
}

impl Site {
    pub fn new() -> Site {
        let top = tempfile::tempdir().unwrap();
        let master = Master::single(&Paths::under(top.path()));
        let site = Site { _top: top, master };
        site.write("inputs/cfagent.conf", "");
        fs::create_dir(site.master.tree().join("master_files")).unwrap();
        site
    }

    pub fn write(&self, path: &str, text: &str) {
        write(&self.master.tree().join(path), text);
    }

    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.master.tree().join(path)).unwrap()
    }

    /// Adds the working tree to the history.
    pub fn record(&self) -> u64 {
        self.record_as(Push::default())
    }

    pub fn record_as(&self, push: Push) -> u64 {
        let log = self.master.push_log().unwrap();
        log.record(push, &log.freeze(Retention::History).unwrap()).unwrap()
    }
}
