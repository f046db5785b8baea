//! The class functions of `groups:`. Each is one function here and one row in the table of
//! [`functions`](super).

use bstr::{BString, ByteSlice};

use super::Env;
use crate::classes::ranges;
use crate::context::expand::split_list;
use crate::facts::world::FileFacts;
use crate::syntax::ast::Call;
use crate::{Ere, FileKind};
use dsau_base::hosts::HostName;

/// Compiles the regular expression in an argument.
fn regex(pattern: &BString) -> Result<Ere, String> {
    Ere::new(pattern).map_err(|error| error.to_string())
}

pub(super) fn accessed_before(call: &Call, env: &mut Env) -> Result<bool, String> {
    is_older(call, env, |facts| facts.atime)
}

pub(super) fn changed_before(call: &Call, env: &mut Env) -> Result<bool, String> {
    is_older(call, env, |facts| facts.ctime)
}

/// `IsNewerThan(a,b)` asks whether `b` is newer than `a`.
pub(super) fn is_newer_than(call: &Call, env: &mut Env) -> Result<bool, String> {
    is_older(call, env, |facts| facts.mtime)
}

pub(super) fn file_exists(call: &Call, env: &mut Env) -> Result<bool, String> {
    kind(call, env, |_| true)
}

pub(super) fn is_dir(call: &Call, env: &mut Env) -> Result<bool, String> {
    kind(call, env, |kind| kind == FileKind::Dir)
}

pub(super) fn is_link(call: &Call, env: &mut Env) -> Result<bool, String> {
    kind(call, env, |kind| kind == FileKind::Link)
}

pub(super) fn is_plain(call: &Call, env: &mut Env) -> Result<bool, String> {
    kind(call, env, |kind| kind == FileKind::Plain)
}

pub(super) fn class_match(call: &Call, env: &mut Env) -> Result<bool, String> {
    let regex = regex(&env.whole(call)?)?;
    Ok(env.context.classes().iter().any(|class| regex.matches(class)))
}

/// `Regcmp(REGEX, TEXT)` holds if the text matches, or, taken as a list, has an element that matches.
pub(super) fn reg_cmp(call: &Call, env: &mut Env) -> Result<bool, String> {
    let args = env.args(call, 2)?;
    let regex = regex(&args[0])?;
    let separator = env.context.split();
    Ok(regex.matches(&args[1]) || split_list(&args[1], separator).iter().any(|part| regex.matches(part)))
}

pub(super) fn strcmp(call: &Call, env: &mut Env) -> Result<bool, String> {
    let args = env.args(call, 2)?;
    Ok(args[0] == args[1])
}

pub(super) fn is_greater_than(call: &Call, env: &mut Env) -> Result<bool, String> {
    compare(call, env, std::cmp::Ordering::Greater)
}

pub(super) fn is_less_than(call: &Call, env: &mut Env) -> Result<bool, String> {
    compare(call, env, std::cmp::Ordering::Less)
}

pub(super) fn is_defined(call: &Call, env: &mut Env) -> Result<bool, String> {
    let args = env.args(call, 1)?;
    Ok(env.context.is_set(&args[0]))
}

/// `HostRange(web, 1-32)` holds if the short name of the host, or of one of its aliases, is one of `web1` to `web32`.
pub(super) fn host_range(call: &Call, env: &mut Env) -> Result<bool, String> {
    let args = env.args(call, 2)?;
    let host = env.context.get("host").unwrap_or_default();
    let in_range = |name: &[u8]| ranges::host_in_range(name, &args[0], &args[1]);
    let facts = env.world.host_facts();
    let mut short_aliases = facts
        .identity
        .iter()
        .flat_map(|identity| &identity.aliases)
        .map(|alias| HostName::new(alias).short());
    Ok(in_range(&host)? || short_aliases.any(|alias| in_range(alias.as_bytes()) == Ok(true)))
}

pub(super) fn ip_range(call: &Call, env: &mut Env) -> Result<bool, String> {
    let range = env.whole(call)?;
    let addresses = env.world.addresses();
    let parsed = ranges::parse(&range)?;
    Ok(addresses.iter().any(|address| parsed.contains(address)))
}

pub(super) fn user_exists(call: &Call, env: &mut Env) -> Result<bool, String> {
    Ok(env.world.user_exists(env.whole(call)?.as_ref()))
}

pub(super) fn group_exists(call: &Call, env: &mut Env) -> Result<bool, String> {
    Ok(env.world.group_exists(env.whole(call)?.as_ref()))
}

pub(super) fn returns_zero(call: &Call, env: &mut Env) -> Result<bool, String> {
    let command = env.whole(call)?;
    env.returns_zero(command.as_ref(), false)
}

pub(super) fn returns_zero_shell(call: &Call, env: &mut Env) -> Result<bool, String> {
    let command = env.whole(call)?;
    env.returns_zero(command.as_ref(), true)
}

/// Whether the first file is older than the second by the time that `time_of` selects. False if either is missing.
fn is_older(call: &Call, env: &mut Env, time_of: fn(&FileFacts) -> i128) -> Result<bool, String> {
    let args = env.args(call, 2)?;
    let facts = (env.world.lstat(args[0].as_ref()), env.world.lstat(args[1].as_ref()));
    Ok(match facts {
        (Some(first), Some(second)) => time_of(&first) < time_of(&second),
        _ => false,
    })
}

/// Whether the file in the argument exists, and is of a kind that `accepts` takes. A link is not followed.
fn kind(call: &Call, env: &mut Env, accepts: fn(FileKind) -> bool) -> Result<bool, String> {
    let path = env.whole(call)?;
    Ok(env.world.lstat(path.as_ref()).is_some_and(|facts| accepts(facts.kind)))
}

/// Whether the two arguments are in the `wanted` order. They are compared as numbers if both are numbers, and otherwise as text.
fn compare(call: &Call, env: &mut Env, wanted: std::cmp::Ordering) -> Result<bool, String> {
    let args = env.args(call, 2)?;
    let number = |text: &BString| text.trim().to_str().ok().and_then(|text| text.parse::<f64>().ok());
    let order = match (number(&args[0]), number(&args[1])) {
        (Some(a), Some(b)) => a.partial_cmp(&b),
        _ => Some(args[0].cmp(&args[1])),
    };
    Ok(order == Some(wanted))
}

/// `PrepModule(NAME, ARGUMENTS)` runs a module, and applies the classes and variables that it prints. It holds if the module could be run.
pub(super) fn prep_module(call: &Call, env: &mut Env) -> Result<bool, String> {
    if call.args.is_empty() || call.args.len() > 2 {
        return Err("PrepModule takes a module name and an argument string".into());
    }

    let name = env.expand(&call.args[0]);
    let args = call.args.get(1).map_or_default(|args| env.expand(args));
    let classes = BString::from(bstr::join(":", env.context.classes()));
    if let Some(dir) = env.context.get("ModuleDirectory") {
        let dir = env.context.expand(dir.as_ref());
        env.world.use_modules_in(dir.as_ref());
    }

    match env.world.run_module(name.as_ref(), args.as_ref(), classes.as_ref()) {
        None => {
            env.warn(format!("PrepModule found no module {name} in ModuleDirectory"));
            Ok(false)
        }
        Some(Err(error)) => {
            env.warn(format!("cannot run module {name}: {error}"));
            Ok(false)
        }
        Some(Ok(output)) => {
            for line in env.context.apply_module_output(output.text.as_ref()) {
                env.warn(format!("module:{name}: {line}"));
            }
            Ok(true)
        }
    }
}
