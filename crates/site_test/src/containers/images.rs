//! Prepares the images of the hosts, in two layers above the image that the site names. The first has systemd and sshd, and the second the
//! programs of this machine. So a new version of dsau installs no packages again. Each is named by a digest of what it is made from.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use bstr::ByteSlice;

use super::engine::{Claim, Engine, LABEL};
use super::network::{AddressBook, Gateway, PROXY};
use super::podman::{Input, failure_of};
use crate::error::TestError;
use crate::proxy::Rules;
use crate::report::Observer;
use crate::subject::DEFAULT_IMAGE;
use dsau_base::sys::Paths;

const SYSTEM_SCRIPT: &str = include_str!("scripts/system.sh");
/// The files in /opt/cftest of each host.
const FILES: [(&str, &str); 6] = [
    ("functions.sh", include_str!("scripts/functions.sh")),
    ("host.sh", include_str!("scripts/host.sh")),
    ("init.sh", include_str!("scripts/init.sh")),
    ("master.sh", include_str!("scripts/master.sh")),
    ("run.sh", include_str!("scripts/run.sh")),
    ("test-host", "This file gives the host the class dsau_test.\n"),
];

/// The label of a prepared image, with the name of its layer.
const IMAGE_LABEL: &str = "dsau.cftest.image";
/// The limit for pulling an image, or for installing its packages.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(1800);

/// Finds and prepares images.
pub(crate) struct Images<'a> {
    engine: &'a Engine,
    observer: &'a dyn Observer,
    /// The results of [`Images::prepared`].
    known: BTreeMap<(String, bool), String>,
    /// The ID of each image that the site names.
    bases: BTreeMap<String, String>,
}

/// `dsau` and `cfservd`, by their names.
fn programs() -> Result<Vec<(&'static str, PathBuf)>, TestError> {
    let dsau = std::env::current_exe().map_err(TestError::io("find", "this program".as_ref()))?;
    let candidates = [
        dsau.with_file_name("cfservd"),
        dsau.with_file_name("../sbin/cfservd"),
        Paths::from_env().opt().join("sbin/cfservd"),
    ];
    let cfservd = candidates.into_iter().find(|path| path.is_file());
    Ok([("dsau", dsau)]
        .into_iter()
        .chain(cfservd.map(|path| ("cfservd", path)))
        .collect())
}

fn image_name(layer: &str, parts: &[&str]) -> String {
    let digest = blake3::hash(parts.join("\0").as_bytes());
    format!("localhost/cftest-{layer}:{}", &digest.to_hex()[..16])
}

impl<'a> Images<'a> {
    pub fn new(engine: &'a Engine, observer: &'a dyn Observer) -> Self {
        Images {
            engine,
            observer,
            known: BTreeMap::new(),
            bases: BTreeMap::new(),
        }
    }

    /// The name of the image for a host or a master, which is made from `base` if it does not exist.
    pub fn prepared(&mut self, base: &str, is_master: bool, rules: &Rules) -> Result<String, TestError> {
        if let Some(name) = self.known.get(&(base.into(), is_master)) {
            return Ok(name.clone());
        }

        let base_id = self.base_id(base)?;
        let host_system = image_name("system", &[&base_id, SYSTEM_SCRIPT]);
        let master_system = image_name("system", &[&host_system, "master"]);
        let system = if is_master { &master_system } else { &host_system };

        // The scripts are part of the program, so its size and time stand for them too.
        let programs = programs()?;
        let mut versions = String::new();
        for (_, path) in &programs {
            let meta = path.metadata().map_err(TestError::io("read", path))?;
            versions += &format!("{} {}.{} ", meta.size(), meta.mtime(), meta.mtime_nsec());
        }
        let name = image_name("host", &[system, &versions]);

        if !self.exists(&name) {
            let _guard = self.engine.lock("images")?;
            if !self.exists(&host_system) {
                self.observer
                    .note(&format!("preparing the image {base}, which is done once"));
                self.add_system(&base_id, "host", &host_system, rules)?;
            }
            if !self.exists(system) {
                self.add_system(&host_system, "master", system, rules)?;
            }
            if !self.exists(&name) {
                self.add_programs(base, system, &programs, &name)?;
            }
        }
        self.known.insert((base.into(), is_master), name.clone());
        Ok(name)
    }

    fn exists(&self, image: &str) -> bool {
        self.engine
            .podman
            .run("find an image", &["image", "exists", image])
            .is_ok()
    }

    /// Pulls an image only if Podman does not have it.
    fn base_id(&mut self, base: &str) -> Result<String, TestError> {
        if let Some(id) = self.bases.get(base) {
            return Ok(id.clone());
        }
        let podman = &self.engine.podman;
        let inspect = || {
            podman.run(
                "inspect the image",
                &["image", "inspect", "--format={{.Id}}", "--", base],
            )
        };
        let id = inspect().or_else(|_| {
            if base == DEFAULT_IMAGE
                && let Some(id) = self.default_as_stable()
            {
                return Ok(id);
            }
            let what = format!("pull the image {base}");
            self.observer.note(&format!("pulling the image {base}"));
            let mut command = podman.command(["pull", "--quiet", "--", base]);
            let output = podman.attempt(&what, &mut command, Input::Empty, NETWORK_TIMEOUT)?;
            if !output.status.success() {
                return Err(
                    failure_of(&what, &output).hinting("--image, or image in tests/cftest.toml, names another one")
                );
            }
            inspect()
        })?;
        self.bases.insert(base.into(), id.clone());
        Ok(id)
    }

    /// The ID of `debian:stable`, if Podman has that image and it is the release of the default one.
    fn default_as_stable(&self) -> Option<String> {
        let podman = &self.engine.podman;
        let id = podman
            .run(
                "inspect the image",
                &["image", "inspect", "--format={{.Id}}", "debian:stable"],
            )
            .ok()?;
        let claim = self.engine.claim_new().ok()?;
        let container = claim
            .create("release", &["--entrypoint=cat", &id, "/etc/debian_version"])
            .ok()?;
        let version = podman
            .run("read the release", &["start", "--attach", &container])
            .ok()?;
        (format!("debian:{}", version.split('.').next()?) == DEFAULT_IMAGE).then_some(id)
    }

    fn add_system(&self, from: &str, kind: &str, name: &str, rules: &Rules) -> Result<(), TestError> {
        self.observer.progress("installing the packages of the image");
        let podman = &self.engine.podman;
        let claim = self.engine.claim_new()?;
        let container = start_idle(&claim, "image", from)?;

        // The container is its own gateway.
        let gateway = Gateway::of(podman, &container)?;
        let book = AddressBook::default();
        gateway.set_up(podman, &book)?;
        let proxy = gateway.open(podman, &book, rules)?;

        const WHAT: &str = "install the packages of the image";
        let words = ["sh", "-c", SYSTEM_SCRIPT, "system.sh", &PROXY.to_string(), kind];
        let output = podman.exec(WHAT, &container, &words, Input::Empty, NETWORK_TIMEOUT)?;
        if !output.status.success() {
            return Err(failure_of(WHAT, &output).with_hint(proxy.refused().pop()));
        }
        self.commit(&container, name, "system", "720h")
    }

    fn add_programs(&self, base: &str, from: &str, programs: &[(&str, PathBuf)], name: &str) -> Result<(), TestError> {
        self.observer.progress("copying dsau into the image");
        let claim = self.engine.claim_new()?;
        let container = start_idle(&claim, "image", from)?;

        let path = claim.dir.join("programs.tar");
        let write = || {
            let mut archive = tar::Builder::new(File::create(&path)?);
            for (name, program) in programs {
                let file = File::open(program)?;
                let mut header = crate::subject::file_header(0o755, file.metadata()?.len());
                archive.append_data(&mut header, format!("tmp/cftest/{name}"), file)?;
            }
            for (name, text) in FILES {
                let mut header = crate::subject::file_header(0o644, text.len() as u64);
                archive.append_data(&mut header, format!("opt/cftest/{name}"), text.as_bytes())?;
            }
            archive.finish()?;
            File::open(&path)
        };
        let archive = write().map_err(TestError::io("write", &path))?;

        let what = format!("install dsau in the image {base}");
        // 'dsau setup' enables the units only where systemd runs.
        let script = "tar -x -m -C /; /tmp/cftest/dsau setup; rm -r /tmp/cftest; systemctl enable cfservd cfexecd";
        let words = ["sh", "-ec", script];
        let output = self
            .engine
            .podman
            .exec(&what, &container, &words, Input::File(archive), NETWORK_TIMEOUT)?;
        if !output.status.success() {
            let hint = if output.stderr.contains_str("GLIBC_") {
                "these programs need a newer C library than the image has; the packages of dsau need only glibc 2.28"
            } else {
                "the image must have glibc, and be for the processor of this machine"
            };
            return Err(failure_of(&what, &output).hinting(hint));
        }
        self.commit(&container, name, "programs", "24h")
    }

    /// Makes an image of a container. Earlier images of the same layer are removed if they are older than `age`, and not in use.
    fn commit(&self, container: &str, name: &str, layer: &str, age: &str) -> Result<(), TestError> {
        let podman = &self.engine.podman;
        let label = format!("--change=LABEL {IMAGE_LABEL}={layer}");
        // The label of the container would otherwise mark each container of this image as abandoned.
        let no_lab = format!("--change=LABEL {LABEL}=");
        podman.run(
            "save the image",
            &["commit", "--quiet", "--pause=false", &label, &no_lab, container, name],
        )?;

        // This call may have chosen an old image that no container uses yet.
        if !self.known.is_empty() {
            return Ok(());
        }
        let of_layer = format!("--filter=label={IMAGE_LABEL}={layer}");
        let older = format!("--filter=until={age}");
        podman
            .run(
                "remove old images",
                &["image", "prune", "--all", "--force", &of_layer, &older],
            )
            .map(drop)
    }
}

/// Starts a container that only waits, and returns its name.
pub(super) fn start_idle(claim: &Claim<'_>, name: &str, image: &str) -> Result<String, TestError> {
    let container = claim.create(name, &["--systemd=false", "--entrypoint=sleep", image, "infinity"])?;
    claim.engine.podman.run("start a container", &["start", &container])?;
    Ok(container)
}
