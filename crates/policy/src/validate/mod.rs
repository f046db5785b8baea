//! Semantic errors of a rule: attribute values, relative paths. Text with unknown references is checked when it is
//! used.

pub(crate) mod accounts;
mod attributes;
mod filters;
mod undefined;

use bstr::{BStr, BString, ByteSlice};

use crate::keywords::attr;
use crate::syntax::condition::{self, WHEN};
use crate::{Body, Context, PolicyError, Pos, Rule, Section};

pub use attributes::is_password_hash;
pub(crate) use attributes::{COPY_TYPES, SWITCH, is_one_of};
pub(crate) use undefined::{undefined, undefined_in_rules};

/// The errors of a rule. The caller adds their source lines.
pub(crate) fn rule(rule: &Rule, context: &Context) -> Vec<PolicyError> {
    let error = |pos, message, hint: Option<&str>| PolicyError::new(&pos, message).with_hint(hint.map(String::from));
    let mut errors = Vec::new();
    unclosed(rule, &mut |pos, message, hint| errors.push(error(pos, message, hint)));
    for attr in &rule.attrs.0 {
        if attr.name == WHEN && !condition::is_valid(&attr.value) {
            let hint = "write when=NAME or when=!NAME, repeat it for 'and', and derive a value for a comparison: \
                        is_big = { dsau_derive = \"{{gt size 9}}\" }";
            let message = format!("when= takes the name of a value: {}", attr.value);
            errors.push(error(attr.pos.clone(), message, Some(hint)));
        }
        let Some(value) = fully_expanded(context, attr.value.as_ref()) else {
            continue;
        };
        if let Err(wrong) = attributes::attribute(rule.section, attr, &value, context) {
            errors.push(
                PolicyError::new(&attr.pos, wrong.message)
                    .with_hint(wrong.hint)
                    .with_kind(wrong.kind),
            );
        }
    }

    whole_rule(rule, context, &mut |pos, message, hint| {
        errors.push(error(pos, message, hint))
    });
    errors
}

/// Reports the errors that do not lie in the value of a single attribute.
fn whole_rule(rule: &Rule, context: &Context, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    if iterates(rule.section) && context.too_many(list_text(rule, context).as_ref()) {
        let text = format!(
            "the lists in this string expand to more than {} combinations",
            crate::MAX_PRODUCTS
        );
        report(rule.pos.clone(), text, None);
    }
    unintended_list(rule, context, report);
    for negated in rule.conditions().filter(|condition| condition.is_negated) {
        if rule
            .conditions()
            .any(|other| other.name == negated.name && !other.is_negated)
        {
            let text = format!("{negated} contradicts when={}", negated.name);
            report(
                negated.pos.clone(),
                text,
                Some("all conditions of a rule must hold; write two rules"),
            );
        }
    }

    let missing = |name: &str| rule.attrs.get(name).is_none();
    match rule.section {
        Section::Tidy if missing("age") => {
            report(
                rule.pos.clone(),
                "Must specify an age for tidy actions".into(),
                Some("age=DAYS; 0 means any age"),
            );
        }
        Section::Copy if missing("destination") => {
            report(
                rule.pos.clone(),
                "a copy needs a destination".into(),
                Some("dest=/absolute/name"),
            );
        }
        Section::Copy => {
            let attr = rule.attrs.get("linktype");
            if let Some(attr) = attr.filter(|attr| attr.value.eq_ignore_ascii_case(b"hard")) {
                let text = "hard links inappropriate for copy".into();
                report(
                    attr.pos.clone(),
                    text,
                    Some("linktype=copy copies the target of a link"),
                );
            }
        }
        Section::ShellCommands => {
            let is_in_background = rule.attrs.get("background").is_some_and(|attr| is_true(&attr.value));
            if is_in_background && rule.attrs.get("unless").is_some() {
                report(
                    rule.pos.clone(),
                    "unless= and background= are mutually exclusive".into(),
                    None,
                );
            }

            // Without quotes, each word of a command would be a command of its own.
            let is_command = |text: &BStr| text.starts_with(b"/") || (rule.quoted && context.is_command(text));
            let relative = fully_expanded(context, rule.promiser.as_ref()).is_some_and(|text| !is_command(&text));
            let allowed = rule.attrs.get("noabspath").is_some_and(|attr| is_true(&attr.value));
            // As cfengine 2: a relative command is an error only if its class can become true here.
            if relative && !allowed && context.could_hold(&rule.class) {
                let text = "scripts or commands must have absolute path names".into();
                let hint = match attribute_as_object(rule).and_then(|name| attr::hint(rule.section, name)) {
                    Some(hint) => hint,
                    None if context.rules_for_reading().has_shell_commands && !rule.quoted => {
                        "put the whole command in quotes".into()
                    }
                    None => "noabspath=true searches PATH for the command".into(),
                };
                report(rule.pos.clone(), text, Some(&hint));
            }
        }
        Section::Services if !missing("drain") && (missing("undrain") || missing("health")) => {
            let hint = "undrain= brings the host back into service once health= has passed";
            report(
                rule.pos.clone(),
                "drain= needs undrain= and health= in the same rule".into(),
                Some(hint),
            );
        }
        Section::Services if missing("drain") && !missing("undrain") => {
            let hint = "drain= takes the host out of service before a restart";
            report(
                rule.pos.clone(),
                "undrain= needs drain= in the same rule".into(),
                Some(hint),
            );
        }
        Section::Releases => {
            let paths =
                fully_expanded(context, rule.promiser.as_ref()).map(|_| context.iterate(rule.promiser.as_ref()));
            if let Some(path) = paths.iter().flatten().find(|path| !crate::release::is_valid_path(path)) {
                let hint = "name the absolute path of a download, such as /opt/shop";
                report(
                    rule.pos.clone(),
                    format!("invalid path of a release: {path}"),
                    Some(hint),
                );
            }
        }
        Section::Alerts if rule.class.is_any() && !is_return_of_method(rule) && !rule.is_conditional() => {
            let text = "Alerts cannot be in class any - probably a mistake".into();
            report(rule.pos.clone(), text, Some("put a class predicate before the alert"));
        }
        Section::Links => {
            let hard = rule
                .attrs
                .get("type")
                .is_some_and(|attr| attr.value.eq_ignore_ascii_case(b"hard"));
            if hard && matches!(rule.body, Body::Link { children: true, .. }) {
                report(
                    rule.pos.clone(),
                    "hard links inappropriate for multiple linkage".into(),
                    None,
                );
            }
        }
        // `anna state = absent` would keep anna, and create the accounts `state` and `absent`.
        Section::Users if rule.promiser == "=" => {
            let hint = "an attribute must be written as name=value, without spaces";
            report(rule.pos.clone(), "'=' is not a user name".into(), Some(hint));
        }
        Section::Strategies => strategy(rule, report),
        Section::Filters => filters::check(rule, report),
        Section::EditFiles => unsupported_edit_lists(rule, context, report),
        _ => {}
    }
}

/// The name in an object such as `update_cache=yes`. The name of an attribute has no `_`, so that word has begun a new rule.
pub(crate) fn attribute_as_object(rule: &Rule) -> Option<&[u8]> {
    let (name, _) = rule.promiser.split_once_str("=")?;
    let is_name = name.contains(&b'_') && name.iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'_');
    (is_name && !rule.quoted).then_some(name)
}

/// The promiser of a rule (the path, command or name at its start), ready to be split as a list. In a command, URLs are protected.
pub(crate) fn list_text(rule: &Rule, context: &Context) -> BString {
    if rule.section == Section::ShellCommands {
        context.command_text(rule.promiser.as_ref())
    } else {
        rule.promiser.clone()
    }
}

/// Reports a path or command that is split at a list separator by accident. `/bin/chown root:adm /x` would become the two commands
/// `/bin/chown root` and `adm /x`. The sign of such an accident is a part that is not an absolute path.
fn unintended_list(rule: &Rule, context: &Context, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    let acts_on_paths = matches!(
        rule.section,
        Section::ShellCommands
            | Section::Copy
            | Section::Files
            | Section::Tidy
            | Section::Disable
            | Section::Directories
    );
    if !acts_on_paths || !context.splits_itself(list_text(rule, context).as_ref()) {
        return;
    }

    // `home` stands for all home directories, and an unknown variable may be a path.
    let is_path = |part: &BString| part.starts_with(b"/") || part.starts_with(b"home") || part.starts_with(b"$");
    if let Some(part) = context
        .iterate(rule.promiser.as_ref())
        .iter()
        .find(|part| !is_path(part))
    {
        let separator = char::from(context.split());
        let text = format!("the list separator '{separator}' splits the text, and '{part}' is not an absolute path");
        let hint = format!("write \\{separator} for a literal separator, or choose another Split");
        report(rule.pos.clone(), text, Some(&hint));
    }
}

/// This many old copies get a warning: nearly three years of daily ones.
const MAX_SENSIBLE_ROTATE: u64 = 1000;

/// Warnings about a rule.
pub(crate) fn warn_about_rule(rule: &Rule, context: &Context, report: &mut dyn FnMut(Pos, &str, Option<&str>)) {
    if let Some(pos) = odd_mode(rule, context) {
        report(pos.clone(), "Symbolic and numeric form for modes mixed", None);
        let hint = "permissions without u, g, o or a have no effect; 'a+x' applies to all";
        report(pos, "mode string is incomplete", Some(hint));
    }
    if rule.promiser == "=" && rule.section != Section::Users {
        let hint = "an attribute must be written as name=value, without spaces";
        report(
            rule.pos.clone(),
            "a lone '=' is treated as the name of an object",
            Some(hint),
        );
    }

    for again in rule.attrs.all("links").skip(1) {
        report(
            again.pos.clone(),
            "redefinition of links= option",
            Some("the last one wins"),
        );
    }

    if rule.section == Section::Disable
        && let Some(attr) = rule.attrs.get("rotate")
        && let Some(value) = fully_expanded(context, attr.value.as_ref())
        && attributes::number(&value).is_some_and(|count| count == 0 || count >= MAX_SENSIBLE_ROTATE)
    {
        let hint = "rotate=N keeps N old copies, rotate=empty keeps none";
        report(attr.pos.clone(), "rotate value looks silly", Some(hint));
    }
}

/// The position of `mode=`, if a part of it has permissions but does not say for whom, as `+x` in place of `a+x`.
fn odd_mode(rule: &Rule, context: &Context) -> Option<Pos> {
    // For a mount, `mode=rw` is a mount option.
    if rule.section == Section::MiscMounts {
        return None;
    }
    let attr = rule.attrs.get("mode")?;
    let value = fully_expanded(context, attr.value.as_ref())?;
    let names_users = |part: &[u8]| part.first().is_none_or(|byte| b"ugoa".contains(byte));
    let has_permissions = |part: &[u8]| part.last().is_some_and(|byte| b"rwxst".contains(byte));
    // The sticky bit does not belong to user, group or others, so `+t` is complete.
    let sticky = |part: &[u8]| part.trim_start_with(|c| matches!(c, '+' | '-')) == b"t";
    let odd = value
        .split(|byte| *byte == b',')
        .any(|part| has_permissions(part) && !names_users(part) && !sticky(part));
    odd.then(|| attr.pos.clone())
}

/// Whether an alert is `ReturnVariables` or `ReturnClasses`. These two need no class, unlike other alerts.
fn is_return_of_method(rule: &Rule) -> bool {
    matches!(rule.body, Body::Call(_))
        && (rule.promiser.eq_ignore_ascii_case(b"ReturnVariables")
            || rule.promiser.eq_ignore_ascii_case(b"ReturnClasses"))
}

/// Whether a list in the promiser of this section iterates.
pub(crate) fn iterates(section: Section) -> bool {
    matches!(
        section,
        Section::Copy
            | Section::Files
            | Section::Tidy
            | Section::Disable
            | Section::Directories
            | Section::Disks
            | Section::Resolve
            | Section::Ignore
            | Section::ShellCommands
            | Section::Services
            | Section::Releases
            | Section::Users
            | Section::Admit
            | Section::Deny
    )
}

/// Reports invalid weights in a rule of `strategies:`.
fn strategy(rule: &Rule, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    if let Body::Pairs(pairs) = &rule.body {
        for (_, weight, pos) in pairs {
            if weight_of(weight).is_none() {
                let text = "strategy distribution weight must be an integer";
                report(pos.clone(), text.into(), Some("a weight must not be negative"));
            }
        }
    }
}

/// The weight of a class in `strategies:`.
pub(crate) fn weight_of(text: &BString) -> Option<u64> {
    text.to_str()
        .ok()?
        .parse()
        .ok()
        .filter(|weight| *weight <= 1_000_000_000)
}

/// The expanded text; `None` while it holds unknown references.
fn fully_expanded<'a>(context: &Context, text: &'a BStr) -> Option<std::borrow::Cow<'a, BStr>> {
    if !text.contains(&b'$') {
        return Some(std::borrow::Cow::Borrowed(text));
    }
    let expanded = context.expand(text);
    (!expanded.contains_str("$(") && !expanded.contains_str("${")).then_some(std::borrow::Cow::Owned(expanded))
}

fn is_true(value: &[u8]) -> bool {
    value.eq_ignore_ascii_case(b"true") || value.eq_ignore_ascii_case(b"on")
}

/// Reports references without a closing bracket in the promiser, the target of a link and the attributes.
fn unclosed(rule: &Rule, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    let mut look = |text: &[u8], pos: &Pos| {
        if undefined::unclosed(text) {
            let hint = "a reference must be written as $(name) or ${name}";
            report(
                pos.clone(),
                "Incomplete variable syntax or bracket mismatch".into(),
                Some(hint),
            );
        }
    };
    look(&rule.promiser, &rule.pos);
    if let Body::Link { to, .. } = &rule.body {
        look(to, &rule.pos);
    }

    for attr in &rule.attrs.0 {
        look(&attr.value, &attr.pos);
    }
}

/// Reports a list variable in an edit command that cannot take one. After the command `EditSplit` has chosen a separator, most commands
/// are repeated for each element of a list, but conditions (`BeginGroup…`) and replacements are not.
fn unsupported_edit_lists(rule: &Rule, context: &Context, report: &mut dyn FnMut(Pos, String, Option<&str>)) {
    let Body::Edit(commands) = &rule.body else { return };
    let mut separator = None;
    for command in commands.iter() {
        if command.name == "EditSplit" {
            separator = command.arg.first().copied();
        }

        let Some(separator) = separator else { continue };
        if !command.arg.contains(&b'$') {
            continue;
        }

        let what = match command.name {
            name if name.starts_with("BeginGroup") => "BeginGroup*",
            "ReplaceAll" | "ReplaceFirst" | "With" => "ReplaceAll/With",
            _ => continue,
        };
        // The argument has a list if its expansion adds separators.
        let count = |text: &[u8]| text.iter().filter(|byte| **byte == separator).count();
        let has_list =
            fully_expanded(context, command.arg.as_ref()).is_some_and(|text| count(&text) > count(&command.arg));
        if has_list && context.could_hold(&rule.class) {
            let text = format!("List variables are not currently supported in {what}");
            report(
                command.pos.clone(),
                text,
                Some("choose another EditSplit to keep the text from being split"),
            );
        }
    }
}

pub(crate) fn error(
    source: &crate::syntax::source::Source,
    pos: Pos,
    message: String,
    hint: Option<&str>,
) -> PolicyError {
    source.error_at(pos, message).with_hint(hint.map(str::to_string))
}
