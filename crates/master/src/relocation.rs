//! Moves the records to the package of a cluster, and back.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use crate::history::remove_all;
use crate::{Master, PushLock};
use dsau_transfer::fsx::Dir;

impl Master {
    /// Copies the records to another place of the master, for a conversion to a package or back. Records that are there already
    /// are kept as `records.old`.
    pub fn copy_records_to(&self, to: &Master) -> io::Result<()> {
        let lock = PushLock::acquire_ungated(self, "conversion of the master", &mut |_| true)?;
        // Gated records are copied as they are, and the single master migrates its copy.
        if !self.is_gated()? {
            self.migrate_under(&lock)?;
        }
        let _log = self.push_log()?;
        let partial = to.records().with_extension("new");
        remove_all(&partial)?;
        let parent = to.records().parent().unwrap_or(Path::new("/"));
        fs::create_dir_all(parent)?;

        let parent = Dir::open(parent)?;
        if let Err(error) = copy_tree(self.records(), &partial).and_then(|()| parent.sync_file_system()) {
            let _ = remove_all(&partial);
            return Err(error);
        }
        to.retire_records()?;
        fs::rename(&partial, to.records())?;
        parent.sync()
    }

    /// Renames the records to `records.old`, in place of an earlier directory of that name.
    pub fn retire_records(&self) -> io::Result<()> {
        crate::staging::unmark(self)?;
        if !self.records().exists() {
            return Ok(());
        }
        let old = self.records().with_extension("old");
        remove_all(&old)?;
        fs::rename(self.records(), old)
    }
}

/// Copies directories and plain files with their modes and owners.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(from)?;
    if meta.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, meta.permissions())?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
    } else if meta.is_file() {
        fs::copy(from, to)?;
    } else {
        return Ok(());
    }
    lchown(to, Some(meta.uid()), Some(meta.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Site;

    #[test]
    fn conversions_are_not_gated() {
        let site = Site::new();
        site.record();
        let package = Master::on_package(site.master.paths(), &site.master.paths().at("/csync"));
        site.master.copy_records_to(&package).unwrap();
        assert!(!package.is_gated().unwrap());

        let mark = package.records().join("release");
        fs::write(&mark, "0.1\n").unwrap();
        assert!(PushLock::acquire(&package, "push", &mut |_| true).is_err());
        package.copy_records_to(&site.master).unwrap();
        assert_eq!(fs::read_to_string(&mark).unwrap(), "0.1\n");
        assert!(PushLock::acquire(&site.master, "push", &mut |_| true).is_ok());
    }

    #[test]
    fn records_survive_a_conversion_and_back() {
        let site = Site::new();
        site.record();
        let package = Master::on_package(site.master.paths(), &site.master.paths().at("/csync"));
        site.master.copy_records_to(&package).unwrap();
        site.master.retire_records().unwrap();
        assert_eq!(package.push_log().unwrap().pushes().unwrap().len(), 1);
        package.copy_records_to(&site.master).unwrap();
        site.write("master_files/motd", "two");
        site.record();
        let log = site.master.push_log().unwrap();
        assert_eq!(log.before_last().unwrap(), Some(1));
        assert_eq!(crate::testing::restore(&log, 1).unwrap(), ["master_files/motd"]);
    }
}
