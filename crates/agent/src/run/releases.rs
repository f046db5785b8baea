//! What the copies, the rules of `releases:` and the services of one phase tell each other about built releases.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::ByteSlice;

use super::Query;
use crate::records::releases::Skipped;
use crate::rules::promise::{BytesPath, Job};
use dsau_policy::Section;
use dsau_policy::release::{RELEASES_SUFFIX, SHARED_SUFFIX, with_suffix};
use dsau_transfer::fsx::{Entry, Manifest, Revision};

/// What one class directory has for a release. Paths are below the top of the download.
#[derive(Debug)]
pub(crate) struct OfferedPart {
    /// The top of the download at the source.
    pub from: PathBuf,
    /// The members, and all directories.
    pub members: Manifest,
    /// The golden files that join the download, and their directories.
    pub golden: Manifest,
}

/// A download that a copy has listed, and has left to a rule of `releases:`.
#[derive(Debug)]
pub(crate) struct Offer {
    pub copy: Job,
    /// The most specific class comes first.
    pub parts: Vec<OfferedPart>,
    /// The content of the templates among the golden files, by their paths at the source.
    pub rendered: HashMap<PathBuf, Vec<u8>>,
    /// A digest of the files and links among the members.
    pub digest: blake3::Hash,
    /// When the master last pushed this release to its path, in nanoseconds since the epoch.
    pub pushed: i64,
    /// The master has pushed another release since it gave this one to the host.
    pub is_superseded: bool,
}

/// Where the paths lie that an application sees below its link.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub link: PathBuf,
    /// The directory of the release.
    pub dir: PathBuf,
    /// The shared paths, below the link.
    pub shared: Vec<PathBuf>,
}

impl Layout {
    pub fn shared_dir(&self) -> PathBuf {
        with_suffix(&self.link, SHARED_SUFFIX)
    }

    /// A directory above a shared path has two places, of which that in the release comes first.
    pub fn places(&self, path: &Path) -> Vec<PathBuf> {
        let Ok(rel) = path.strip_prefix(&self.link) else {
            return vec![path.components().collect()];
        };
        let below = |top: &Path| top.join(rel).components().collect();
        if self.shared.iter().any(|shared| rel.starts_with(shared)) {
            vec![below(&self.shared_dir())]
        } else if self.shared.iter().any(|shared| shared.starts_with(rel)) {
            vec![below(&self.dir), below(&self.shared_dir())]
        } else {
            vec![below(&self.dir)]
        }
    }
}

/// A release that this phase has made current, or has found so.
#[derive(Debug)]
pub(crate) struct Current {
    pub id: String,
    pub layout: Layout,
    pub offer: Rc<Offer>,
    pub skipped: Option<Skipped>,
}

/// All keys are paths of rules.
#[derive(Debug, Default)]
pub(crate) struct ReleaseState {
    /// A copy has listed the class directories, so a path without an offer has no download.
    pub is_listed: bool,
    /// An error says why a download cannot be used.
    pub offers: BTreeMap<PathBuf, Result<Rc<Offer>, &'static str>>,
    /// True in the first of the two rounds, which takes only the releases that need no build, migration or switch.
    pub is_early: bool,
    /// The releases whose promises have begun.
    pub begun: BTreeSet<PathBuf>,
    /// The services of these releases must not load their other changes either.
    pub failed: BTreeSet<PathBuf>,
    pub current: BTreeMap<PathBuf, Current>,
}

impl ReleaseState {
    /// Whether an object belongs to a built release, but neither the download nor the site has brought it: shared data, or what the build
    /// or the application has made.
    pub fn is_of_application(&self, path: &Path) -> bool {
        self.offers.iter().any(|(link, offer)| {
            let (Ok(rest), Ok(offer)) = (path.strip_prefix(with_suffix(link, RELEASES_SUFFIX)), offer) else {
                return path.starts_with(with_suffix(link, SHARED_SUFFIX));
            };
            let rel: PathBuf = rest.components().skip(1).collect();
            let lacks = |manifest: &Manifest| manifest.position(rel.as_os_str().as_bytes().as_bstr()).is_none();
            offer
                .parts
                .iter()
                .all(|part| lacks(&part.members) && lacks(&part.golden))
        })
    }
}

/// Whether the master has pushed another release since it gave this revision to the host. `top` is the entry of the download.
pub(crate) fn is_superseded(top: &Entry, revision: &Revision) -> bool {
    Revision::ORDERED.contains(&revision.generation) && i128::from(revision.generation) * 1000 < top.ctime
}

impl Offer {
    /// The top of the download at the source.
    pub fn top(&self) -> &Path {
        let has_members = |part: &&OfferedPart| part.members.get(0).is_some_and(|top| top.download_depth().is_some());
        self.parts
            .iter()
            .find(has_members)
            .map_or(Path::new(""), |part| &part.from)
    }
}

impl Query<'_> {
    /// The promises of all rules of `releases:`, whether their classes hold or not.
    pub(crate) fn release_jobs(&self) -> Vec<Job> {
        self.all_jobs(Section::Releases)
    }

    /// The promises of a section whose rules name one object, whether their classes hold or not.
    pub(crate) fn all_jobs(&self, section: Section) -> Vec<Job> {
        let mut jobs = Vec::new();
        for &number in self.sections.get(&section).into_iter().flatten() {
            let rule = &self.rules[number];
            for (index, object) in self.iterate(rule.promiser.as_bstr()).into_iter().enumerate() {
                jobs.push(Job {
                    rule: Rc::clone(rule),
                    id: (number, index),
                    object,
                    other: Default::default(),
                });
            }
        }
        jobs
    }

    /// The path of the built release that carries out a promise of `files:`, because it concerns the release or its shared paths.
    pub(crate) fn release_of(&self, job: &Job) -> Option<PathBuf> {
        self.release_jobs()
            .iter()
            .filter(|release| self.could_hold(&release.rule.class))
            .map(|release| release.path().components().collect::<PathBuf>())
            .find(|link| job.path().starts_with(link) || job.path().starts_with(with_suffix(link, SHARED_SUFFIX)))
    }

    /// The paths of the built releases that a service with these watched paths runs.
    pub(crate) fn releases_among(&self, watched: &[PathBuf]) -> Vec<PathBuf> {
        let is_watched = |link: &Path| {
            watched
                .iter()
                .any(|path| path.starts_with(link) || link.starts_with(path))
        };
        self.release_jobs()
            .iter()
            .filter(|job| self.could_hold(&job.rule.class) && is_watched(job.object.as_path()))
            .map(|job| job.path().components().collect())
            .collect()
    }
}
