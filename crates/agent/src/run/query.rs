//! [`Query`]: what an action may ask.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use crate::options::RunOptions;
use crate::rules::mode::ModeChange;
use crate::rules::path_text::is_pattern;
use crate::rules::promise::{BadAttr, BytesPath, Job, boolean};
use crate::run::resources::Resources;
use crate::run::roles::DescribedRoles;
use crate::sources::Sources;
use dsau_base::sys::Paths;
use dsau_policy::data::Precedence;
use dsau_policy::facts::Machine;
use dsau_policy::{self as policy, Body, ClassExpr, Context, Phase, Pos, Rule, Section, SiteRules};

/// Classes, variables and rules of the policy, attributes of a rule, options, paths, this machine, servers.
pub struct Query<'a> {
    pub(super) context: Context,
    pub phase: Phase,
    pub options: &'a RunOptions,
    pub paths: &'a Paths,
    /// Functions of the policy language that ask this machine.
    pub machine: &'a mut Machine,
    pub resources: Resources,
    /// The start of the run.
    pub now: jiff::ZonedDateTime,
    /// Servers that did not answer in this run, and the error.
    pub dead_servers: HashMap<BString, String>,
    /// Connections to servers; see [`super::Run::with_source`].
    pub(super) sources: &'a mut dyn Sources,
    pub(super) rules: Vec<Rc<Rule>>,
    /// Indices of the rules of each section, in text order.
    pub(super) sections: HashMap<Section, Vec<usize>>,
    /// See [`Query::is_edited`].
    pub(super) edited: OnceCell<HashSet<PathBuf>>,
    pub(super) abort_classes: Vec<BString>,
    /// The action sequence has a module.
    pub(super) has_modules: bool,
    /// The action sequence has `files`, and no option selects actions.
    pub has_files: bool,
    /// In a dry run: classes that depend on the result of a command.
    pub(super) tentative: HashSet<BString>,
    /// The current promise has `classdirs=true`.
    pub(super) has_class_dirs: bool,
    pub(crate) described_roles: DescribedRoles,
    /// See [`Query::changed_classes`].
    pub(super) classes_of_rules: OnceCell<HashSet<BString>>,
}

/// Classes and variables.
impl Query<'_> {
    /// In a dry run also true for a predicate that may hold, depending on the result of a command.
    pub fn holds(&self, class: &ClassExpr) -> bool {
        if self.tentative.is_empty() {
            self.context.holds(class)
        } else {
            let (is_possible, _) = self.possible_and_certain(class);
            is_possible
        }
    }

    /// Whether a predicate holds, or may hold when more classes are defined.
    pub fn could_hold(&self, class: &ClassExpr) -> bool {
        self.context.could_hold(class)
    }

    pub fn has(&self, class: impl AsRef<[u8]>) -> bool {
        self.context.has(class)
    }

    /// All classes and variables as they are now.
    pub fn context(&self) -> Context {
        self.context.clone()
    }

    /// As [`Query::context`], without a copy.
    pub fn current_context(&self) -> &Context {
        &self.context
    }

    /// The classes that the change of a golden file defines. The class of the file comes first, and the classes of its directories follow.
    /// The class of a directory is left out if a rule defines a class of the same name, as with `define=`.
    pub(crate) fn changed_classes(&self, path: &Path) -> Vec<BString> {
        let mut classes = crate::records::triggers::changed_classes(path);
        let of_file = classes.next();
        let of_directories = classes.filter(|class| !self.is_class_of_rule(class));
        of_file.into_iter().chain(of_directories).collect()
    }

    /// Whether a rule defines this class when it has acted, or when it has not.
    pub(crate) fn is_class_of_rule(&self, class: &BString) -> bool {
        let of_rules = self.classes_of_rules.get_or_init(|| {
            let mut lists = Vec::new();
            for rule in &self.rules {
                for name in ["define", "elsedefine", "failover"] {
                    lists.extend(rule.attrs.all(name).map(|attr| &attr.value));
                }
                if let Body::Edit(commands) = &rule.body {
                    lists.extend(
                        commands
                            .iter()
                            .filter(|command| command.name.contains("Define"))
                            .map(|command| &command.arg),
                    );
                }
            }

            lists
                .into_iter()
                .map(|list| self.expand(list.as_bstr()))
                .flat_map(|list| dsau_policy::class_list(&list))
                .collect()
        });
        of_rules.contains(class)
    }

    /// The classes that hold.
    pub fn classes(&self) -> Vec<BString> {
        self.context.classes()
    }

    /// Replaces the variables in a text; unknown ones stay as they are.
    pub fn expand(&self, text: &BStr) -> BString {
        self.context.expand(text)
    }

    /// As [`Query::expand`]: one text for each value of the lists in it.
    pub fn iterate(&self, text: &BStr) -> Vec<BString> {
        self.context.iterate(text)
    }

    /// Whether a variable in a text is empty, or a list with an empty value.
    pub fn has_empty_variable(&self, written: &BStr) -> bool {
        policy::variables_in(written)
            .into_iter()
            .any(|variable| self.iterate(variable).iter().any(|value| value.is_empty()))
    }

    /// Finds the component of a path that selects a whole directory because a variable in the component is empty. With an empty `app`,
    /// `/srv/$(app)`, `/srv/$(app)*` and `/srv/$(app)/*` all mean everything in `/srv`. `written` is the path as the rule has it, and
    /// `expanded` is the same path with its variables replaced.
    pub fn empty_name<'t>(&self, written: &'t BStr, expanded: &BStr) -> Option<&'t BStr> {
        let mut written = written.as_bytes();
        let mut expanded = expanded.as_bytes();
        loop {
            // Compare the last components of both paths, and go up one level in each round.
            let (above, name) = written.rsplit_once_str("/")?;
            let (expanded_above, chosen) = expanded.rsplit_once_str("/")?;
            if chosen.iter().all(|byte| *byte == b'*') && self.has_empty_variable(name.into()) {
                return Some(name.into());
            }
            // A plain name, or a variable with a value, limits the path, so the search ends there. A literal pattern, an empty name or `.`
            // limits nothing, so the search goes on with the component above.
            let is_unspecific = name == chosen && (is_pattern(name.into()) || name.is_empty() || name == b".");
            if !is_unspecific {
                return None;
            }
            written = above;
            expanded = expanded_above;
        }
    }

    /// The first of these attributes whose pattern chooses every name because a variable in it is empty: `pattern=$(app)*`.
    pub fn empty_pattern<'j>(&self, job: &'j Job, names: &[&'j str]) -> Option<&'j BStr> {
        names
            .iter()
            .flat_map(|name| job.rule.attrs.all(name))
            .map(|attr| attr.value.as_bstr())
            .find(|written| self.expand(written).iter().all(|byte| *byte == b'*') && self.has_empty_variable(written))
    }

    /// As [`Query::iterate`], with another separator than `Split`.
    pub fn iterate_split_at(&self, text: &BStr, separator: u8) -> Vec<BString> {
        let mut context = self.context.clone();
        context.set("Split", [separator].as_slice());
        context.iterate(text)
    }

    /// As [`Query::iterate`], for two texts whose lists go in step.
    pub fn iterate_tied(&self, one: &BStr, other: &BStr) -> Vec<(BString, BString)> {
        self.context.iterate_tied(one, other)
    }

    /// Whether the text itself has the separator of lists.
    pub fn splits_itself(&self, text: &BStr) -> bool {
        self.context.splits_itself(text)
    }

    /// The separator of lists.
    pub fn split(&self) -> u8 {
        self.context.split()
    }

    /// A variable as it is written.
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<BString> {
        self.context.get(name)
    }

    pub fn list(&self, name: impl AsRef<[u8]>) -> Vec<BString> {
        self.context.list(name)
    }

    /// As [`Query::list`], with the positions of the values.
    pub fn placed_list(&self, name: impl AsRef<[u8]>) -> Vec<(BString, Option<Pos>)> {
        self.context.placed_list(name)
    }

    /// The values of a variable that are bound to classes, as in `AutoDefine`.
    pub fn bound(&self, name: impl AsRef<[u8]>) -> Vec<(ClassExpr, BString)> {
        self.context.bound(name)
    }

    /// A variable of `control:`, expanded.
    pub fn setting(&self, name: &str) -> Option<BString> {
        super::settings::setting(&self.context, name)
    }

    /// The rules of the site apply only in the main phase.
    pub fn site_rules(&self) -> SiteRules {
        if self.phase == Phase::Main {
            self.context.site_rules()
        } else {
            SiteRules::default()
        }
    }

    /// The order of the class directories.
    pub fn precedence(&self) -> Precedence<'_> {
        Precedence::of(&self.context)
    }

    /// Whether a switch of `control:` is on.
    pub fn is_on(&self, name: &str) -> bool {
        super::settings::is_on(&self.context, name, false)
    }

    /// As [`Query::is_on`], of a switch that is on where the policy does not name it.
    pub fn is_on_by_default(&self, name: &str) -> bool {
        super::settings::is_on(&self.context, name, true)
    }

    /// `Umask`, octal: for commands and new files whose rules have none.
    pub fn umask(&self) -> u32 {
        self.setting("Umask")
            .and_then(|text| u32::from_str_radix(text.to_str().ok()?.trim(), 8).ok())
            .filter(|mask| *mask <= 0o777)
            .unwrap_or(0o077)
    }

    /// The directory of backups and the character that stands for `/` in their names, from the rule or from `control:`;
    /// `off` and `none` mean none.
    pub fn repository(&self, of_rule: Option<&BString>) -> Option<(PathBuf, u8)> {
        let dir = of_rule.cloned().or_else(|| self.setting("Repository"))?;
        if !dir.starts_with(b"/") {
            return None;
        }
        let rep_char = self.get("RepChar").and_then(|text| text.first().copied());
        Some((dir.as_path().to_path_buf(), rep_char.unwrap_or(b'_')))
    }
}

/// Rules.
impl Query<'_> {
    /// The rules of a section, whether their classes hold or not.
    pub fn rules(&self, section: Section) -> Vec<Rc<Rule>> {
        self.sections
            .get(&section)
            .into_iter()
            .flatten()
            .map(|number| Rc::clone(&self.rules[*number]))
            .collect()
    }

    pub fn all_rules(&self) -> &[Rc<Rule>] {
        &self.rules
    }

    /// Why a rule must not run: its values do not fit, or an unknown variable would stay unexpanded in the rule, in one of its filters
    /// or in `ignore:`.
    pub fn value_error(&self, rule: &Rule) -> Option<String> {
        let context = self.current_context();
        if let Some(error) = rule.origin.as_ref().and_then(|origin| origin.error.as_ref()) {
            return Some(error.to_string());
        }
        // An unknown variable is refused only on a strict site, or on a site that has values (cfvalues(5)).
        if context.values().is_empty() && !context.site_rules().refuses_unknown_names {
            return None;
        }

        // The selectors are the rules that choose the files of this one: its filters, and `ignore:`. Only a strict site checks them.
        let names: Vec<_> = rule
            .attrs
            .all("filter")
            .map(|attr| self.expand(attr.value.as_bstr()))
            .collect();
        let mut selectors = self.rules(Section::Filters);
        selectors.retain(|filter| names.contains(&filter.promiser));
        if matches!(
            rule.section,
            Section::Copy | Section::EditFiles | Section::Files | Section::Tidy
        ) {
            selectors.extend(self.rules(Section::Ignore));
        }

        selectors.retain(|selector| context.site_rules().refuses_unknown_names && self.holds(&selector.class));
        let unknown = [rule]
            .into_iter()
            .chain(selectors.iter().map(Rc::as_ref))
            .flat_map(|rule| dsau_policy::unknown_references(rule, context))
            .find(|unknown| unknown.is_refused(context))?;
        Some(format!("{}: {}", unknown.pos, unknown.message()))
    }

    /// Adds a rule that is in no section, for work that the policy only implies. Returns its promise.
    pub(crate) fn add_rule(&mut self, rule: Rule) -> Job {
        let id = (self.rules.len(), 0);
        let object = rule.promiser.clone();
        let rule = Rc::new(rule);
        self.rules.push(Rc::clone(&rule));
        Job {
            rule,
            id,
            object,
            other: BString::default(),
        }
    }

    pub fn has_modules(&self) -> bool {
        self.has_modules
    }
}

/// Attributes of a rule.
impl Query<'_> {
    /// The last value of an attribute, expanded.
    pub fn value(&self, job: &Job, name: &str) -> Option<BString> {
        job.rule.attrs.get(name).map(|attr| self.expand(attr.value.as_bstr()))
    }

    /// Every value of an attribute that may be repeated, expanded.
    pub fn values(&self, job: &Job, name: &str) -> Vec<BString> {
        job.rule
            .attrs
            .all(name)
            .map(|attr| self.expand(attr.value.as_bstr()))
            .collect()
    }

    /// A boolean attribute. The parser refuses other words, so here they mean the default.
    pub fn flag(&self, job: &Job, name: &str, default: bool) -> bool {
        self.value(job, name)
            .and_then(|value| boolean(&value))
            .unwrap_or(default)
    }

    /// Whether a rule edits this file or copies it on this machine: a dry run then needs its new content.
    pub fn is_edited(&self, path: &Path) -> bool {
        let edited = self.edited.get_or_init(|| {
            let edits = self.rules(Section::EditFiles);
            let copies = self.rules(Section::Copy);
            let local_copies = copies.iter().filter(|rule| rule.attrs.get("server").is_none());
            edits
                .iter()
                .chain(local_copies)
                .flat_map(|rule| self.iterate(rule.promiser.as_bstr()))
                .map(|file| file.as_path().to_path_buf())
                .collect()
        });
        path.ancestors().any(|path| edited.contains(path))
    }

    /// `CompressCommand`, or gzip. The file is to be its last argument.
    pub fn compress_command(&self) -> BString {
        self.get("CompressCommand")
            .map(|text| self.expand(text.as_bstr()))
            .unwrap_or_else(|| "/bin/gzip".into())
    }

    /// `mode=`
    pub fn mode(&self, job: &Job) -> Result<Option<ModeChange>, BadAttr> {
        match self.value(job, "mode") {
            Some(text) => ModeChange::parse(&text)
                .map(Some)
                .map_err(|error| BadAttr(error.to_string())),
            None => Ok(None),
        }
    }

    /// `recurse=`: levels of directories to enter; `inf` is all.
    pub fn recurse(&self, job: &Job) -> Result<u32, BadAttr> {
        match self.value(job, "recurse") {
            None => Ok(0),
            Some(text) if text.eq_ignore_ascii_case(b"inf") || text == "*" => Ok(u32::MAX),
            Some(text) => text
                .to_str()
                .ok()
                .and_then(|text| text.trim().parse().ok())
                .ok_or_else(|| BadAttr(format!("Illegal recursion specifier {text}"))),
        }
    }

    /// The classes of `define=`, `elsedefine=` or `failover=`.
    pub fn class_list(&self, job: &Job, name: &str) -> Vec<BString> {
        let Some(text) = self.value(job, name) else {
            return Vec::new();
        };
        text.split(|byte| matches!(byte, b':' | b',' | b'.'))
            .filter(|class| !class.is_empty())
            .map(BString::from)
            .collect()
    }

    /// The argument of a command of `editfiles:` that is a setting, such as `IfElapsed`; the last one counts.
    pub fn edit_setting(&self, rule: &Rule, name: &str) -> Option<BString> {
        let Body::Edit(commands) = &rule.body else { return None };
        let command = commands.iter().rev().find(|command| command.name == name)?;
        Some(self.expand(command.arg.as_bstr()))
    }
}
