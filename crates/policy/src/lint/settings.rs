//! Settings of `control:` with an invalid value. The agent uses the default instead.

use bstr::{BStr, BString, ByteSlice};

use super::Lint;
use crate::keywords::builtin_variables;
use crate::syntax::ast::Value;
use crate::validate::{COPY_TYPES, SWITCH as SWITCHES, is_one_of};
use dsau_base::text::did_you_mean;

/// What a setting may say.
enum Values {
    Number,
    Octal,
    Words(&'static [&'static str]),
}

const FACILITIES: &[&str] = &[
    "LOG_USER",
    "LOG_DAEMON",
    "LOG_LOCAL0",
    "LOG_LOCAL1",
    "LOG_LOCAL2",
    "LOG_LOCAL3",
    "LOG_LOCAL4",
    "LOG_LOCAL5",
    "LOG_LOCAL6",
    "LOG_LOCAL7",
];

const SWITCH: Values = Values::Words(SWITCHES);

static SETTINGS: &[(&str, Values)] = &[
    ("auditing", SWITCH),
    ("checksumpurge", SWITCH),
    ("checksumupdates", SWITCH),
    ("defaultcopytype", Values::Words(COPY_TYPES)),
    ("deletenonownerfiles", SWITCH),
    ("deletenonownermail", SWITCH),
    ("deletenonuserfiles", SWITCH),
    ("deletenonusermail", SWITCH),
    ("dryrun", SWITCH),
    ("editbinaryfilesize", Values::Number),
    ("editfilesize", Values::Number),
    ("emailmaxlines", Values::Number),
    ("emptyresolvconf", SWITCH),
    ("exclamation", SWITCH),
    ("expireafter", Values::Number),
    ("ifelapsed", Values::Number),
    ("inform", SWITCH),
    ("lastseen", SWITCH),
    ("lastseenexpireafter", Values::Number),
    ("logtidyhomefiles", SWITCH),
    ("nonalphanumfiles", SWITCH),
    ("secureinput", SWITCH),
    ("showactions", SWITCH),
    ("splaytime", Values::Number),
    ("syslog", SWITCH),
    ("syslogchanges", SWITCH),
    ("syslogfacility", Values::Words(FACILITIES)),
    ("timeout", Values::Number),
    ("umask", Values::Octal),
    ("underscoreclasses", SWITCH),
    ("verbose", SWITCH),
    ("warnings", SWITCH),
    ("warnnonownerfiles", SWITCH),
    ("warnnonownermail", SWITCH),
    ("warnnonuserfiles", SWITCH),
    ("warnnonusermail", SWITCH),
];

pub(super) fn check(lint: &mut Lint<'_>) {
    let Some(text) = &lint.program.text else { return };
    let mut found = Vec::new();
    for assignment in text.assignments.iter().filter(|assignment| !assignment.groups) {
        let builtin_name = builtin_variables::own(&assignment.name);
        let Some((_, values)) = SETTINGS.iter().find(|(name, _)| builtin_name == Some(*name)) else {
            continue;
        };

        for value in &assignment.values {
            let (Value::Word(written, pos) | Value::Text(written, pos)) = value else {
                continue;
            };
            let value = lint.program.context.expand(written.as_bstr());
            if let Some(hint) = values.hint_for(&value) {
                let message = format!(
                    "{} does not accept the value '{value}', so this has no effect",
                    assignment.name
                );
                found.push((pos.clone(), message, hint));
            }
        }
    }

    for (pos, message, hint) in found {
        lint.warn("unknown-value", &pos, message, &hint);
    }
}

impl Values {
    /// A hint at what is valid instead of `value`. `None` if the value is valid, or has a variable and so cannot be judged yet.
    fn hint_for(&self, value: &BString) -> Option<String> {
        if value.contains(&b'$') {
            return None;
        }
        let digits = |last: u8| !value.is_empty() && value.iter().all(|byte| (b'0'..=last).contains(byte));
        match self {
            Values::Number => (!digits(b'9')).then(|| "a whole number, without a unit".into()),
            Values::Octal => (!digits(b'7')).then(|| "an octal number, such as 077".into()),
            Values::Words(words) => hint_of_words(value.as_bstr(), words),
        }
    }
}

/// A hint with the word that was probably meant, or else with all words. `None` if the value is one of the words.
pub(super) fn hint_of_words(value: &BStr, words: &[&str]) -> Option<String> {
    if is_one_of(value, words) {
        return None;
    }
    did_you_mean(value, words.iter().copied()).or_else(|| Some(format!("one of {}", words.join(", "))))
}
