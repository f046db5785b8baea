//! Finds the file by which the master logs in to a host or becomes root there, and that a push takes away.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::files_of_classes;
use crate::Master;
use crate::history::{MAX_POLICY, ObjectKind, SECRET_SUFFIX, Snapshot, TreeState, place_of};
use dsau_policy::adoption::{AdoptedPaths, adoptable_file};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::footprint::below_site;
use dsau_policy::{KnownHost, Membership, Outline, Rule, canonify};
use dsau_site_check::Site;

/// Groups through which distributions grant sudo.
const ADMIN_GROUPS: [&str; 4] = ["%sudo", "%wheel", "%admin", "%adm"];

const SUDOERS: &str = "/etc/sudoers";
const AUTHORIZED_KEYS: &str = "/authorized_keys";
/// `AuthorizedKeysFile` of sshd_config(5) often names a file for each user below it.
const SSH: &str = "/etc/ssh/";

/// Returns the lines by which a host has last reported what it has left behind.
pub type Leftovers<'a> = &'a dyn Fn(&str) -> Vec<String>;

/// A file of keys or of sudo on a host.
struct LoginFile {
    /// Its path in the tree.
    source: BString,
    /// It is one of the files that a rule makes for the elements of a list.
    is_of_element: bool,
}

/// The login files in the old or the new tree.
pub(super) struct Logins<'a> {
    master: &'a Master,
    tree: &'a TreeState,
    outline: &'a Outline,
    hosts: &'a [String],
    /// The files in class directories: their paths on a host, and in the tree.
    golden: Vec<(BString, BString)>,
    /// The policy with its values, and the directory that it is read from.
    evaluated: OnceCell<Option<(Site, Snapshot)>>,
}

fn is_login_file(path: &[u8]) -> bool {
    path.starts_with(SUDOERS.as_bytes()) || path.contains_str(AUTHORIZED_KEYS) || path.starts_with(SSH.as_bytes())
}

/// Whether the file at this path of a tree takes part in making the rules.
fn is_policy(tree: &TreeState, path: &[u8]) -> bool {
    path.starts_with(b"inputs/")
        || path.starts_with(b"values/")
        || !path.contains(&b'/')
        || tree.role_path(path).is_some_and(|path| path.is_policy())
}

impl<'a> Logins<'a> {
    pub fn new(master: &'a Master, tree: &'a TreeState, outline: &'a Outline, hosts: &'a [String]) -> Self {
        let may_be_one = |key: &str, _: &str| [SUDOERS, AUTHORIZED_KEYS, SSH].iter().any(|part| key.contains(part));
        let on_host = |path: BString| Some((place_of(&path).filter(|place| is_login_file(place))?.into(), path));
        Logins {
            golden: files_of_classes(tree, may_be_one)
                .into_keys()
                .filter_map(on_host)
                .collect(),
            evaluated: OnceCell::new(),
            master,
            tree,
            outline,
            hosts,
        }
    }

    /// The words by which the site or one of its roles adopts paths on some host. Exclusions are left out: they may be for other hosts.
    fn adopted_words(&self) -> Vec<BString> {
        let contents = self.master.contents();
        let of_roles = self
            .outline
            .roles()
            .iter()
            .filter(|role| self.outline.uses_role(role))
            .flat_map(|role| self.tree.description_of(role, &contents).adopt);
        let of_site = self.outline.adopted_words().filter(|word| !word.starts_with(b"-"));
        of_site.cloned().chain(of_roles.map(BString::from)).collect()
    }

    /// Whether values decide which login files a rule copies. Only then is the policy evaluated, which takes a while.
    fn depend_on_values(&self) -> bool {
        let has_values = |rule: &Rule| {
            let destination = self.outline.expand(rule.destination().unwrap_or_default());
            let may_be_login_file = is_login_file(&destination) || destination.starts_with(b"$");
            may_be_login_file && (destination.contains(&b'$') || rule.has_conditions())
        };
        self.outline.all_rules().any(has_values)
    }

    fn evaluated(&self) -> Option<&Site> {
        let read = || {
            let mut policy = self.tree.clone();
            policy
                .objects
                .retain(|key, object| object.kind == ObjectKind::Dir || is_policy(self.tree, key.as_bytes()));
            let mut snapshot = Snapshot::empty(self.master.records()).ok()?;
            snapshot.update(policy, Some(&self.master.contents())).ok()?;
            Some((Site::read(snapshot.dir(), self.hosts.to_vec()).ok()?, snapshot))
        };
        self.evaluated.get_or_init(read).as_ref().map(|(site, _)| site)
    }

    /// The login files of a host, by their paths there. `least` is the lowest certainty that counts.
    fn of_host(&self, host: KnownHost<'_>, least: Membership, with_values: bool) -> BTreeMap<BString, LoginFile> {
        let outline = self.outline;
        let classes = outline.classes_with(host, &|_| None);
        let mut files = BTreeMap::new();
        let mut add = |destination: BString, source: BString, is_of_element| {
            if is_login_file(&destination) {
                files.insert(destination, LoginFile { source, is_of_element });
            }
        };

        let has = |class: &BStr| class == "all" || classes.has(canonify(class).as_bstr()) >= least;
        for (place, source) in &self.golden {
            if self.tree.class_of(source).is_some_and(has) {
                add(place.clone(), source.clone(), false);
            }
        }

        if with_values && let Some(copies) = self.evaluated().and_then(|site| site.copies_of(host.name)) {
            for copy in copies.into_iter().filter(|copy| copy.membership >= least) {
                add(copy.destination, copy.source, copy.is_of_element);
            }
            return files;
        }
        for (rule, _) in outline.rules_of(&classes).filter(|(_, applies)| *applies >= least) {
            if let Some(destination) = rule.destination() {
                let source = outline.expand(rule.promiser.as_bstr());
                add(outline.expand(destination), below_site(&source).into(), false);
            }
        }
        files
    }

    /// Whether a file may be the one by which a user logs in or becomes root.
    fn serves(&self, path: &BString, file: &LoginFile, user: &str) -> bool {
        // Such a file belongs to the user whose name is in its path, as in `/home/ann/.ssh/authorized_keys` or `/etc/sudoers.d/90-ann`.
        let is_user = |word: &[u8]| word == user.as_bytes();
        let is_named = path.split_str("/").any(|name| {
            is_user(name)
                || name.rsplit_once_str(".").is_some_and(|(stem, _)| is_user(stem))
                || name.split_once_str("-").is_some_and(|(_, rest)| is_user(rest))
        });
        if !path.starts_with(SUDOERS.as_bytes()) {
            return is_named;
        }

        let LoginFile { source, is_of_element } = file;
        let is_plain = !source.ends_with(TEMPLATE_SUFFIX) && !source.ends_with(SECRET_SUFFIX.as_bytes());
        let text = match self.tree.get(source) {
            Some(file) if is_plain => self.master.contents().text(&file.digest, MAX_POLICY),
            _ => None,
        };
        let grants = |word: &[u8]| is_user(word) || ADMIN_GROUPS.iter().any(|group| word == group.as_bytes());
        let grants_sudo = match text {
            Some(text) => text.fields_with(|c| c.is_whitespace() || c == ',').any(grants),
            // A file whose text is not known is taken to grant sudo, unless it is made for somebody else.
            None => is_named || !is_of_element,
        };
        user != "root" && grants_sudo
    }
}

/// The login files of two trees, one of which replaces the other.
pub(super) struct LoginChange<'a> {
    old: Logins<'a>,
    new: &'a Logins<'a>,
    with_values: bool,
    /// If the new tree adopts further paths: all that it adopts.
    adopted: Option<AdoptedPaths>,
}

impl<'a> LoginChange<'a> {
    pub fn new(old: Logins<'a>, new: &'a Logins<'a>) -> Self {
        let has_new_policy = || {
            let changes = old.tree.changes(new.tree);
            changes
                .iter()
                .any(|(path, _)| is_policy(old.tree, path) || is_policy(new.tree, path))
        };
        let with_values = (old.depend_on_values() || new.depend_on_values()) && has_new_policy();

        let words = new.adopted_words();
        let adopts_more = !words.is_empty() && words != old.adopted_words();
        let adopted = adopts_more.then(|| AdoptedPaths::of(words));
        LoginChange {
            old,
            new,
            with_values,
            adopted,
        }
    }

    /// A file for the login that an earlier push has withdrawn, and that a new adoption would remove.
    fn adopted_leftover(&self, host: KnownHost<'_>, user: &str, leftovers: Leftovers<'_>) -> Option<BString> {
        let adopted = self.adopted.as_ref()?;
        let unknown = LoginFile {
            source: BString::default(),
            is_of_element: false,
        };
        let was_adopted = false;
        leftovers(host.name)
            .iter()
            .filter_map(|line| adoptable_file(line))
            .filter(|path| is_login_file(path.as_bytes()) && adopted.adopts(Path::new(path), was_adopted))
            .map(BString::from)
            .find(|path| self.new.serves(path, &unknown, user))
    }

    /// The first file by which `user` logs in to a host, and that the host no longer gets.
    pub fn lost_file(&self, host: KnownHost<'_>, user: &str, leftovers: Leftovers<'_>) -> Option<BString> {
        // A file is lost only if the host certainly had it, and certainly does not get it any more.
        let mut had = self.old.of_host(host, Membership::Yes, self.with_values);
        had.retain(|path, file| self.old.serves(path, file, user));
        if !had.is_empty() {
            let kept = self.new.of_host(host, Membership::Unknown, self.with_values);
            had.retain(|path, _| !kept.contains_key(path));
        }
        had.into_keys()
            .next()
            .or_else(|| self.adopted_leftover(host, user, leftovers))
    }
}
