//! The object of a rule, which is a path or a name, and attributes that are written as for Ansible or a shell command.

use bstr::{BStr, ByteSlice};

use super::commands::has_brace_list;
use crate::keywords::attr;
use crate::lint::Lint;
use crate::{Body, Context, Finding, Pos, Rule, Section, validate};

pub(super) fn check(lint: &mut Lint<'_>) {
    let program = lint.program;
    for rule in &program.rules {
        if let Some(name) = validate::attribute_as_object(rule) {
            let message = format!(
                "'{}' is no attribute, so it is taken for a rule of its own",
                rule.promiser
            );
            let hint = attr::hint(rule.section, name).unwrap_or_default();
            lint.warn("foreign-attribute", &rule.pos, message, &hint);
            continue;
        }

        lint.findings.extend(rejected_form(rule, &program.context));
        for (path, pos) in paths_of(rule) {
            check_path(lint, path, pos);
        }

        if is_copy_into_directory(rule) {
            let message = format!(
                "{} would replace the directory of dest=, not be put into it",
                rule.promiser
            );
            lint.warn(
                "foreign-attribute",
                &rule.pos,
                message,
                "end dest= in the name of the file",
            );
        }
        if rule.section == Section::Copy
            && let Some(attr) = rule.attrs.get("force")
            && validate::is_one_of(attr.value.as_bstr(), &["no", "false", "off"])
        {
            let message = format!("force={} does not keep an existing file", attr.value);
            let hint = "remove it; to create a file only once, put the rule under a class that is !FileExists(PATH)";
            lint.warn("foreign-attribute", &attr.pos, message, hint);
        }
    }
}

/// Whether the copy of a single file has a destination that ends in a slash, as for cp(1).
fn is_copy_into_directory(rule: &Rule) -> bool {
    let name = rule.promiser.rsplit_str("/").next().unwrap_or_default();
    let is_file = !matches!(name, b"" | b".") && !name.ends_with(b")");
    let is_tree = rule.attrs.get("recurse").is_some() || rule.has_class_dirs();
    rule.section == Section::Copy && is_file && !is_tree && rule.destination().is_some_and(|path| path.ends_with(b"/"))
}

fn acts_on_path(section: Section) -> bool {
    use Section::{Copy, Directories, Disable, EditFiles, Files, Links, Tidy};
    matches!(section, Copy | Directories | Disable | EditFiles | Files | Links | Tidy)
}

fn paths_of(rule: &Rule) -> Vec<(&BStr, &Pos)> {
    let mut paths = Vec::new();
    if acts_on_path(rule.section) {
        paths.push((rule.promiser.as_bstr(), &rule.pos));
    }
    if let Body::Link { to, .. } = &rule.body {
        paths.push((to.as_bstr(), &rule.pos));
    }
    for attr in &rule.attrs.0 {
        if matches!(attr.name, "destination" | "watch" | "chdir") {
            paths.push((attr.value.as_bstr(), &attr.pos));
        }
    }
    paths
}

fn check_path(lint: &mut Lint<'_>, path: &BStr, pos: &Pos) {
    let (what, hint) = if has_brace_list(path) && !path.contains_str("{{") {
        ("the braces are", "write a rule for each path, or name a list of values")
    } else if path.starts_with(b"~") {
        ("~ is", "write the absolute path")
    } else if path.contains_str("**") {
        ("** is", "name the directory, with recurse=inf and include=PATTERN")
    } else {
        return;
    };
    lint.warn(
        "foreign-pattern",
        pos,
        format!("in '{path}', {what} not expanded"),
        hint,
    );
}

/// A finding for a rule that the agent would read, but refuse to carry out. Texts with unknown references pass.
pub fn rejected_form(rule: &Rule, context: &Context) -> Option<Finding> {
    let finding = |pos, message, hint: &str| Some(Finding::warning("invalid-rule", pos, message, Some(hint.into())));
    if validate::attribute_as_object(rule).is_some() {
        return None;
    }

    let object = context.expand(rule.promiser.as_bstr());
    let knows_home = matches!(
        rule.section,
        Section::Files | Section::Tidy | Section::EditFiles | Section::Copy
    );
    let is_home = knows_home && (object == "home" || object.starts_with(b"home/"));
    if acts_on_path(rule.section) && !object.starts_with(b"/") && !object.starts_with(b"$") && !is_home {
        let hint = match rule.section {
            Section::Copy => "begin the source with $(role)/ in a role, or else with $(master_files)/",
            _ => "write the whole path; ~ is not expanded",
        };
        return finding(&rule.pos, format!("'{object}' is not an absolute path"), hint);
    }

    if rule.section == Section::Packages && !object.contains(&b'$') && object.find_byteset(b", \t").is_some() {
        let hint = "write a rule for each package, or name a list of values";
        return finding(&rule.pos, format!("invalid package name '{object}'"), hint);
    }
    // The value of `"$(command)"` is quoted as one word.
    let program = dsau_base::sys::process::split(&object)
        .into_iter()
        .next()
        .unwrap_or_default();
    if rule.section == Section::ShellCommands
        && rule.origin.is_some()
        && rule.attrs.get("noabspath").is_none()
        && program.contains(&b' ')
        && !program.starts_with(b"/")
    {
        let hint = "a value is one word; write the program in the rule, and a value for each argument";
        return finding(&rule.pos, format!("'{program}' would be the name of the program"), hint);
    }

    for attr in &rule.attrs.0 {
        let value = context.expand(attr.value.as_bstr());
        let is_octal = value.iter().all(|digit| (b'0'..=b'7').contains(digit));
        let hint = match attr.name {
            _ if value.contains(&b'$') => continue,
            "owner" if value.contains(&b':') => "write owner=USER group=GROUP",
            "umask" if !is_octal => "write it in octal, as umask=022",
            _ => continue,
        };
        return finding(&attr.pos, format!("invalid value {}={value}", attr.name), hint);
    }
    None
}
