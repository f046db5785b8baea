//! The files of the site that the copy rules of a host take.

use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};

use crate::tree::{GOLDEN, Tree};
use dsau_policy::data::{Origin, Rank, TEMPLATE_SUFFIX};
use dsau_policy::footprint::{path_in_site, selection};
use dsau_policy::role_paths::RolePath;
use dsau_policy::{Context, Membership, Rule, Section, canonify};

use super::{Host, Prepared, class_of_values};

/// A file or directory that a rule copies.
pub struct Source<'r> {
    pub rule: &'r Rule,
    /// The path below the top of the site.
    pub path: BString,
    pub destination: BString,
    pub is_class_directory: bool,
    /// How specific a class directory is for the host. `None` for any other source.
    pub rank: Option<Rank>,
    /// Whether the host gets the source, or only may get it.
    pub membership: Membership,
}

/// The sources that rules without `classdirs` copy, on any of the hosts that have been checked so far.
#[derive(Default)]
pub struct Copied {
    /// See [`Source::path`].
    pub sources: BTreeSet<BString>,
    /// The templates that are rendered, each with the lists that repeat it.
    pub templates: HashMap<BString, BTreeSet<String>>,
}

impl Host<'_> {
    /// Records a source in [`Copied`], unless it is a class directory.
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

    /// The sources in the order of their rules. The class directories of one rule begin with the least specific one.
    pub fn sources<'r>(&self, prepared: &'r Prepared) -> Vec<Source<'r>> {
        let context = &prepared.context;
        let mut all = Vec::new();
        for rule in prepared.valid_rules().filter(|rule| rule.section == Section::Copy) {
            let membership = self.holds(&rule.class);
            let is_class_directory = rule
                .attrs
                .get("classdirs")
                .is_some_and(|attr| dsau_rules::boolean(&context.expand(attr.value.as_bstr())) == Some(true));

            let pairs = context.iterate_tied(rule.promiser.as_bstr(), rule.destination().unwrap_or_default());
            for (from, destination) in pairs {
                let Some(path) = path_in_site(&from) else { continue };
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

                for (dir, rank) in self.class_directories(&path) {
                    let has_class = match rank {
                        Rank::Possible => Membership::Unknown,
                        _ => Membership::Yes,
                    };
                    all.push(source(dir, membership.min(has_class), Some(rank)));
                }
            }
        }
        all
    }

    /// The class directories below `top` that the host gets or may get, with the least specific one first.
    /// Those of roles count as if they were below `master_files`.
    fn class_directories(&self, top: &BString) -> Vec<(BString, Rank)> {
        let names = self.class_names(top);
        let mut candidates: Vec<_> = self.candidates(&names).collect();
        if top == GOLDEN {
            let of_roles = &self.site.tree.role_directories;
            candidates.extend(of_roles.iter().filter_map(|dir| Some((self.rank(dir)?, dir))));
        }
        self.precedence().sort(&mut candidates, |(rank, name)| (*rank, name));

        let mut directories = Vec::new();
        for (rank, name) in candidates {
            if RolePath::of(name).is_some() {
                directories.push((name.clone(), rank));
                continue;
            }
            // A directory of rank `Possible` counts only if its name is known to be a class that the host may have. Any other name may
            // be that of a host that is not listed yet, or of no class at all.
            let may_be_class = self.classes.has(canonify(name).as_bstr()) == Membership::Unknown;
            if rank != Rank::Possible || may_be_class {
                directories.push((bstr::join("/", [top, name]).into(), rank));
            }
        }
        directories
    }

    /// The templates in a source that the host renders.
    pub(super) fn templates_of(&self, source: &Source<'_>, context: &Context) -> Vec<BString> {
        if !source.is_class_directory {
            let is_rendered = source.path.ends_with(TEMPLATE_SUFFIX) && !source.destination.ends_with(TEMPLATE_SUFFIX);
            return if is_rendered {
                vec![source.path.clone()]
            } else {
                Vec::new()
            };
        }
        let is_selected = selection(source.rule, context);
        Tree::below(&self.site.tree.templates, &source.path)
            .filter(|(name, ..)| is_selected(name))
            .map(|(_, path, _)| path.clone())
            .collect()
    }
}

impl Source<'_> {
    /// The class of a class directory, if only the host can evaluate it.
    pub fn condition(&self) -> Option<BString> {
        let name = match RolePath::of(&self.path) {
            Some(_) => class_of_values(&self.path),
            None => self.path.rsplit_str("/").next()?.as_bstr(),
        };
        (self.rank == Some(Rank::Possible)).then(|| canonify(name))
    }

    /// The values from which the rule was made. They do not concern the files of a class directory.
    pub(super) fn origin(&self) -> Option<&Origin> {
        if self.is_class_directory {
            return None;
        }
        self.rule.origin.as_deref()
    }
}
