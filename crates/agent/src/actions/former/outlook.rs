//! What the policy may still ask of this host in another run: at another hour, or after another result of a command.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use crate::run::Planned;
use crate::{BytesPath, Run};
use dsau_base::hosts::{CfrunHosts, HostName};
use dsau_base::text::wildcard::matches;
use dsau_policy::data::files_below;
use dsau_policy::{KnownHost, Membership, Outline, PolicyFiles, Section, canonify, variables_in};

/// The largest policy file, as for the agent.
const MAX_FILE: usize = 32 << 20;

/// The directory `inputs`, as a dry run would have left it.
struct Inputs<'a>(&'a Path, &'a Planned);

impl PolicyFiles for Inputs<'_> {
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
        let path = match name.strip_prefix(b"../") {
            Some(beside) => self.0.with_file_name(beside.as_bstr().as_path()),
            None => self.0.join(name.as_path()),
        };
        self.1.content(&path, MAX_FILE).unwrap_or_else(|| fs::read(&path)).ok()
    }

    fn roles(&mut self) -> BTreeSet<String> {
        self.1.identity(self.0).unwrap_or_default().roles.into_iter().collect()
    }

    fn names(&mut self) -> Vec<BString> {
        let list = |dir: &Path| {
            let names = self.1.names(&self.1.open(dir)?, dir)?.into_iter();
            let is_dir = |name: &BString| {
                self.1
                    .node(&dir.join(name.as_path()))
                    .is_ok_and(|node| node.is_some_and(|node| node.meta.is_dir()))
            };
            Ok(names.map(|name| (name.clone(), is_dir(&name))).collect())
        };
        files_below(self.0, &list).unwrap_or_default()
    }
}

/// The destination or promiser of a rule. A variable that is left in it stands for anything.
struct Pattern {
    section: Section,
    is_class_dirs: bool,
    text: BString,
    /// The text with a star for each variable; `None` if it has none.
    wildcard: Option<BString>,
}

#[derive(Default)]
pub(super) struct Outlook(Vec<Pattern>);

impl Outlook {
    /// Adds the present groups and names of the host to `named`.
    pub fn read(run: &Run<'_>, named: &mut BTreeSet<String>) -> Outlook {
        let query = &run.query;
        let mut outlook = Outlook::default();
        let facts = query.machine.host();
        let mut inputs = Inputs(query.machine.inputs(), &run.effects.files);
        let outline = Outline::read("cfagent.conf", &mut inputs);
        let list = inputs.read("cfrun.hosts".into()).unwrap_or_default();
        let list = CfrunHosts::parse(Path::new("cfrun.hosts"), &list, &mut |_, _| Ok(Vec::new())).unwrap_or_default();
        let hosts: BTreeSet<_> = list
            .hosts
            .iter()
            .flat_map(|host| [&host.name].into_iter().chain(&host.aliases))
            .flat_map(|name| [canonify(name), canonify(HostName::new(name).short())])
            .collect();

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

        named.extend(
            outline
                .groups()
                .into_iter()
                .filter(|group| query.has(group))
                .chain([short, full].map(|name| canonify(name).to_string())),
        );

        // Any other class may come from the clock, a command or a module.
        let other = |class: &BStr| {
            let is_name = hosts.contains(class) || outline.names_host(class) || named.contains(&*class.to_str_lossy());
            (!class.is_empty()).then(|| {
                if is_name && !query.has(class) {
                    Membership::No
                } else {
                    Membership::Unknown
                }
            })
        };
        let classes = outline.classes_with(host, &other);
        let is_fixed = |name: &BStr| {
            let name = name.to_str_lossy();
            matches!(&*name, "host" | "fqhost" | "domain") || query.current_context().values().has(&name)
        };

        for (rule, applies) in outline.rules_of(&classes) {
            let text = rule.destination.as_ref().unwrap_or(&rule.promiser).as_bstr();
            let texts = match (outline.is_stable(text, &classes, &is_fixed), applies) {
                // This run has carried it out.
                (true, Membership::Yes) => continue,
                (true, _) => query.iterate(text),
                (false, _) => vec![outline.expand(text)],
            };
            texts
                .into_iter()
                .for_each(|text| outlook.add(rule.section, rule.is_class_dirs, text));
        }
        outlook
    }

    pub fn add(&mut self, section: Section, is_class_dirs: bool, text: BString) {
        let in_homes = text
            .strip_prefix(b"home/")
            .map(|rest| BString::from([b"*/", rest].concat()));
        let starred = |text: BString, reference: &BStr| text.replace(reference, "*").into();
        let wildcard = variables_in(text.as_bstr())
            .into_iter()
            .fold(in_homes.unwrap_or_else(|| text.clone()), starred);
        let wildcard = Some(wildcard).filter(|wildcard| *wildcard != text);
        self.0.push(Pattern {
            section,
            is_class_dirs,
            text,
            wildcard,
        });
    }

    /// Whether a copy of this kind may provide a path.
    pub fn may_copy(&self, path: &Path, is_class_dirs: bool) -> bool {
        self.0
            .iter()
            .filter(|pattern| pattern.section == Section::Copy && pattern.is_class_dirs == is_class_dirs)
            .any(|pattern| match &pattern.wildcard {
                Some(wildcard) => path
                    .ancestors()
                    .any(|above| matches(wildcard, above.as_os_str().as_encoded_bytes())),
                None => path.starts_with(pattern.text.as_path()),
            })
    }

    pub fn may_name(&self, section: Section, name: &str) -> bool {
        self.0
            .iter()
            .filter(|pattern| pattern.section == section)
            .any(|pattern| {
                pattern.text == name
                    || pattern
                        .wildcard
                        .as_ref()
                        .is_some_and(|wildcard| matches(wildcard, name.as_bytes()))
            })
    }
}
