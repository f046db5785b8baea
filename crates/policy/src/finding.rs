//! What `cfrun --check`, a push and `--lint` report. A new check is a row of [`CHECKS`] and an entry in cfcheck(7).

use dsau_base::template::Mistake;

use crate::{PolicyError, Pos};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It stops a push.
    Error,
    /// Probably a mistake.
    Warning,
    /// Possibly intended.
    Note,
}

#[derive(Clone, Debug)]
pub struct Finding {
    /// A name from [`CHECKS`].
    pub check: &'static str,
    pub severity: Severity,
    /// Place, message and hint.
    pub what: PolicyError,
}

impl Finding {
    pub fn new(check: &'static str, severity: Severity, what: PolicyError) -> Finding {
        debug_assert!(CHECKS.iter().any(|(name, _)| *name == check));
        Finding { check, severity, what }
    }

    pub fn warning(check: &'static str, pos: &Pos, message: String, hint: Option<String>) -> Finding {
        Finding::new(check, Severity::Warning, PolicyError::new(pos, message).with_hint(hint))
    }

    pub fn note(check: &'static str, pos: &Pos, message: String) -> Finding {
        Finding::new(check, Severity::Note, PolicyError::new(pos, message))
    }

    /// Whether the finding leaves every exit status unchanged, even with `--lint` or on a strict site.
    pub fn is_advisory(&self) -> bool {
        match self.severity {
            Severity::Error => false,
            Severity::Warning => ADVISORY.contains(&self.check) || self.is_habit(),
            Severity::Note => true,
        }
    }

    /// Whether it is one of the checks under "Habits" in cfcheck(7).
    pub fn is_habit(&self) -> bool {
        HABITS.contains(&self.check)
    }

    /// Whether it is a habit that stops the push which introduces it. The two exceptions may well be intended.
    pub fn stops_first_push(&self) -> bool {
        self.is_habit() && !["private-directory", "test-of-copy"].contains(&self.check)
    }

    /// The suggestion of this finding, or else the general one of its check.
    pub fn hint(&self) -> &str {
        let general = || {
            CHECKS
                .iter()
                .find(|(name, _)| *name == self.check)
                .map(|(_, hint)| *hint)
        };
        self.what.hint.as_deref().or_else(general).unwrap_or_default()
    }
}

impl From<Mistake> for Finding {
    fn from((check, what): Mistake) -> Finding {
        Finding::new(check, Severity::Warning, what)
    }
}

/// Checks whose findings a working site may have. Policies of cfengine 2, for example, rely on the default action and deploy by commands.
const ADVISORY: &[&str] = &[
    "missing-action",
    "watch-of-command",
    "link-before-command",
    "change-in-release",
    "hidden-role-file",
    "members-too-late",
    "doubtful-value",
];

const HABITS: &[&str] = &[
    "group-pattern",
    "value-as-class",
    "unknown-condition",
    "lost-keys",
    "back-reference",
    "foreign-pattern",
    "shell-syntax",
    "private-directory",
    "test-of-copy",
    "foreign-attribute",
    "invalid-rule",
    "unit-secret",
];

/// The name of a check, which never changes, and the suggestion for findings that have none of their own.
pub type Check = (&'static str, &'static str);

pub static CHECKS: &[Check] = &[
    ("never-runs", "correct the class expression"),
    (
        "unknown-class",
        "define it in classes:, list the host in cfrun.hosts, or name a class of -D in AddInstallable",
    ),
    ("class-too-late", "define the class earlier"),
    (
        "members-too-late",
        "add the members to the first definition of the group",
    ),
    ("unused-class", "remove the class, or use it"),
    ("no-turn", "add the action to actionsequence"),
    ("unset-variable", "set it in values/ or in control:"),
    ("variable-too-late", "set the variable earlier"),
    ("unused-variable", "remove the variable, or use it"),
    ("contradiction", "merge the rules"),
    ("edited-copy", "edit the source of the copy"),
    ("made-and-removed", "remove one of the rules"),
    ("shadowed-admit", "put the more specific path first"),
    ("denied-admit", "remove one of the rules"),
    ("open-admit", "name the hosts"),
    ("world-writable", "remove the permission with o-w"),
    ("command-in-tmp", "move the program"),
    ("recursive-mode", "use a symbolic mode"),
    ("clears-system", "narrow the rule"),
    ("unknown-value", "cfagent.conf(5) lists the valid words"),
    ("chooses-nothing", "add a pattern"),
    ("missing-action", "add action="),
    (
        "watch-of-command",
        "install the files as a download, see cfdownload(5), or watch a golden file that has their version",
    ),
    (
        "link-before-command",
        "install the target as a download, see cfdownload(5), or give the command define= and put the link under that class",
    ),
    (
        "release-without-download",
        "add a file such as master_files/GROUP/opt/shop.cfdownload, or put the rule under the class of that file",
    ),
    (
        "change-in-release",
        "use a golden file at that path, shared= or build=; see cfreleases(5)",
    ),
    ("hidden-role-file", "rename or remove the file of the site"),
    ("doubtful-value", "correct the value"),
    ("group-is-host", "rename the group"),
    ("split-url", "escape the colons"),
    ("unfilled-token", "replace the token by its value"),
    (
        "site-error",
        "see cfagent.conf(5) for rules, and cfvalues(5) for values and templates",
    ),
    (
        "possible-error",
        "see cfagent.conf(5) for rules, and cfvalues(5) for values and templates",
    ),
    (
        "golden-directory",
        "name it after a group or a listed host, move its files below master_files/all, or remove it",
    ),
    (
        "golden-class",
        "the class is the path with '_' for other characters, as in etc_motd_changed",
    ),
    ("ambiguous-file", "remove one of the files"),
    ("missing-source", "add the file, or correct the path"),
    ("unused-file", "use the file, or remove it"),
    (
        "removed-value",
        "use the new name, restore the value, or limit the rule to the hosts that have it",
    ),
    ("values-class", "name it after a group or a listed host, or remove it"),
    ("unused-value", "remove the value, or use it"),
    ("no-effect", "remove the line"),
    (
        "empty-secret",
        "restore the file; a command that fails in a pipe leaves age with no input",
    ),
    ("unexpanded-reference", "write the text out"),
    ("unknown-name", "give it a default in values/all.toml"),
    ("unknown-helper", "cfvalues(5) lists the helpers"),
    (
        "helper-arguments",
        "put an inner helper in parentheses, as in (and (eq a b) (not c))",
    ),
    ("jinja-syntax", "cfvalues(5) has the syntax of templates"),
    ("template-braces", "cfvalues(5) shows how to write braces"),
    ("text-order", "compare versions with version_gte and the like"),
    (
        "key-order",
        "if the order matters, pad the numbers with zeros or use a list; otherwise allow this finding",
    ),
    ("special-variable", "write $(dollar) for a literal '$'"),
    ("merge-conflict", "resolve the conflict"),
    ("lfs-pointer", "install git-lfs, and run 'git lfs pull' in the clone"),
    (
        "ciphertext",
        "decrypt it in the clone, or make it a secret that ends in .age; see cfvalues(5)",
    ),
    (
        "interpreter-line",
        "save it as UTF-8 with Unix line ends, for example with dos2unix",
    ),
    (
        "dead-link",
        "a link is copied as it is; give the hosts its target, or replace it by the file",
    ),
    (
        "readable-key",
        "git keeps no modes: encrypt it as a secret, or add the rule 'files: PATH mode=600 action=fixplain'",
    ),
    (
        "unused-role",
        "give it to hosts with 'classes: any:: ROLE = ( GROUP )' in inputs, or remove it",
    ),
    ("group-pattern", "list the hosts, or write a range such as web[1-9]"),
    ("value-as-class", "give the rule when=NAME"),
    (
        "unknown-condition",
        "give the value a default, or declare it in role.toml",
    ),
    ("lost-keys", "add the key to the table from which the value is derived"),
    (
        "test-of-copy",
        "put the command under the class of that file, such as etc_timezone_changed::, or under the define= of its copy",
    ),
    ("back-reference", "write the new text out"),
    ("foreign-pattern", "cfagent.conf(5) describes the patterns"),
    ("shell-syntax", "commands run in /bin/sh"),
    ("private-directory", "add umask=022, or use a rule in directories:"),
    (
        "foreign-attribute",
        "cfagent.conf(5) lists the attributes of each section",
    ),
    ("invalid-rule", "cfagent.conf(5) has the form of each rule"),
    (
        "unit-secret",
        "put the secret into a template of its own, and name that file in EnvironmentFile= or LoadCredential=",
    ),
    ("empty-group", "list its hosts in cfrun.hosts"),
    ("unknown-check", "cfcheck(7) lists the names"),
];
