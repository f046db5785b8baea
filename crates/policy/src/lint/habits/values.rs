//! Values that are used as classes or by functions. Classes are decided before the values are read, so these tests never see them.

use bstr::{BStr, ByteSlice};

use crate::lint::Lint;
use crate::lint::known_classes::is_known;
use crate::program::uses;
use crate::syntax::ast::{Call, Value};
use crate::values::layer::top_key;

const COMPARISONS: [&str; 4] = ["Strcmp", "RegCmp", "IsGreaterThan", "IsLessThan"];

pub(super) fn check(lint: &mut Lint<'_>) {
    let program = lint.program;
    let mut found = Vec::new();
    uses::predicates(program, &mut |class, pos, _| {
        let mut terms = class.text().fields_with(|c| "|&!()".contains(c));
        if let Some(name) = terms.find_map(|term| value_in(lint, term.as_bstr())) {
            found.push((pos.clone(), name));
        }
    });
    for (pos, name) in found {
        let hint = format!("give the rule when={name} or when=!{name}");
        lint.warn("value-as-class", &pos, format!("{name} is a value, not a class"), &hint);
    }

    for call in program
        .assignments()
        .flat_map(|line| &line.values)
        .flat_map(Value::calls)
    {
        check_call(lint, call);
    }
}

/// The name of a value in a term such as `web.logs.target`. Not all of its words may be classes too.
fn value_in(lint: &Lint<'_>, term: &BStr) -> Option<String> {
    let words: Vec<_> = term.to_str().ok()?.split('.').collect();
    let is_class = |word: &&str| is_known(lint, (*word).into());
    let mut parts = (0..words.len()).flat_map(|start| (start + 1..=words.len()).rev().map(move |end| start..end));
    parts.find_map(|part| {
        let words = &words[part];
        let name = words.join(".");
        (!words.iter().all(is_class) && lint.site.declares_value(&name)).then_some(name)
    })
}

fn check_call(lint: &mut Lint<'_>, call: &Call) {
    let site = lint.site;
    let is_named = |name: &&str| call.name.eq_ignore_ascii_case(name.as_bytes());
    if is_named(&"IsDefined") {
        let name = call.whole.to_str_lossy();
        let name = name.trim_matches(['"', '\'', ' ']);
        let is_value = site.declares_value(name) || site.has_value(top_key(name));
        if is_value && !site.sets_variable(top_key(name)) {
            let message = format!("IsDefined does not see the value {name}, and is always false");
            lint.warn(
                "value-as-class",
                &call.pos,
                message,
                &format!("give the rule when={name}"),
            );
        }
    } else if COMPARISONS.iter().any(is_named) && !call.whole.contains(&b'$') {
        let names = call.args.iter().map(|arg| arg.to_str_lossy());
        let Some(name) = names
            .into_iter()
            .find(|name| site.declares_value(name) || site.sets_variable(name))
        else {
            return;
        };
        let hint = if site.sets_variable(&name) {
            format!("write $({name})")
        } else {
            format!(
                "derive a value, as in is_x = {{ dsau_derive = '{{{{eq {name} \"x\"}}}}' }}, and give the rule when=is_x"
            )
        };
        let message = format!("{} compares the word '{name}', not its value", call.name);
        lint.warn("value-as-class", &call.pos, message, &hint);
    }
}
