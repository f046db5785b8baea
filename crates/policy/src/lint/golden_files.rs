//! The tree of golden files (`master_files`), as far as a policy can tell what is wrong with it. A directory at its top has the
//! name of a class; what lies below it is kept at the same path on the machines of that class.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};

use super::{Finding, NoSite, SiteNames, host_classes, stray_text, tokens};
use crate::data::TEMPLATE_SUFFIX;
use crate::definers::Definers;
use crate::hard::{self, Shape};
use crate::outline::PUBLIC_DIRECTORIES;
use crate::source::did_you_mean;
use crate::{Flaw, Pos, Program, Section, canonify, has_private_key, uses};
use dsau_base::text::is_typo;

/// The directory for every machine.
const ALL: &str = "all";

/// Bytes at the beginning of a golden file that the checks look at.
pub const LINTED_BYTES: u64 = 64 * 1024;

/// Whether any check could find something in the beginning of a golden file, on any site. The checks get no other text, and a push
/// relies on that to skip them.
pub fn may_have_finding(text: &[u8]) -> bool {
    may_have_stray_text(text) || Flaw::of(b"", text).is_some() || has_private_key(text)
}

/// The same for the checks of tags, tokens and conflicts alone.
pub fn may_have_stray_text(text: &[u8]) -> bool {
    let has_mark = text.contains_str("{{") || text.contains_str("<<<<<<< ");
    !text.contains(&0) && (has_mark || text.lines().any(|line| tokens::token(line.as_bstr()).is_some()))
}

/// A file or directory of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GoldenFile {
    /// Below the top: `web/etc/motd`.
    pub path: BString,
    pub is_dir: bool,
    pub is_link: bool,
    pub mode: u32,
    /// The beginning of a file that [`may_have_stray_text`]; otherwise empty.
    pub text: BString,
}

impl GoldenFile {
    /// The class that a copy defines when it has changed the file.
    pub fn changed_class(&self) -> BString {
        [&canonify(&self.parts().1[1..]), &b"_changed"[..]].concat().into()
    }

    /// The class directory, and the path on the machines.
    pub fn parts(&self) -> (&BStr, BString) {
        match self.path.split_once_str("/") {
            Some((class, rest)) => {
                let rest = rest.strip_suffix(b".age").unwrap_or(rest);
                let rest = rest.strip_suffix(TEMPLATE_SUFFIX).unwrap_or(rest);
                (class.as_bstr(), [b"/", rest].concat().into())
            }
            None => (self.path.as_bstr(), "/".into()),
        }
    }
}

/// Finds directories that are no class, classes that name no file, files that a rule changes too, tokens without a value, and
/// files below `/etc` that everybody could write. `dir` is the path of the tree for messages, `hosts` are the managed hosts. The
/// program must have been read with [`crate::Options::keep_text`].
pub fn golden_files(
    program: &Program,
    dir: &str,
    files: &[GoldenFile],
    hosts: &[String],
    site: &dyn SiteNames,
) -> Vec<Finding> {
    let definers = Definers::of(program);
    let mut check = Check {
        dir,
        site,
        findings: Vec::new(),
    };
    check.directories(program, &definers, files, hosts);
    check.changed_classes(program, &definers, files);
    check.rules(program, files);
    for file in files {
        check.content(file);
        if program.is_survey {
            check
                .findings
                .extend(stray_text(&format!("{dir}/{}", file.path), &file.text, site));
        }
    }
    check.findings
}

/// The finding that no rule copies the directory `all` of the tree `dir`, which has the files for every machine.
pub fn uncopied_golden_files(program: &Program, dir: &str) -> Option<Finding> {
    let all = format!("{dir}/{ALL}");
    let holds = |top: &[u8], path: &[u8]| {
        let rest = path.strip_prefix(top.trim_end_with(|c| c == '/'));
        rest.is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
    };
    let is_copied = program.section(Section::Copy).any(|rule| {
        let from = program.context.expand(rule.promiser.as_bstr());
        holds(&from, all.as_bytes()) || holds(all.as_bytes(), &from)
    });
    if is_copied {
        return None;
    }
    let mut check = Check {
        dir,
        site: &NoSite,
        findings: Vec::new(),
    };
    let message = format!("no rule copies the files of {ALL}, so no host gets them");
    let hint = "'csync_wizard --enable files' enables that rule".to_string();
    check.warn("golden-directory", check.pos(ALL.into(), 1), message, Some(hint));
    check.findings.pop()
}

/// Whether a rule copies from this name at the top of the tree, as from `master_files/etc`: then it is not meant as a class.
fn is_source_of_rule(program: &Program, dir: &str, name: &[u8]) -> bool {
    // The policy may reach the tree by another path, such as a link to the disk of a cluster.
    let top = [
        b"/",
        dir.trim_end_matches('/')
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .as_bytes(),
        b"/",
        name,
        b"/",
    ]
    .concat();
    let mut sources = program
        .section(Section::Copy)
        .flat_map(|rule| program.context.iterate(rule.promiser.as_bstr()));
    sources.any(|source| [source.as_slice(), b"/"].concat().contains_str(&top))
}

/// Finds the files of values whose class no host has. Each class comes with the place of one of its files.
pub fn value_classes(program: &Program, files: &[(&str, Pos)], hosts: &[String], site: &dyn SiteNames) -> Vec<Finding> {
    let definers = Definers::of(program);
    let classes = Classes::new(program, &definers, hosts, site);
    let finding = |(name, pos): &(&str, Pos)| {
        let class = Some(canonify(name)).filter(|class| classes.lack(class))?;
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
struct Classes<'a> {
    program: &'a Program,
    site: &'a dyn SiteNames,
    definers: &'a Definers,
    known: BTreeSet<BString>,
    has_hosts: bool,
    /// A host that is listed by its address may have any name, and a module may define any class.
    is_complete: bool,
}

impl<'a> Classes<'a> {
    fn new(program: &'a Program, definers: &'a Definers, hosts: &[String], site: &'a dyn SiteNames) -> Self {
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

    fn lack(&self, class: &BString) -> bool {
        let is_hard = match hard::shape(class.as_bstr()) {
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

    fn suggestion(&self, class: &BString) -> Option<String> {
        let known = self.known.iter().filter_map(|name| name.to_str().ok());
        let meant = known
            .chain(
                hard::well_known()
                    .map(|name| -> &str { name })
                    .filter(|name| name.len() > 4),
            )
            .find(|name| is_typo(&class.to_str_lossy(), name))?;
        let definer = self.definers.by_name.get(BStr::new(meant)).and_then(|all| all.first());
        let place = definer.map(|definer| format!(" ({}:{})", definer.pos.file, definer.pos.line));
        Some(format!("did you mean '{meant}'{}?", place.unwrap_or_default()))
    }
}

struct Check<'a> {
    dir: &'a str,
    site: &'a dyn SiteNames,
    findings: Vec<Finding>,
}

impl Check<'_> {
    fn warn(&mut self, check: &'static str, pos: Pos, message: String, hint: Option<String>) {
        self.findings.push(Finding::warning(check, &pos, message, hint));
    }

    fn pos(&self, path: &BStr, line: u32) -> Pos {
        Pos {
            file: format!("{}/{path}", self.dir).into(),
            line,
            col: 1,
        }
    }

    fn directories(&mut self, program: &Program, definers: &Definers, files: &[GoldenFile], hosts: &[String]) {
        let (classes, site) = (Classes::new(program, definers, hosts, self.site), self.site);
        // Git keeps no empty directory, so a clone would come to another result.
        let filled = BTreeSet::from_iter(files.iter().filter(|file| !file.is_dir).map(|file| file.parts().0));
        let is_about_tree = |name: &[u8]| name.starts_with(b".") || name.starts_with(b"README");
        let public = program.context.get(PUBLIC_DIRECTORIES).unwrap_or_default();
        let is_public = |name: &[u8]| public.split_str(":").any(|public| public.trim() == name);
        let is_top = |file: &&GoldenFile| {
            !file.path.contains(&b'/')
                && filled.contains(file.path.as_bstr())
                && !is_about_tree(&file.path)
                && !is_public(&file.path)
                && !site.is_source(file.path.as_bstr())
                && !is_source_of_rule(program, self.dir, &file.path)
        };
        for file in files.iter().filter(is_top) {
            let class = canonify(&file.path);
            if file.is_link {
                let message = format!(
                    "{} is a link, and no class directory: no host gets its files",
                    file.path
                );
                let hint = "define a group that has both classes".to_string();
                self.warn(
                    "golden-directory",
                    self.pos(file.path.as_bstr(), 1),
                    message,
                    Some(hint),
                );
            } else if !file.is_dir {
                let message = format!("{} is outside the class directories: no host gets it", file.path);
                let hint = format!("files for every host belong in {ALL}, under their full path: {ALL}/etc/motd");
                self.warn(
                    "golden-directory",
                    self.pos(file.path.as_bstr(), 1),
                    message,
                    Some(hint),
                );
            } else if classes.lack(&class) {
                let near = classes.suggestion(&class);
                let message = format!("no host has the class {class}, so none gets the files of {}", file.path);
                self.warn("golden-directory", self.pos(file.path.as_bstr(), 1), message, near);
            }
        }
    }

    /// A copy defines `etc_motd_changed` when it has changed `/etc/motd`.
    fn changed_classes(&mut self, program: &Program, definers: &Definers, files: &[GoldenFile]) {
        let made: BTreeSet<BString> = files
            .iter()
            .filter(|file| !file.is_dir)
            .map(GoldenFile::changed_class)
            .collect();
        let mut asked: BTreeMap<BString, Pos> = BTreeMap::new();
        uses::predicates(program, &mut |class, pos, _| {
            for name in class.names() {
                asked.entry(name.into()).or_insert_with(|| pos.clone());
            }
        });
        for (class, pos) in asked {
            if class.ends_with(b"_changed")
                && !made.contains(&class)
                && !definers.by_name.contains_key(&class)
                && !self.site.defines_class(class.as_bstr())
            {
                let near = did_you_mean(class.as_bstr(), made.iter().filter_map(|name| name.to_str().ok()));
                let message = format!("{class} matches no file in {}, so it is never defined", self.dir);
                self.warn("golden-class", pos, message, near);
            }
        }
    }

    /// Rules that change a file which the copy puts back.
    fn rules(&mut self, program: &Program, files: &[GoldenFile]) {
        let mut kept = BTreeMap::<BString, Vec<&GoldenFile>>::new();
        for file in files.iter().filter(|file| !file.is_dir) {
            kept.entry(file.parts().1).or_default().push(file);
        }
        for rule in &program.rules {
            let path = match rule.section {
                Section::EditFiles => program.context.expand(rule.promiser.as_bstr()),
                Section::Disable
                    if program.is_survey
                        && ["action", "type", "size"]
                            .iter()
                            .all(|name| rule.attrs.get(name).is_none()) =>
                {
                    program.context.expand(rule.promiser.as_bstr())
                }
                Section::Copy if rule.attrs.get("classdirs").is_none() => match rule.attrs.get("destination") {
                    Some(attr) => program.context.expand(attr.value.as_bstr()),
                    None => continue,
                },
                _ => continue,
            };
            let mut candidates = kept.get(&path).into_iter().flatten();
            if let Some(file) = candidates.rfind(|file| self.site.overlaps(file.parts().0, &rule.class)) {
                let message = format!(
                    "{path} is changed here and restored from {}/{}: both happen on every run",
                    self.dir, file.path
                );
                let hint = "make the change in the golden file, or remove the golden file";
                let check = if rule.section == Section::Disable {
                    "made-and-removed"
                } else {
                    "edited-copy"
                };
                self.warn(check, rule.pos.clone(), message, Some(hint.into()));
            }
        }
    }

    fn content(&mut self, file: &GoldenFile) {
        let (_, path) = file.parts();
        if file.mode & 0o002 != 0 && path.starts_with(b"/etc/") {
            let message = format!("mode {:o} makes {path} world-writable on the hosts", file.mode);
            let hint = format!("chmod o-w {}/{}", self.dir, file.path);
            self.warn("world-writable", self.pos(file.path.as_bstr(), 1), message, Some(hint));
        }
        for (number, line) in (1..).zip(file.text.lines()) {
            if let Some(token) = tokens::token(line.as_bstr()) {
                let message = format!("{token} is a template token that was never replaced");
                self.warn("unfilled-token", self.pos(file.path.as_bstr(), number), message, None);
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Table, host};
    use crate::{Options, Phase, load};

    fn findings(policy: &str, files: &[(&str, u32, &str)]) -> Vec<String> {
        let options = Options {
            keep_text: true,
            ..Options::default()
        };
        let mut world = Table::default();
        world.files.insert("p".into(), policy.into());
        let program = load("p".into(), Phase::Main, &options, host(), &mut world).unwrap();
        let mut all: Vec<GoldenFile> = Vec::new();
        for (path, mode, text) in files {
            for (end, _) in path.match_indices('/') {
                let dir = GoldenFile {
                    path: path[..end].into(),
                    is_dir: true,
                    mode: 0o755,
                    ..GoldenFile::default()
                };
                if !all.contains(&dir) {
                    all.push(dir);
                }
            }
            all.push(GoldenFile {
                is_link: false,
                path: (*path).into(),
                is_dir: false,
                mode: *mode,
                text: (*text).into(),
            });
        }
        let hosts = ["db-1.example.org".to_string()];
        let found = golden_files(&program, "M", &all, &hosts, &NoSite).into_iter();
        found
            .map(|finding| {
                format!(
                    "{} {}:{}: {}",
                    finding.check, finding.what.pos.file, finding.what.pos.line, finding.what.message
                )
            })
            .collect()
    }

    const POLICY: &str =
        "groups:\n web_servers = ( w1 w2 )\ncontrol:\n actionsequence = ( copy editfiles shellcommands )\n";

    #[test]
    fn good_tree_has_no_findings() {
        let policy = format!("{POLICY}shellcommands:\n etc_motd_changed::\n  \"/bin/true\"\n");
        let files = [
            ("all/etc/motd", 0o644, "hello\n"),
            ("web_servers/etc/apache2/a.conf", 0o644, "<% code %>"),
            ("db-1/etc/x", 0o600, ""),
            ("example_org/etc/y", 0o600, ""),
            ("debian/srv/shared", 0o666, ""),
        ];
        assert_eq!(findings(&policy, &files), Vec::<String>::new());
    }

    #[test]
    fn directory_without_class_is_found() {
        let found = findings(
            POLICY,
            &[
                ("al/etc/motd", 0o644, ""),
                ("web_server/etc/a", 0o644, ""),
                ("motd", 0o644, ""),
            ],
        );
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(
            found.iter().all(|line| line.starts_with("golden-directory M/")),
            "{found:?}"
        );
    }

    #[test]
    fn source_of_another_rule_is_no_class() {
        let files = [("home/alice/key", 0o644, "")];
        assert_eq!(findings(POLICY, &files).len(), 1);
        let policy = format!("{POLICY}copy:\n /srv/M/home/alice/key dest=/home/alice/key\n");
        assert_eq!(findings(&policy, &files), Vec::<String>::new());
    }

    #[test]
    fn public_directory_is_no_class() {
        let policy = format!("{POLICY}control:\n PublicDirectories = ( home:keys )\n");
        assert_eq!(findings(&policy, &[("keys/a", 0o644, "")]), Vec::<String>::new());
    }

    #[test]
    fn files_that_no_rule_copies_are_found() {
        let found = |policy: &str| {
            let mut world = Table::default();
            world.files.insert("p".into(), policy.into());
            let program = load("p".into(), Phase::Main, &Options::default(), host(), &mut world).unwrap();
            uncopied_golden_files(&program, "/m").map(|finding| finding.what.message)
        };
        let said = Some("no rule copies the files of all, so no host gets them".to_string());
        assert_eq!(found(POLICY), said);
        assert_eq!(found("copy:\n /m/etc/motd dest=/etc/motd\n /m/allies dest=/x\n"), said);
        for rule in [
            "/m dest=/ classdirs=true",
            "/m/all/etc dest=/etc",
            "/ dest=/x recurse=inf",
        ] {
            assert_eq!(found(&format!("copy:\n none::\n {rule}\n")), None, "{rule}");
        }
    }

    #[test]
    fn class_without_file_is_found() {
        let policy = format!("{POLICY}shellcommands:\n etc_mot_changed::\n  \"/bin/true\"\n");
        let found = findings(&policy, &[("all/etc/motd", 0o644, "")]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("golden-class "), "{found:?}");
        assert!(found[0].contains("etc_mot_changed matches no file"), "{found:?}");
    }

    #[test]
    fn file_of_two_rules_is_found() {
        let policy = format!("{POLICY}editfiles:\n {{ /etc/motd\n  AppendIfNoSuchLine \"a\"\n }}\n");
        let found = findings(&policy, &[("all/etc/motd", 0o644, "")]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("restored from M/all/etc/motd"), "{found:?}");
    }

    #[test]
    fn content_and_mode_are_looked_at() {
        let found = findings(POLICY, &[("all/etc/a", 0o666, "x\nhost <%HOST%>\n")]);
        assert_eq!(
            found,
            [
                "world-writable M/all/etc/a:1: mode 666 makes /etc/a world-writable on the hosts",
                "unfilled-token M/all/etc/a:2: <%HOST%> is a template token that was never replaced",
            ]
        );
    }
}
