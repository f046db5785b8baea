//! What the policy may still ask of this host in another run: at another hour, or after another result of a command.
//!
//! A copy under `Hr03::` does not run at noon, but its file must not be removed for that reason. So the policy is read again as an
//! outline, in which a class holds, does not hold, or is unknown. [`Possible`] lists the objects of the rules that may hold.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use crate::run::Planned;
use crate::{BytesPath, Run};
use dsau_base::hosts::{CfrunHosts, HostName};
use dsau_base::text::wildcard::matches;
use dsau_policy::data::files_below;
use dsau_policy::footprint::{may_cover, path_pattern, starred};
use dsau_policy::{KnownHost, Membership, Outline, PolicyFiles, Rule, Section, canonify};

/// The largest policy file, as for the agent.
const MAX_FILE: usize = 32 << 20;

/// The directory `inputs`, as a dry run would have left it.
struct Inputs<'a> {
    dir: &'a Path,
    planned: &'a Planned,
}

impl PolicyFiles for Inputs<'_> {
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
        let path = match name.strip_prefix(b"../") {
            Some(beside) => self.dir.with_file_name(beside.as_bstr().as_path()),
            None => self.dir.join(name.as_path()),
        };
        self.planned
            .content(&path, MAX_FILE)
            .unwrap_or_else(|| fs::read(&path))
            .ok()
    }

    fn roles(&mut self) -> BTreeSet<String> {
        self.planned
            .identity(self.dir)
            .unwrap_or_default()
            .roles
            .into_iter()
            .collect()
    }

    fn may_have_ranges(&mut self) -> bool {
        let identity = self.planned.identity(self.dir);
        identity.is_none_or(|identity| identity.expands_ranges)
    }

    fn names(&mut self) -> Vec<BString> {
        let list = |dir: &Path| {
            let names = self.planned.names(&self.planned.open(dir)?, dir)?.into_iter();
            let is_dir = |name: &BString| {
                self.planned
                    .node(&dir.join(name.as_path()))
                    .is_ok_and(|node| node.is_some_and(|node| node.meta.is_dir()))
            };
            Ok(names.map(|name| (name.clone(), is_dir(&name))).collect())
        };
        files_below(self.dir, &list).unwrap_or_default()
    }
}

/// What a rule may manage: the destination of a copy, or the name of a service, a package or an account.
struct Object {
    section: Section,
    is_class_dirs: bool,
    text: BString,
    /// The text with a star for each variable that is left in it; `None` if it has none.
    wildcard: Option<BString>,
}

/// The objects of the rules that this run has not carried out, but that another run may.
#[derive(Default)]
pub(super) struct Possible(Vec<Object>);

/// The classes that the names and aliases in `cfrun.hosts` define on their hosts.
fn host_name_classes(inputs: &mut Inputs<'_>) -> BTreeSet<BString> {
    let text = inputs.read("cfrun.hosts".into()).unwrap_or_default();
    let list = CfrunHosts::parse(Path::new("cfrun.hosts"), &text, &mut |_, _| Ok(Vec::new())).unwrap_or_default();
    list.hosts
        .iter()
        .flat_map(|host| [&host.name].into_iter().chain(&host.aliases))
        .flat_map(|name| [canonify(name), canonify(HostName::new(name).short())])
        .collect()
}

/// Whether `when=` has switched off this rule of the outline, which names its file relative to `inputs`.
fn is_switched_off(run: &Run<'_>, written: &Rule) -> bool {
    let name = written.pos.file.trim_start_matches("../");
    written.has_conditions()
        && run.query.all_rules().iter().any(|rule| {
            rule.is_switched_off()
                && (rule.pos.line, rule.pos.col) == (written.pos.line, written.pos.col)
                && Path::new(&*rule.pos.file).ends_with(name)
        })
}

impl Possible {
    /// Reads the possible from the policy on this host.
    ///
    /// `groups_and_names_ever_held` is kept in the ledger from run to run. It has the classes that have been a group or a name of this
    /// host. The present groups and names are added to it.
    pub fn read(run: &Run<'_>, groups_and_names_ever_held: &mut BTreeSet<String>) -> Possible {
        let query = &run.query;
        let facts = query.machine.host();
        let mut inputs = Inputs {
            dir: query.machine.inputs(),
            planned: &run.effects.files,
        };
        let outline = Outline::read("cfagent.conf", &mut inputs);
        let names_in_cfrun_hosts = host_name_classes(&mut inputs);

        let [short, full] = facts.policy_names();
        let addresses = Vec::from_iter(facts.addresses());
        let host = match &facts.identity {
            Some(identity) => KnownHost {
                name: &identity.name,
                aliases: &identity.aliases,
                addresses: &addresses,
            },
            None => KnownHost {
                name: full,
                aliases: &[],
                addresses: &addresses,
            },
        };
        groups_and_names_ever_held.extend(outline.groups().into_iter().filter(|group| query.has(group)));
        groups_and_names_ever_held.extend([short, full].map(|name| canonify(name).to_string()));

        // The outline itself decides the groups, and the classes that the names and addresses of this host define. It asks this function
        // about every remaining class.
        let fallback = |class: &BStr| {
            // The empty name is no class, but a probe: the outline asks it to learn whether this function answers for arbitrary names.
            // `None` says that it does not, so the outline skips the members of groups that name other hosts.
            if class.is_empty() {
                return None;
            }
            // A class names a host if `cfrun.hosts` lists it, or if a group has it as a member.
            let is_host_name = names_in_cfrun_hosts.contains(class) || outline.names_host(class);
            let is_name_or_group = is_host_name || groups_and_names_ever_held.contains(&*class.to_str_lossy());
            // A name or group that this host lacks is the name of another host, an earlier name of this host, or a group that this
            // host has left. None of those comes back by itself. Any other class may come from the clock, a command or a module.
            if is_name_or_group && !query.has(class) {
                Some(Membership::No)
            } else {
                Some(Membership::Unknown)
            }
        };
        let classes = outline.classes_with(host, &fallback);
        // The variables that have the same value in every run of this revision.
        let is_fixed = |name: &BStr| {
            let name = name.to_str_lossy();
            matches!(&*name, "host" | "fqhost" | "domain") || query.current_context().values().has(&name)
        };

        let mut possible = Possible::default();
        for (rule, applies) in outline.rules_of(&classes) {
            // Values are taken to be the same in all runs of a revision, as above; see BUGS in cfvalues(5).
            if is_switched_off(run, rule) {
                continue;
            }

            let written = rule.destination().unwrap_or(rule.promiser.as_bstr());
            // A stable text expands alike in every run. In any other, the variables that may change stay, and become wildcards.
            let is_stable = outline.is_stable(written, &classes, &is_fixed);
            let texts = match (is_stable, applies) {
                // This run has carried the rule out, and every other run would do the same.
                (true, Membership::Yes) => continue,
                (true, _) => query.iterate(written),
                (false, _) => vec![outline.expand(written)],
            };
            for text in texts {
                possible.add(rule.section, rule.has_class_dirs(), text);
            }
        }
        possible
    }

    pub fn add(&mut self, section: Section, is_class_dirs: bool, text: BString) {
        // A path that begins with `home/` is below each home directory.
        let wildcard = match text.strip_prefix(b"home/") {
            Some(rest) => starred(&[b"*/", rest].concat()),
            None => starred(&text),
        };
        self.0.push(Object {
            section,
            is_class_dirs,
            wildcard: (wildcard != text).then(|| path_pattern(&wildcard)),
            text,
        });
    }

    /// Whether a copy, with or without class directories, may provide a path.
    pub fn may_copy(&self, path: &Path, is_class_dirs: bool) -> bool {
        self.0
            .iter()
            .filter(|object| object.section == Section::Copy && object.is_class_dirs == is_class_dirs)
            .any(|object| match &object.wildcard {
                Some(wildcard) => may_cover(wildcard, path.as_os_str().as_encoded_bytes()),
                None => path.starts_with(object.text.as_path()),
            })
    }

    /// Whether a rule of this section may name a service, a package or an account.
    pub fn may_name(&self, section: Section, name: &str) -> bool {
        self.0.iter().filter(|object| object.section == section).any(|object| {
            object.text == name
                || object
                    .wildcard
                    .as_ref()
                    .is_some_and(|wildcard| matches(wildcard, name.as_bytes()))
        })
    }
}
