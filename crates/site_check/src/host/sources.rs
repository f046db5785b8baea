//! The files of the site that the copy rules of a host take.

use std::collections::{BTreeSet, HashMap};

use bstr::{BStr, BString, ByteSlice};

use crate::tree::{ENCRYPTED, GOLDEN, Tree};
use dsau_policy::data::{Origin, Rank, TEMPLATE_SUFFIX};
use dsau_policy::role_paths::RolePath;
use dsau_policy::{Context, Membership, Rule, Section, canonify};
use dsau_transfer::fsx::any_matches;

use super::{Host, Prepared};

/// A file or directory that a rule copies.
pub struct Source<'r> {
    pub rule: &'r Rule,
    /// Below the top of the site.
    pub path: BString,
    pub destination: BString,
    pub is_class_directory: bool,
    /// That of a class directory.
    pub rank: Option<Rank>,
    pub membership: Membership,
}

/// What the hosts that have been judged copy by rules without `classdirs`.
#[derive(Default)]
pub struct Copied {
    /// See [`Source::path`].
    pub sources: BTreeSet<BString>,
    /// The templates that are rendered, each with the lists that repeat it.
    pub templates: HashMap<BString, BTreeSet<String>>,
}

impl Host<'_> {
    pub(super) fn note_copied(&self, source: &Source<'_>, context: &Context) {
        if source.is_class_directory {
            return;
        }
        let mut copied = self.site.copied.borrow_mut();
        copied.sources.insert(source.path.clone());
        for path in self.templates_of(source, context) {
            let lists = source.origin().into_iter().flat_map(Origin::lists);
            copied
                .templates
                .entry(path)
                .or_default()
                .extend(lists.map(String::from));
        }
    }

    /// In the order of the rules; class directories with the least specific one first.
    pub fn sources<'r>(&self, prepared: &'r Prepared) -> Vec<Source<'r>> {
        let context = &prepared.context;
        let mut all = Vec::new();
        for rule in prepared.valid_rules().filter(|rule| rule.section == Section::Copy) {
            let membership = self.holds(&rule.class);
            let to = rule.attrs.get("destination");
            let switch = rule
                .attrs
                .get("classdirs")
                .map(|attr| context.expand(attr.value.as_bstr()));
            let is_class_directory = switch.and_then(|word| dsau_agent::boolean(&word)) == Some(true);
            for (from, destination) in context.iterate_tied(
                rule.promiser.as_bstr(),
                to.map(|to| to.value.as_bstr()).unwrap_or_default(),
            ) {
                let Some(path) = in_site(&from) else { continue };
                let source = |path, membership, rank| Source {
                    rank,
                    rule,
                    path,
                    destination: destination.clone(),
                    is_class_directory,
                    membership,
                };
                if !is_class_directory {
                    all.push(source(path, membership, None));
                    continue;
                }

                let names = self.class_names(&path);
                let mut dirs: Vec<_> = self.candidates(&names).collect();
                if path == GOLDEN {
                    dirs.extend(
                        self.site
                            .tree
                            .role_directories
                            .iter()
                            .filter_map(|dir| Some((self.rank(dir)?, dir))),
                    );
                }

                self.precedence().sort(&mut dirs, |(rank, name)| (*rank, name));
                for (rank, name) in dirs {
                    let class = canonify(name);
                    let is_of_role = RolePath::of(name).is_some();
                    // Any other name may be that of a host that is not listed yet, or of no class at all.
                    let is_class = is_of_role || self.classes.has(class.as_bstr()) == Membership::Unknown;
                    if rank != Rank::Possible || is_class {
                        let membership = membership.min(if rank == Rank::Possible {
                            Membership::Unknown
                        } else {
                            Membership::Yes
                        });
                        let dir = if is_of_role {
                            name.clone()
                        } else {
                            bstr::join("/", [&path, name]).into()
                        };
                        all.push(source(dir, membership, Some(rank)));
                    }
                }
            }
        }
        all
    }

    pub(super) fn templates_of(&self, source: &Source<'_>, context: &Context) -> Vec<BString> {
        if !source.is_class_directory {
            let is_rendered = source.path.ends_with(TEMPLATE_SUFFIX) && !source.destination.ends_with(TEMPLATE_SUFFIX);
            return Vec::from_iter(is_rendered.then(|| source.path.clone()));
        }
        let is_selected = selection(source.rule, context);
        Tree::below(&self.site.tree.templates, &source.path)
            .filter(|(name, ..)| is_selected(name))
            .map(|(_, path, _)| path.clone())
            .collect()
    }
}

impl Source<'_> {
    pub(super) fn origin(&self) -> Option<&Origin> {
        self.rule.origin.as_deref().filter(|_| !self.is_class_directory)
    }
}

/// Whether a rule copies the file at a path below its source.
pub fn selection(rule: &Rule, context: &Context) -> impl Fn(&BStr) -> bool + use<> {
    let patterns = |name| Vec::from_iter(rule.attrs.all(name).map(|attr| context.expand(attr.value.as_bstr())));
    let [include, exclude, ignore] = ["include", "exclude", "ignore"].map(patterns);
    move |path| {
        let plain = path.strip_suffix(ENCRYPTED).map(BStr::new);
        let matches =
            |patterns: &[BString]| any_matches(patterns, path) || plain.is_some_and(|path| any_matches(patterns, path));
        let mut above = path.find_iter("/").map(|end| &path[..end]);
        (include.is_empty() || matches(&include))
            && !matches(&exclude)
            && !matches(&ignore)
            && !above.any(|path| any_matches(&ignore, path))
    }
}

/// The path below the top of the site, of a path on the master.
pub fn in_site(path: &[u8]) -> Option<BString> {
    let path = [path, b"/"].concat();
    let start = path
        .find("/master_files/")
        .map(|at| at + 1)
        .or_else(|| Some(path.find("/cfengine_master/")? + "/cfengine_master/".len()))?;
    let names = path[start..].split_str("/").filter(|name| !matches!(*name, b"" | b"."));
    Some(bstr::join("/", names).into())
}
