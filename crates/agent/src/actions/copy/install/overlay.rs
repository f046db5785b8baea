//! Lets a command see a file that is not on the disk, through an overlay in a private mount namespace. A dry run validates new files
//! in this way. It needs root.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::path::{Component, Path};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

/// Where the upper layer is mounted while it is filled: a directory that every system has and only root can replace.
const SCRATCH: &str = "/sys";

/// Calls `action` in a thread that, like the programs it starts, sees `content` as the file `path`. Missing directories
/// above the file appear too. Whatever is written below the nearest existing directory is discarded.
pub fn with_file<T: Send>(
    path: &Path,
    content: &mut (impl Read + Send),
    action: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || enter(path, content).map(|()| action()))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Moves the calling thread into a mount namespace in which `path` has this content. The namespace ends with the thread.
fn enter(path: &Path, content: &mut impl Read) -> io::Result<()> {
    let existing = path
        .ancestors()
        .skip(1)
        .find(|dir| dir.is_dir())
        .ok_or(io::ErrorKind::NotFound)?;
    let relative = path.strip_prefix(existing).map_err(io::Error::other)?;
    if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    let lower = File::open(existing)?;
    mount(
        Some("tmpfs"),
        SCRATCH,
        Some("tmpfs"),
        MsFlags::empty(),
        Some("mode=700"),
    )?;

    let upper = Path::new(SCRATCH).join("upper");
    let file = upper.join(relative);
    fs::create_dir(Path::new(SCRATCH).join("work"))?;
    fs::create_dir_all(file.parent().unwrap_or(&upper))?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    io::copy(content, &mut file)?;

    // The overlay takes the owner and mode of its root from the upper layer.
    let meta = lower.metadata()?;
    chown(&upper, Some(meta.uid()), Some(meta.gid()))?;
    fs::set_permissions(&upper, meta.permissions())?;

    // The directory is named by its descriptor, because commas and colons of a name would be syntax in the options.
    let target = format!("/proc/self/fd/{}", lower.as_raw_fd());
    let options = format!("lowerdir={target},upperdir={SCRATCH}/upper,workdir={SCRATCH}/work");
    let overlay = Some("overlay");
    mount(
        overlay,
        target.as_str(),
        overlay,
        MsFlags::empty(),
        Some(options.as_str()),
    )?;
    umount2(SCRATCH, MntFlags::MNT_DETACH)?;
    // Check that the file is visible. It is not if the overlay lies on the root directory, because a mount there has no effect.
    fs::metadata(path).map(drop)
}
