//! The containers and directories of one call, and their removal.
//!
//! Each set of containers belongs to a directory in the cache, whose path is their label. A call holds the lock of the directory while it
//! uses them. So whatever has a free lock, and was not kept on purpose, is left over from a call that was killed.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};

use nix::sys::stat::{Mode, umask};

use super::podman::{Input, PODMAN_TIMEOUT, Podman};
use super::requirements;
use crate::error::TestError;
use crate::report::Observer;
use dsau_base::sys::lock;

/// The label of each container, with the path of its directory.
pub(super) const LABEL: &str = "dsau.cftest.lab";
/// The file that marks containers as kept, and describes them.
pub(super) const KEPT: &str = "kept.json";

pub struct Engine {
    pub(super) podman: Podman,
    cache: PathBuf,
    /// The directories that this call has claimed.
    claimed: Mutex<BTreeSet<PathBuf>>,
    /// It is read while a container is created, so that [`Engine::abort`] misses none.
    creation: RwLock<()>,
    counter: AtomicU32,
}

/// A directory of this call, with the containers that have its label. Both are removed when it is dropped, unless they were kept.
pub(crate) struct Claim<'e> {
    pub engine: &'e Engine,
    pub dir: PathBuf,
    _lock: File,
}

impl Engine {
    /// Checks this machine, and removes what killed calls have left.
    pub fn start(cache: PathBuf, observer: &dyn Observer) -> Result<Engine, TestError> {
        let podman = requirements::check(observer)?;
        // What this process and Podman write ends up on the hosts, whose other users must be able to read it.
        umask(Mode::from_bits_truncate(0o022));
        let labs = cache.join("labs");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&labs)
            .map_err(TestError::io("create", &labs))?;

        let engine = Engine {
            podman,
            cache,
            claimed: Mutex::default(),
            creation: RwLock::default(),
            counter: AtomicU32::new(0),
        };
        engine.remove_abandoned()?;
        Ok(engine)
    }

    pub fn is_rootless(&self) -> bool {
        self.podman.is_rootless
    }

    pub(crate) fn cache(&self) -> &Path {
        &self.cache
    }

    /// Waits for a lock that all calls of this user share.
    pub(crate) fn lock(&self, name: &str) -> Result<File, TestError> {
        let path = self.cache.join(format!("{name}.lock"));
        let file = File::create(&path).map_err(TestError::io("create", &path))?;
        lock::exclusive(&file).map_err(TestError::io("lock", &path))?;
        Ok(file)
    }

    /// The directories of all calls.
    pub(super) fn directories(&self) -> BTreeSet<PathBuf> {
        fs::read_dir(self.cache.join("labs"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect()
    }

    fn remove_abandoned(&self) -> Result<(), TestError> {
        let _guard = self.lock("labs")?;
        let filter = format!("--filter=label={LABEL}");
        let format = format!("--format={{{{.State}}}}\t{{{{index .Labels \"{LABEL}\"}}}}");
        let listing = self
            .podman
            .run("list the containers", &["ps", "--all", &filter, &format])?;
        let containers: Vec<_> = listing.lines().filter_map(|line| line.split_once('\t')).collect();

        let mut directories = self.directories();
        directories.extend(
            containers
                .iter()
                .filter(|(_, label)| !label.is_empty())
                .map(|(_, label)| PathBuf::from(label)),
        );
        for dir in directories {
            let is_in_use = File::open(dir.join("lock")).and_then(lock::is_held).unwrap_or(false);
            // Kept containers end when this machine restarts. Podman 4.3 prints "Up 2 minutes" as the state.
            let is_running = |(state, label): &(&str, &str)| {
                Path::new(label) == dir && (*state == "running" || state.starts_with("Up"))
            };
            let is_kept = dir.join(KEPT).exists() && containers.iter().any(is_running);
            if !is_in_use && !is_kept {
                self.remove(&dir);
            }
        }
        Ok(())
    }

    /// Claims the directory with this name. `None` if another call has it.
    pub(crate) fn claim(&self, name: &str) -> Result<Option<Claim<'_>>, TestError> {
        let _guard = self.lock("labs")?;
        let dir = self.cache.join("labs").join(name);
        fs::create_dir_all(&dir).map_err(TestError::io("create", &dir))?;
        let file = File::create(dir.join("lock")).map_err(TestError::io("write to", &dir))?;
        if !lock::try_exclusive(&file).map_err(TestError::io("lock", &dir))? {
            return Ok(None);
        }

        self.claimed().insert(dir.clone());
        Ok(Some(Claim {
            engine: self,
            dir,
            _lock: file,
        }))
    }

    /// Claims a directory that no other call will ask for.
    pub(crate) fn claim_new(&self) -> Result<Claim<'_>, TestError> {
        loop {
            let name = format!("{}-{}", std::process::id(), self.counter.fetch_add(1, Ordering::SeqCst));
            if let Some(claim) = self.claim(&name)? {
                return Ok(claim);
            }
        }
    }

    fn claimed(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.claimed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Errors are ignored, because the next call tries again.
    fn remove_containers(&self, dir: &Path) {
        let run =
            |arguments: &[&str]| Podman::finish(&mut self.podman.command(arguments), Input::Empty, PODMAN_TIMEOUT);
        let filter = format!("--filter=label={LABEL}={}", dir.display());
        let Ok(listed) = run(&["ps", "--all", "--quiet", &filter]) else {
            return;
        };

        let listed = String::from_utf8_lossy(&listed.stdout);
        let containers: Vec<_> = listed.split_whitespace().collect();
        if !containers.is_empty() {
            let _ = run(&[&["rm", "--force", "--time=0", "--volumes"], &containers[..]].concat());
            self.remove_cgroups(dir);
        }
    }

    /// Podman leaves the control groups that it was given as parents, and that of its monitor in each.
    fn remove_cgroups(&self, dir: &Path) {
        let Some(parent) = &self.podman.cgroup_parent else {
            return;
        };
        let prefix = name_prefix(dir);
        for entry in fs::read_dir(format!("/sys/fs/cgroup/{parent}"))
            .into_iter()
            .flatten()
            .flatten()
        {
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                let _ = fs::remove_dir(entry.path().join("conmon"));
                let _ = fs::remove_dir(entry.path());
            }
        }
    }

    fn remove(&self, dir: &Path) {
        if !dir.join(NO_CONTAINERS).exists() {
            self.remove_containers(dir);
        }
        // A label may name the directory of another cache, which is not ours to remove.
        if dir.starts_with(self.cache.join("labs")) {
            let _ = fs::remove_dir_all(dir);
        }
    }

    /// Removes the containers of this call, except those that were kept. The caller must then end the process, because the other threads
    /// stop at their next call of Podman.
    pub fn abort(&self) {
        let creation = self.creation.write();
        self.podman.is_aborted.store(true, Ordering::SeqCst);
        for dir in self.claimed().iter().filter(|dir| !dir.join(KEPT).exists()) {
            self.remove(dir);
        }
        std::mem::forget(creation);
    }
}

/// The file that marks a directory as one for temporary files only, which spares a call of Podman.
const NO_CONTAINERS: &str = "no-containers";

impl Claim<'_> {
    /// Declares that no container will belong to this directory.
    pub fn for_files(self) -> Result<Self, TestError> {
        fs::write(self.dir.join(NO_CONTAINERS), "").map_err(TestError::io("write to", &self.dir))?;
        Ok(self)
    }

    /// Creates a container without a network, and returns its name. `arguments` end with the image and its command.
    pub(super) fn create(&self, name: &str, arguments: &[&str]) -> Result<String, TestError> {
        let label = format!("{LABEL}={}", self.dir.display());
        let name = name_prefix(&self.dir) + name;
        let cgroup = self
            .engine
            .podman
            .cgroup_parent
            .as_ref()
            .map(|parent| format!("--cgroup-parent={parent}/{name}"));
        let limits = resource_limits();

        let mut words = vec!["create", "--name", &name, "--label", &label];
        words.extend(["--network=none", "--no-hosts", "--http-proxy=false", "--pull=never"]);
        words.extend([
            "--user=0:0",
            "--workdir=/",
            "--image-volume=ignore",
            "--no-healthcheck",
            "--pids-limit=-1",
        ]);
        words.extend(limits.iter().chain(&cgroup).map(String::as_str));
        words.extend(arguments);

        let _creating = self.engine.creation.read();
        self.engine.podman.run("create a container", &words)?;
        Ok(name)
    }

    /// Removes the containers, also if they were kept.
    pub fn clear(&self) {
        let _ = fs::remove_file(self.dir.join(KEPT));
        self.engine.remove_containers(&self.dir);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.dir.join(KEPT).exists() {
            self.engine.remove(&self.dir);
        }
        self.engine.claimed().remove(&self.dir);
    }
}

/// How the names of the containers of a directory begin.
fn name_prefix(dir: &Path) -> String {
    format!(
        "cftest-{}-",
        &blake3::hash(dir.as_os_str().as_encoded_bytes()).to_hex()[..8]
    )
}

/// Podman's own limits may exceed those of the caller, which it cannot always raise.
fn resource_limits() -> Vec<String> {
    use nix::sys::resource::{Resource, getrlimit};
    // Podman lowers its own limit of processes to `pid_max`, which is at least this by default.
    [
        ("nofile", Resource::RLIMIT_NOFILE, 1 << 20),
        ("nproc", Resource::RLIMIT_NPROC, 32_768),
    ]
    .into_iter()
    .filter_map(|(name, resource, usual)| {
        let (_, hard) = getrlimit(resource).ok()?;
        Some(format!("--ulimit={name}={0}:{0}", hard.min(usual)))
    })
    .collect()
}
