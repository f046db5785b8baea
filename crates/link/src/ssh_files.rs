//! The files that ssh reads for a chain of logins: a configuration, the pinned host keys, and a private key for each hop.

use std::fmt::Write;

use dsau_transfer::route::Hop;

/// The name of the configuration, after the prefix.
pub const CONFIG: &str = "config";

/// The name by which the configuration knows the last hop.
pub const TARGET: &str = "target";

/// The options of all hops. A dead connection is noticed within 20 seconds, and the packets keep the entries of routers alive.
const OPTIONS: &str = "\
    BatchMode yes
    CheckHostIP no
    ConnectTimeout 10
    GlobalKnownHostsFile /dev/null
    IdentitiesOnly yes
    IdentityAgent none
    PreferredAuthentications publickey
    ServerAliveCountMax 3
    ServerAliveInterval 5
    StrictHostKeyChecking yes
    UpdateHostKeys no
";

/// The names and contents of the files. Each name begins with `prefix`, and is relative to the directory in which ssh runs.
pub fn files(prefix: &str, hops: &[&Hop], proxy_command: Option<&str>) -> Vec<(String, String)> {
    let mut files = Vec::new();
    let mut config = String::new();
    let mut known_hosts = String::new();
    let mut proxy = proxy_command.map(|command| format!("ProxyCommand {command}"));
    for (number, hop) in (1..).zip(hops) {
        // ssh shows `key_alias` if the key differs. Two hops may have the same address, in different networks.
        let name = hop.host.to_ascii_lowercase();
        let (alias, key_alias) = if number == hops.len() {
            (TARGET.into(), name)
        } else {
            (format!("jump{number}"), format!("{name}/jump{number}"))
        };
        let key_file = format!("{prefix}key{number}");
        let Hop { user, host, port, .. } = hop;
        let _ = writeln!(
            config,
            "Host {alias}\n    HostName {host}\n    Port {port}\n    User \"{user}\""
        );
        let _ = writeln!(config, "    IdentityFile {key_file}\n    HostKeyAlias {key_alias}");
        if let Some(proxy) = proxy.replace(format!("ProxyJump {alias}")) {
            let _ = writeln!(config, "    {proxy}");
        }
        for key in &hop.host_keys {
            let _ = writeln!(known_hosts, "{key_alias} {key}");
        }
        files.push((key_file, hop.private_key.clone()));
    }

    let _ = write!(
        config,
        "Host *\n    UserKnownHostsFile {prefix}known_hosts\n    {OPTIONS}"
    );
    files.push((format!("{prefix}known_hosts"), known_hosts));
    files.push((format!("{prefix}{CONFIG}"), config));
    files
}
