//! The value functions of `control:`, which return a text or fill an array. Each is one function here and one row in
//! the table of [`functions`](super).
//!
//! Text from a file, a command or a connection is data. Its dollar signs are escaped, so that a `$(name)` in it is never expanded.

use bstr::{BString, ByteSlice};

use super::{Env, check_command};
use crate::context::arguments::escape_dollars;
use crate::syntax::ast::Call;
use dsau_base::text::DiagnosticKind;

/// Limit for data from a file or connection.
const MAX_BYTES: usize = 16 << 20;

/// The value of the variable; `None` if the function filled an array.
type ValueResult = Result<Option<BString>, String>;

/// `variable = ( A(KEY, VALUE) )` sets `variable[KEY]`.
pub(super) fn element_of(call: &Call, variable: &BString, env: &mut Env) -> ValueResult {
    let args = env.args(call, 2)?;
    let value = env.context.expand_value(call.args[1].as_ref());
    env.context.set(element(variable, &[&args[0]]), value);
    Ok(None)
}

pub(super) fn exec_result(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    exec(call, env, false).map(Some)
}

pub(super) fn exec_shell_result(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    exec(call, env, true).map(Some)
}

pub(super) fn random_int(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    random(call, env).map(Some)
}

/// `ReadFile(FILE, MAX_BYTES)`
pub(super) fn read_file(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    let args = env.args(call, 2)?;
    let text = read(env, &args[0], &args[1], "ReadFile")?.unwrap_or_default();
    Ok(Some(escape_dollars(text.trim_end_with(|c| c == '\n'))))
}

/// `ReadList(FILE, lines, COMMENT, MAX_BYTES)`
pub(super) fn read_list(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    let args = env.args(call, 4)?;
    if !args[1].eq_ignore_ascii_case(b"lines") {
        return Err(format!("ReadList supports only the format 'lines', not '{}'", args[1]));
    }
    let text = read(env, &args[0], &args[3], "ReadList")?.unwrap_or_default();
    let list = bstr::join([env.context.split()], lines(&text, &args[2]));
    Ok(Some(escape_dollars(&list)))
}

pub(super) fn read_array(call: &Call, variable: &BString, env: &mut Env) -> ValueResult {
    array(call, variable, env, false).map(|()| None)
}

pub(super) fn read_table(call: &Call, variable: &BString, env: &mut Env) -> ValueResult {
    array(call, variable, env, true).map(|()| None)
}

pub(super) fn read_tcp(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    tcp(call, env).map(Some)
}

pub(super) fn partition_leader(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    partition(call, env).map(|group| Some(group.leader))
}

pub(super) fn partition_neighbours(call: &Call, _: &BString, env: &mut Env) -> ValueResult {
    let group = partition(call, env)?;
    Ok(Some(bstr::join([env.context.split()], group.others).into()))
}

/// The name of an element of an array: `variable[key][key]`.
fn element(variable: &BString, keys: &[&BString]) -> BString {
    let mut name = variable.clone();
    for key in keys {
        name.push(b'[');
        name.extend_from_slice(key);
        name.push(b']');
    }
    name
}

/// Runs a command. Newlines in its output become blanks; trailing ones are removed.
fn exec(call: &Call, env: &mut Env, shell: bool) -> Result<BString, String> {
    let command = env.whole(call)?;
    check_command(command.as_ref(), shell, env.context)?;
    match env.world.run(command.as_ref(), shell) {
        Ok(output) => {
            if output.cut {
                let why = format!("the output of {command} is truncated after {} bytes", output.text.len());
                env.warn(why);
            }
            let text = output.text.trim_end_with(|c| c == '\n' || c == '\r');
            Ok(escape_dollars(&text.replace("\n", " ")))
        }
        Err(error) => {
            env.warn(format!("cannot run {command}: {error}"));
            Ok(BString::default())
        }
    }
}

fn number(text: &BString, what: &str) -> Result<u64, String> {
    text.trim()
        .to_str()
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| format!("{what} needs a number, not '{text}'"))
}

fn random(call: &Call, env: &mut Env) -> Result<BString, String> {
    let args = env.args(call, 2)?;
    let low = number(&args[0], "RandomInt");
    let high = number(&args[1], "RandomInt");
    match (low, high) {
        (Ok(low), Ok(high)) if low < high => Ok(env.world.random(low, high).to_string().into()),
        _ => Err("RandomInt(a,b) must have different non-negative arguments, a < b".into()),
    }
}

/// Reads at most `limit` bytes. A file that cannot be read as text gives a warning and `None`. `function` is for messages.
fn read(env: &mut Env, path: &BString, limit: &BString, function: &str) -> Result<Option<BString>, String> {
    let limit = (number(limit, function)? as usize).min(MAX_BYTES);
    match env.world.read_file(path.as_ref(), limit) {
        Ok(mut text) => {
            text.truncate(limit);
            // An empty value in its place would be written over good data.
            let text = dsau_base::text::read(&text)
                .map_err(|why| format!("{function}({path}), line {}: {why}", why.line()))?;
            Ok(Some(text.into_owned().into()))
        }
        Err(error) => {
            let why = format!("Could not open {function}({path}): fopen: {error}");
            env.warnings
                .push((dsau_base::diag::plain(&why), Some(DiagnosticKind::UnreadableFile)));
            Ok(None)
        }
    }
}

/// The trimmed lines of a text, each cut off at the marker `comment`. Blank lines are dropped.
fn lines(text: &BString, comment: &BString) -> Vec<BString> {
    text.lines()
        .map(|line| match line.find(comment) {
            Some(at) if !comment.is_empty() => &line[..at],
            _ => line,
        })
        .map(|line| BString::from(line.trim()))
        .filter(|line| !line.is_empty())
        .collect()
}

/// Fills the array `variable` from a file: with one index for `ReadArray`, and with two for `ReadTable` (`table`).
/// The arguments of both are `FILE, autokey|textkey, SEPARATOR, COMMENT, MAX_BYTES`.
fn array(call: &Call, variable: &BString, env: &mut Env, table: bool) -> Result<(), String> {
    let args = env.args(call, 5)?;
    let text_keys = match args[1].to_ascii_lowercase().as_slice() {
        b"textkey" => true,
        b"autokey" => false,
        _ => {
            return Err(format!(
                "{} knows 'autokey' and 'textkey', not '{}'",
                call.name, args[1]
            ));
        }
    };

    if args[2].is_empty() {
        return Err(format!("{} needs a separator", call.name));
    }

    let Some(text) = read(env, &args[0], &args[4], if table { "ReadTable" } else { "ReadArray" })? else {
        return Ok(());
    };

    let mut index = 0usize;
    for (row, line) in lines(&text, &args[3]).into_iter().enumerate() {
        let fields: Vec<BString> = line.split_str(&args[2]).map(|field| field.trim().into()).collect();
        match (table, text_keys) {
            // `variable[N]` is the Nth field of the file.
            (false, false) => {
                for field in fields {
                    index += 1;
                    env.context
                        .set(element(variable, &[&index.to_string().into()]), escape_dollars(&field));
                }
            }
            // `variable[KEY]` is the rest of the line that begins with KEY.
            (false, true) => {
                if let [key, rest @ ..] = fields.as_slice() {
                    let value = bstr::join(&args[2], rest);
                    env.context.set(element(variable, &[key]), escape_dollars(&value));
                }
            }
            // `variable[ROW][COLUMN]`, both from 1.
            (true, false) => {
                let row = BString::from((row + 1).to_string());
                for (column, field) in fields.into_iter().enumerate() {
                    let column = BString::from((column + 1).to_string());
                    env.context
                        .set(element(variable, &[&row, &column]), escape_dollars(&field));
                }
            }
            // A line `KEY,NAME,VALUE,NAME,VALUE` sets `variable[KEY][NAME]`.
            (true, true) => {
                if let [key, rest @ ..] = fields.as_slice() {
                    for pair in rest.as_chunks::<2>().0 {
                        env.context
                            .set(element(variable, &[key, &pair[0]]), escape_dollars(&pair[1]));
                    }
                }
            }
        }
    }
    Ok(())
}

/// `ReadTCP(HOST, PORT, REQUEST, MAX_BYTES)`
fn tcp(call: &Call, env: &mut Env) -> Result<BString, String> {
    let args = env.args(call, 4)?;
    let port = u16::try_from(number(&args[1], "ReadTCP")?).map_err(|_| "ReadTCP needs a port below 65536")?;
    let limit = (number(&args[3], "ReadTCP")? as usize).min(MAX_BYTES);
    match env.world.read_tcp(args[0].as_ref(), port, args[2].as_ref(), limit) {
        Ok(mut text) => {
            text.truncate(limit);
            Ok(escape_dollars(&text))
        }
        Err(error) => {
            env.warn(format!("ReadTCP({}:{port}): {error}", args[0]));
            Ok(BString::default())
        }
    }
}

/// One of the groups into which `SelectPartition…` divides a list of hosts.
struct Group {
    leader: BString,
    others: Vec<BString>,
}

/// The group of this host, for the arguments `FILE, COMMENT, random, GROUP_SIZE`. Every host that reads the same file computes the same
/// groups.
fn partition(call: &Call, env: &mut Env) -> Result<Group, String> {
    let args = env.args(call, 4)?;
    if !args[2].eq_ignore_ascii_case(b"random") {
        return Err(format!(
            "{} supports only the policy 'random', not '{}'",
            call.name, args[2]
        ));
    }

    let size = number(&args[3], "a partition")?.max(1) as usize;
    let limit = BString::from(MAX_BYTES.to_string());
    let text = read(env, &args[0], &limit, "SelectPartition")?.unwrap_or_default();
    let mut hosts = lines(&text, &args[1]);
    // Sorting by a hash shuffles the hosts, but in the same way on each of them. Each run of `size` hosts is then a group.
    hosts.sort_by_cached_key(|host| (name_hash(host), host.clone()));

    let host = env.context.get("host").unwrap_or_default();
    let full = env.context.get("fqhost").unwrap_or_default();
    let is_self = |name: &BString| name.eq_ignore_ascii_case(&full) || name.eq_ignore_ascii_case(&host);
    let group = hosts.chunks(size).find(|group| group.iter().any(is_self));
    Ok(match group {
        Some(group) => Group {
            leader: group[0].clone(),
            others: group.iter().filter(|name| !is_self(name)).cloned().collect(),
        },
        None => {
            env.warn(format!("{}: this host is not in {}", call.name, args[0]));
            Group {
                leader: BString::default(),
                others: Vec::new(),
            }
        }
    })
}

/// FNV-1a, so that all hosts sort alike.
fn name_hash(name: &BString) -> u64 {
    name.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0000_01b3)
    })
}
