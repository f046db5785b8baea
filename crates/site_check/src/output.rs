//! The golden files of a host as it would install them, with placeholders for secrets and facts.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::host::{Assumed, Host, Prepared, Source};
use crate::tree::{ENCRYPTED, OTHERS_READ, OTHERS_SEARCH, Tree};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::download::served_path;
use dsau_policy::footprint::selection;
use dsau_policy::{Membership, Pos};
use dsau_rules::{BytesPath, FileRules};
use dsau_transfer::fsx::{Entry, Kind};

/// By their paths on the host.
type Files = BTreeMap<PathBuf, Installed>;

/// A file of a host.
pub(super) struct Installed {
    /// The path of its source in the site.
    pub path: BString,
    /// `None` if the content is that of the source.
    pub content: Option<Vec<u8>>,
    /// The entry of the source, but with the mode that the file has on the host.
    pub entry: Entry,
    /// False if the file depends on a class that only the host can evaluate.
    pub is_certain: bool,
    /// The place of the rule that copies it.
    pub rule: Pos,
    /// The class of its directory, if only the host can evaluate that class.
    pub condition: Option<BString>,
    /// A rule keeps other users out of a directory above the file.
    is_enclosed: bool,
}

impl Installed {
    pub fn is_readable(&self) -> bool {
        self.entry.mode & OTHERS_READ != 0 && !self.is_enclosed
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Templates {
    Rendered,
    /// Templates get their installed names, but no content.
    Named,
}

impl Host<'_> {
    /// The files of the host, each with its destination. `wanted` selects them by their paths in the site.
    pub(super) fn installed(&self, wanted: &dyn Fn(&BStr) -> bool, templates: Templates) -> Vec<(PathBuf, Installed)> {
        self.prepare()
            .map_or_default(|prepared| self.installed_with(&prepared, wanted, templates))
    }

    /// The files that the host gets for certain, if it has the values of these classes.
    fn certain_files(&self, assumed: Assumed<'_>) -> Files {
        let Ok(prepared) = self.prepare_with(assumed) else {
            return Files::new();
        };
        self.installed_with(&prepared, &|_| true, Templates::Rendered)
            .into_iter()
            .filter(|(_, file)| file.is_certain)
            .collect()
    }

    pub(super) fn installed_with(
        &self,
        prepared: &Prepared,
        wanted: &dyn Fn(&BStr) -> bool,
        templates: Templates,
    ) -> Vec<(PathBuf, Installed)> {
        let rules = prepared
            .rules
            .iter()
            .filter(|rule| prepared.has_files && self.holds(&rule.class) == Membership::Yes);
        let file_rules = FileRules::of(rules, &prepared.context);

        let entries = &self.site.tree.entries;
        let mut all = Vec::new();
        for source in self.sources(prepared) {
            let is_selected = selection(source.rule, &prepared.context);
            let is_tree = source.is_class_directory || source.rule.attrs.get("recurse").is_some();
            let below = Tree::below(entries, &source.path).filter(|(name, ..)| is_tree && is_selected(name));
            // The source itself is at its path, or with the suffix of a secret.
            let own_paths = [source.path.clone(), [&source.path, ENCRYPTED].concat().into()];
            // The source itself comes first, with an empty name, and then the objects below it.
            let files = own_paths
                .iter()
                .find_map(|path| entries.get(path))
                .map(|entry| (BStr::new(""), entry))
                .into_iter()
                .chain(below.map(|(name, _, entry)| (name, entry)));
            for (name, entry) in files.filter(|(_, entry)| entry.kind != Kind::Dir && wanted(entry.path.as_bstr())) {
                all.extend(self.file(&source, name, entry, prepared, &file_rules, templates));
            }
        }
        all
    }

    /// Installs the object `name` below a source. `None` if it is a template that cannot be rendered.
    fn file(
        &self,
        source: &Source<'_>,
        name: &BStr,
        entry: &Entry,
        prepared: &Prepared,
        rules: &FileRules,
        templates: Templates,
    ) -> Option<(PathBuf, Installed)> {
        let path = entry.path.clone();
        let mut entry = entry.clone();
        let mut name = name.as_bytes();
        let mut content = None;
        // A template is rendered if it is in a class directory, or if a rule names it and drops its suffix. In any other tree it is
        // copied as it is.
        let is_rendered =
            source.is_class_directory || (name.is_empty() && !source.destination.ends_with(TEMPLATE_SUFFIX));
        if entry.kind == Kind::File && path.ends_with(ENCRYPTED) && self.site.tree.has_secrets {
            name = name.trim_suffix(ENCRYPTED);
            content = Some(b"<secret>\n".to_vec());
            entry.mark_secret();
        } else if templates == Templates::Named {
            content = path.ends_with(TEMPLATE_SUFFIX).then(Vec::new);
        } else if is_rendered
            && path.ends_with(TEMPLATE_SUFFIX)
            && let Some(rendering) = self.render(path.as_bstr(), source, prepared).ok()?
        {
            content = Some(rendering.content);
            if rendering.is_secret {
                entry.mark_secret();
            }
        }

        if is_rendered && content.is_some() {
            name = name.trim_suffix(TEMPLATE_SUFFIX);
        }
        let destination: PathBuf = source
            .destination
            .as_path()
            .join(name.as_bstr().as_path())
            .components()
            .collect();

        // The rules of `files:` set the mode first, and then the `mode=` of the copy rule. A download starts as 644, whatever the mode
        // of the file that stands for it. The last argument of `mode_for` says whether the path is a directory.
        entry.mode = match served_path(&path) {
            Some(_) => rules.mode_for(&destination.with_extension(""), 0o644, false),
            None => rules.mode_for(&destination, entry.mode, false),
        };

        if let Some(change) = prepared.mode_change(source.rule) {
            entry.mode = change.apply(entry.mode);
        }

        let is_certain = source.membership == Membership::Yes;
        let is_enclosed = destination
            .ancestors()
            .skip(1)
            .any(|dir| rules.mode_for(dir, 0o755, true) & OTHERS_SEARCH == 0);
        Some((
            destination,
            Installed {
                path,
                content,
                entry,
                is_certain,
                rule: source.rule.pos.clone(),
                condition: source.condition(),
                is_enclosed,
            },
        ))
    }
}

/// Whether a destination lacks a value, so that the reference is still in it.
fn has_reference(path: &Path) -> bool {
    !dsau_policy::variables_in(path.as_os_str().as_encoded_bytes().as_bstr()).is_empty()
}

impl Site {
    /// Writes the files that a host certainly gets below `output/HOST`. Values may differ by a class that only the host can evaluate,
    /// such as `debian_13`. The files that such a class changes are written below `output/HOST+CLASS`.
    pub fn write_files(&self, name: &str, output: &Path) -> io::Result<()> {
        let host = Host::exact(self, name);
        let classes = host.possible_value_classes();
        let mut common = host.certain_files(Assumed::All);
        let by_class: Vec<_> = classes
            .iter()
            .map(|class| (class, host.certain_files(Assumed::Class(class.as_bstr()))))
            .collect();

        // The merged values of several classes are those of no real host, so a file that they disagree on is made without them.
        let differs = |files: &Files, path: &PathBuf, file: &Installed| {
            files.get(path).is_none_or(|other| other.content != file.content)
        };
        let disputed: BTreeSet<BString> = by_class
            .iter()
            .flat_map(|(_, files)| files)
            .filter(|(path, file)| differs(&common, path, file) && !has_reference(path))
            .map(|(_, file)| file.path.clone())
            .collect();
        if !disputed.is_empty() {
            let mut without_classes = host.certain_files(Assumed::None);
            without_classes.retain(|path, file| disputed.contains(&file.path) && !has_reference(path));
            common.retain(|_, file| !disputed.contains(&file.path));
            common.extend(without_classes);
        }

        for (class, mut files) in by_class {
            files.retain(|path, file| differs(&common, path, file) && !has_reference(path));
            if !files.is_empty() {
                self.write_tree(files, &output.join(format!("{name}+{class}")))?;
            }
        }
        self.write_tree(common, &output.join(name))
    }

    fn write_tree(&self, mut files: Files, top: &Path) -> io::Result<()> {
        // Nothing is written through a link.
        let links: BTreeSet<PathBuf> = files
            .iter()
            .filter(|(_, file)| file.entry.kind == Kind::Link)
            .map(|(path, _)| path.clone())
            .collect();
        files.retain(|path, _| !path.ancestors().skip(1).any(|above| links.contains(above)));
        fs::create_dir_all(top)?;

        for (destination, file) in files {
            let names = destination
                .components()
                .filter(|name| matches!(name, Component::Normal(_)));
            let path = top.join(PathBuf::from_iter(names));
            fs::create_dir_all(path.parent().unwrap_or(top))?;
            if file.entry.kind == Kind::Link {
                std::os::unix::fs::symlink(file.entry.target.as_path(), &path)?;
            } else if file.entry.kind == Kind::File {
                let mut out = fs::OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(&path)?;
                match file.content {
                    Some(content) => out.write_all(&content)?,
                    None => {
                        let mut source = fs::File::open(self.tree.dir.join(file.path.as_path()))?;
                        io::copy(&mut source, &mut out)?;
                    }
                }
                out.set_permissions(fs::Permissions::from_mode(file.entry.mode & 0o777))?;
            }
        }
        Ok(())
    }

    /// The golden files that every user can read in the site, but on no host, because rules restrict their modes.
    pub fn closed_by_rules(&self) -> BTreeSet<BString> {
        let entries = &self.tree.entries;
        let is_open = |path: &BStr| {
            entries
                .get(path)
                .is_some_and(|entry| entry.kind == Kind::File && entry.mode & OTHERS_READ != 0)
        };
        // For each such file that a host gets: whether any host leaves it readable. One such host settles the question.
        let mut readable = BTreeMap::<BString, bool>::new();
        for host in self.representatives() {
            let is_undecided =
                |path: &BStr| readable.get(path) != Some(&true) && is_open(path) && !path.ends_with(ENCRYPTED);
            for (_, file) in host.installed(&is_undecided, Templates::Named) {
                *readable.entry(file.path.clone()).or_default() |= file.is_readable();
            }
        }
        readable.retain(|_, is_readable| !*is_readable);
        readable.into_keys().collect()
    }

    /// For each of the hosts `new`, the golden files that it would make readable by every user, although they are private on all other
    /// hosts that get them. Hosts without such a file are left out.
    pub fn exposed_on(&self, new: &[String]) -> BTreeMap<String, Vec<BString>> {
        let entries = &self.tree.entries;
        let is_file = |path: &BStr| entries.get(path).is_some_and(|entry| entry.kind == Kind::File);
        let mut is_private = BTreeMap::<BString, bool>::new();
        for names in self.kinds() {
            let Some(name) = names.iter().find(|name| !new.contains(name)) else {
                continue;
            };
            let is_undecided = |path: &BStr| is_private.get(path) != Some(&false) && is_file(path);
            for (_, file) in Host::shared(self, name).installed(&is_undecided, Templates::Named) {
                *is_private.entry(file.path.clone()).or_insert(true) &= !file.is_readable();
            }
        }

        // Only a rendering shows that a template has a secret, which makes it private.
        let wanted = |path: &BStr| is_private.get(path) == Some(&true);
        let mut exposed = BTreeMap::<String, Vec<BString>>::new();
        for name in new {
            for (_, file) in Host::shared(self, name).installed(&wanted, Templates::Rendered) {
                if file.is_certain && file.is_readable() {
                    exposed.entry(name.clone()).or_default().push(file.path);
                }
            }
        }
        exposed
    }

    /// For each golden file that `wanted` selects and that some host gets: whether any host makes it readable by every user.
    pub fn readable(&self, wanted: &dyn Fn(&BStr) -> bool) -> BTreeMap<BString, bool> {
        let mut seen = HashSet::new();
        let mut readable = BTreeMap::new();
        let hosts = self.hosts.iter().map(|name| Host::shared(self, name));
        for host in hosts.filter(|host| seen.insert(host.key())) {
            for (_, file) in host
                .installed(wanted, Templates::Rendered)
                .into_iter()
                .filter(|(_, file)| file.entry.kind == Kind::File)
            {
                *readable.entry(file.path.clone()).or_default() |= file.is_readable();
            }
        }
        readable
    }
}
