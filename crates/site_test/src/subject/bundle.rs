//! The copy of a site that enters a lab: an archive that `master.sh` unpacks.
//!
//! No encrypted file is in it. Each is replaced by a *stand-in*, which the master of the lab encrypts for itself. Downloads are fetched
//! here, because the lab has no network. A stand-in that is a script runs on the master of the lab, never on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bstr::{BStr, BString, ByteSlice};

use super::files::{Files, Object, file_header, path_of};
use super::plan::Plan;
use super::tree::{STAND_INS, SiteTree, TESTS};
use super::values::{VALUES, merged, toml_text};
use crate::error::TestError;
use crate::report::Observer;
use dsau_master::downloads::{CacheError, fetch_into_cache};
use dsau_policy::download::{Download, Transport, served_path};
use dsau_policy::role_paths::{ROLES, RolePath};

const ENCRYPTED: &[u8] = b".age";
/// A download that no test has used for this long leaves the cache.
const CACHE_AGE: Duration = Duration::from_secs(30 * 86_400);

pub(crate) struct Bundle {
    pub path: PathBuf,
    pub untested: Vec<String>,
    /// The encrypted files whose stand-ins are random.
    pub random_secrets: BTreeSet<String>,
    /// For each file of values that was made for the test, what messages say instead of its name.
    pub origins: Vec<(String, String)>,
}

/// The content that takes the place of a secret or a download.
enum StandIn {
    /// A file or directory of the site.
    Object(BString),
    /// A script of the site that prints it.
    Script(BString),
    /// A script of ours.
    Generated(String),
}

struct Writer<'a> {
    tree: &'a SiteTree,
    plan: &'a Plan,
    /// The files among which stand-ins are looked up.
    stand_ins: &'a Files,
    used_stand_ins: BTreeSet<BString>,
    stand_in_count: usize,
    /// See [`secret_aliases`].
    aliases: BTreeMap<BString, BString>,
    cache: PathBuf,
    observer: &'a dyn Observer,
    archive: tar::Builder<BufWriter<File>>,
    bundle: Bundle,
}

impl Bundle {
    /// Writes the archive to `path`. The stand-ins are those of `present`, also for an earlier state of the site, so that they cause no
    /// difference between the two.
    pub fn write(
        path: PathBuf,
        tree: &SiteTree,
        present: &SiteTree,
        plan: &Plan,
        cache: &Path,
        observer: &dyn Observer,
    ) -> Result<Bundle, TestError> {
        let file = File::create(&path).map_err(TestError::io("create", &path))?;
        let mut writer = Writer {
            tree,
            plan,
            stand_ins: &present.files,
            used_stand_ins: BTreeSet::new(),
            stand_in_count: 0,
            aliases: secret_aliases(&present.files),
            cache: cache.join("downloads"),
            observer,
            archive: tar::Builder::new(BufWriter::new(file)),
            bundle: Bundle {
                path,
                untested: Vec::new(),
                random_secrets: BTreeSet::new(),
                origins: tree.origins.clone(),
            },
        };

        for (path, object) in &tree.files.objects {
            writer.add(path.as_bstr(), object)?;
        }
        writer.add_values()?;
        // The two states must be two revisions, even if only something differs that has a stand-in.
        let is_present = std::ptr::eq(tree, present);
        writer.add_text(
            "site/cftest-state".as_ref(),
            0o644,
            if is_present { b"present\n" } else { b"earlier\n" },
        )?;
        if is_present {
            writer.note_unused_stand_ins();
        }
        remove_old_downloads(&writer.cache);

        let Writer { archive, bundle, .. } = writer;
        archive
            .into_inner()
            .and_then(|file| Ok(file.into_inner()?))
            .map_err(TestError::io("write", &bundle.path))?;
        Ok(bundle)
    }
}

/// The directories of stand-ins that may have one for a path, each with the rest of the path. That of the site comes first.
fn stand_in_places(path: &[u8]) -> Vec<BString> {
    let mut places = vec![[format!("{TESTS}/{STAND_INS}/").as_bytes(), path].concat().into()];
    if let Some(RolePath { role, .. }) = RolePath::of(path)
        && let Some(rest) = path.strip_prefix(format!("{ROLES}/{role}/").as_bytes())
    {
        places.push(
            [format!("{ROLES}/{role}/{TESTS}/{STAND_INS}/").as_bytes(), rest]
                .concat()
                .into(),
        );
    }
    places
}

/// Whether a path is in the tests of the site or of a role. The master needs none of them.
fn is_test(path: &[u8]) -> bool {
    let parts: Vec<_> = path.splitn_str(4, "/").collect();
    let position = if parts[0] == ROLES.as_bytes() { 2 } else { 0 };
    parts.get(position) == Some(&TESTS.as_bytes())
}

/// The path of a secret without its class: that is `values/CLASS/NAME` or `master_files/CLASS/NAME`. No host gets one from elsewhere.
fn secret_name(path: &[u8]) -> Option<BString> {
    match path.strip_suffix(ENCRYPTED)?.splitn_str(3, "/").collect::<Vec<_>>()[..] {
        [top @ (b"values" | b"master_files"), .., name] => Some([top, name].concat().into()),
        _ => None,
    }
}

/// For each name of a secret, the first of the names that stand for the same secret. Two files have the same secret if they have the same
/// name, as a password that two groups share, or if one is a copy of the other.
fn secret_aliases(files: &Files) -> BTreeMap<BString, BString> {
    let mut aliases = BTreeMap::<BString, BString>::new();
    let mut by_content = BTreeMap::new();
    for path in files.objects.keys() {
        let Some(name) = secret_name(path) else { continue };
        let own = aliases.entry(name.clone()).or_insert(name.clone()).clone();
        let Ok(content) = files.content(path) else { continue };

        let original = by_content.entry(*blake3::hash(&content).as_bytes()).or_insert(name);
        let other = aliases[&*original].clone();
        let first = own.clone().min(other.clone());
        for alias in aliases.values_mut().filter(|alias| **alias == own || **alias == other) {
            alias.clone_from(&first);
        }
    }
    aliases
}

fn in_site(path: &[u8]) -> PathBuf {
    Path::new("site").join(path_of(path))
}

impl Writer<'_> {
    fn add_text(&mut self, name: &Path, mode: u32, text: &[u8]) -> Result<(), TestError> {
        self.archive
            .append_data(&mut file_header(mode, text.len() as u64), name, text)
            .map_err(TestError::io("write", &self.bundle.path))
    }

    fn add(&mut self, path: &BStr, object: &Object) -> Result<(), TestError> {
        if is_test(path) {
            return Ok(());
        }
        let Object::File { mode } = object else {
            return self.tree.files.append(&mut self.archive, path, &in_site(path));
        };

        if let Some(plain) = path.strip_suffix(ENCRYPTED) {
            return self.add_secret(path, plain);
        }
        if let Some(served) = served_path(path) {
            return self.add_download(path, served, *mode);
        }
        match stand_in_places(path)
            .into_iter()
            .find(|place| self.stand_ins.get(place).is_some())
        {
            Some(place) => {
                self.bundle.untested.push(format!("{path}: {place} stands in for it"));
                self.stand_ins
                    .append(&mut self.archive, place.as_bstr(), &in_site(path))?;
                self.used_stand_ins.insert(place);
                Ok(())
            }
            None => self.tree.files.append(&mut self.archive, path, &in_site(path)),
        }
    }

    /// The stand-in for a secret or a download, whose path is given without its suffix.
    fn find_stand_in(&mut self, path: &[u8]) -> Option<StandIn> {
        stand_in_places(path).into_iter().find_map(|place| {
            let script = BString::from([place.as_slice(), b".sh"].concat());
            if self.stand_ins.get(&place).is_some() {
                self.used_stand_ins.insert(place.clone());
                Some(StandIn::Object(place))
            } else {
                self.stand_ins.get(&script)?;
                self.used_stand_ins.insert(script.clone());
                Some(StandIn::Script(script))
            }
        })
    }

    fn add_stand_in(&mut self, target: &BStr, stand_in: &StandIn) -> Result<(), TestError> {
        // A link could lead to a real secret outside of the site.
        if let StandIn::Object(path) | StandIn::Script(path) = stand_in
            && let Some(Object::Link(_)) = self.stand_ins.get(path)
        {
            return Err(
                TestError::site(format_args!("{path} is a link, which a stand-in must not be"))
                    .hinting("replace it with a copy"),
            );
        }

        self.stand_in_count += 1;
        let dir = PathBuf::from(format!("stand-ins/{}", self.stand_in_count));
        self.add_text(&dir.join("target"), 0o644, target)?;

        let script = dir.join("content.cftest-script");
        match stand_in {
            StandIn::Generated(text) => self.add_text(&script, 0o644, text.as_bytes()),
            StandIn::Script(path) => self.add_text(&script, 0o644, &self.stand_ins.content(path)?),
            StandIn::Object(path) if !matches!(self.stand_ins.get(path), Some(Object::Directory { .. })) => {
                self.add_text(&dir.join("content"), 0o644, &self.stand_ins.content(path)?)
            }
            StandIn::Object(path) => {
                let content = dir.join("content");
                self.stand_ins.append(&mut self.archive, path.as_bstr(), &content)?;
                self.stand_ins.below(path).try_for_each(|(name, member, _)| {
                    self.stand_ins
                        .append(&mut self.archive, member.as_bstr(), &content.join(path_of(name)))
                })
            }
        }
    }

    fn add_secret(&mut self, path: &BStr, plain: &[u8]) -> Result<(), TestError> {
        let Some(name) = secret_name(path) else { return Ok(()) };
        if let Some(stand_in) = self.find_stand_in(plain) {
            return self.add_stand_in(path, &stand_in);
        }

        // The master makes one content from each distinct script.
        let seed = blake3::hash(self.aliases.get(&name).unwrap_or(&name));
        self.bundle.random_secrets.insert(path.to_string());
        self.add_stand_in(path, &StandIn::Generated(format!("# {seed}\nopenssl rand -hex 16\n")))
    }

    fn add_download(&mut self, path: &BStr, served: &[u8], mode: u32) -> Result<(), TestError> {
        let file = path.to_str_lossy();
        let text = self.tree.files.content(path)?;
        let stand_in = self.find_stand_in(served);

        // A push needs each download of the site, but the content of one that no host of the test gets does not matter.
        let may_be_used = self.plan.hosts.iter().any(|host| self.tree.may_get(&host.name, path));
        if !may_be_used && !self.plan.sources.contains(path) {
            let download = Download::parse(&file, &text)?;
            let is_tree = download.take.is_some() || download.transport == Transport::Git;
            let script = if is_tree {
                "echo unused >unused; tar -c unused"
            } else {
                "echo unused"
            };
            self.add_text(&in_site(path), mode, if is_tree { b"take = \".\"\n" } else { b"" })?;
            return self.add_stand_in(path, &StandIn::Generated(script.into()));
        }

        self.observer.progress(&format!("fetching {file}"));
        let error = match fetch_into_cache(&self.cache, &file, &text) {
            Ok(store) => {
                let _ = File::open(&store).and_then(|dir| dir.set_modified(SystemTime::now()));
                self.archive
                    .append_dir_all("downloads", &store)
                    .map_err(TestError::io("copy", &store))?;
                return self.tree.files.append(&mut self.archive, path, &in_site(path));
            }
            Err(CacheError::Unavailable(error)) => error,
            Err(CacheError::Refused(error)) => return Err(error.into()),
        };

        let Some(stand_in) = stand_in else {
            let place = &stand_in_places(served)[0];
            let hint = format!("if only the master can fetch it, put a stand-in at {place}; see cftest(1)");
            return Err(TestError::from(error).hinting(hint));
        };
        self.bundle
            .untested
            .push(format!("{file}: a stand-in was used ({})", error.message));

        let is_directory = matches!(&stand_in, StandIn::Object(path) if matches!(self.stand_ins.get(path), Some(Object::Directory { .. })));
        let rest = without_source(
            &toml_text(&file, &text)?,
            is_directory,
            Download::parse(&file, &text)?.transport,
        );
        self.add_text(&in_site(path), mode, rest.as_bytes())?;
        self.add_stand_in(path, &stand_in)
    }

    /// The values of the tests win over those of the site, so they go into the file with the full name of each host.
    fn add_values(&mut self) -> Result<(), TestError> {
        // The site of a role has them already.
        if self.tree.is_for_role {
            return Ok(());
        }

        let files = &self.tree.files;
        for host in &self.plan.hosts {
            let own = format!("values/{}.toml", host.name);
            let mut sources: Vec<_> = host
                .test_directories
                .iter()
                .map(|dir| format!("{dir}/{VALUES}"))
                .collect();
            sources.retain(|source| files.get(source).is_some());
            if sources.is_empty() {
                continue;
            }
            if files.get(&own).is_some() {
                sources.insert(0, own.clone());
            }

            let mut texts = Vec::new();
            for source in &sources {
                texts.push((source.clone(), toml_text(source, &files.content(source)?)?));
            }
            // The later of two members with one name wins.
            self.add_text(&in_site(own.as_bytes()), 0o644, merged(&texts)?.as_bytes())?;
            self.bundle.origins.push((own, sources.join(" or ")));
        }
        Ok(())
    }

    /// With a misspelled path, a stand-in would silently have no effect.
    fn note_unused_stand_ins(&mut self) {
        let is_used = |path: &BString| {
            let is_within = |used: &BString| {
                path.strip_prefix(used.as_slice())
                    .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
            };
            self.used_stand_ins.iter().any(is_within)
        };
        for (_, path, object) in self.stand_ins.below(format!("{TESTS}/{STAND_INS}")) {
            if !matches!(object, Object::Directory { .. }) && !is_used(path) {
                self.bundle
                    .untested
                    .push(format!("{path}: the site has nothing that this stands in for"));
            }
        }
    }
}

/// The text of a download without its address and pin, to which `master.sh` appends those of the stand-in. A directory is taken whole.
fn without_source(text: &str, is_directory: bool, transport: Transport) -> String {
    let key_of = |line: &str| {
        line.split('=')
            .next()
            .unwrap_or_default()
            .trim()
            .trim_matches(['"', '\''])
            .to_string()
    };
    let is_dropped =
        |key: &str| ["url", "sha256", "git", "ref", "commit"].contains(&key) || (is_directory && key == "take");
    let mut lines: Vec<_> = text.lines().filter(|line| !is_dropped(&key_of(line))).collect();

    let has_take = lines.iter().any(|line| key_of(line) == "take");
    if !has_take && (is_directory || transport == Transport::Git) {
        lines.push("take = \".\"");
    }
    lines.join("\n")
}

fn remove_old_downloads(cache: &Path) {
    for entry in fs::read_dir(cache).into_iter().flatten().flatten() {
        let age = entry
            .metadata()
            .and_then(|meta| meta.modified())
            .ok()
            .and_then(|time| time.elapsed().ok());
        if age.is_some_and(|age| age > CACHE_AGE) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
