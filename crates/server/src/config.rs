//! The settings of cfservd.conf(5).

use std::collections::HashSet;
use std::ffi::OsString;
use std::net::IpAddr;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::rules::{AccessRule, AccessRules, HostPattern, Peer, denies, grants, names_needed};
use dsau_base::sys::process::split;
use dsau_policy::{self as policy, Body, Context, PolicyError, Pos, Program, Section};
use dsau_transfer::sync::Compress;

/// The settings of the server. The default admits nobody.
#[derive(Clone, Debug)]
pub struct Config {
    /// `admit`, `grant` and `deny`.
    pub access: AccessRules,
    /// `AllowConnectionsFrom`: if set, no other address may connect.
    pub allow: Option<Vec<HostPattern>>,
    /// `DenyConnectionsFrom`.
    pub deny: Vec<HostPattern>,
    /// `AllowMultipleConnectionsFrom`: other addresses have one connection at a time.
    pub multiple: Vec<HostPattern>,
    /// `TrustKeysFrom`: an unknown key is accepted and stored.
    pub trust: Vec<HostPattern>,
    /// `DynamicAddresses`: a known key is accepted from another address.
    pub dynamic: Vec<HostPattern>,
    /// `MaxConnections`.
    pub max_connections: usize,
    /// `AllowUsers`: who may start the agent.
    pub users: Vec<String>,
    /// `cfrunCommand`, split at blanks.
    pub command: Vec<BString>,
    /// `LogAllConnections`.
    pub log_all: bool,
    /// `LastSeen`: record which clients came.
    pub last_seen: bool,
    /// `BindToInterface`.
    pub bind: Option<IpAddr>,
    /// `DenyBadClocks`: refuse a client whose clock is more than an hour off.
    pub deny_bad_clocks: bool,
    /// `ExcludeWorkFiles`: serve neither version control directories nor the files of editors.
    pub exclude_work_files: bool,
    /// `Compress`: pack replies for clients that ask for it.
    pub compress: bool,
    /// The classes that are defined on this host.
    pub classes: HashSet<BString>,
    /// `$(fqhost)`, in lower case.
    pub own_name: String,
    /// Variables added to the environment of the agent.
    pub env: Vec<(OsString, OsString)>,
    /// The words before the command that starts the agent (`--launcher`).
    pub launcher: Vec<BString>,
}

/// Why a host may not connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ConnectionRefusal {
    #[error("Denying connection from non-authorized IP (AllowConnectionsFrom)")]
    NotAllowed,
    #[error("Denying connection from non-authorized IP (DenyConnectionsFrom)")]
    Denied,
    #[error("Denying repeated connection (AllowMultipleConnectionsFrom)")]
    Repeated,
}

/// Why a user may not start the agent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentRefusal {
    #[error("user {0} is not in AllowUsers")]
    User(String),
    #[error("no cfrunCommand with an absolute path is defined")]
    NoCommand,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            access: AccessRules::default(),
            allow: None,
            deny: Vec::new(),
            multiple: Vec::new(),
            trust: Vec::new(),
            dynamic: Vec::new(),
            max_connections: 10,
            users: Vec::new(),
            command: Vec::new(),
            log_all: false,
            last_seen: true,
            bind: None,
            deny_bad_clocks: true,
            exclude_work_files: false,
            compress: true,
            classes: HashSet::new(),
            own_name: String::new(),
            env: Vec::new(),
            launcher: Vec::new(),
        }
    }
}

impl Config {
    /// Reads the settings from a policy; also returns warnings. An invalid word in a list that grants something is a warning
    /// and matches no host. In a list that forbids something it is an error, because the rule would seem to be in force.
    pub(crate) fn from_program(program: &Program) -> Result<(Self, Vec<PolicyError>), Vec<PolicyError>> {
        let first_file = program.files.first().and_then(|file| file.to_str());
        let mut read = ConfigReader {
            context: &program.context,
            top: Pos {
                file: Arc::from(first_file.unwrap_or("cfservd.conf")),
                line: 1,
                col: 1,
            },
            errors: Vec::new(),
            warnings: Vec::new(),
        };
        let config = Config {
            access: AccessRules {
                admit: read.rules(program, Section::Admit),
                deny: read.rules(program, Section::Deny),
            },
            // An empty list allows nobody; without the list everybody is allowed.
            allow: program
                .context
                .is_set("AllowConnectionsFrom")
                .then(|| read.hosts("AllowConnectionsFrom", ListKind::Grants)),
            deny: read.hosts("DenyConnectionsFrom", ListKind::Forbids),
            multiple: read.hosts("AllowMultipleConnectionsFrom", ListKind::Grants),
            trust: read.hosts("TrustKeysFrom", ListKind::Grants),
            dynamic: read.hosts("DynamicAddresses", ListKind::Grants),
            max_connections: read.number("MaxConnections", 10),
            users: read.words("AllowUsers"),
            command: read.text("cfrunCommand").map_or_default(|text| split(&text)),
            log_all: read.switch("LogAllConnections", false),
            last_seen: read.switch("LastSeen", true),
            bind: read.address("BindToInterface"),
            deny_bad_clocks: read.switch("DenyBadClocks", true),
            exclude_work_files: read.switch("ExcludeWorkFiles", false),
            compress: read.compress(),
            classes: program.context.classes().into_iter().collect(),
            own_name: read.text("fqhost").unwrap_or_default().to_string().to_ascii_lowercase(),
            env: Vec::new(),
            launcher: Vec::new(),
        };
        if read.errors.is_empty() {
            read.warnings.sort_by(|a, b| a.pos.cmp(&b.pos));
            Ok((config, read.warnings))
        } else {
            Err(read.errors)
        }
    }

    /// Why a host may not connect; `None` if it may.
    pub fn refuses_connection(&self, peer: &Peer) -> Option<ConnectionRefusal> {
        if self.allow.as_ref().is_some_and(|allow| !grants(allow, peer)) {
            return Some(ConnectionRefusal::NotAllowed);
        }
        denies(&self.deny, peer).then_some(ConnectionRefusal::Denied)
    }

    /// Why a user may not start the agent; `None` if they may.
    pub fn refuses_agent(&self, user: &str) -> Option<AgentRefusal> {
        if !self.users.iter().any(|allowed| allowed == user) {
            return Some(AgentRefusal::User(user.into()));
        }
        match self.command.first() {
            Some(program) if program.starts_with(b"/") => None,
            _ => Some(AgentRefusal::NoCommand),
        }
    }

    /// Whether the rules for connections contain host names.
    pub fn names_needed_to_connect(&self) -> bool {
        [&self.deny, &self.multiple]
            .into_iter()
            .chain(&self.allow)
            .any(|list| names_needed(list))
    }

    pub(crate) fn names_needed(&self) -> bool {
        self.access.names_needed()
            || self.names_needed_to_connect()
            || names_needed(&self.trust)
            || names_needed(&self.dynamic)
    }
}

/// What a host list does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListKind {
    Grants,
    Forbids,
}

struct ConfigReader<'a> {
    context: &'a Context,
    /// The start of the first file. It stands in for the position of a variable that has none.
    top: Pos,
    errors: Vec<PolicyError>,
    warnings: Vec<PolicyError>,
}

fn policy_error(pos: Pos, message: String) -> PolicyError {
    PolicyError {
        pos,
        message,
        hint: None,
        excerpt: None,
        kind: None,
    }
}

impl ConfigReader<'_> {
    fn error(&mut self, pos: Pos, message: String) {
        self.errors.push(policy_error(pos, message));
    }

    /// Where a variable is set.
    fn place_of(&self, name: &str) -> Pos {
        self.context
            .placed_list(name)
            .into_iter()
            .find_map(|(_, pos)| pos)
            .unwrap_or_else(|| self.top.clone())
    }

    fn text(&self, name: &str) -> Option<BString> {
        self.context.is_set(name).then(|| {
            let value = self.context.get(name).unwrap_or_default();
            self.context.expand(value.as_ref())
        })
    }

    fn words(&self, name: &str) -> Vec<String> {
        let separator = self.context.split();
        self.context
            .list(name)
            .iter()
            .flat_map(|word| split_list(word.as_ref(), separator))
            .collect()
    }

    fn switch(&mut self, name: &'static str, default: bool) -> bool {
        let Some(text) = self.text(name) else {
            return default;
        };
        match text.to_str_lossy().to_ascii_lowercase().as_str() {
            "on" | "true" | "yes" => true,
            "off" | "false" | "no" => false,
            other => {
                self.error(self.place_of(name), format!("{name} = ( {other} ) must be on or off"));
                default
            }
        }
    }

    /// Whether replies may be compressed. With both `auto` and `on`, each client chooses.
    fn compress(&mut self) -> bool {
        let Some(text) = self.text("Compress") else {
            return true;
        };
        let setting = Compress::named(&text);
        if setting.is_none() {
            self.error(
                self.place_of("Compress"),
                format!("Compress must be auto, on or off, not {text}"),
            );
        }
        setting != Some(Compress::Off)
    }

    fn number(&mut self, name: &'static str, default: usize) -> usize {
        let Some(text) = self.text(name) else {
            return default;
        };
        match text.to_str().ok().and_then(|text| text.trim().parse().ok()) {
            Some(number) if number > 0 => number,
            _ => {
                self.error(
                    self.place_of(name),
                    format!("{name} = ( {text} ) must be a positive number"),
                );
                default
            }
        }
    }

    fn address(&mut self, name: &'static str) -> Option<IpAddr> {
        let text = self.text(name)?;
        let address = text.to_str().ok().and_then(|text| text.trim().parse().ok());
        if address.is_none() {
            self.error(self.place_of(name), format!("{name} = ( {text} ) is not an address"));
        }
        address
    }

    fn hosts(&mut self, name: &'static str, list: ListKind) -> Vec<HostPattern> {
        let mut patterns = Vec::new();
        for (word, pos) in self.context.placed_list(name) {
            let pos = pos.unwrap_or_else(|| self.top.clone());
            patterns.extend(self.patterns(word.as_ref(), &pos, name, list));
        }
        patterns
    }

    /// Parses one word of a host list. `what` names the list in messages.
    fn patterns(&mut self, word: &BStr, pos: &Pos, what: &str, list: ListKind) -> Vec<HostPattern> {
        let domain = match self.context.get("domain").map(|domain| domain.to_string()) {
            Some(domain) if !domain.is_empty() && domain != "undefined.domain" => Some(domain),
            // Clients are matched by their full names. Without a domain, `web1` in a list that forbids would match nobody, so it stands for
            // `web1` in any domain.
            _ if list == ListKind::Forbids => Some("*".to_string()),
            _ => None,
        };
        match HostPattern::parse(word, self.context.split(), domain.as_deref()) {
            Ok(patterns) => patterns,
            Err(error) => {
                match list {
                    ListKind::Grants => {
                        let message = format!("{what}: {error}; it matches no host");
                        self.warnings.push(policy_error(pos.clone(), message));
                    }
                    ListKind::Forbids => self.error(pos.clone(), format!("{what}: {error}")),
                }
                Vec::new()
            }
        }
    }

    fn rules(&mut self, program: &Program, section: Section) -> Vec<AccessRule> {
        let mut rules = Vec::new();
        let list = match section {
            Section::Deny => ListKind::Forbids,
            _ => ListKind::Grants,
        };
        for rule in program.section(section) {
            if !self.context.holds(&rule.class) {
                continue;
            }

            let mut hosts = Vec::new();
            if let Body::Members(members) = &rule.body {
                for (word, pos) in members {
                    let word = self.context.expand(word.as_ref());
                    hosts.extend(self.patterns(word.as_ref(), pos, section.name(), list));
                }
            }
            if hosts.is_empty() && list == ListKind::Forbids {
                let message = format!("no hosts are listed for {}, so the rule denies nothing", rule.promiser);
                self.warnings.push(policy_error(rule.pos.clone(), message));
            }

            let mut root = Vec::new();
            for attr in rule.attrs.all("root") {
                let word = self.context.expand(attr.value.as_ref());
                root.extend(self.patterns(word.as_ref(), &attr.pos, "root=", ListKind::Grants));
            }

            for path in self.context.iterate(rule.promiser.as_ref()) {
                let path = match path.as_slice() {
                    b"/" => path,
                    longer => BString::from(longer.trim_end_with(|c| c == '/')),
                };
                if !path.starts_with(b"/") || path.split_str("/").any(|part| part == b"..") {
                    self.error(
                        rule.pos.clone(),
                        format!("{path} must be an absolute path without '..'"),
                    );
                    continue;
                }

                if list == ListKind::Forbids && path.find_byteset("*?").is_some() {
                    let message =
                        format!("wildcards in the path {path} are taken literally, so the rule may deny nothing");
                    self.warnings.push(policy_error(rule.pos.clone(), message));
                }
                rules.push(AccessRule {
                    path,
                    hosts: hosts.clone(),
                    root: root.clone(),
                    place: rule.pos.to_string(),
                });
            }
        }
        rules
    }
}

/// The words of a value, separated by blanks, commas or the list separator.
fn split_list(text: &BStr, separator: u8) -> Vec<String> {
    text.split(|b| *b == separator || *b == b',' || b.is_ascii_whitespace())
        .filter(|word| !word.is_empty())
        .map(|word| word.to_str_lossy().into_owned())
        .collect()
}

/// Reads a server's policy file and all files that it imports.
pub fn load(
    entry: &BStr,
    options: &policy::Options,
    context: Context,
    world: &mut dyn policy::World,
) -> Result<(Config, Program), Vec<PolicyError>> {
    let mut program = policy::load(entry, policy::Phase::Server, options, context, world)?;
    let (config, warnings) = Config::from_program(&program)?;
    program.warnings.extend(warnings);
    Ok((config, program))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_base::sys::Paths;
    use dsau_policy::facts::{HostFacts, Machine};

    fn read(text: &str) -> Result<Config, Vec<String>> {
        read_warned(text).map(|(config, _)| config)
    }

    fn read_warned(text: &str) -> Result<(Config, Vec<String>), Vec<String>> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("cfservd.conf"), text).unwrap();
        let mut world = Machine::new(&Paths::under(dir.path()), HostFacts::detect()).with_inputs(dir.path());
        let mut context = Context::default();
        context.define("any");
        context.define("linux");
        load("cfservd.conf".into(), &policy::Options::default(), context, &mut world)
            .map(|(config, program)| {
                let said = program.warnings.iter().map(ToString::to_string);
                (config, said.collect())
            })
            .map_err(|errors| errors.iter().map(ToString::to_string).collect())
    }

    fn places(rules: &[AccessRule]) -> Vec<String> {
        rules.iter().map(|rule| rule.path.to_string()).collect()
    }

    #[test]
    fn documented_settings_are_read() {
        let config = read(
            "control:\n domain = ( example.org )\n domain_list = ( \"*.abc.xyz.com,*.cde.xyz.com\" )\n \
             cfrunCommand = ( \"/bin/sh -x\" )\n AllowUsers = ( root mark )\n MaxConnections = ( 30 )\n \
             AllowConnectionsFrom = ( 10.1. 192.168.0.0/16 2001:db8::1 )\n TrustKeysFrom = ( 10.1.0.5-20 )\n \
             DenyBadClocks = ( off )\n LogAllConnections = ( TRUE )\n BindToInterface = ( 127.0.0.1 )\n\
             admit:\n /srv/files $(domain_list) 10.1.0.7 root=web1,web2\n nosuch::\n /never *\ngrant:\n linux::\n /srv/more *\n\
             deny:\n /srv/files/secret *.bad.xyz.com\n",
        )
        .unwrap();
        assert_eq!(places(&config.access.admit), ["/srv/files", "/srv/more"]);
        assert_eq!(places(&config.access.deny), ["/srv/files/secret"]);
        assert_eq!(config.access.admit[0].hosts.len(), 3);
        assert_eq!(config.access.admit[0].root.len(), 4);
        assert_eq!(config.users, ["root", "mark"]);
        assert_eq!(config.command, ["/bin/sh", "-x"]);
        assert_eq!(
            (config.max_connections, config.log_all, config.deny_bad_clocks),
            (30, true, false)
        );
        assert_eq!(config.allow.map(|list| list.len()), Some(3));
        assert_eq!(config.trust.len(), 1);
        assert_eq!(config.bind, Some("127.0.0.1".parse().unwrap()));
        assert!(config.classes.contains(&BString::from("linux")));
    }

    #[test]
    fn empty_policy_admits_nobody() {
        let config = read("control:\n domain = ( example.org )\n").unwrap();
        assert!(config.access.admit.is_empty() && config.allow.is_none() && config.users.is_empty());
        assert_eq!(config.max_connections, 10);
    }

    #[test]
    fn unknown_word_in_deny_list_is_an_error() {
        let errors = read("deny:\n /srv/files $(nosuch)\n").unwrap_err();
        assert!(
            errors[0].contains("cfservd.conf:2:13: deny: invalid host '$(nosuch)'"),
            "{errors:?}"
        );

        let text = "control:\n MaxConnections = ( many )\n DenyConnectionsFrom = ( 10.1. 10.1.0.0/99 )\n";
        let errors = read(text).unwrap_err();
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(
            errors
                .iter()
                .any(|e| e.contains("cfservd.conf:2:2: MaxConnections = ( many )")),
            "{errors:?}"
        );

        assert!(
            errors
                .iter()
                .any(|e| e.contains("cfservd.conf:3:32: DenyConnectionsFrom: invalid host '10.1.0.0/99'")),
            "{errors:?}"
        );
    }

    #[test]
    fn deny_without_hosts_is_a_warning() {
        for hosts in ["", " $(guests)"] {
            let text = format!("control:\n guests = ( \"\" )\nadmit:\n /srv *\ndeny:\n /srv/secret{hosts}\n");
            let (_, said) = read_warned(&text).unwrap();
            let wanted = "cfservd.conf:6:2: no hosts are listed for /srv/secret, so the rule denies nothing";
            assert!(said.len() == 1 && said[0].contains(wanted), "{said:?}");
        }
    }

    #[test]
    fn unknown_word_in_allow_list_is_a_warning() {
        for name in [
            "TrustKeysFrom",
            "AllowConnectionsFrom",
            "AllowMultipleConnectionsFrom",
            "DynamicAddresses",
        ] {
            let (config, said) = read_warned(&format!("control:\n {name} = ( 10.1. ip-address/series )\n")).unwrap();
            let col = name.len() + 13;
            let place = format!("cfservd.conf:2:{col}: {name}: invalid host 'ip-address/series'");
            assert!(said.len() == 1 && said[0].contains(&place), "{said:?}");
            let lists = [&config.trust, &config.multiple, &config.dynamic].map(Vec::len);
            let allowed = config.allow.map_or(0, |list| list.len());
            assert_eq!(lists.iter().sum::<usize>() + allowed, 1);
        }

        let (config, said) = read_warned("admit:\n /srv $(nosuch) 10.1. root=a/b\n").unwrap();
        assert_eq!((config.access.admit[0].hosts.len(), said.len()), (1, 2), "{said:?}");
        assert!(config.access.admit[0].root.is_empty());
    }

    #[test]
    fn empty_allow_list_allows_nobody() {
        for word in ["300.1.1.1", "\",\"", "\"\""] {
            let config = read(&format!("control:\n AllowConnectionsFrom = ( {word} )\n")).unwrap();
            assert_eq!(config.allow, Some(Vec::new()), "{word}");
        }
    }
}
