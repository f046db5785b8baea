//! Files of values and directories of golden files that are named after a class which no host has.

use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use super::{SiteNames, host_classes};
use crate::classes::hard_classes::{self, Shape};
use crate::program::definers::Definers;
use crate::{Finding, Pos, Program, canonify};
use dsau_base::text::is_typo;

/// The directory for every machine.
pub(super) const ALL: &str = "all";

/// Finds the files of values whose class no host has. Each class comes with the place of one of its files.
pub fn value_classes(program: &Program, files: &[(&str, Pos)], hosts: &[String], site: &dyn SiteNames) -> Vec<Finding> {
    let definers = Definers::of(program);
    let classes = Classes::new(program, &definers, hosts, site);
    let finding = |(name, pos): &(&str, Pos)| {
        let class = canonify(name);
        if !classes.lack(&class) {
            return None;
        }
        let message = format!("no host has the class {class}, so none uses this file");
        Some(Finding::warning(
            "values-class",
            pos,
            message,
            classes.suggestion(&class),
        ))
    };
    files.iter().filter_map(finding).collect()
}

/// The classes after which a directory or a file of values can be named.
pub(super) struct Classes<'a> {
    program: &'a Program,
    site: &'a dyn SiteNames,
    definers: &'a Definers,
    known: BTreeSet<BString>,
    /// The site lists at least one host.
    has_hosts: bool,
    /// All classes that hosts can have are known. They are not if a host is listed by its address, and so may have any name, or if a
    /// module may define any class.
    is_complete: bool,
}

impl<'a> Classes<'a> {
    pub(super) fn new(program: &'a Program, definers: &'a Definers, hosts: &[String], site: &'a dyn SiteNames) -> Self {
        let mut known = host_classes(hosts);
        known.extend(definers.by_name.keys().cloned().chain([ALL.into()]));
        let has_hosts = !hosts.is_empty();
        let is_complete = if program.is_survey {
            site.is_complete() && !definers.open
        } else {
            has_hosts && hosts.iter().all(|host| host.parse::<std::net::IpAddr>().is_err())
        };
        Classes {
            program,
            site,
            definers,
            known,
            has_hosts,
            is_complete,
        }
    }

    /// Whether no host has this class. While not all classes are known, this is true only for a name that looks misspelled.
    pub(super) fn lack(&self, class: &BString) -> bool {
        // A name that is shaped like a hard class counts as known. One that is shaped like a domain counts only if no hosts are listed,
        // because otherwise `known` has their domains.
        let is_hard = match hard_classes::shape(class.as_bstr()) {
            Shape::Free => false,
            Shape::Domain => !self.has_hosts,
            Shape::Possible | Shape::Never(_) => true,
        };
        let is_known = is_hard
            || self.known.contains(class)
            || self.program.context.has(class)
            || self.site.defines_class(class.as_bstr());
        !is_known && (self.is_complete || self.suggestion(class).is_some())
    }

    /// A hint that names a known class of which `class` may be a typo, with the place of its definition if there is one.
    pub(super) fn suggestion(&self, class: &BString) -> Option<String> {
        let meant = self
            .known
            .iter()
            .filter_map(|name| name.to_str().ok())
            .chain(
                hard_classes::well_known()
                    .map(|name| -> &str { name })
                    .filter(|name| name.len() > 4),
            )
            .find(|name| is_typo(&class.to_str_lossy(), name))?;
        let definer = self.definers.by_name.get(BStr::new(meant)).and_then(|all| all.first());
        let place = definer.map(|definer| format!(" ({}:{})", definer.pos.file, definer.pos.line));
        Some(format!("did you mean '{meant}'{}?", place.unwrap_or_default()))
    }
}
