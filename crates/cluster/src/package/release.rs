//! Releases what a package still holds after its script has ended. Another node may use all of it next.
//!
//! The holdings of a package are the mounts, addresses and volume groups that its start has taken. Its [`Claim`] on a mount says how
//! certain it is that the mount belongs to the package.

use std::cell::Cell;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use super::address::{self, AddressError};
use super::evidence::Logged;
use super::holdings::{Claim, Disk, StartRecord};
use super::log::PackageLog;
use super::mounts::{self, Mount};
use super::tool::{self, ToolError};
use super::users::Users;
use dsau_base::sys::Paths;

/// The time limit for releasing storage. It is long, because unmounting writes all cached data first.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often the processes that keep a file system busy are killed.
const KILL_ROUNDS: usize = 20;

/// What cannot be released.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReleaseError {
    #[error("{device} is still mounted at {point}: {why}")]
    Mounted {
        device: String,
        point: String,
        why: ToolError,
    },
    #[error("{point} cannot be unmounted: it belongs to package {package}, which must be halted first")]
    OtherPackage { point: String, package: String },
    #[error("{disk} is still mounted in the mount namespace of process {process}, possibly in a container")]
    Namespace { disk: String, process: String },
    #[error("{disk} is unmounted, but still in use by process {process}")]
    Detached { disk: String, process: String },
    #[error("cannot remove the address {0}: {1}")]
    Address(IpAddr, AddressError),
    #[error("volume group {0} is still active: {1}")]
    VolumeGroup(String, ToolError),
    #[error("the DRBD resource {0} is still primary: {1}")]
    Drbd(String, ToolError),
}

/// One halt of a package.
pub(super) struct Release<'a> {
    paths: &'a Paths,
    package: &'a str,
    log: &'a PackageLog,
    pub holdings: StartRecord,
    /// The holdings of the other packages on this node.
    others: Vec<(String, StartRecord)>,
    /// The mount table before the script ran.
    before: Vec<Mount>,
    /// The length of the log before the script ran.
    log_length: u64,
    /// Whether this halt has unmounted anything besides what its script did.
    unmounted_any: Cell<bool>,
}

/// Whether the device of `mount` has another mount.
fn has_twin(table: &[Mount], mount: &Mount) -> bool {
    table
        .iter()
        .any(|other| other.device == mount.device && other.id != mount.id)
}

impl<'a> Release<'a> {
    /// To be called before the halt script runs.
    pub fn new(paths: &'a Paths, package: &'a str, log: &'a PackageLog, holdings: StartRecord) -> Release<'a> {
        Release {
            paths,
            package,
            log,
            holdings,
            others: Vec::new(),
            before: mounts::table(),
            log_length: log
                .output()
                .and_then(|file| file.metadata())
                .map_or(0, |file| file.len()),
            unmounted_any: Cell::new(false),
        }
    }

    /// Unmounts what may have made the halt script fail: mounts below those of the package, further mounts of its disks, and file
    /// systems whose users the script has killed in vain. Returns whether anything was unmounted, so that another run may succeed.
    pub fn clear_obstacles(&mut self) -> bool {
        self.others = StartRecord::of_others(self.paths, self.package);
        let table = mounts::table();
        let is_own = |mount: &Mount| self.own_claim(mount) > Some(Claim::Presumed);
        let busy = self.logged().busy;
        for mount in table.iter().rev().filter(|mount| is_own(mount)) {
            let mut obstacles = mounts::children(&table, mount);
            obstacles.retain(|below| !is_own(below));
            // The script cannot tell who uses a bind mount, so that is unmounted here. So is a mount whose users the script has killed.
            let is_bind = mount.root != "/" && has_twin(&table, mount);
            if is_bind || busy.contains(&mount.point) {
                obstacles.push(mount);
            }
            for obstacle in obstacles {
                if let Err(error) = self.unmount(&table, obstacle, true) {
                    self.log.line(&error.to_string());
                }
            }
        }

        // A disk of which the package has no mount left is released everywhere else, too.
        self.note_unmounted();
        let table = mounts::table();
        for disk in &self.holdings.disks.unmounted {
            let kept = |mount: &Mount| mount.device == disk.number && self.holdings.claim_on(mount).is_some();
            if !table.iter().any(kept)
                && let Err(error) = self.release_disk(disk)
            {
                self.log.line(&error.to_string());
            }
        }
        self.unmounted_any.get()
    }

    /// Releases addresses, file systems and volume groups, in this order.
    pub fn finish(&mut self) -> Result<(), ReleaseError> {
        self.others = StartRecord::of_others(self.paths, self.package);
        self.release_addresses()?;
        for (mount, _) in self.holdings.mounts.iter().rev() {
            let table = mounts::table();
            let present = table.iter().find(|present| *present == mount);
            if let (Some(present), Some(claim)) = (present, self.own_claim(mount)) {
                self.unmount(&table, present, claim > Claim::Presumed)?;
            }
        }

        self.note_unmounted();
        for disk in &self.holdings.disks.unmounted {
            self.release_disk(disk)?;
        }
        for group in self.holdings.volume_groups.iter().rev() {
            self.deactivate(group)?;
        }
        Ok(())
    }

    /// What the halt script has logged.
    fn logged(&self) -> Logged {
        let read = |file: std::fs::File| {
            Logged::since(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref(), self.log_length)
        };
        self.log.output().map_or_default(read)
    }

    /// The claim of this package on a mount. `None` if it has none, if another package has an equal or stronger claim, or if the mount is
    /// the root file system, which is never released.
    fn own_claim(&self, mount: &Mount) -> Option<Claim> {
        if mount.point == "/" {
            return None;
        }
        let own = self.holdings.claim_on(mount)?;
        let weaker = |(_, other): &(String, StartRecord)| other.claim_on(mount) < Some(own);
        self.others.iter().all(weaker).then_some(own)
    }

    /// Records the disks of the mounts that have disappeared, so that their other mounts are released, too.
    fn note_unmounted(&mut self) {
        let table = mounts::table();
        let gone = self
            .holdings
            .mounts
            .iter()
            .map(|(mount, _)| mount)
            .chain(&self.before)
            .filter(|mount| !table.contains(mount));

        // A mount may also have disappeared because another package is halting. So a mount that another package claims counts only if our
        // claim is stronger.
        let is_claimed_by_other = |mount: &Mount| self.others.iter().any(|(_, other)| other.claim_on(mount).is_some());
        let disks: Vec<Disk> = gone
            .filter(|mount| self.own_claim(mount).is_some() || !is_claimed_by_other(mount))
            .filter_map(Disk::of)
            .collect();
        self.holdings.disks.unmounted.extend(disks);
    }

    /// Removes the addresses whose marker names this package, and the recorded addresses of the start for which no marker names any
    /// package.
    fn release_addresses(&self) -> Result<(), ReleaseError> {
        let marked = address::relocatable(self.paths);
        let own = marked
            .iter()
            .filter(|(_, owner)| *owner == self.package)
            .map(|(ip, _)| ip);
        let unmarked = |ip: &&IpAddr| marked.get(ip).is_none_or(String::is_empty);
        for ip in own.chain(self.holdings.addresses.iter().filter(unmarked)) {
            let interface = address::release(self.paths, *ip).map_err(|error| ReleaseError::Address(*ip, error))?;
            if interface.is_some() {
                self.log
                    .line(&format!("Removed IP address {ip}, which the script had left behind"));
            }
        }
        Ok(())
    }

    /// Unmounts a file system with everything below it. `force`: kill the processes that use them.
    fn unmount(&self, table: &[Mount], mount: &Mount, force: bool) -> Result<(), ReleaseError> {
        // Refuse if another package has a stronger claim than this one. Our claim counts as at least `Presumed`, so that the mere guess
        // of another package is no obstacle.
        let own = self.holdings.claim_on(mount).max(Some(Claim::Presumed));
        if let Some((package, _)) = self.others.iter().find(|(_, other)| other.claim_on(mount) > own) {
            return Err(ReleaseError::OtherPackage {
                point: mount.point.clone(),
                package: package.clone(),
            });
        }

        let point = mount.point.as_str();
        let below = mounts::children(table, mount);
        if !below.is_empty() && has_twin(table, mount) {
            // Otherwise, unmounting what is below a recursive bind mount, such as /dev in a chroot, unmounts the originals, too.
            let _ = tool::run(&["mount", "--make-rslave", "--", point]);
        }
        for child in below {
            self.unmount(table, child, force)?;
        }

        let mut users = Users::new(point, self.log);
        for round in 0.. {
            if !mounts::table().contains(mount) {
                break;
            }

            let Err(why) = tool::run_within(STORAGE_TIMEOUT, &["umount", "--no-canonicalize", "--", point]) else {
                self.log
                    .line(&format!("Unmounted {point}, which the script had left behind"));
                self.unmounted_any.set(true);
                break;
            };

            if !force || round == KILL_ROUNDS {
                let device = mount.source.clone();
                let point = point.to_string();
                return Err(ReleaseError::Mounted { device, point, why });
            }
            users.kill();
        }
        Ok(())
    }

    /// Unmounts a disk of the package at all other mount points, and in other mount namespaces if nothing uses it there.
    fn release_disk(&self, disk: &Disk) -> Result<(), ReleaseError> {
        let table = mounts::table();
        let of_disk = |mount: &&Mount| mount.device == disk.number;
        let left: Vec<&Mount> = table.iter().rev().filter(of_disk).collect();
        // A disk that was mounted before the start is not the package's, and stays. If that was not recorded, a disk that still has a
        // mount is assumed to be such a disk.
        let was_mounted = self.holdings.disks.was_mounted(&disk.number);
        if was_mounted.unwrap_or(!left.is_empty()) {
            return Ok(());
        }

        // The disk also stays if the package had only a bind mount of it, and somebody else has mounted it whole since the start.
        let is_foreign_whole = |mount: &&Mount| mount.root == "/" && self.holdings.claim_on(mount).is_none();
        let is_whole_mount = |(mount, _): &(Mount, Claim)| mount.device == disk.number && mount.root == "/";
        // A mount whose root is `/` shows the whole disk. The package had such a mount if its record says so, or if one has disappeared
        // since before the halt script ran.
        let had_whole = self.holdings.mounts.iter().any(is_whole_mount)
            || self
                .before
                .iter()
                .filter(of_disk)
                .any(|mount| mount.root == "/" && !table.contains(mount));
        if !had_whole && left.iter().any(is_foreign_whole) {
            return Ok(());
        }

        for mount in left {
            self.unmount(&table, mount, true)?;
        }

        // A failure in another mount namespace is found by the check that follows.
        for (pid, table) in mounts::other_namespaces(&disk.number) {
            let pid = pid.to_string();
            for mount in table.iter().rev().filter(of_disk) {
                let _ = tool::run(&["mount", "--namespace", &pid, "--make-rslave", "--", &mount.point]);
                let args = ["umount", "--namespace", &pid, "--recursive", "--", &mount.point];
                if tool::run_within(STORAGE_TIMEOUT, &args).is_ok() {
                    self.unmounted_any.set(true);
                }
            }
        }

        // Check that nothing has the disk any more.
        let path = disk.path.clone();
        if let Some((pid, _)) = mounts::other_namespaces(&disk.number).first() {
            let process = mounts::describe(*pid);
            return Err(ReleaseError::Namespace { disk: path, process });
        }
        match mounts::detached_user(Path::new(&path)).map(mounts::describe) {
            Some(process) => Err(ReleaseError::Detached { disk: path, process }),
            None => Ok(()),
        }
    }

    /// Deactivates a volume group, or demotes a DRBD resource, unless another package on this node also has it.
    fn deactivate(&self, group: &str) -> Result<(), ReleaseError> {
        let shared = |(_, other): &(String, StartRecord)| other.volume_groups.iter().any(|theirs| theirs == group);
        if self.others.iter().any(shared) {
            return Ok(());
        }
        if let Some(name) = group.strip_prefix("drbd:") {
            if tool::run(&["drbdadm", "role", name])
                .is_ok_and(|role| role.lines().any(|line| line.starts_with("Primary")))
            {
                self.log.line(&format!(
                    "Demoting the DRBD resource {name}, which the script had left primary"
                ));
                let demoted = tool::run_within(STORAGE_TIMEOUT, &["drbdadm", "secondary", name]);
                demoted.map_err(|why| ReleaseError::Drbd(name.to_string(), why))?;
            }
        // A volume group has its directory only while a volume is active.
        } else if !group.is_empty() && self.paths.at("/dev").join(group).is_dir() {
            self.log.line(&format!(
                "Deactivating volume group {group}, which the script had left active"
            ));
            let deactivated = tool::run_within(STORAGE_TIMEOUT, &["vgchange", "-a", "n", group]);
            deactivated.map_err(|why| ReleaseError::VolumeGroup(group.to_string(), why))?;
        }
        Ok(())
    }
}
