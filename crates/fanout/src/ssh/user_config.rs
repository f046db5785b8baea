//! What the configuration of ssh says about sharing connections, ciphers and the way to a host. The files are read here because
//! `ssh -G` would need a process for each host. Where this reader is in doubt, as with an `Include` that it cannot follow, it assumes that
//! the user has configured the matter, and leaves it to ssh.

use std::io::Read;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

/// How much of a configuration file is read, in bytes.
const FILE_LIMIT: u64 = 1 << 20;

/// How deeply `Include` lines are followed.
const MAX_INCLUDE_DEPTH: u32 = 16;

/// The settings that matter here, of ssh_config(5) for this user and this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserConfig {
    /// The first line that shares connections its own way (`ControlMaster`), or that makes sessions differ between hosts:
    /// `FILE:LINE: keyword`. Connections are left to ssh then.
    pub custom_multiplexing: Option<String>,
    /// Patterns of the environment variables for all hosts (`SendEnv`).
    pub send: Vec<String>,
    /// Patterns of the hosts that ssh does not connect to by their plain name (`HostName`, `ProxyJump`, `BindAddress`).
    /// `*`: it may be any host.
    pub indirect: Vec<String>,
    /// The configuration sets `Ciphers`, or includes a file that may do so.
    pub ciphers: bool,
    /// The configuration makes sessions interactive (`RemoteCommand`), or includes a file that may do so.
    pub interactive: bool,
    /// The keyword of each line that [`UserConfig::sets`] knows, with the patterns of its hosts.
    logins: Vec<(String, Vec<String>)>,
    /// The patterns of each `Host` and `Match host` line.
    sections: Vec<Vec<String>>,
}

impl UserConfig {
    /// Whether a line with the keyword `user`, `port`, `proxyjump`, `proxycommand` or `connecttimeout` may apply to this host.
    pub fn sets(&self, keyword: &str, host: &str) -> bool {
        self.logins
            .iter()
            .any(|(line_keyword, patterns)| line_keyword == keyword && selects(patterns, host))
    }

    /// Whether a `Host` or `Match host` section applies to `name` but not to `other`, such as `web1` and `web1.example.com`.
    pub fn has_own_section(&self, name: &str, other: &str) -> bool {
        self.sections
            .iter()
            .any(|patterns| selects(patterns, name) && !selects(patterns, other))
    }

    /// Whether ssh would connect to this name and port 22 or the given one, and do nothing else.
    pub fn connects_directly(&self, host: &str) -> bool {
        let host = host.to_lowercase();
        !self
            .indirect
            .iter()
            .any(|pattern| matches_pattern(&pattern.to_lowercase(), &host))
    }
}

/// Whether the host matches one of the patterns, and none that is negated with `!`.
fn selects(patterns: &[String], host: &str) -> bool {
    let matches = |pattern: &str| matches_pattern(&pattern.to_lowercase(), &host.to_lowercase());
    let is_excluded = || {
        patterns
            .iter()
            .filter_map(|pattern| pattern.strip_prefix('!'))
            .any(matches)
    };
    patterns.iter().any(|pattern| matches(pattern)) && !is_excluded()
}

/// Keywords that change where and how ssh connects, that need the address of the connection, or that run something whose
/// output would go into the connection (it is the standard output of a control master).
const INDIRECT: &[&str] = &[
    "addressfamily",
    "bindaddress",
    "bindinterface",
    "canonicaldomains",
    "canonicalizehostname",
    "checkhostip",
    "gssapitrustdns",
    "hostname",
    "localcommand",
    "permitlocalcommand",
    "port",
    "proxycommand",
    "proxyjump",
    "proxyusefdpass",
    "tcpkeepalive",
    "verifyhostkeydns",
];

const UNREADABLE: &str = "cannot be read";

/// Reads the files of this user and of this machine, with those that they include.
pub fn read() -> UserConfig {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
    let home = user.map(|user| user.dir.join(".ssh"));
    let mut found = UserConfig::default();
    let system = Path::new("/etc/ssh");
    for (dir, file) in [(home.as_deref(), "config"), (Some(system), "ssh_config")] {
        if let Some(dir) = dir {
            read_file(&dir.join(file), dir, Scope::all(), 0, &mut found);
        }
    }
    found
}

/// The hosts that a line applies to.
#[derive(Clone)]
struct Scope {
    /// The line is certain to apply to all hosts.
    is_general: bool,
    /// Patterns that cover at least the hosts that the line applies to, and perhaps more. A pattern that begins with `!` excludes hosts.
    patterns: Vec<String>,
}

impl Scope {
    fn all() -> Self {
        Scope {
            is_general: true,
            patterns: vec!["*".into()],
        }
    }
}

fn read_file(path: &Path, base: &Path, scope: Scope, depth: u32, found: &mut UserConfig) {
    let mut text = Vec::new();
    let opened = std::fs::File::open(path).and_then(|file| file.take(FILE_LIMIT).read_to_end(&mut text));
    match opened {
        Ok(_) => scan(&text, path, base, scope, depth, found),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(_) => note_custom_multiplexing(found, path, 0, UNREADABLE),
    }
}

/// Records a line because of which connections are left to ssh. `what` is its keyword, or [`UNREADABLE`].
fn note_custom_multiplexing(found: &mut UserConfig, path: &Path, line: usize, what: &str) {
    // A file that cannot be read, or an `Include` that cannot be followed, may set anything.
    let unknown = matches!(what, "include" | UNREADABLE);
    found.ciphers |= unknown;
    found.interactive |= unknown;
    let text = || format!("{}:{line}: {what}", path.display());
    found.custom_multiplexing.get_or_insert_with(text);
}

/// Adds the settings in the text of one file to `found`. `scope` has the hosts of the lines before the first Host or Match line. `base` is
/// the directory for relative paths after `Include`.
fn scan(text: &[u8], path: &Path, base: &Path, mut scope: Scope, depth: u32, found: &mut UserConfig) {
    let is_file_general = scope.is_general;
    for (number, line) in (1..).zip(text.lines()) {
        let words = words(line);
        let Some((keyword, rest)) = words.split_first() else {
            continue;
        };

        let keyword = keyword.to_ascii_lowercase();
        if matches!(
            keyword.as_str(),
            "user" | "port" | "proxyjump" | "proxycommand" | "connecttimeout"
        ) {
            found.logins.push((keyword.clone(), scope.patterns.clone()));
        }
        match keyword.as_str() {
            "host" => {
                scope.is_general = is_file_general && rest == ["*"];
                scope.patterns = rest.to_vec();
                found.sections.push(scope.patterns.clone());
            }
            "match" => {
                // Most conditions are not evaluated here, so the section may apply to any host, unless it begins with a list of hosts. It
                // is certain to apply to all with `all`, or with `final all`, which ssh applies in its second pass.
                let words = rest.join(" ").to_ascii_lowercase();
                scope = Scope::all();
                scope.is_general = is_file_general && (words == "all" || words == "final all");
                if let ["host" | "originalhost", patterns, ..] = Vec::from_iter(words.split(' '))[..] {
                    scope.patterns = patterns.split(',').map(String::from).collect();
                    found.sections.push(scope.patterns.clone());
                }
            }
            special if INDIRECT.contains(&special) => found.indirect.extend(scope.patterns.iter().cloned()),
            "remotecommand" | "sessiontype" | "forkafterauthentication" | "stdinnull" => found.interactive = true,
            "controlmaster" | "controlpath" | "controlpersist" | "setenv" => {
                note_custom_multiplexing(found, path, number, &keyword)
            }
            // Variables can be sent from here only if all hosts get them, and none is taken back with `-`.
            "sendenv" if scope.is_general && !rest.iter().any(|word| word.starts_with('-')) => {
                found.send.extend(rest.iter().cloned());
            }
            "sendenv" => note_custom_multiplexing(found, path, number, &keyword),
            "ciphers" => found.ciphers = true,
            "include" if depth >= MAX_INCLUDE_DEPTH => note_custom_multiplexing(found, path, number, &keyword),
            "include" => {
                for word in rest {
                    match included(word, base) {
                        Some(files) => {
                            for file in files {
                                read_file(&file, base, scope.clone(), depth + 1, found);
                            }
                        }
                        None => note_custom_multiplexing(found, path, number, &keyword),
                    }
                }
            }
            _ => {}
        }
    }
}

/// The keyword and the arguments of a line, `keyword value` or `keyword=value`. Double quotes around a word are removed.
fn words(line: &[u8]) -> Vec<String> {
    let line = line.to_str_lossy();
    let line = line.trim();
    if line.starts_with('#') {
        return Vec::new();
    }

    let (keyword, rest) = line
        .split_once(|c: char| c.is_whitespace() || c == '=')
        .unwrap_or((line, ""));
    let rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '=');
    let arguments = rest.split_whitespace().map(|word| word.trim_matches('"'));
    std::iter::once(keyword)
        .chain(arguments)
        .filter(|word| !word.is_empty())
        .map(String::from)
        .collect()
}

/// The files that a word after `Include` names. None: only ssh can expand it.
fn included(word: &str, base: &Path) -> Option<Vec<PathBuf>> {
    if word.starts_with('~') || word.contains(['%', '$', '[', '\\']) {
        return None;
    }

    let path = base.join(word);
    let dir = path.parent()?;
    let name = path.file_name()?.to_str()?;
    if dir.to_str()?.contains(['*', '?']) {
        return None;
    }
    if !name.contains(['*', '?']) {
        return Some(vec![path]);
    }

    let Ok(entries) = std::fs::read_dir(dir) else {
        return Some(Vec::new());
    };

    let is_included = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|found| matches_pattern(name, &found.to_string_lossy()))
    };
    let paths = entries.flatten().map(|entry| entry.path());
    Some(paths.filter(is_included).collect())
}

/// Whether a name matches a pattern of `*` and `?`.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let pattern = pattern.as_bytes();
    let name = name.as_bytes();
    let mut p = 0;
    let mut n = 0;
    // The position of the last `*` in the pattern, and where its match ends in the name.
    let mut star = None;
    while n < name.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, n));
                p += 1;
            }
            Some(&b) if b == b'?' || b == name[n] => {
                p += 1;
                n += 1;
            }
            _ => match star {
                Some((star_at, match_end)) => {
                    // The last star takes one more byte.
                    p = star_at + 1;
                    n = match_end + 1;
                    star = Some((star_at, n));
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|&b| b == b'*')
}

/// The variables of this process that match a pattern, as `NAME=value`.
pub fn environment(patterns: &[String]) -> Vec<BString> {
    use std::os::unix::ffi::OsStringExt;
    let wanted = |name: &std::ffi::OsStr| {
        patterns
            .iter()
            .any(|pattern| matches_pattern(pattern, &name.to_string_lossy()))
    };
    std::env::vars_os()
        .filter(|(name, _)| wanted(name))
        .map(|(name, value)| {
            let mut entry = name.into_vec();
            entry.push(b'=');
            entry.extend(value.into_vec());
            BString::from(entry)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> UserConfig {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("config"), text).unwrap();
        std::fs::create_dir(dir.path().join("more.d")).unwrap();
        std::fs::write(dir.path().join("more.d/a.conf"), "Host x\n  SendEnv A_*\n").unwrap();
        std::fs::write(dir.path().join("more.d/b.txt"), "ControlPath none\n").unwrap();
        std::fs::write(dir.path().join("plain"), "SendEnv Q\n").unwrap();
        std::fs::write(dir.path().join("special"), "BindAddress 10.0.0.1\n").unwrap();
        let mut found = UserConfig::default();
        read_file(&dir.path().join("config"), dir.path(), Scope::all(), 0, &mut found);
        found.custom_multiplexing = found
            .custom_multiplexing
            .map(|own| own.rsplit('/').next().unwrap_or_default().to_string());
        found
    }

    #[test]
    fn users_own_multiplexing_is_found() {
        assert_eq!(
            of("Host a\n  controlpath=/x\n").custom_multiplexing.as_deref(),
            Some("config:2: controlpath")
        );
        assert_eq!(
            of("Host a\nControlMaster auto").custom_multiplexing.as_deref(),
            Some("config:2: controlmaster")
        );
        assert_eq!(
            of("Include more.d/*.conf").custom_multiplexing.as_deref(),
            Some("a.conf:2: sendenv")
        );
        assert!(of("Include more.d/*").custom_multiplexing.is_some());
        assert_eq!(
            of("Include ~/x").custom_multiplexing.as_deref(),
            Some("config:1: include")
        );
        assert_eq!(
            of("Include config").custom_multiplexing.as_deref(),
            Some("config:1: include")
        );
        assert_eq!(of("#ControlPath x\nHost a\n User b\n").custom_multiplexing, None);
        assert_eq!(of("Include missing gone.d/*\n").custom_multiplexing, None);
    }

    #[test]
    fn send_env_for_all_hosts_is_read() {
        let found = of("SendEnv LANG \"LC_*\"\nHost *\nSendEnv B\nInclude plain\n");
        assert_eq!(
            (found.custom_multiplexing, found.send),
            (None, ["LANG", "LC_*", "B", "Q"].map(String::from).to_vec())
        );
        assert_eq!(
            of("Host a\n SendEnv X\n").custom_multiplexing.as_deref(),
            Some("config:2: sendenv")
        );
        assert_eq!(of("Match all\n SendEnv X\n").custom_multiplexing, None);
        assert_eq!(of("Match final all\n SendEnv X\n").custom_multiplexing, None);
        let got = environment(&["PAT?".into(), "CARGO_PKG_NA*".into()]);
        assert!(got.iter().any(|entry| entry.starts_with(b"PATH=")), "{got:?}");
        assert!(got.contains(&BString::from(concat!("CARGO_PKG_NAME=", env!("CARGO_PKG_NAME")))));
    }

    #[test]
    fn indirect_hosts_are_found() {
        let text = "User x\nHost a* !ab\n HostName b\nHost C\n User y\nHost D\n proxyjump=g\n";
        let found = of(text);
        let direct = ["a1", "ab", "c", "d", "D", "e"].map(|host| found.connects_directly(host));
        assert_eq!(direct, [false, false, true, false, false, true]);
        assert!(!of("Port 23\n").connects_directly("a"));
        assert!(!of("Host a\nMatch exec false\n ProxyCommand x\n").connects_directly("b"));
        assert!(of("Host a\n Include special\n").connects_directly("b"));
        assert!(!of("Host a\n Include special\n").connects_directly("a"));
        assert!(!of("Include special\n").connects_directly("b"));
        assert!(!of("Match user x\n Include special\n").connects_directly("b"));
    }

    #[test]
    fn user_applies_to_its_hosts() {
        let found = of("Host a* !ab\n User x\nHost b\n Port 23\nMatch host c,d\n User=y\n");
        let hosts = ["a1", "ab", "b", "d", "e"];
        assert_eq!(
            hosts.map(|host| found.sets("user", host)),
            [true, false, false, true, false]
        );
        assert!(of("Match exec x\n User y\n").sets("user", "a"));
    }

    #[test]
    fn ciphers_are_found_in_all_files() {
        for text in [
            "Host a\n Ciphers=aes128-ctr\n",
            "ciphers +x\n",
            "Include ~/x\n",
            "Include config\n",
        ] {
            assert!(of(text).ciphers, "{text}");
        }
        assert!(!of("#Ciphers x\nHost a\n MACs y\n SendEnv Z\nInclude plain\n").ciphers);
    }

    #[test]
    fn patterns_match() {
        for (pattern, name, yes) in [
            ("LC_*", "LC_ALL", true),
            ("LC_*", "LANG", false),
            ("*a*b", "xaybzb", true),
            ("*a*b", "xaybz", false),
            ("?", "", false),
            ("*", "", true),
        ] {
            assert_eq!(matches_pattern(pattern, name), yes, "{pattern} {name}");
        }
    }
}
