//! What a host gets: which other hosts it names, and whether it is the same for two hosts, apart from their own names and addresses.

use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};

use super::tree::SiteTree;
use dsau_base::hosts::HostName;
use dsau_policy::role_paths::policy_file_in_site;
use dsau_policy::{Context, Rule};
use dsau_site_check::HostSummary;

/// A larger file is no configuration.
const MAX_SEARCHED: usize = 256 * 1024;

/// One rule, setting, file or value of a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    /// The file of the site that has it.
    pub source: String,
    /// Tells it from the other parts of that file, whatever the values of the host are.
    pub name: String,
    pub text: BString,
}

/// A rule without its position, and with its variables filled in.
pub(super) fn rule_text(rule: &Rule, context: &Context) -> BString {
    let rule = rule.clone().without_positions();
    let mut text = BString::from(format!("{} ", rule.section.name()));
    text.extend(context.expand(rule.promiser.as_bstr()).iter());
    for attr in &rule.attrs.0 {
        text.extend(format!(" {}=", attr.name).bytes());
        text.extend(context.expand(attr.value.as_bstr()).iter());
    }
    text.extend(context.expand(format!(" {:?}", rule.body).as_bytes().as_bstr()).iter());
    text
}

/// The words of a text that may be names or addresses of hosts.
fn words_in(text: &[u8], words: &mut BTreeSet<String>) {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && !"-_.".contains(character);
    for line in text.lines().filter(|line| !line.trim_start().starts_with(b"#")) {
        for word in line.fields_with(is_separator) {
            // The check puts this placeholder where a template has the address of a member.
            let word = word.trim_prefix(b"address-of-");
            words.insert(
                word.trim_end_with(|character| character == '.')
                    .to_str_lossy()
                    .to_ascii_lowercase(),
            );
        }
    }
}

/// The other hosts that the templates, the rules or the site's own scripts of a host name, as members of a group or directly.
pub(super) fn hosts_named_by(tree: &SiteTree, host: &str, summary: &HostSummary) -> Vec<String> {
    let mut words = BTreeSet::new();
    for content in summary.files.iter().filter_map(|file| file.rendered.as_ref()) {
        words_in(content, &mut words);
    }
    for rule in summary.rules.iter().filter(|rule| rule.origin.is_some()) {
        words_in(&rule_text(rule, &summary.context), &mut words);
    }
    for dir in tree
        .test_directories(host)
        .iter()
        .filter(|dir| !dir.starts_with("roles/"))
    {
        for script in tree.scripts(dir).unwrap_or_default() {
            words_in(&tree.files.content(script).unwrap_or_default(), &mut words);
        }
    }
    others_among(tree, host, &words)
}

/// The other hosts that the plain files of a host name. That is a weak sign, because a file such as /etc/hosts names them all.
pub(super) fn hosts_named_in_files(tree: &SiteTree, host: &str, summary: &HostSummary) -> Vec<String> {
    let mut words = BTreeSet::new();
    for file in summary.files.iter().filter(|file| file.rendered.is_none()) {
        let content = tree.files.content(&file.source).unwrap_or_default();
        if content.len() <= MAX_SEARCHED {
            words_in(&content, &mut words);
        }
    }
    others_among(tree, host, &words)
}

fn others_among(tree: &SiteTree, host: &str, words: &BTreeSet<String>) -> Vec<String> {
    let is_named = |name: &str| words.contains(&name.to_ascii_lowercase());
    tree.listed
        .iter()
        .filter(|other| other.name != host && other.name != tree.master)
        .filter(|other| {
            is_named(&other.name)
                || is_named(HostName::new(&other.name).short())
                || other.aliases.iter().any(|alias| is_named(alias))
        })
        .map(|other| other.name.clone())
        .collect()
}

/// The classes of a host that update.conf and cfservd.conf name, each with its file. The check tells no hosts apart by them.
pub(super) fn classes_outside_main_policy(tree: &SiteTree, host: &str) -> Vec<(&'static str, String)> {
    let mut classes = tree.site.groups_of(host);
    classes.extend(HostName::new(host).own_classes());

    let mut found = Vec::new();
    for file in ["inputs/update.conf", "inputs/cfservd.conf"] {
        let text = tree.files.content(file).unwrap_or_default();
        let predicates = text
            .lines()
            .filter_map(|line| line.split_str("#").next()?.rsplit_once_str("::"));
        for (predicate, _) in predicates {
            let words = predicate.fields_with(|character| !character.is_ascii_alphanumeric() && character != '_');
            found.extend(words.filter_map(|word| Some((file, classes.get(word.to_str().ok()?)?.clone()))));
        }
    }
    found
}

/// All that a host gets or may get, in the order in which it gets it.
pub(super) fn parts(tree: &SiteTree, host: &str, summary: &HostSummary, names: &HostNames) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut add = |source: &str, name: &str, text: &[u8]| {
        parts.push(Part {
            source: source.into(),
            name: name.into(),
            text: text.into(),
        });
    };

    // Where only the host can evaluate a condition, its groups may still decide the result.
    let groups = tree.site.groups_of(host);
    for statement in &summary.statements {
        let used: Vec<_> = groups.intersection(&statement.names).collect();
        add(
            &policy_file_in_site(&statement.file),
            &statement.text,
            format!("{used:?}").as_bytes(),
        );
    }
    for (file, class) in classes_outside_main_policy(tree, host) {
        add(file, "class", class.as_bytes());
    }
    for rule in &summary.rules {
        add(&rule.pos.file, rule.section.name(), &rule_text(rule, &summary.context));
    }

    for file in &summary.files {
        let source = file.source.to_str_lossy();
        let mut text = format!(
            "{} {source} {:?} ",
            file.destination.display(),
            tree.files.get(&file.source)
        )
        .into_bytes();
        if let Some(rendered) = &file.rendered {
            let template = tree.files.content(&file.source).unwrap_or_default();
            let tags: Vec<_> = template.lines().filter(|line| line.contains_str("{{")).collect();
            let is_used = |group: &&String| tags.iter().any(|line| line.contains_str(group));
            text.extend(format!("{:?} ", Vec::from_iter(groups.iter().filter(is_used))).bytes());
            text.extend(rendered);
        } else if names.is_in(&file.source) {
            // Otherwise hosts with the same path have the same file.
            text.extend(tree.files.content(&file.source).unwrap_or_default());
        }
        add(&source, "", &text);
    }

    // The members of groups are the same for all hosts, and count only where a rule or template uses them.
    for (name, text, file) in summary.context.values().leaves() {
        if tree.files.get(&*file).is_some() {
            add(&file, &name, text.as_bytes());
        }
    }
    for (file, _) in &summary.possible_values {
        add(file, "", &tree.files.content(file).unwrap_or_default());
    }

    if let Some(listed) = tree.listing(host).filter(|listed| !listed.options.is_empty()) {
        add("inputs/cfrun.hosts", "options", &listed.options);
    }
    parts
}

/// The names and addresses of the hosts of a site, in lower case, each with the hosts that have it.
pub(super) struct HostNames(HashMap<Vec<u8>, Vec<String>>);

impl HostNames {
    pub fn of(tree: &SiteTree) -> HostNames {
        let mut names = HashMap::<_, Vec<_>>::new();
        for host in tree.hosts() {
            let mut own = vec![host.clone(), HostName::new(&host).short().into()];
            own.extend(
                tree.listing(&host)
                    .into_iter()
                    .flat_map(|listed| listed.aliases.clone()),
            );
            own.extend(tree.address_of(&host).map(|address| address.to_string()));
            for name in own {
                names
                    .entry(name.to_ascii_lowercase().into_bytes())
                    .or_default()
                    .push(host.clone());
            }
        }
        HostNames(names)
    }

    /// Cuts a text into pieces, each with the hosts that it names. A name may be a part of a longer word, as in `web1.pem`.
    fn split<'t>(&self, mut text: &'t [u8]) -> impl Iterator<Item = (&'t [u8], Option<&Vec<String>>)> {
        const MAX_NAME: usize = 255;
        std::iter::from_fn(move || {
            let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
            let word = text[..text.iter().take(MAX_NAME).take_while(is_in_word).count()].to_ascii_lowercase();
            let name = (1..=word.len())
                .rev()
                .filter(|end| word.get(*end).is_none_or(|next| !next.is_ascii_alphanumeric()))
                .find_map(|end| Some((end, self.0.get(&word[..end])?)));

            let label = word.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
            let (piece, rest) = text.split_at_checked(name.map_or(label.max(1), |(end, _)| end))?;
            text = rest;
            Some((piece, name.map(|(_, hosts)| hosts)))
        })
    }

    fn is_in(&self, text: &[u8]) -> bool {
        self.split(text).any(|(_, hosts)| hosts.is_some())
    }
}

/// The parts of a host, reduced to what a comparison needs.
pub(super) struct Fingerprint {
    /// A digest of the parts without the names of hosts.
    shape: [u8; 32],
    /// Those names, each with whether it is one of this host.
    names: Vec<(BString, bool)>,
}

impl Fingerprint {
    pub fn of<'p>(host: &str, parts: impl IntoIterator<Item = &'p Part>, host_names: &HostNames) -> Fingerprint {
        let mut shape = Vec::new();
        let mut names = Vec::new();
        for text in parts.into_iter().flat_map(|part| [part.name.as_bytes(), &part.text]) {
            for (piece, hosts) in host_names.split(text) {
                if let Some(hosts) = hosts {
                    names.push((piece.into(), hosts.iter().any(|other| other == host)));
                    shape.push(0xfe);
                } else {
                    shape.extend(piece);
                }
            }
            shape.push(0xff);
        }
        Fingerprint {
            shape: blake3::hash(&shape).into(),
            names,
        }
    }

    /// At each place, both hosts must name the same host, or each itself.
    pub fn is_alike(&self, other: &Fingerprint) -> bool {
        let mut pairs = self.names.iter().zip(&other.names);
        self.shape == other.shape && pairs.all(|(one, two)| one.0 == two.0 || (one.1 && two.1))
    }
}
