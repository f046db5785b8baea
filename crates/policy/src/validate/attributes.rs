//! Invalid attribute values. A misspelled keyword gets a hint.

use bstr::{BStr, ByteSlice};

use crate::{Attr, Context, Section};
use dsau_base::text::{DiagnosticKind, did_you_mean};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ValueError {
    pub message: String,
    /// The most similar valid keyword.
    pub hint: Option<String>,
    pub kind: Option<DiagnosticKind>,
}

impl From<String> for ValueError {
    fn from(message: String) -> ValueError {
        ValueError {
            message,
            hint: None,
            kind: None,
        }
    }
}

/// Whether a value is one of a set of keywords, in any case.
pub fn is_one_of(value: &BStr, words: &[&str]) -> bool {
    words.iter().any(|word| value.eq_ignore_ascii_case(word.as_bytes()))
}

/// Requires one of a set of keywords.
fn one_of(value: &BStr, words: &[&str], message: impl FnOnce() -> String) -> Result<(), ValueError> {
    if is_one_of(value, words) {
        return Ok(());
    }
    Err(ValueError {
        kind: None,
        message: message(),
        hint: did_you_mean(value, words.iter().copied()),
    })
}

/// Requires one of the keywords of an attribute.
fn keyword(attr: &Attr, value: &BStr, words: &[&str]) -> Result<(), ValueError> {
    one_of(value, words, || {
        format!(
            "invalid value {}={value} (expected one of: {})",
            attr.name,
            words.join(", ")
        )
    })
}

/// Checks the expanded value of an attribute.
pub(super) fn attribute(section: Section, attr: &Attr, value: &BStr, context: &Context) -> Result<(), ValueError> {
    let lower = value.to_ascii_lowercase();
    // `check(condition, message)` fails with the message unless the condition holds.
    let check = |fine: bool, message: String| if fine { Ok(()) } else { Err(message.into()) };
    match attr.name {
        "mode" if section != Section::MiscMounts => Ok(mode(value)?),
        "define" | "elsedefine" | "failover" => check(
            value
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_:,.".contains(byte)),
            format!("Illegal class list in {}={value}", attr.name),
        ),
        "ifelapsed" | "expireafter" => match number(value) {
            None => check(false, format!("Integer expected as argument to {}", attr.name)),
            Some(minutes) => check(minutes <= 999_999, format!("{} is out of range (0-999999)", attr.name)),
        },
        "force" | "forcedirs" | "forceipv4" | "stealth" | "verify" | "encrypt" | "trustkey" | "xdev" | "checkroot"
        | "classdirs" | "typecheck" | "oldserver" | "inform" | "syslog" | "audit" | "rxdirs" | "deletedir"
        | "deletefstab" | "background" | "preview" | "noabspath" | "scanarrivals" | "purge" | "readonly"
        | "compress" | "enabled" | "optional" | "system" | "purgegroups" | "purgekeys" | "deletehome" | "keepbusy"
        | "allowremove" | "containers" | "hold" => one_of(value, SWITCH, || {
            format!("Illegal switch value: {}={value} (true/false or on/off)", attr.name)
        })
        .map_err(|error| ValueError {
            kind: Some(DiagnosticKind::InvalidSwitch(attr.name)),
            ..error
        }),
        "useshell" => one_of(value, SHELL, || {
            format!("Illegal attribute for useshell=: {value} (true, false or dumb)")
        }),
        "timeout" => check(
            number(value).is_some_and(|seconds| seconds > 0),
            "timeout value must be a decimal number > 0".into(),
        ),
        "recurse" if number(value).is_some() => Ok(()),
        "recurse" => one_of(value, &["inf", "*"], || {
            format!("recurse={value} is neither a number nor 'inf'")
        }),
        "age" => check(number(value).is_some(), format!("age={value} is not a number of days")),
        "links" if matches!(section, Section::Files | Section::Tidy) => one_of(value, LINKS, || {
            format!("Illegal links={value} (stop, traverse or tidy)")
        }),
        "action" => action(section, value),
        "size" if size(&lower) => Ok(()),
        "size" => one_of(value, &["empty"], || format!("invalid size {value}")),
        "freespace" => check(
            lower
                .strip_suffix(b"%")
                .map_or_else(|| size(&lower), |percent| number(percent).is_some()),
            format!("invalid size in freespace={value} (N, or N with b, k, m or %)"),
        ),
        "matches" => {
            let count = match lower.as_slice() {
                [b'<' | b'>' | b'=', count @ ..] => count,
                count => count,
            };
            check(
                number(count).is_some(),
                format!("matches attribute {value} is not a number"),
            )
        }
        "rotate" if number(value).is_some() => Ok(()),
        "rotate" => one_of(value, &["empty", "truncate"], || {
            format!("disable/rotate value {value} is neither a number nor 'empty'")
        }),
        "pattern" => check(
            !value.starts_with(b"/"),
            format!("search pattern begins with /: {value}"),
        ),
        "destination" if section == Section::Copy => check(
            value.starts_with(b"/") || value.starts_with(b"home"),
            format!("Image {value} needs an absolute pathname"),
        ),
        "cmp" => one_of(value, &["eq", "lt", "gt", "le", "ge", "ne"], || {
            format!("cmp={value} must be one of eq, lt, gt, le, ge, ne")
        }),
        "checksum" => one_of(value, CHECKSUMS, || {
            format!("Unknown checksum type: {value} ({})", CHECKSUMS.join(", "))
        }),
        "pkgmgr" => one_of(value, PACKAGE_MANAGERS, || {
            format!("Unknown package manager: {value} ({})", PACKAGE_MANAGERS.join(", "))
        }),
        "state" if section == Section::Users => keyword(attr, value, &["present", "locked", "absent"]),
        "state" => keyword(attr, value, &["running", "stopped"]).map_err(|error| match lower.as_slice() {
            b"restarted" | b"reloaded" => ValueError {
                hint: Some("a service loads its files when they change: write watch=PATH".into()),
                ..error
            },
            _ => error,
        }),
        "onchange" => keyword(attr, value, &["reload", "restart"]),
        "uid" | "settle" | "healthtimeout" => check(
            number(value).is_some_and(|number| number < u64::from(u32::MAX)),
            format!("{}={value} is not a valid number", attr.name),
        ),
        "validate" if section == Section::Copy && !value.contains_str("%s") => Err(ValueError {
            kind: None,
            message: "validate= must contain %s as a placeholder for the new file".into(),
            hint: Some("for example validate=\"/usr/sbin/visudo -cf %s\"".into()),
        }),
        "validate" if section == Section::Services && value.contains_str(" %s") => Err(ValueError {
            kind: None,
            message: "validate= on a service checks the installed files and does not accept %s".into(),
            hint: Some("to check one file before it is installed, use validate= on its copy rule".into()),
        }),
        "password" if !is_password_hash(value) => Err(ValueError {
            kind: None,
            message: "password= must be a password hash".into(),
            hint: Some("create one with 'openssl passwd -6'".into()),
        }),
        "unless" | "validate" | "health" | "drain" | "undrain" if context.rules_for_reading().has_shell_commands => {
            check(
                context.is_command_attribute(value),
                format!("{}= must be a command: {value}", attr.name),
            )
        }
        "unless" => check(
            value.starts_with(b"/") || value.starts_with(b"! /"),
            format!("unless= must begin with an absolute path: {value}"),
        ),
        "passwordfile" => check(value.starts_with(b"/"), "passwordfile= must be an absolute path".into()),
        "shared" | "sharedfile" => check(
            crate::release::is_valid_shared_path(value),
            format!(
                "{}= must be a relative path inside the release, without wildcards: {value}",
                attr.name
            ),
        ),
        "database" => check(
            crate::release::is_valid_database(value),
            format!("database= must be 'own', or a name of up to 64 letters, digits, '.', '_' and '-': {value}"),
        ),
        "buildinput" => check(
            crate::release::is_valid_build_input(value),
            format!("buildinput= must be the name of a variable, or an absolute path: {value}"),
        ),
        "validate" | "health" | "drain" | "undrain" | "watch" | "shell" | "home" | "sshkeyfile" | "environment" => {
            check(
                value.starts_with(b"/"),
                format!("{}= must begin with an absolute path: {value}", attr.name),
            )
        }
        "type" => type_keyword(section, value),
        // `linktype=hard` in a copy gets an error of its own from `whole_rule`.
        "linktype" if lower != b"hard" => one_of(value, LINK_TYPES, || {
            format!("Illegal linktype={value} (symbolic, absolute, relative, copy, none)")
        }),
        _ => Ok(()),
    }
}

pub static SWITCH: &[&str] = &["true", "false", "on", "off", "yes", "no"];
/// `type=` of a copy.
pub static COPY_TYPES: &[&str] = &["ctime", "mtime", "checksum", "sum", "byte", "binary", "any"];
static SHELL: &[&str] = &["true", "false", "dumb", "on", "off", "yes", "no"];
static CHECKSUMS: &[&str] = &["md5", "sha", "best", "sha1", "sha224", "sha256", "sha384", "sha512"];
static PACKAGE_MANAGERS: &[&str] = &["rpm", "dpkg", "sun", "aix", "portage", "freebsd"];
static LINK_TYPES: &[&str] = &["symbolic", "absolute", "abs", "relative", "rel", "copy", "none"];
static LINKS: &[&str] = &["stop", "false", "traverse", "follow", "true", "tidy", "keep"];

/// An unsigned number.
pub(super) fn number(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    text.to_str().ok()?.parse().ok()
}

/// Whether a text is a size, such as `>4m` or `empty`.
fn size(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"<").or(text.strip_prefix(b">")).unwrap_or(text);
    let unit_at = text.find_not_byteset(b"0123456789").unwrap_or(text.len());
    // Only the first letter of the unit counts: `4mb` is `4m`.
    let is_known_unit = text[unit_at..].first().is_none_or(|byte| b"bkmg".contains(byte));
    text == b"empty"
        || (number(&text[..unit_at]).is_some() && is_known_unit && text[unit_at..].iter().all(u8::is_ascii_alphabetic))
}

fn action(section: Section, value: &BStr) -> Result<(), ValueError> {
    let names: &[&str] = match section {
        Section::Copy => &["fix", "warn", "silent"],
        Section::Files => &[
            "warnall",
            "warndirs",
            "warnplain",
            "fixall",
            "fixdirs",
            "fixplain",
            "touch",
            "create",
            "compress",
            "alert",
            "linkchildren",
        ],
        Section::Processes => &["signal", "do", "warn", "bymatch"],
        Section::Packages => &["none", "install", "remove", "upgrade", "fix"],
        Section::Services | Section::Users => &["fix", "warn"],
        Section::Disable => &["warn", "delete", "disable", "rename"],
        _ => return Ok(()),
    };
    one_of(value, names, || {
        format!("Unknown action type: {value} ({})", names.join(", "))
    })
}

/// Checks `type=`, whose keywords depend on the section.
fn type_keyword(section: Section, value: &BStr) -> Result<(), ValueError> {
    let names: &[&str] = match section {
        Section::Copy => COPY_TYPES,
        Section::Tidy => &["atime", "mtime", "ctime"],
        Section::Links => &["symbolic", "absolute", "relative", "hard", "none", "copy", "abs", "rel"],
        Section::Disable => &["file", "plain", "link", "links"],
        _ => return Ok(()),
    };
    one_of(value, names, || {
        format!("Illegal {} type={value} ({})", section.name(), names.join(", "))
    })
}

/// Checks a mode. Its parts are separated by commas, and are either all numeric (`644`, `+111`) or all symbolic (`u+x`).
fn mode(value: &BStr) -> Result<(), String> {
    let wrong = || format!("Invalid mode string ({value})");
    let mut numeric = false;
    let mut symbolic = false;
    for part in value.split(|byte| *byte == b',') {
        let digits = part
            .strip_prefix(b"+")
            .or(part.strip_prefix(b"-"))
            .or(part.strip_prefix(b"="))
            .unwrap_or(part);
        if !digits.is_empty() && digits.iter().all(|byte| (b'0'..=b'7').contains(byte)) {
            numeric = true;
            let bits = digits
                .to_str()
                .ok()
                .and_then(|digits| u32::from_str_radix(digits, 8).ok());
            if bits.is_none_or(|bits| bits > 0o7777) {
                return Err(format!("{}: above 7777", wrong()));
            }
            continue;
        }

        symbolic = true;
        let at = part.find_byteset(b"+-=").ok_or_else(wrong)?;
        let who = &part[..at];
        let what = &part[at + 1..];
        let fine = who.iter().all(|byte| b"ugoa".contains(byte)) && what.iter().all(|byte| b"rwxst".contains(byte));
        if !fine {
            return Err(wrong());
        }
    }

    if numeric && symbolic {
        return Err(format!("{}: numbers and symbols are mixed", wrong()));
    }
    Ok(())
}

/// Whether a value has the form `$ID$...` of crypt(5). This keeps a plain password out of shadow(5).
pub fn is_password_hash(value: &[u8]) -> bool {
    // The fields are `$METHOD$…$HASH`, with the salt in between.
    let hash_len = value.rsplit_str("$").next().unwrap_or_default().len();
    // A hash that was cut off matches no password, so its length is checked. The length is fixed for each method: `1` is MD5, `2…` is
    // bcrypt, `5` is SHA-256, `7` is scrypt, `y` and `gy` are yescrypt, and `6` is SHA-512.
    let is_whole = match value.split_str("$").nth(1).unwrap_or_default() {
        b"1" => hash_len == 22,
        b"2a" | b"2b" | b"2y" => hash_len == 53,
        b"5" | b"7" | b"y" | b"gy" => hash_len == 43,
        b"6" => hash_len == 86,
        _ => hash_len > 0,
    };
    value.starts_with(b"$")
        && value.split_str("$").count() >= 4
        && is_whole
        && value
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"$./=,+-".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(section: Section, name: &'static str, value: &str) -> Option<String> {
        let pos = crate::Pos {
            file: "f".into(),
            line: 1,
            col: 1,
        };
        let attr = Attr {
            name,
            value: value.into(),
            pos,
        };
        attribute(section, &attr, value.into(), &Context::default())
            .unwrap_err()
            .hint
    }

    #[test]
    fn misspelled_value_gets_a_hint() {
        for (section, name, value, meant) in [
            (Section::Files, "action", "fixal", "fixall"),
            (Section::Processes, "action", "wran", "warn"),
            (Section::Copy, "type", "cheksum", "checksum"),
            (Section::Links, "type", "Relativ", "relative"),
            (Section::Tidy, "links", "travers", "traverse"),
            (Section::Copy, "linktype", "absolut", "absolute"),
            (Section::Packages, "cmp", "eqq", "eq"),
            (Section::Copy, "purge", "ture", "true"),
            (Section::ShellCommands, "useshell", "dum", "dumb"),
            (Section::Copy, "recurse", "infinite", ""),
            (Section::Copy, "recurse", "in", "inf"),
            (Section::Disable, "rotate", "emty", "empty"),
            (Section::Disable, "size", "emty", "empty"),
            (Section::Files, "action", "explode", ""),
        ] {
            let wanted = (!meant.is_empty()).then(|| format!("did you mean '{meant}'?"));
            assert_eq!(hint(section, name, value), wanted, "{name}={value}");
        }
    }

    #[test]
    fn plain_passwords_are_not_hashes() {
        for (start, length) in [("$6$rounds=9000$salt$a./Z", 82), ("$y$j9T$salt$", 43)] {
            let hash = format!("{start}{}", "x".repeat(length));
            assert!(is_password_hash(hash.as_bytes()), "{hash}");
            assert!(!is_password_hash(&hash.as_bytes()[..hash.len() - 1]), "{hash}");
        }
        for text in [
            "",
            "secret",
            "$ecret",
            "$6$salt$",
            "$9$a$b:c",
            "$9$a$b\nroot",
            "$(a)$(b)$(c)",
        ] {
            assert!(!is_password_hash(text.as_bytes()), "{text}");
        }
    }
}
