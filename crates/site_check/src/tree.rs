//! The files of a site, each read and parsed once. A *layer* holds the values of one file.

mod roles;
mod secret_commands;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use crate::allow::{Allowance, allowances};
use crate::encrypted;
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_base::template::{self, Cause, GoldenTemplate, TemplateError};
use dsau_base::text::{did_you_mean, error_text, is_typo, read_to_limit};
use dsau_policy::data::{
    Layer, MAX_VALUE_FILE, TEMPLATE_SUFFIX, ValueFile, ValueNames, looks_up_members, member_groups,
};
use dsau_policy::download::DOWNLOAD_SUFFIX;
use dsau_policy::role_description::RoleDescription;
use dsau_policy::role_paths::{ROLES, RolePart, RolePath};
use dsau_policy::{Finding, PolicyError, PolicyFiles, Pos, canonify, has_private_key};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::{Entry, Kind, Select, WORK_FILES, scan};

/// The directory of the golden files.
pub(super) const GOLDEN: &str = "master_files";
/// The suffix of a secret.
pub(super) const ENCRYPTED: &[u8] = dsau_policy::footprint::SECRET_SUFFIX.as_bytes();

// The permissions of other users in a file mode.
pub(super) const OTHERS_READ: u32 = 0o004;
pub(super) const OTHERS_WRITE: u32 = 0o002;
pub(super) const OTHERS_SEARCH: u32 = 0o001;

pub(super) struct Tree {
    pub dir: PathBuf,
    /// All objects of the site, by their paths below `dir`.
    pub entries: BTreeMap<BString, Entry>,
    /// The names of all roles, including those that no host has.
    pub roles: BTreeSet<String>,
    /// The descriptions of the roles that hosts may have.
    pub descriptions: BTreeMap<String, RoleDescription>,
    /// The directories of golden files in the roles that hosts may have.
    pub role_directories: Vec<BString>,
    /// The roles that take the name of a group from a value.
    roles_with_groups: BTreeSet<String>,
    /// The layers of each class. The key for the defaults of a role is the path of their file.
    pub layers: BTreeMap<String, Vec<Result<Arc<Layer>, PolicyError>>>,
    /// The names at the top of any layer.
    pub value_names: BTreeSet<String>,
    pub templates: BTreeMap<BString, Result<GoldenTemplate, PolicyError>>,
    /// The groups whose members a template or a rule names, with the first file that does.
    pub member_groups: BTreeMap<String, BString>,
    /// Golden files that end in `.age` are decrypted.
    pub has_secrets: bool,
    /// The policy has a reference such as `$(ids[$(host)])`.
    pub has_variable_index: bool,
    /// A plain value is a private key, which a template may print.
    pub has_key_in_values: bool,
    /// A file outside of `inputs` was read as policy.
    pub has_outside_import: Cell<bool>,
    /// The words in those lines of the policy that may define classes during a run. Each word may be such a class.
    pub defined_words: HashSet<BString>,
    /// See [`crate::Site::needs_staging`].
    pub needs_staging: Option<(String, &'static str)>,
    /// The classes of all names in `values`, and of all directories of golden files.
    pub directory_classes: HashSet<BString>,
    pub allowances: Vec<Allowance>,
    pub empty_secrets: Vec<Finding>,
    /// The secrets from commands that only a push will add, with their commands. `entries` has each as an encrypted file.
    pub absent_secrets: BTreeMap<BString, String>,
    /// The errors for secrets that have both a command and a file. In a revision, that file is the output of the command.
    pub doubled_secrets: Vec<PolicyError>,
    /// Caches of [`Tree::class_names`] and [`Tree::beginning`].
    class_names: RefCell<HashMap<BString, Rc<ClassNames>>>,
    beginnings: RefCell<HashMap<BString, Vec<u8>>>,
    errors: Vec<PolicyError>,
}

/// The names in a directory that stand for classes.
#[derive(Default)]
pub(super) struct ClassNames {
    /// The names that stand for hosts and groups, by their class. Each host looks up its own classes.
    pub by_class: HashMap<BString, Vec<BString>>,
    /// All other names, such as `all` or `debian`. Every host has to consider each of them.
    pub others: Vec<BString>,
}

/// The words of those lines of a policy that may define classes during a run: lines with `define` or `failover`, and the lists of
/// `AddClasses` and `AddInstallable`. Such a list is in parentheses, and may span several lines.
fn defined_words(policy: &[u8]) -> impl Iterator<Item = BString> {
    let mut is_in_list = false;
    let defines = move |line: &&[u8]| {
        let line = line.to_ascii_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| line.contains_str(word));
        let is_list = is_in_list || has(&["addclasses", "addinstallable"]);
        let count = |byte: &str| line.find_iter(byte).count();
        let open_parentheses = || count("(") + usize::from(is_in_list);
        // The list goes on unless this line closes it. The parenthesis of an earlier line counts as one that is open.
        is_in_list = is_list && (count(")") == 0 || open_parentheses() > count(")"));
        is_list || has(&["define", "failover"])
    };
    policy
        .lines()
        .filter_map(|line| line.split_str("#").next())
        .filter(defines)
        .flat_map(|line| line.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_'))
        .map(BString::from)
}

impl Tree {
    pub fn read(dir: &Path) -> io::Result<Tree> {
        let mut tree = Tree {
            dir: dir.into(),
            entries: BTreeMap::new(),
            roles: BTreeSet::new(),
            descriptions: BTreeMap::new(),
            role_directories: Vec::new(),
            roles_with_groups: BTreeSet::new(),
            layers: BTreeMap::new(),
            value_names: BTreeSet::new(),
            templates: BTreeMap::new(),
            member_groups: BTreeMap::new(),
            has_secrets: dir.join("recipients").exists(),
            has_variable_index: false,
            has_key_in_values: false,
            beginnings: RefCell::default(),
            has_outside_import: Cell::new(false),
            defined_words: HashSet::new(),
            needs_staging: None,
            directory_classes: HashSet::new(),
            class_names: RefCell::default(),
            errors: Vec::new(),
            allowances: Vec::new(),
            empty_secrets: Vec::new(),
            absent_secrets: BTreeMap::new(),
            doubled_secrets: Vec::new(),
        };

        let select = Select {
            recurse: u32::MAX,
            ignore: WORK_FILES.map(BString::from).to_vec(),
            ..Select::default()
        };
        let mut unread = Vec::new();
        // With the dot, a tree that is a link is followed.
        let entries = scan(&dir.join("."), &select, &mut |path, error| {
            unread.push((path.to_owned(), error))
        })?;
        tree.entries = entries.into_iter().map(|entry| (entry.path.clone(), entry)).collect();
        tree.add_secret_commands();
        tree.roles = Tree::below(&tree.entries, ROLES.as_bytes())
            .filter_map(|(name, ..)| RolePath::below_roles(name))
            .filter(|path| path.part == RolePart::Rules)
            .map(|path| path.role.into())
            .collect();
        for (path, error) in &unread {
            if is_of_site(path) || tree.role_path(path).is_some() {
                tree.errors.push(tree.error(path, error_text(error)));
            }
        }

        let files = tree.entries.values().filter(|entry| {
            entry.kind != Kind::Dir && is_of_site(&entry.path) && tree.role_path(&entry.path).is_none()
        });
        for (path, kind) in Vec::from_iter(files.map(|entry| (entry.path.clone(), entry.kind))) {
            tree.add(path.as_bstr(), kind);
        }
        tree.directory_classes = tree
            .entries
            .values()
            .filter(|entry| entry.kind == Kind::Dir)
            .filter_map(|entry| entry.path.rsplit_str("/").next())
            .chain(tree.layers.keys().map(String::as_bytes))
            .map(canonify)
            .collect();
        Ok(tree)
    }

    /// The error for a link in a place where only a plain file works.
    fn link_error(&self, path: &BStr) -> Option<PolicyError> {
        let is_golden =
            path.starts_with(b"master_files/") || self.role_path(path).is_some_and(|path| path.place().is_some());
        let is_in_values = path
            .strip_prefix(b"values/")
            .is_some_and(|name| !name.starts_with(b"."));
        let (message, hint) = if path.ends_with(ENCRYPTED) && self.has_secrets {
            ("a secret cannot be a link", "copy the encrypted file")
        } else if is_golden && path.ends_with(TEMPLATE_SUFFIX) {
            (
                "a golden template cannot be a link",
                "copy it, or name it in a copy rule of its own",
            )
        } else if is_in_values {
            ("values cannot be links", "define a group that has both classes")
        } else {
            return None;
        };
        Some(self.error(path, message.into()).with_hint(Some(hint.into())))
    }

    /// Reads a file as values, policy, template or secret, according to its path.
    fn add(&mut self, path: &BStr, kind: Kind) {
        let in_role = self.role_path(path);
        if kind == Kind::Link
            && let Some(error) = self.link_error(path)
        {
            self.errors.push(error);
        } else if let Some(name) = path.strip_prefix(b"values/") {
            self.add_values(path, name);
        } else if let Some(RolePath { role, .. }) = in_role.filter(|path| path.part == RolePart::Defaults) {
            let name = self.name(path);
            let text = self.text(path, MAX_VALUE_FILE as u64);
            let layer = text.and_then(|text| Layer::defaults(role, &name, &text));
            self.note_formulas(path, &layer);
            self.add_layer(name, layer);
        } else if let Some(RolePath { role, .. }) = in_role.filter(|path| path.part == RolePart::Description) {
            let text = self.text(path, MAX_VALUE_FILE as u64);
            match text.and_then(|text| RoleDescription::parse(&self.name(path), &text)) {
                Ok(description) => {
                    self.descriptions.insert(role.into(), description);
                }
                Err(error) => self.errors.push(error),
            }
        } else if path.starts_with(b"inputs/") || in_role.is_some_and(|path| path.part == RolePart::Rules) {
            let text = self.text(path, template::MAX_BYTES).unwrap_or_default();
            self.note_members(path, &text, false);
            let is_indexed = |line: &[u8]| !line.trim_start().starts_with(b"#") && line.contains_str("[$");
            self.defined_words.extend(defined_words(&text));
            self.has_variable_index |= text.lines().any(is_indexed);
        } else if path.ends_with(TEMPLATE_SUFFIX) && kind == Kind::File {
            let text = self.text(path, template::MAX_BYTES);
            self.note_members(path, text.as_deref().unwrap_or_default(), true);
            let compiled = text.and_then(|text| {
                GoldenTemplate::compile(&self.name(path), &text).map_err(|error| self.template_error(path, error))
            });
            self.templates.insert(path.into(), compiled);
        } else if let Some(plain) = path.strip_suffix(ENCRYPTED)
            && self.has_secrets
            && kind == Kind::File
        {
            let checked = self.check_encrypted(path);
            self.errors.extend(checked.err());
            let twins = [plain.into(), [plain, TEMPLATE_SUFFIX].concat()].map(BString::from);
            if let Some(twin) = twins.iter().find(|twin| self.entries.contains_key(*twin)) {
                self.errors
                    .push(self.error(path, format!("{} gives the same file; remove one", self.name(twin))));
            }
        }
    }

    fn add_values(&mut self, path: &BStr, name: &[u8]) {
        let shown = self.name(path);
        let layer = match ValueFile::of(name) {
            Some(ValueFile::Toml { .. }) => self
                .text(path, MAX_VALUE_FILE as u64)
                .inspect(|text| self.has_key_in_values |= has_private_key(text))
                .and_then(|text| Layer::parse(&shown, &text)),
            Some(ValueFile::Secret {
                name,
                is_encrypted: true,
                ..
            }) => self
                .check_encrypted(path)
                .and_then(|()| Layer::secret(&shown, &name, None)),
            Some(ValueFile::Secret { .. }) => {
                let hint = "a directory of values has only secrets, NAME.age; other values belong in CLASS.toml";
                Err(self
                    .error(path, "the file is not encrypted".into())
                    .with_hint(Some(hint.into())))
            }
            Some(ValueFile::Members) => Err(self.error(path, "the master writes this file itself".into())),
            None => {
                let lower = name.to_ascii_lowercase();
                let looks_like_values = [".toml", ".yml", ".yaml", ".json", ".age"]
                    .iter()
                    .any(|kind| lower.contains_str(kind));
                if looks_like_values && !name.starts_with(b".") {
                    let hint = "values are in CLASS.toml, secrets in CLASS/NAME.age".to_string();
                    self.errors
                        .push(self.error(path, "no host reads this file".into()).with_hint(Some(hint)));
                }
                return;
            }
        };

        let class = ValueFile::of(name).map_or_default(|file| file.class().to_string());
        self.note_formulas(path, &layer);
        self.add_layer(class, layer);
    }

    fn note_formulas(&mut self, path: &BStr, layer: &Result<Layer, PolicyError>) {
        for text in layer.iter().flat_map(Layer::formula_texts) {
            self.note_members(path, text.as_bytes(), true);
        }
    }

    pub fn add_layer(&mut self, class: String, layer: Result<Layer, PolicyError>) {
        self.value_names
            .extend(layer.iter().flat_map(Layer::names).map(String::from));
        self.layers.entry(class).or_default().push(layer.map(Arc::new));
    }

    /// The layers of all classes, except those that cannot be parsed.
    pub fn valid_layers(&self) -> impl Iterator<Item = &Layer> {
        self.layers.values().flatten().flatten().map(|layer| &**layer)
    }

    /// The values that a class had and no longer has, each with that class.
    pub fn lost_values<'f>(&self, former: &'f ValueNames) -> impl Iterator<Item = (&'f str, &'f str)> {
        former.iter().flat_map(|(class, names)| {
            let kept: HashSet<String> = self
                .layers
                .get(class)
                .into_iter()
                .flatten()
                .flatten()
                .flat_map(|layer| layer.dotted_names())
                .collect();
            names
                .iter()
                .filter(move |name| !kept.contains(*name))
                .map(|name| (class.as_str(), name.as_str()))
        })
    }

    /// A hint at a value with a similar name. Short names and names in capitals get none, because they are similar to too many.
    pub fn similar_value(&self, name: &str) -> Option<String> {
        if name.len() <= 4 || !name.contains(|c: char| c.is_ascii_lowercase()) {
            return None;
        }
        did_you_mean(name.as_bytes(), self.value_names.iter().map(String::as_str))
    }

    /// Notes the groups whose members a file of the policy or a template uses.
    fn note_members(&mut self, path: &BStr, text: &[u8], is_template: bool) {
        if let Some(path) = self.role_path(path)
            && looks_up_members(text, is_template)
        {
            self.roles_with_groups.insert(path.role.into());
        }
        for group in member_groups(text, is_template) {
            self.member_groups.entry(group).or_insert_with(|| path.into());
        }
    }

    fn secrets_not_enabled(&self, path: &BStr) -> PolicyError {
        let hint = "'csync_wizard --enable secrets' on the master creates it".to_string();
        self.error(path, "there is no file 'recipients', so secrets are not enabled".into())
            .with_hint(Some(hint))
    }

    /// Checks a secret. Without the key, only its form can be checked.
    fn check_encrypted(&mut self, path: &BStr) -> Result<(), PolicyError> {
        self.needs_staging.get_or_insert((self.name(path), "secrets"));
        if !self.has_secrets {
            return Err(self.secrets_not_enabled(path));
        }

        if self.absent_secrets.contains_key(path) {
            return Ok(());
        }

        let content = self.content(path, 2 * template::MAX_BYTES)?;
        if encrypted::is_encrypted(&content) {
            if encrypted::is_empty(&content) {
                let message = "the secret is empty, or has a single byte such as a line end".into();
                self.empty_secrets
                    .push(Finding::warning("empty-secret", &self.pos(path, 1), message, None));
            }
            return Ok(());
        }

        let hint = "encrypt it with 'age -R recipients -o FILE'".to_string();
        Err(self
            .error(path, "the file is not in the format of age".into())
            .with_hint(Some(hint)))
    }

    /// As [`Tree::content`], and also collects the comments in the file that allow findings.
    fn text(&mut self, path: &BStr, limit: u64) -> Result<Vec<u8>, PolicyError> {
        let content = self.content(path, limit)?;
        self.allowances.extend(allowances(&self.name(path), &content));
        Ok(content)
    }

    /// False only if it is certain that the master has nothing to serve at this path.
    pub fn may_have(&self, path: &BStr) -> bool {
        // A link or a download at a leading part of the path may have anything below it. `end` is the length of that part.
        let is_link = |end: usize| {
            self.entries
                .get(&path[..end])
                .is_some_and(|entry| entry.kind == Kind::Link)
        };
        let is_download = |end: usize| {
            self.entries
                .contains_key([&path[..end], DOWNLOAD_SUFFIX.as_bytes()].concat().as_bstr())
        };
        self.entries.contains_key(path)
            || self.entries.contains_key([path, ENCRYPTED].concat().as_bstr())
            || path.contains(&b'$')
            || path.find_iter("/").any(is_link)
            || path.find_iter("/").chain([path.len()]).any(is_download)
    }

    /// The error of a rule whose source does not exist.
    pub fn missing(&self, path: &BStr, rule: &Pos) -> PolicyError {
        let wanted = self.name(path);
        let meant = self
            .entries
            .keys()
            .filter_map(|path| path.to_str().ok())
            .find(|path| is_typo(&wanted, path) || path.strip_suffix(".cftemplate") == Some(&wanted));
        let hint = meant.map_or("add the file, or correct the path".into(), |meant| {
            format!("did you mean '{meant}'?")
        });
        PolicyError::new(rule, format!("{wanted} does not exist")).with_hint(Some(hint))
    }

    pub fn content(&self, path: &BStr, limit: u64) -> Result<Vec<u8>, PolicyError> {
        let file = dsau_base::sys::at::open_plain(&self.dir.join(path.as_path()));
        file.and_then(|file| read_to_limit(file, limit))
            .map_err(|error| self.error(path, format!("cannot read the file: {}", error_text(&error))))
    }

    /// The beginning of a plain file, if a check could find something in it; otherwise empty.
    pub fn beginning(&self, path: &BStr) -> Vec<u8> {
        let mut known = self.beginnings.borrow_mut();
        let read = || crate::golden_files::beginning(&self.dir.join(path.as_path()));
        known.entry(path.into()).or_insert_with(read).clone()
    }

    /// Takes it as known that no check can find anything in these files.
    pub fn skip_beginnings(&self, paths: &[BString]) {
        let empty = paths.iter().map(|path| (path.clone(), Vec::new()));
        self.beginnings.borrow_mut().extend(empty);
    }

    /// Reads the beginnings of the golden files that are not known yet, on several threads.
    pub fn read_beginnings(&self) {
        let files = self
            .golden_files()
            .filter(|(_, entry)| entry.kind == Kind::File && !self.beginnings.borrow().contains_key(&entry.path));
        let dir = &self.dir;
        let paths = Vec::from_iter(files.map(|(_, entry)| &entry.path));
        let read = |path: &&BString| {
            (
                (*path).clone(),
                crate::golden_files::beginning(&dir.join(path.as_path())),
            )
        };
        let parts = map_parts(paths.chunks(FILES_PER_PART), |paths| {
            Ok(Vec::from_iter(paths.iter().map(read)))
        });
        // `read` cannot fail, so flattening the result drops no error.
        self.beginnings
            .borrow_mut()
            .extend(parts.into_iter().flatten().flatten());
    }

    /// Whether a directory within its class directory keeps other users from a golden file.
    pub fn is_enclosed(&self, path: &BStr) -> bool {
        // A class directory is `roles/ROLE/files` or `master_files/CLASS`.
        let class_directory_depth = if self.role_path(path).is_some() { 3 } else { 2 };
        path.find_iter("/")
            .skip(class_directory_depth)
            .filter_map(|end| self.entries.get(&path[..end]))
            .any(|directory| directory.mode & OTHERS_SEARCH == 0)
    }

    /// Reads a policy file by its name in `inputs`.
    pub fn read_policy(&self, name: &BStr) -> io::Result<Vec<u8>> {
        if let Some(path) = name.strip_prefix(b"../")
            && self.role_path(path).is_some_and(|path| path.is_policy())
        {
            return fs::read(self.dir.join(path.as_bstr().as_path()));
        }
        if name.starts_with(b"/") || name.split_str("/").any(|part| part == b"..") {
            self.has_outside_import.set(true);
        }
        fs::read(self.dir.join("inputs").join(name.as_path()))
    }

    /// A path as messages show it.
    pub fn name(&self, path: &[u8]) -> String {
        path.to_str_lossy().into_owned()
    }

    pub fn pos(&self, path: &[u8], line: usize) -> Pos {
        Pos {
            file: self.name(path).into(),
            line: u32::try_from(line).unwrap_or(1),
            col: 1,
        }
    }

    pub fn error(&self, path: &[u8], message: String) -> PolicyError {
        PolicyError::new(&self.pos(path, 1), message)
    }

    pub fn template_error(&self, path: &[u8], error: TemplateError) -> PolicyError {
        match error {
            TemplateError::Bad { line, column, what, .. } => {
                let pos = Pos {
                    col: u32::try_from(column).unwrap_or(1),
                    ..self.pos(path, line)
                };
                let hint =
                    r"write a condition as (eq a b) and a literal {{ as \{{, and close each block; see cfvalues(5)";
                let hint = matches!(what, Cause::Syntax(_)).then(|| hint.into());
                PolicyError::new(&pos, what.to_string()).with_hint(hint)
            }
            other => self.error(path, other.to_string()),
        }
    }

    /// The errors that do not depend on a host. Those of templates are not among them: a template that no rule renders may have any
    /// content.
    pub fn errors(&self) -> Vec<PolicyError> {
        let layers = self.layers.values().flatten().filter_map(|layer| layer.as_ref().err());
        self.errors.iter().chain(layers).cloned().collect()
    }

    pub fn templates(&self) -> impl Iterator<Item = &GoldenTemplate> {
        self.templates.values().flatten()
    }

    /// The names in `dir` that stand for classes. `is_listed` says whether a class is that of a host or group.
    pub fn class_names(&self, dir: &[u8], is_listed: &dyn Fn(&BString) -> bool) -> Rc<ClassNames> {
        let list = || {
            let names: Vec<BString> = if dir == b"values" {
                self.layers.keys().map(|class| class.as_str().into()).collect()
            } else {
                Tree::below(&self.entries, dir)
                    .filter(|(name, _, entry)| entry.kind == Kind::Dir && !name.contains(&b'/'))
                    .map(|(name, ..)| name.into())
                    .collect()
            };

            let mut all = ClassNames::default();
            for name in names {
                match canonify(&name) {
                    class if is_listed(&class) => all.by_class.entry(class).or_default().push(name),
                    _ => all.others.push(name),
                }
            }
            Rc::new(all)
        };
        Rc::clone(self.class_names.borrow_mut().entry(dir.into()).or_insert_with(list))
    }

    /// The items of `all` below a directory, each as its path below `dir`, its whole path, and its value.
    pub fn below<'t, T>(
        all: &'t BTreeMap<BString, T>,
        dir: &[u8],
    ) -> impl Iterator<Item = (&'t BStr, &'t BString, &'t T)> + use<'t, T> {
        let prefix = BString::from([dir, b"/"].concat());
        all.range(prefix.clone()..)
            .map_while(move |(path, one)| Some((path.strip_prefix(prefix.as_slice())?.as_bstr(), path, one)))
    }
}

/// Whether a path is in one of the three main directories of a site, or is a template anywhere.
fn is_of_site(path: &[u8]) -> bool {
    let top = path.split_str("/").next().unwrap_or_default();
    [&b"inputs"[..], b"master_files", b"values"].contains(&top) || path.ends_with(TEMPLATE_SUFFIX)
}

impl PolicyFiles for Tree {
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
        self.read_policy(name).ok()
    }

    fn roles(&mut self) -> BTreeSet<String> {
        self.roles.clone()
    }

    fn names(&mut self) -> Vec<BString> {
        Tree::below(&self.entries, b"inputs")
            .filter(|(.., entry)| entry.kind != Kind::Dir)
            .map(|(name, ..)| name.into())
            .collect()
    }
}
