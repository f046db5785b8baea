//! Classes and variables of a run. `expand` has expansion and iteration, `arguments` the arguments of a method, `roles` the roles of
//! the host, and `strict_site` the setting that selects the rules of a site.

pub(crate) mod arguments;
mod commands;
pub(crate) mod expand;
mod roles;
pub(crate) mod strict_site;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use crate::classes::expression::canonify;
use crate::keywords::builtin_variables;
use crate::values::merge::Values;
use crate::values::precedence::{Precedence, Subgroups};
use crate::{ClassExpr, Pos};
use arguments::escape_dollars;

/// The namespace of a user variable: `update` in `$(update.x)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    Global,
    /// `update.conf`.
    Update,
    /// `cfagent.conf`, `cfservd.conf` and what they import.
    #[default]
    Main,
    /// The policy of a method.
    PrivateMethod,
}

static SCOPES: &[(&str, Scope)] = &[
    ("global", Scope::Global),
    ("update", Scope::Update),
    ("main", Scope::Main),
    ("private-method", Scope::PrivateMethod),
];

/// The state of an evaluation: defined and negated classes, user variables of each [`Scope`], and control variables,
/// which all scopes share.
#[derive(Clone, Debug, Default)]
pub struct Context {
    classes: HashSet<BString>,
    /// Classes that stay false even if they are in `classes`.
    negated: HashSet<BString>,
    /// Classes that rules read so far may define.
    installable: HashSet<BString>,
    scope: Scope,
    /// The user variables, indexed by [`Scope`].
    variables: [HashMap<BString, BString>; 4],
    /// Control and special variables. The key is in lower case.
    builtin: HashMap<&'static str, BString>,
    /// Where each scalar control variable was set.
    places: HashMap<&'static str, Pos>,
    /// List control variables.
    lists: HashMap<&'static str, Vec<Word>>,
    /// The environment variables that a reference falls back to.
    env: Arc<HashMap<BString, BString>>,
    /// Names that the environment does not have.
    not_in_env: HashSet<BString>,
    values: Arc<Values>,
    /// See [`Context::roles`].
    pub(crate) roles: Vec<String>,
    /// See [`Context::hide_role`].
    pub(crate) hidden_roles: Vec<String>,
    pub(crate) subgroups: Subgroups,
    /// See [`Context::rules_for_reading`].
    pub(crate) is_strict_below: bool,
    /// The values are those of an earlier policy, because the current one has errors.
    pub has_outdated_values: bool,
    /// The arguments of a method.
    pub(crate) arguments: Vec<BString>,
    /// How many of the arguments are bound to parameters so far.
    pub(crate) parameters: usize,
}

/// One word of a list control variable.
#[derive(Clone, Debug)]
struct Word {
    /// The predicate in force where it was written.
    class: ClassExpr,
    text: BString,
    /// `None` if it does not come from a policy file.
    pos: Option<Pos>,
}

impl Context {
    /// Defines a class after replacing invalid characters by `_`.
    pub fn define(&mut self, class: impl AsRef<[u8]>) {
        let class = canonify(class);
        if !class.is_empty() {
            self.classes.insert(class);
        }
    }

    /// Defines the classes of a list separated by `:`, `,` or `.`, and returns their names.
    pub fn define_list(&mut self, classes: impl AsRef<[u8]>) -> Vec<BString> {
        let names = class_list(classes.as_ref());
        for name in &names {
            self.define(name);
        }
        names
    }

    pub fn undefine(&mut self, class: impl AsRef<[u8]>) {
        self.classes.remove(&canonify(class));
    }

    /// Keeps a class false even if something defines it (`-N`). Negating `any` disables every rule.
    pub fn negate(&mut self, class: impl AsRef<[u8]>) {
        self.negated.insert(canonify(class));
    }

    pub fn has(&self, class: impl AsRef<[u8]>) -> bool {
        let name = class.as_ref().as_bstr();
        (name == "any" || self.classes.contains(name)) && (self.negated.is_empty() || !self.negated.contains(name))
    }

    /// Whether a predicate is true now.
    pub fn holds(&self, expr: &ClassExpr) -> bool {
        expr.eval(&|name| self.has(name))
    }

    /// Whether a predicate is true, or may become true during the run. Classes that a rule may define ("installable" classes) count as
    /// true, and so does every negated term. When cfengine 2.2.10 reads a rule whose predicate fails this test, it drops the rule.
    pub fn could_hold(&self, expr: &ClassExpr) -> bool {
        expr.could(&|name| self.has(name) || self.installable.contains(name))
    }

    /// Classes that may be defined later, by `AddInstallable` or by rules; sorted.
    pub fn installable(&self) -> Vec<BString> {
        let mut all: Vec<BString> = self.installable.iter().cloned().collect();
        all.sort_unstable();
        all
    }

    /// Records that a rule may define the classes of this list later.
    pub(crate) fn may_set(&mut self, classes: &[u8]) {
        self.installable.extend(class_list(classes));
    }

    /// All defined classes, sorted.
    pub fn classes(&self) -> Vec<BString> {
        let mut all: Vec<BString> = self.classes.iter().filter(|name| self.has(name)).cloned().collect();
        if self.has("any") && !self.classes.contains("any".as_bytes().as_bstr()) {
            all.push("any".into());
        }
        all.sort_unstable();
        all
    }

    /// All negated classes, sorted.
    pub fn negated(&self) -> Vec<BString> {
        let mut all: Vec<BString> = self.negated.iter().cloned().collect();
        all.sort_unstable();
        all
    }

    /// `CFALLCLASSES=a:b:c` for modules, commands and `$(allclasses)`.
    pub fn all_classes(&self) -> BString {
        let mut text = BString::from("CFALLCLASSES=");
        text.extend_from_slice(&bstr::join(":", self.classes()));
        text
    }

    /// The values of the site that this host has. [`Context::expand`] does not know them: rules get them when the policy is loaded.
    pub fn values(&self) -> &Values {
        &self.values
    }

    pub fn set_values(&mut self, values: Values) {
        self.values = Arc::new(values);
    }

    pub(crate) fn values_mut(&mut self) -> &mut Values {
        Arc::make_mut(&mut self.values)
    }

    /// The keys and unexpanded values of the variables `name[key]`.
    pub(crate) fn array(&self, name: &str) -> impl Iterator<Item = (&BStr, &BStr)> {
        let prefix = format!("{name}[");
        [Scope::Global, self.scope]
            .into_iter()
            .flat_map(|scope| &self.variables[scope as usize])
            .filter_map(move |(name, value)| {
                let key = name.strip_circumfix(prefix.as_bytes(), b"]")?;
                Some((key.as_bstr(), value.as_bstr()))
            })
    }

    /// The scope of unqualified names.
    pub fn scope(&self) -> Scope {
        self.scope
    }

    /// Sets the scope of unqualified names.
    pub fn set_scope(&mut self, scope: Scope) {
        self.scope = scope;
    }

    /// The environment, which is used for names the policy does not set.
    pub fn set_env(&mut self, env: HashMap<BString, BString>) {
        self.env = Arc::new(env);
    }

    /// Looks up a name in the environment once and caches the result.
    pub(crate) fn learn_env(&mut self, name: &BStr, look_up: impl FnOnce(&BStr) -> Option<BString>) {
        if self.env.contains_key(name) || self.not_in_env.contains(name) {
            return;
        }
        match look_up(name) {
            Some(value) => {
                Arc::make_mut(&mut self.env).insert(name.into(), value);
            }
            None => {
                self.not_in_env.insert(name.into());
            }
        }
    }

    /// Whether a policy file refers to this variable. The loader calls [`Context::learn_env`] for every reference that it reads,
    /// so each such name is either in `env` or in `not_in_env`.
    pub(crate) fn is_asked_for(&self, name: &BString) -> bool {
        self.env.contains_key(name) || self.not_in_env.contains(name)
    }

    /// Sets a variable without expanding the value. A name without a scope prefix (`global.x`) belongs to the current
    /// scope; control variables have no scope and ignore case.
    pub fn set(&mut self, name: impl AsRef<[u8]>, value: impl Into<BString>) {
        let (scope, name) = qualified(name.as_ref()).unwrap_or((self.scope, name.as_ref()));
        let value = value.into();
        if let Some(builtin) = builtin_variables::own(name) {
            if builtin_variables::is_list(builtin) {
                let word = Word {
                    class: ClassExpr::any(),
                    text: value.clone(),
                    pos: None,
                };
                self.lists.insert(builtin, vec![word]);
            }
            self.builtin.insert(builtin, value);
            return;
        }
        self.variables[scope as usize].insert(name.into(), value);
    }

    /// Removes a variable of the current scope.
    pub fn unset(&mut self, name: impl AsRef<[u8]>) {
        let name = name.as_ref();
        match builtin_variables::own(name) {
            Some(builtin) => {
                self.builtin.remove(builtin);
                self.lists.remove(builtin);
            }
            None => {
                let (scope, bare) = qualified(name).unwrap_or((self.scope, name));
                self.variables[scope as usize].remove(bare.as_bstr());
            }
        }
    }

    /// The unexpanded value. Also finds character variables (`dollar`, `n`) and the environment.
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<BString> {
        self.lookup(name.as_ref())
    }

    /// Whether the policy or the machine set this variable. The environment does not count.
    pub fn is_set(&self, name: impl AsRef<[u8]>) -> bool {
        self.known(name.as_ref()).is_some()
    }

    pub(crate) fn lookup(&self, name: &[u8]) -> Option<BString> {
        if let Some(value) = self.known(name) {
            return Some(value.clone());
        }
        if let Some(text) = builtin_variables::character(name) {
            return Some(text.into());
        }
        if name.eq_ignore_ascii_case(b"allclasses") {
            return Some(self.all_classes());
        }
        self.env.get(name.as_bstr()).map(|value| escape_dollars(value))
    }

    /// The value that the policy or the machine has set.
    fn known(&self, name: &[u8]) -> Option<&BString> {
        if let Some((scope, bare)) = qualified(name) {
            if let Some(value) = self.variables[scope as usize].get(bare.as_bstr()) {
                return Some(value);
            }
            // Control variables can be named with any scope but `global.`.
            return match (scope, builtin_variables::own(bare)) {
                (Scope::Global, _) | (_, None) => None,
                (_, Some(builtin)) => self.builtin.get(builtin),
            };
        }
        // A name without a scope is looked up in the current scope, then among the built-in variables, and then in the global scope.
        let here = &self.variables[self.scope as usize];
        here.get(name.as_bstr())
            .or_else(|| builtin_variables::own(name).and_then(|builtin| self.builtin.get(builtin)))
            .or_else(|| self.variables[Scope::Global as usize].get(name.as_bstr()))
    }

    /// The expanded words of a list control variable (`AllowUsers`, `EmailTo`), accumulated over all assignments whose
    /// predicate is true now. List separators inside a word stay.
    pub fn list(&self, name: impl AsRef<[u8]>) -> Vec<BString> {
        self.placed_list(name).into_iter().map(|(word, _)| word).collect()
    }

    /// [`Context::list`] with the position of each word.
    pub fn placed_list(&self, name: impl AsRef<[u8]>) -> Vec<(BString, Option<Pos>)> {
        // A user variable counts as a list of one word.
        let Some(builtin) = builtin_variables::own(name.as_ref()) else {
            return match self.lookup(name.as_ref()) {
                Some(word) => vec![(word, None)],
                None => Vec::new(),
            };
        };

        match self.lists.get(builtin) {
            Some(words) => words
                .iter()
                .filter(|word| word.class.is_any() || self.holds(&word.class))
                .map(|word| (self.expand(word.text.as_ref()), word.pos.clone()))
                .collect(),
            // A scalar control variable counts as a list of one word, too.
            None => match self.builtin.get(builtin) {
                Some(text) => vec![(self.expand(text.as_ref()), self.places.get(builtin).cloned())],
                None => Vec::new(),
            },
        }
    }

    /// The words of a list control variable with the predicate of each assignment (`AutoDefine`, `CopyLinks`).
    pub fn bound(&self, name: impl AsRef<[u8]>) -> Vec<(ClassExpr, BString)> {
        let builtin = builtin_variables::own(name.as_ref());
        builtin
            .and_then(|builtin| self.lists.get(builtin))
            .into_iter()
            .flatten()
            .map(|word| (word.class.clone(), word.text.clone()))
            .collect()
    }

    /// Empties a list control variable, such as the action sequence after the update phase.
    pub fn clear_list(&mut self, name: impl AsRef<[u8]>) {
        if let Some(builtin) = builtin_variables::own(name.as_ref()) {
            self.lists.remove(builtin);
            self.builtin.remove(builtin);
        }
    }

    /// Records where a scalar control variable was set.
    pub(crate) fn place(&mut self, builtin: &'static str, pos: &Pos) {
        self.places.insert(builtin, pos.clone());
    }

    /// Appends a word to a list control variable. Such a variable is stored twice: as words in `lists`, and for `$(name)` as one text in
    /// `builtin`, with blanks between the words.
    pub(crate) fn push_list(&mut self, builtin: &'static str, class: &ClassExpr, word: BString, pos: &Pos) {
        let words = self.lists.entry(builtin).or_default();
        words.push(Word {
            class: class.clone(),
            text: word.clone(),
            pos: Some(pos.clone()),
        });
        match self.builtin.get_mut(builtin) {
            Some(text) => {
                text.push(b' ');
                text.extend_from_slice(&word);
            }
            None => {
                self.builtin.insert(builtin, word);
            }
        }
    }

    /// The list separator: the first byte of `Split`, `:` by default.
    pub fn split(&self) -> u8 {
        self.builtin
            .get("split")
            .and_then(|text| text.first().copied())
            .unwrap_or(b':')
    }

    /// Sets `domain` and what depends on it: `fqhost`, and the classes of the full name and of each parent domain.
    /// Removes `undefined_domain`.
    pub fn set_domain(&mut self, domain: impl AsRef<[u8]>) {
        let domain = BString::from(domain.as_ref().to_ascii_lowercase());
        self.undefine("undefined_domain");
        self.undefine("undefined.domain");
        if let Some(mut full) = self.builtin.get("host").cloned() {
            full.push(b'.');
            full.extend_from_slice(&domain);
            self.define(&full);
            self.builtin.insert("fqhost", full);
        }

        // `a.example.com` defines `a_example_com`, `example_com` and `com`.
        let mut tail = domain.as_bstr();
        while !tail.is_empty() {
            self.define(tail);
            tail = match tail.find_byte(b'.') {
                Some(at) => tail[at + 1..].as_bstr(),
                None => break,
            };
        }
        self.builtin.insert("domain", domain);
    }

    /// Sets `netmask` and defines the class of the network, such as `10_1_2` for 255.255.255.0.
    pub fn set_netmask(&mut self, mask: impl AsRef<[u8]>) {
        let mask = BString::from(mask.as_ref());
        let parsed = |text: &[u8]| text.to_str().ok()?.trim().parse::<std::net::Ipv4Addr>().ok();
        let address = self.get("ipaddress").and_then(|text| parsed(&text));
        if let (Some(address), Some(bits)) = (address, parsed(&mask)) {
            let network = std::net::Ipv4Addr::from(u32::from(address) & u32::from(bits)).to_string();
            self.define(network.trim_end_matches(".0"));
        }
        self.set("netmask", mask);
    }

    /// Renames the hard class from `linux` to `_linux` (`UnderscoreClasses`).
    pub fn underscore_classes(&mut self) {
        let Some(hard) = self.get("class") else { return };
        self.undefine(&hard);
        self.define([b"_", hard.as_slice()].concat());
    }

    /// Applies the output of a module. The line `+a.b:c` defines three classes, and `-a` negates a class for the rest of the run.
    /// `=name=value` sets a variable to a text in which nothing is expanded. Returns all other lines that are not blank.
    pub fn apply_module_output(&mut self, text: &BStr) -> Vec<BString> {
        let mut rest = Vec::new();
        for line in text.lines() {
            match line.first() {
                Some(b'+') => {
                    self.define_list(&line[1..]);
                }
                Some(b'-') => {
                    for name in class_list(&line[1..]) {
                        self.negate(name);
                    }
                }
                Some(b'=') if line[1..].contains(&b'=') => {
                    let (name, value) = line[1..].split_once_str("=").unwrap_or((&line[1..], b""));
                    self.set(name, escape_dollars(value));
                }
                _ if line.trim().is_empty() => {}
                _ => rest.push(line.into()),
            }
        }
        rest
    }
}

/// Splits a class list at `:`, `,` and `.`. Empty names are dropped.
pub fn class_list(text: &[u8]) -> Vec<BString> {
    text.split(|byte| matches!(byte, b':' | b',' | b'.'))
        .map(|name| name.trim())
        .filter(|name| !name.is_empty())
        .map(BString::from)
        .collect()
}

/// Splits `main.x` into scope and name.
fn qualified(name: &[u8]) -> Option<(Scope, &[u8])> {
    let (first, bare) = name.split_once_str(".")?;
    let (_, scope) = SCOPES.iter().find(|(known, _)| known.as_bytes() == first)?;
    (!bare.is_empty()).then_some((*scope, bare))
}

impl<'a> Precedence<'a> {
    pub fn of(context: &'a Context) -> Self {
        Precedence::new(context.site_rules(), &context.subgroups)
    }
}
