//! What a policy says about other hosts, read without running anything: the members of its groups, and its constant variables.
//!
//! A master knows the names and addresses of its clients. Whatever else a class depends on, only the client can evaluate.
//!
//! A guard is a condition under which a host reads a statement: its predicate, such as `web::`, or that of an import which leads to it.
//! A constant is a variable that is assigned one text without any guard.

mod adoption;
mod classes;
mod dependencies;
mod imports;
mod members;
mod memberships;
mod ranges;
mod rules;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use crate::classes::hard_classes::{Shape, shape};
use crate::syntax::ast::{Assignment, Value};
use crate::{Context, Pos, Rule, STRICT_SITE, Section, SiteRules};
pub use classes::{HostClasses, KnownHost};
pub use dependencies::{PathRule, Statement};
use imports::Guard;
pub use imports::{PolicyFiles, UnreadImport, relative_import};
pub use memberships::{Membership, Memberships};

/// The variable that lists directories of `master_files` which every host may read.
pub(crate) const PUBLIC_DIRECTORIES: &str = "PublicDirectories";

/// One line of `classes:` or `groups:`.
#[derive(Debug)]
struct Group {
    /// The predicate of the line, and the conditions of the imports that lead to it.
    guards: Vec<Guard>,
    assignment: Assignment,
    /// The number of the group in [`memberships::GroupNames`].
    number: usize,
    /// The positions of the members that are no plain host names.
    non_hosts: Vec<usize>,
    /// The position of the first host name in each series of added names, or of removed names: 0 and 2 for `( a b -c -d )`. For a host
    /// whose name is unknown, all names of a series give the same result, so only these are evaluated.
    samples: Vec<usize>,
    /// Whether the line does more than add hosts by name.
    is_mixed: bool,
}

/// The groups and constants of a policy file and of all that it could import, under any class.
#[derive(Debug, Default)]
pub struct Outline {
    /// In the order of evaluation.
    groups: Vec<Group>,
    index: members::MemberIndex,
    ranges: ranges::Ranges,
    constants: Context,
    unread: Vec<UnreadImport>,
    /// The names in [`PUBLIC_DIRECTORIES`].
    public: BTreeSet<BString>,
    /// The unexpanded sources that every host copies whole from a server.
    common_sources: Vec<BString>,
    /// The unexpanded destinations of the copies with `classdirs=`.
    class_dir_destinations: Vec<BString>,
    /// The classes in predicates.
    asked: HashSet<BString>,
    /// For each variable, the guards of each of its assignments.
    variables: HashMap<BString, Vec<Vec<Guard>>>,
    /// The texts that are assigned to each variable; `None` for the result of a function.
    texts: HashMap<BString, Vec<Option<BString>>>,
    /// The assignments of variables, each with its conditions.
    assignments: Vec<(Assignment, Vec<Guard>)>,
    /// The rules of all sections, each with the conditions under which it is read and holds.
    all_rules: Vec<(Rule, Vec<Guard>)>,
    roles: BTreeSet<String>,
    /// The classes that `classes:` defines in roles. Only the hosts evaluate them.
    role_classes: Arc<HashSet<BString>>,
    /// An assignment of `StrictSite` that is no constant.
    undecided_strict: Option<Pos>,
    has_variable_imports: bool,
    may_set_any_variable: bool,
}

/// The name that an assignment sets, without its scope and index: `x` for `main.x[k]`.
fn bare_name(assignment: &Assignment) -> &[u8] {
    let unindexed = assignment.name.split_str("[").next().unwrap_or_default();
    unindexed.rsplit_str(".").next().unwrap_or_default()
}

impl Outline {
    /// Records the assignment of a group or a variable.
    fn add(&mut self, guards: Vec<Guard>, mut assignment: Assignment) {
        for value in &mut assignment.values {
            if let Value::Word(word, _) | Value::Text(word, _) = value {
                *word = self.constants.expand(word.as_bstr());
            }
        }

        // A module is a program that runs on the host, and can set any variable there.
        let is_module = |value: &Value| match value {
            Value::Word(word, _) | Value::Text(word, _) => word.starts_with(b"module:"),
            _ => value
                .calls()
                .iter()
                .any(|call| call.name.eq_ignore_ascii_case(b"PrepModule")),
        };
        self.may_set_any_variable |= assignment.values.iter().any(is_module);

        if !assignment.groups {
            let name = bare_name(&assignment);
            self.variables.entry(name.into()).or_default().push(guards.clone());
            self.assignments.push((assignment.clone(), guards.clone()));
            let text = |value: &Value| match value {
                Value::Word(text, _) | Value::Text(text, _) => Some(text.clone()),
                _ => None,
            };
            self.texts
                .entry(name.into())
                .or_default()
                .extend(assignment.values.iter().map(text));

            let is_constant = guards.is_empty() && matches!(assignment.values[..], [Value::Word(..) | Value::Text(..)]);
            if name.eq_ignore_ascii_case(STRICT_SITE.as_bytes()) && !is_constant {
                self.undecided_strict = Some(assignment.pos.clone());
            }
        }

        // Keep the line of a group, or update the constants.
        match assignment.values.as_slice() {
            // `index_members` fills in the other fields.
            _ if assignment.groups => self.groups.push(Group {
                guards,
                assignment,
                number: 0,
                non_hosts: Vec::new(),
                samples: Vec::new(),
                is_mixed: false,
            }),
            // An import with a variable stands for every file that it could name, so possibly no host reads this assignment. It is ignored.
            // If it unset a constant, a group that uses the constant would become unknown, and so open to every host.
            _ if guards.iter().any(Guard::is_variable_import) => {}
            [Value::Word(text, _) | Value::Text(text, _)] if guards.is_empty() => {
                if assignment.name == PUBLIC_DIRECTORIES {
                    self.public = text.split_str(":").map(|name| name.trim().into()).collect();
                }
                self.constants.set(&assignment.name, text.clone());
            }
            // The variable may differ between hosts.
            _ => self.constants.unset(&assignment.name),
        }
    }

    fn add_rule(&mut self, rule: Rule, guards: Vec<Guard>) {
        let is_for_all = guards.is_empty();
        self.all_rules.push((rule.clone(), guards));
        self.may_set_any_variable |= rule.attrs.get("returnvars").is_some();
        if rule.section != Section::Copy {
            return;
        }

        let has = |name: &str| rule.attrs.get(name).is_some();
        let copies_everything = !["include", "exclude", "ignore", "filter"].into_iter().any(has);
        if rule.has_class_dirs() {
            self.class_dir_destinations
                .extend(rule.destination().map(BString::from));
        } else if is_for_all && has("server") && copies_everything {
            self.common_sources.push(rule.promiser);
        }
    }

    /// The imports whose files are missing or unreadable. They may define further groups.
    pub fn unread_imports(&self) -> &[UnreadImport] {
        &self.unread
    }

    /// Whether the name of an import has a variable.
    pub fn has_variable_imports(&self) -> bool {
        self.has_variable_imports
    }

    /// Whether a predicate names this class.
    pub fn asks_for(&self, class: &BStr) -> bool {
        self.asked.contains(class)
    }

    /// The classes that predicates name.
    pub fn asked_classes(&self) -> impl Iterator<Item = &BString> {
        self.asked.iter()
    }

    /// Whether a predicate names an address or a network.
    pub fn asks_for_addresses(&self) -> bool {
        let is_address = |class: &BString| class.starts_with(b"ipv") || class.first().is_some_and(u8::is_ascii_digit);
        self.asked.iter().any(is_address)
    }

    /// Whether modules, methods or files that only the hosts have may set variables.
    pub fn may_set_any_variable(&self) -> bool {
        self.may_set_any_variable || !self.unread.is_empty()
    }

    /// Whether any host may set this variable, or elements of it.
    pub fn assigns(&self, name: &str) -> bool {
        self.variables.contains_key(name.as_bytes().as_bstr())
    }

    pub(crate) fn variable_names(&self) -> impl Iterator<Item = &BString> {
        self.variables.keys()
    }

    /// As [`Outline::assigns`], for one host.
    pub fn may_set(&self, name: &str, host: &HostClasses<'_>) -> bool {
        self.variables
            .get(name.as_bytes().as_bstr())
            .into_iter()
            .flatten()
            .any(|guards| guards.iter().all(|guard| host.passes(guard) != Membership::No))
    }

    /// The rules of the site. They are strict only if `StrictSite` is on for all hosts.
    pub fn site_rules(&self) -> SiteRules {
        self.constants.site_rules()
    }

    /// An assignment of `StrictSite` that only hosts can evaluate.
    pub fn undecided_strict(&self) -> Option<&Pos> {
        self.undecided_strict.as_ref()
    }

    /// Whether `PublicDirectories` has this name. Only an assignment for all hosts counts.
    pub fn is_declared_public(&self, directory: &BStr) -> bool {
        self.public.contains(directory)
    }

    /// The paths that every host copies from a server, whatever its classes.
    pub fn common_sources(&self) -> impl Iterator<Item = BString> {
        self.common_sources
            .iter()
            .flat_map(|source| self.constants.iterate(source.as_bstr()))
    }

    /// Whether all rules with `classdirs=` copy to `/`, so that a class directory is laid out like a machine.
    pub fn class_dirs_map_to_root(&self) -> bool {
        self.class_dir_destinations
            .iter()
            .all(|path| self.constants.expand(path.as_bstr()) == "/")
    }

    /// The value of a variable that is the same on all hosts.
    pub fn constant(&self, name: &str) -> Option<String> {
        let value = self.constants.get(name).filter(|value| !value.contains(&b'$'))?;
        String::from_utf8(value.into()).ok()
    }

    /// The classes that `classes:` or `groups:` define.
    pub fn groups(&self) -> BTreeSet<String> {
        self.groups
            .iter()
            .map(|group| group.assignment.name.to_string())
            .collect()
    }

    /// All roles of the site, also those that no host has.
    pub fn roles(&self) -> &BTreeSet<String> {
        &self.roles
    }

    /// Whether a group gives hosts this role. Other roles are not read.
    pub fn uses_role(&self, role: &str) -> bool {
        self.roles.contains(role)
            && self.site_rules().has_roles
            && self.groups.iter().any(|group| group.assignment.name == role)
    }

    /// Whether a group depends on the addresses of a host.
    pub fn uses_addresses(&self) -> bool {
        self.groups
            .iter()
            .flat_map(|group| &group.assignment.values)
            .flat_map(Value::calls)
            .any(|call| call.name.eq_ignore_ascii_case(b"iprange"))
    }

    /// Whether a name is that of a class which each host finds out by itself, such as `debian` or `Hr02`.
    pub fn is_hard_class(name: &BStr) -> bool {
        // `opt_…` has the shape of a hard class. But `opt` alone is none, nor is a class such as `opt_app_changed`, which a changed golden
        // file below `/opt` defines.
        name != "opt" && !name.ends_with(b"_changed") && shape(name) == Shape::Possible
    }
}

#[cfg(test)]
mod tests {
    use super::Membership::{No, Unknown, Yes};
    use super::*;

    const POLICY: &str = "
        control: canary = ( web1 ) policyhost = ( \"$(canary).a.b\" ) debian:: varies = ( web1 )
        classes: any::
            web = ( web1, WEB2.a.b,web-3 )
            most = ( web db1 -web2 )
            first = ( $(canary) )
            vague = ( $(varies) )
            others = ( !web )
            floor = ( IPRange(10.0.0.0/24) )
            low = ( HostRange(web,1-1) )
            cron = ( db1 FileExists(/etc/crontab) )
            deb_web = ( web.debian )
        import: db1:: db.cf";

    fn outline() -> Outline {
        read(&[("main", POLICY), ("db.cf", "classes: imported = ( any ) import: main")])
    }

    struct Table<'a>(&'a [(&'a str, &'a str)]);

    impl PolicyFiles for Table<'_> {
        fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
            self.0.iter().find(|file| file.0 == name).map(|file| file.1.into())
        }

        fn names(&mut self) -> Vec<BString> {
            self.0.iter().map(|file| file.0.into()).collect()
        }
    }

    fn read(files: &[(&str, &str)]) -> Outline {
        Outline::read("main", &mut Table(files))
    }

    #[test]
    fn members_are_sorted_as_listed() {
        let outline = read(&[(
            "main",
            "classes: db = ( replica_a_b,primary ) all = ( web2.a.b db all IPRange(10.0.0.0/8) web1 )",
        )]);
        let mut hosts = ["other", "primary.a.b", "replica.a.b", "web1", "web2"].map(String::from);
        outline.sort_as_listed("all", &mut hosts);
        assert_eq!(hosts, ["web2", "replica.a.b", "primary.a.b", "web1", "other"]);
    }

    #[test]
    fn variable_import_is_matched_for_each_host() {
        let outline = read(&[
            (
                "main",
                "import: cf.$(domain) $(workdir)/inputs/host.${host} role.$(role) /etc/x none.$(host)",
            ),
            ("cf.a.b", "classes: site = ( any )"),
            ("host.web1", "classes: own = ( any )"),
            ("role.db", "classes: db = ( web1 )"),
        ]);
        let hosts = ["web1.a.b", "web2.c.d", ""].map(|name| outline.classes_of(name, &[]));
        for (group, expected) in [
            ("site", [Yes, No, No]),
            ("own", [Yes, No, No]),
            ("db", [Unknown, No, No]),
        ] {
            assert_eq!(hosts.each_ref().map(|host| host.has(group.into())), expected, "{group}");
        }
        let unread: Vec<&BString> = outline.unread_imports().iter().map(|import| &import.name).collect();
        assert_eq!(unread, ["/etc/x", "none.$(host)"]);
    }

    #[test]
    fn files_that_import_each_other_by_variable_are_read() {
        let names: Vec<String> = (0..20).map(|number| format!("cf.{number}")).collect();
        let mut files = vec![("main", "import: cf.$(x)")];
        files.extend(names.iter().map(|name| (name.as_str(), "import: cf.$(x)")));
        assert!(read(&files).unread_imports().is_empty());
    }

    #[test]
    fn membership_follows_names_and_addresses() {
        let outline = outline();
        let address = ["10.0.0.1".parse().unwrap()];
        let hosts = [
            ("web1.a.b", &address[..]),
            ("web2.a.b", &[]),
            ("db1.a.b", &[]),
            ("", &[]),
        ];
        let hosts = hosts.map(|(name, addresses)| outline.classes_of(name, addresses));

        for (group, expected) in [
            ("web", [Yes, Yes, No, No]),
            ("most", [Yes, No, Yes, No]),
            ("first", [Yes, No, No, No]),
            ("vague", [Unknown; 4]),
            ("others", [No, No, Yes, Yes]),
            ("floor", [Yes, No, No, No]),
            ("low", [Yes, No, No, No]),
            ("cron", [Unknown, Unknown, Yes, Unknown]),
            ("deb_web", [Unknown, Unknown, No, No]),
            ("imported", [No, No, Yes, No]),
            ("etc", [No; 4]),
        ] {
            assert_eq!(hosts.each_ref().map(|host| host.has(group.into())), expected, "{group}");
        }
        assert_eq!(outline.classes_by_name("10.0.0.9", &[]).has("most".into()), Unknown);
        assert_eq!(outline.classes_of("web-3.a.b", &[]).has("web".into()), Yes);
    }

    #[test]
    fn host_lists_are_cut_without_moving_a_statement() {
        for (line, expected) in [
            ("g = ( h1 h2 h3 ) # all", Some("g = ( h1  ) # all")),
            ("g = ( h1\n h2 h3\n h4 )", Some("g = ( h1\n \n  )")),
            ("g = ( h1, h2,h3, h4 )", Some("g = ( h1,  )")),
            ("g = ( h1 h2 ) copy: /a dest=/b", None),
            ("g = ( h1 h2 ) k = ( h3 h4 )", None),
            ("g = ( h1 h2 linux )", None),
            ("g = ( h1 h2. h3 )", None),
            ("g = ( -h2 )\ng = ( h1 h2 )", None),
            ("control: list = ( h1 h2 )", None),
        ] {
            let text = format!("classes: {line}\n");
            let cut = read(&[("main", &text)]).without_host_lists(text.into());
            assert_eq!(cut.as_bstr(), format!("classes: {}\n", expected.unwrap_or(line)));
        }
    }

    #[test]
    fn only_unconditional_variables_are_constants() {
        let outline = outline();
        assert_eq!(outline.constant("policyhost").as_deref(), Some("web1.a.b"));
        assert_eq!(outline.constant("varies"), None);
    }
}
