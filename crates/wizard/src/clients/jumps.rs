//! The jump hosts of links. Root's own login there may need an agent or a code, and differs between the nodes of a cluster. So each link
//! has a key for each jump host, which can only forward to the sshd of the next hop.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::remote::route_steps::{Sshd, values};
use crate::remote::scripts;
use dsau_base::sys::child;
use dsau_fanout::ssh::{self, known_hosts::HostConfig};
use dsau_transfer::route::Hop;

/// How many jump hosts ssh_config may put before one another. More are a circle.
const MAX_DEPTH: usize = 8;

/// The time for a login and a script. Somebody may have to type a code.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The most keys in one call, which keeps its arguments below the limit of the kernel.
pub(super) const KEYS_PER_CALL: usize = 40;

/// It shares no connection, which might be there only while somebody is logged in.
const PROXY_OF_ROOT: &str = "ssh -o BatchMode=yes -o ControlPath=none -W '[%h]:%p'";

/// A jump host, as root's ssh_config has it.
pub(super) struct Jump {
    /// See [`Hop::admin_login`].
    pub login: String,
    pub config: HostConfig,
}

/// The arguments of ssh for the last host of a list as in `ProxyJump`.
fn arguments(login: &str) -> Vec<String> {
    let uri = |host: &str| format!("ssh://{}", host.trim_start_matches("ssh://"));
    match login.rsplit_once(',') {
        Some((earlier, last)) => vec!["-J".into(), earlier.into(), uri(last)],
        None => vec![uri(login)],
    }
}

fn ssh_command() -> Command {
    Command::new(ssh::program("DSAU_SSH", "ssh"))
}

/// The jump hosts before a host, beginning with the one that the master reaches itself.
pub(super) fn before(host: &HostConfig) -> Result<Vec<Jump>, String> {
    chain(host, MAX_DEPTH)
}

fn chain(host: &HostConfig, depth: usize) -> Result<Vec<Jump>, String> {
    let mut jumps = Vec::new();
    for count in 1..=host.jumps.len() {
        let login = host.jumps[..count].join(",");
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@,[]/".contains(&byte);
        if depth == 0 || !login.bytes().all(is_plain) {
            return Err(format!("cannot use the jump host '{}'", dsau_base::log::clean(&login)));
        }

        let output = child::output(ssh_command().arg("-G").args(arguments(&login)), TIMEOUT)
            .map_err(|error| format!("cannot run ssh: {error}"))?;
        let config = HostConfig::parse(&String::from_utf8_lossy(&output.stdout), Path::new("/"));
        // As in ssh, only the first jump host of a list can have one of its own.
        if count == 1 {
            jumps = chain(&config, depth - 1)?;
        }
        jumps.push(Jump { login, config });
    }
    Ok(jumps)
}

/// A `ProxyCommand` that passes a jump host with root's own keys and ssh_config.
pub(super) fn proxy_of_root(login: &str) -> String {
    let words: Vec<_> = arguments(login).iter().map(|word| format!("'{word}'")).collect();
    format!("{PROXY_OF_ROOT} {}", words.join(" "))
}

pub(super) fn is_proxy_of_root(command: &str) -> bool {
    command.starts_with(PROXY_OF_ROOT)
}

/// Runs [`scripts::JUMP`], and returns its output.
fn run(login: &str, action: &str, lines: &str, keys: &str) -> Result<Vec<u8>, String> {
    let script = ssh::without_comments(scripts::JUMP);
    let decode = r#"for word; do set -- "$@" "$(printf %b "$word")"; shift; done; exec sh -c "$4" sh "$@""#;
    let words = ssh::script(decode, &[action, lines, keys, &script].map(str::as_bytes));

    let mut command = ssh_command();
    if !std::io::stdin().is_terminal() {
        command.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=10"]);
    }
    command.args(["-T", "-a", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes"]);
    command.args(arguments(login)).args(words);
    // ssh stays in the process group of the terminal, where it may ask.
    let output = child::piped(&mut command)
        .stdin(Stdio::null())
        .spawn()
        .and_then(|ssh| child::communicate(ssh, b"", TIMEOUT, 1 << 20))
        .map_err(|error| format!("cannot run ssh: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let messages = String::from_utf8_lossy(&output.stderr);
    Err(dsau_base::log::clean(
        messages.lines().last().unwrap_or("the script has failed"),
    ))
}

/// `None` for a jump host that runs no commands.
pub(super) fn describe(login: &str) -> Option<Sshd> {
    let sshd = Sshd::parse(&run(login, "describe", "", "").ok()?);
    (!sshd.host_keys.is_empty()).then_some(sshd)
}

/// Lets each key forward to its next hop. Returns the account that has the keys.
pub(super) fn allow(login: &str, keys: &[(&Hop, &Hop)]) -> Result<String, String> {
    let mut user = None;
    for keys in keys.chunks(KEYS_PER_CALL) {
        let (lines, public) = script_arguments(keys);
        let output = run(login, "allow", &lines, &public)?;
        user = values(&output, "user").last().map(String::from);
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    user.filter(|user| user.bytes().all(is_plain))
        .ok_or_else(|| "it has not named a usable account".into())
}

/// The lines and the keys that [`scripts::JUMP`] takes for these jumps, each of which comes with its next hop.
pub(super) fn script_arguments(keys: &[(&Hop, &Hop)]) -> (String, String) {
    let lines: Vec<_> = keys.iter().map(|(jump, next)| authorization(jump, next)).collect();
    let public: Vec<_> = keys.iter().map(|(jump, _)| jump.public_key.as_str()).collect();
    (lines.join("\n"), public.join("\n"))
}

/// Removes keys from the account of this login, once the account of links has them. A line that stays is removed with its host.
pub(super) fn revoke_own(login: &str, keys: &[(&Hop, &Hop)]) {
    for keys in keys.chunks(KEYS_PER_CALL) {
        let _ = run(login, "revoke-own", "", &script_arguments(keys).1);
    }
}

/// `port-forwarding` would also permit listening, which `permitlisten` limits to a port of no use.
fn authorization(jump: &Hop, next: &Hop) -> String {
    let Hop { host, port, .. } = next;
    let target = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    format!(
        "restrict,port-forwarding,permitopen=\"{target}\",permitlisten=\"127.0.0.1:1\",command=\"false\" {} dsau-jump",
        jump.public_key
    )
}

pub(super) fn by_login(jumps: Vec<&Hop>) -> BTreeMap<&str, Vec<&Hop>> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    for jump in jumps {
        grouped.entry(jump.admin_login.as_str()).or_default().push(jump);
    }
    grouped
}

/// The argument of [`scripts::JUMP`] for the keys of these jumps.
pub(super) fn public_keys(jumps: &[&Hop]) -> String {
    Vec::from_iter(jumps.iter().map(|jump| jump.public_key.as_str())).join("\n")
}

/// Removes keys from a jump host. Returns whether that has included the account of links, which takes root.
pub(super) fn revoke(login: &str, jumps: &[&Hop]) -> Result<bool, String> {
    let mut had_root = true;
    for jumps in jumps.chunks(KEYS_PER_CALL) {
        let output = run(login, "revoke", "", &public_keys(jumps))?;
        had_root &= values(&output, "revoked").next().is_some();
    }
    Ok(had_root)
}
