//! Host keys: fingerprints, known_hosts, and the configuration of ssh for a host.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use dsau_base::digest::{base64, from_base64, sha256};

/// The public key of a host or user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PublicKey {
    /// The type: `ssh-ed25519`.
    pub kind: String,
    /// The key in base64.
    pub blob: String,
}

impl PublicKey {
    /// Reads `TYPE BLOB [comment]`. None: not a public key, whose blob must begin with the same type.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let kind = words.next()?;
        let blob = words.next()?;
        let bytes = from_base64(blob.as_bytes())?;
        // The blob begins with the length of the type, and the type.
        let size = usize::try_from(u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?)).ok()?;
        (bytes.get(4..4 + size)? == kind.as_bytes()).then(|| PublicKey {
            kind: kind.to_string(),
            blob: blob.to_string(),
        })
    }

    /// The fingerprint as `ssh-keygen -l` shows it: `SHA256:…`.
    pub fn fingerprint(&self) -> String {
        let bytes = from_base64(self.blob.as_bytes()).unwrap_or_default();
        format!("SHA256:{}", base64(&sha256(&bytes), false))
    }

    /// The type without prefix and size: `ED25519`.
    pub fn short_kind(&self) -> String {
        let kind = self.kind.trim_start_matches("ssh-");
        kind.split('-').next().unwrap_or(kind).to_ascii_uppercase()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.blob)
    }
}

/// The name of a host in known_hosts: `[name]:port` unless the port is 22.
pub fn known_name(name: &str, port: u16) -> String {
    match port {
        22 => name.to_ascii_lowercase(),
        _ => format!("[{}]:{port}", name.to_ascii_lowercase()),
    }
}

/// The keys in the output of ssh-keyscan(1), each once.
pub fn scanned(output: &str) -> Vec<PublicKey> {
    let mut keys = Vec::new();
    for line in output.lines().filter(|line| !line.starts_with('#')) {
        let key = line
            .split_once(char::is_whitespace)
            .and_then(|(_, key)| PublicKey::parse(key));
        if let Some(key) = key
            && !keys.contains(&key)
        {
            keys.push(key);
        }
    }
    keys
}

/// Makes `.ssh` with mode 0700 if it is missing.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).recursive(true).create(dir)
}

/// Names with a pinned host key, without hashed names and patterns. Only for choosing which name to try first: ssh
/// decides what is trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pinned(HashSet<Vec<u8>>);

impl Pinned {
    /// Reads the known_hosts files of the user with this home directory, those of csshsetup and those of the machine.
    pub fn look(home: &Path) -> Self {
        let ssh_dir = home.join(".ssh");
        let groups = fs::read_dir(ssh_dir.join("dsau/known_hosts.d"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let files = ["known_hosts", "known_hosts2"].map(|name| ssh_dir.join(name));
        let system = ["ssh_known_hosts", "ssh_known_hosts2"].map(|name| Path::new("/etc/ssh").join(name));
        let mut pinned = Pinned::default();
        for file in files.into_iter().chain(system).chain(groups) {
            pinned.read(&fs::read(file).unwrap_or_default());
        }
        pinned
    }

    fn read(&mut self, text: &[u8]) {
        for line in text.lines() {
            let Some(names) = line.fields().next() else {
                continue;
            };
            // Lines with a marker, such as `@revoked` or `@cert-authority`, pin no name.
            if names.starts_with_str("@") {
                continue;
            }
            let plain_names = names
                .split_str(",")
                .filter(|name| name.find_byteset(b"#|*?!").is_none());
            self.0.extend(plain_names.map(<[u8]>::to_ascii_lowercase));
        }
    }

    /// Whether a key is pinned for this name at port 22.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains(name.to_ascii_lowercase().as_bytes())
    }
}

/// The option that makes ssh expect the host key of `name`. ssh looks an alias up as it is, without adding the port.
pub fn alias_option(name: &str, port: Option<u16>) -> String {
    match port.filter(|port| *port != 22) {
        Some(port) => format!("HostKeyAlias=[{name}]:{port}"),
        None => format!("HostKeyAlias={name}"),
    }
}

/// The pinned keys in a known_hosts file by their names, without hashed names, patterns and marked lines.
pub fn keys_by_name(text: &str) -> HashMap<String, Vec<PublicKey>> {
    let mut found: HashMap<String, Vec<PublicKey>> = HashMap::new();
    for line in text.lines().filter(|line| !line.starts_with(['#', '@', '|'])) {
        let Some((names, key)) = line.split_once(char::is_whitespace) else {
            continue;
        };
        let Some(key) = PublicKey::parse(key) else { continue };
        for name in names.split(',').filter(|name| !name.contains(['*', '?', '!'])) {
            found.entry(name.to_ascii_lowercase()).or_default().push(key.clone());
        }
    }
    found
}

/// The configuration of ssh for a host (`ssh -G`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostConfig {
    /// The name that ssh was given. Old versions of ssh do not print it.
    pub given_name: String,
    /// The name or address to connect to.
    pub hostname: String,
    pub port: u16,
    /// The login name.
    pub user: Option<String>,
    /// The name to look up in known_hosts instead (`HostKeyAlias`).
    pub alias: Option<String>,
    /// The name in known_hosts.
    pub known_as: String,
    /// The user's known_hosts files. ssh adds keys to the first.
    pub known_files: Vec<PathBuf>,
    /// The private keys that ssh tries.
    pub identities: Vec<PathBuf>,
    /// Whether ssh also looks up the address (`CheckHostIP`).
    pub check_address: bool,
    /// The allowed key exchanges, in order of preference.
    pub exchanges: Vec<String>,
    /// Whether ssh connects through a proxy (`ProxyCommand`, `ProxyJump`).
    pub proxied: bool,
    pub proxy_command: Option<String>,
    /// The jump hosts, each as `[USER@]HOST[:PORT]`.
    pub jumps: Vec<String>,
}

impl HostConfig {
    /// Reads the output of `ssh -G`. `home` replaces a leading `~`.
    pub fn parse(output: &str, home: &Path) -> Self {
        let mut found = HostConfig {
            port: 22,
            ..HostConfig::default()
        };
        let place = |text: &str| match text.strip_prefix("~/") {
            Some(rest) => home.join(rest),
            None => PathBuf::from(text),
        };
        for line in output.lines() {
            let (key, value) = line.split_once(' ').unwrap_or((line, ""));
            match key {
                "host" => found.given_name = value.to_string(),
                "hostname" => found.hostname = value.to_string(),
                "port" => found.port = value.parse().unwrap_or(22),
                "user" => found.user = Some(value.to_string()),
                "hostkeyalias" if value != "none" => found.alias = Some(value.to_ascii_lowercase()),
                "checkhostip" => found.check_address = value == "yes" || value == "true",
                "kexalgorithms" => found.exchanges = value.split(',').map(str::to_string).collect(),
                "proxycommand" if value != "none" => found.proxy_command = Some(value.into()),
                "proxyjump" if value != "none" => found.jumps = value.split(',').map(str::to_string).collect(),
                "userknownhostsfile" => found.known_files = value.split_whitespace().map(place).collect(),
                "identityfile" => found.identities.push(place(value)),
                _ => {}
            }
        }

        found.proxied = found.proxy_command.is_some() || !found.jumps.is_empty();
        found.known_as = found
            .alias
            .clone()
            .unwrap_or_else(|| known_name(&found.hostname, found.port));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    #[test]
    fn public_key_must_contain_its_type() {
        let key = PublicKey::parse(&format!("{KEY} root@h")).unwrap();
        assert_eq!((key.to_string().as_str(), key.short_kind().as_str()), (KEY, "ED25519"));
        assert_eq!(PublicKey::parse(&KEY.replace("ssh-ed25519", "ssh-rsa")), None);
        assert_eq!(PublicKey::parse("ssh-ed25519 AAAA"), None);
        assert_eq!(PublicKey::parse("ssh-ed25519 !!!!"), None);
    }

    #[test]
    fn fingerprint_matches_ssh_keygen() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("k.pub");
        fs::write(&file, format!("{KEY}\n")).unwrap();
        testkit::needs!("ssh-keygen");
        let out = std::process::Command::new("ssh-keygen")
            .arg("-lf")
            .arg(&file)
            .output()
            .unwrap();
        let shown = String::from_utf8_lossy(&out.stdout).into_owned();
        let fingerprint = PublicKey::parse(KEY).unwrap().fingerprint();
        assert_eq!(shown.split_whitespace().nth(1), Some(fingerprint.as_str()));
    }

    #[test]
    fn keyscan_output_is_read() {
        let text = format!("# h:22 SSH-2.0-OpenSSH_9.2p1\nh {KEY}\nh {KEY}\n[h]:2222 garbage x\n");
        assert_eq!(scanned(&text).len(), 1);
    }

    #[test]
    fn plain_pinned_names_are_found() {
        let home = tempfile::tempdir().unwrap();
        let groups = home.path().join(".ssh/dsau/known_hosts.d");
        fs::create_dir_all(&groups).unwrap();
        let text = format!(
            "# h0 {KEY}\n|1|c2FsdA==|aGFzaA== {KEY}\nH1,10.0.0.1 {KEY}\n@revoked h2 {KEY}\n*.net,!h3.net {KEY}\n\n"
        );
        fs::write(home.path().join(".ssh/known_hosts"), text).unwrap();
        fs::write(groups.join("web"), format!("h4 {KEY}\n")).unwrap();

        let pinned = Pinned::look(home.path());
        for name in ["h1", "H1", "10.0.0.1", "h4"] {
            assert!(pinned.has(name), "{name}");
        }
        for name in ["h0", "#", "h2", "h3.net", "@revoked"] {
            assert!(!pinned.has(name), "{name}");
        }
        assert_eq!(Pinned::look(&groups), Pinned::look(Path::new("/nowhere")));
    }

    #[test]
    fn keys_are_found_by_name() {
        let text = format!("N1,10.0.0.1 {KEY}\n|1|c2FsdA==|aGFzaA== {KEY}\n@revoked n2 {KEY}\n*.net {KEY}\nn3 x\n");
        let found = keys_by_name(&text);
        let mut names: Vec<&String> = found.keys().collect();
        names.sort();
        assert_eq!(names, ["10.0.0.1", "n1"]);
        assert_eq!(found["n1"][0].to_string(), KEY);
    }

    #[test]
    fn effective_configuration_is_read() {
        let text = "user root\nhostname 10.0.0.1\nport 2222\nidentityfile ~/.ssh/id_rsa\nidentityfile /k\n\
                    userknownhostsfile /root/.ssh/known_hosts /root/.ssh/known_hosts2\n";
        let found = HostConfig::parse(text, Path::new("/home/x"));
        assert_eq!(found.known_as, "[10.0.0.1]:2222");
        assert_eq!(found.identities, [Path::new("/home/x/.ssh/id_rsa"), Path::new("/k")]);
        assert_eq!(found.known_files[0], Path::new("/root/.ssh/known_hosts"));
    }
}
