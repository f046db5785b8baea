//! `cfrun.hosts`, cfrun.hosts(5): a parser with line numbers, and an editor that preserves all other lines.
//!
//! The file lists the hosts that cfrun calls, one per line, and settings of the form `key=value`.

use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::text::{self, FileError, TextFormat, read_file};

/// How deep `include=` files may be nested.
const INCLUDE_DEPTH: usize = 16;

/// The limit for all `include=` lines together. Files that include each other repeatedly would otherwise be read without end.
const MAX_INCLUDES: usize = 10_000;

/// Reads an included file; gets its path and the line of the `include=`.
pub type LoadInclude<'a> = dyn FnMut(&Path, usize) -> Result<Vec<u8>, FileError> + 'a;

/// `outputlevel=`: what cfrun asks agents to report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutputLevel {
    /// The default output of the agent.
    #[default]
    Normal,
    /// All changes.
    Inform,
    /// Errors only.
    Error,
}

/// A host line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfrunHost {
    /// The name or address as written, without port and brackets.
    pub written: String,
    /// The name to connect to: `domain=` is added to an unqualified name.
    pub name: String,
    /// `None`: the default port of cfservd.
    pub port: Option<u16>,
    /// Options for this host's agent, sent after those of the command line.
    pub options: BString,
    /// The other names that `aliases=` in its comment declares, in lower case.
    pub aliases: Vec<String>,
    /// The login that `# ssh user` in its comment records.
    pub ssh_user: Option<String>,
    /// The file of the line, which may be an included one.
    pub file: PathBuf,
    /// Counted from 1.
    pub line: usize,
    /// Set only in an entry that is made up for a master which the file does not list. It is the address at which to call that master,
    /// whose name may resolve to a loopback address.
    pub own_address: Option<IpAddr>,
}

/// A `cfrun.hosts` file with everything it includes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CfrunHosts {
    /// `domain=`, without a leading dot.
    pub domain: Option<String>,
    /// `access=`: the users who may run cfrun. Empty: everyone.
    pub access: Vec<String>,
    /// `maxchild=`: parallel connections; 1 if not set.
    pub max_child: Option<u32>,
    /// `outputdir=`: one file per host instead of standard output. Its existence is not checked here.
    pub output_dir: Option<PathBuf>,
    /// `outputlevel=`
    pub output_level: OutputLevel,
    /// `hostnamekeys=`: csync_wizard(1) stores the keys of clients by name too.
    pub host_name_keys: bool,
    /// `bindtointerface=`: the local address of connections.
    pub bind_to: Option<IpAddr>,
    /// In file order, with duplicates.
    pub hosts: Vec<CfrunHost>,
}

impl CfrunHosts {
    /// Reads a file and its includes. A relative `include=` is relative to the file that names it.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let bytes = read_file(path)?;
        Self::parse(path, &bytes, &mut |name, _| read_file(name))
    }

    /// Parses the content of a file; `load` reads included ones.
    pub fn parse(path: &Path, bytes: &[u8], load: &mut LoadInclude<'_>) -> Result<Self, FileError> {
        let mut reader = Reader {
            list: CfrunHosts::default(),
            domain_at: None,
            open: Vec::new(),
            includes: 0,
            load,
        };
        reader.file(path, bytes)?;
        let mut list = reader.list;
        for host in &mut list.hosts {
            host.name = qualify(&host.written, list.domain.as_deref());
        }
        Ok(list)
    }
}

/// Adds the domain to a name without a dot. `box.` is the host `box`, in no domain: /etc/hosts has no final dots.
fn qualify(name: &str, domain: Option<&str>) -> String {
    if let Some(short) = name.strip_suffix('.').filter(|short| !short.contains('.')) {
        return short.to_string();
    }
    match domain {
        Some(domain) if !name.contains(['.', ':']) => format!("{name}.{domain}"),
        _ => name.to_string(),
    }
}

/// Parses a `cfrun.hosts` and the files that it includes into one list.
struct Reader<'a> {
    list: CfrunHosts,
    /// The file and line that set `domain=`.
    domain_at: Option<(PathBuf, usize)>,
    /// The files that are being read, outermost first.
    open: Vec<PathBuf>,
    /// The `include=` lines so far, counted against [`MAX_INCLUDES`].
    includes: usize,
    load: &'a mut LoadInclude<'a>,
}

impl Reader<'_> {
    fn file(&mut self, path: &Path, bytes: &[u8]) -> Result<(), FileError> {
        self.open.push(path.to_path_buf());
        let bytes = text::read_lines(bytes).map_err(|e| FileError::new(path, e.line(), &e))?;
        for (number, text) in (1..).zip(bytes.lines()) {
            let invalid = |why: String| FileError::new(path, number, why);
            match parse_line(&text::blanks(text)).map_err(invalid)? {
                ParsedLine::Blank => {}
                ParsedLine::Host { name, options, .. } if !options.is_empty() && !options.starts_with(b"-") => {
                    let word = options.fields().next().unwrap_or_default();
                    return Err(invalid(format!(
                        "'{}' after '{name}' is not an agent option; list one host per line",
                        text::visible(word)
                    )));
                }
                ParsedLine::Host { name, port, options } => self.list.hosts.push(CfrunHost {
                    // `CfrunHosts::parse` fills this in at the end, because `domain=` may follow the host.
                    name: String::new(),
                    written: name,
                    port,
                    options: options.into(),
                    aliases: aliases(&text::blanks(text)).map_err(invalid)?,
                    ssh_user: ssh_user(text),
                    file: path.to_path_buf(),
                    line: number,
                    own_address: None,
                }),
                ParsedLine::Setting { key: "include", value } => self.include(path, number, value)?,
                ParsedLine::Setting { key, value } => self.setting(path, number, key, value)?,
            }
        }
        self.open.pop();
        Ok(())
    }

    fn include(&mut self, path: &Path, number: usize, value: &str) -> Result<(), FileError> {
        let invalid = |why: String| FileError::new(path, number, why);
        if value.is_empty() {
            return Err(invalid("include= requires a file name".into()));
        }

        let name = path.parent().unwrap_or(Path::new("")).join(value);
        if self.open.contains(&name) {
            return Err(invalid(format!("{} includes itself", name.display())));
        }
        if self.open.len() >= INCLUDE_DEPTH {
            return Err(invalid(format!(
                "include= is nested more than {INCLUDE_DEPTH} levels deep"
            )));
        }
        self.includes += 1;
        if self.includes > MAX_INCLUDES {
            return Err(invalid(format!("include limit ({MAX_INCLUDES} files) reached")));
        }
        let bytes = (self.load)(&name, number).map_err(|e| invalid(format!("cannot include {e}")))?;
        self.file(&name, &bytes)
    }

    fn setting(&mut self, path: &Path, number: usize, key: &str, value: &str) -> Result<(), FileError> {
        let invalid = |why: String| FileError::new(path, number, why);
        if value.contains("<%") {
            return Err(invalid(format!("{key}= still contains the template token {value}")));
        }

        let list = &mut self.list;
        match key {
            "domain" => {
                let domain = value.trim_start_matches('.');
                if !is_name(domain) {
                    return Err(invalid(format!("'{value}' is not a domain name")));
                }
                if let Some((file, line)) = &self.domain_at {
                    return Err(invalid(format!(
                        "domain= is set twice (first at {}:{line})",
                        file.display()
                    )));
                }
                self.domain_at = Some((path.to_path_buf(), number));
                list.domain = Some(domain.to_string());
            }
            "access" => list.access.extend(
                value
                    .split([',', ' ', '\t'])
                    .filter(|user| !user.is_empty())
                    .map(str::to_string),
            ),
            "maxchild" => match value.parse() {
                Ok(n @ 1..) => list.max_child = Some(n),
                _ => {
                    return Err(invalid(format!(
                        "maxchild= needs a number of at least 1, not '{value}'"
                    )));
                }
            },
            "outputdir" if value.starts_with('/') => list.output_dir = Some(PathBuf::from(value)),
            "outputdir" => return Err(invalid(format!("outputdir= needs an absolute path, not '{value}'"))),
            "outputlevel" => {
                list.output_level = match value {
                    "normal" => OutputLevel::Normal,
                    "inform" => OutputLevel::Inform,
                    "error" => OutputLevel::Error,
                    _ => {
                        return Err(invalid(format!(
                            "outputlevel= must be normal, inform or error, not '{value}'"
                        )));
                    }
                }
            }
            "hostnamekeys" => {
                list.host_name_keys = match value.to_ascii_lowercase().as_str() {
                    "true" | "yes" | "on" => true,
                    "false" | "no" | "off" => false,
                    _ => return Err(invalid(format!("hostnamekeys= must be true or false, not '{value}'"))),
                }
            }
            "bindtointerface" => match value.parse() {
                Ok(address) => list.bind_to = Some(address),
                Err(_) => return Err(invalid(format!("bindtointerface= needs an IP address, not '{value}'"))),
            },
            _ => return Err(invalid(format!("unknown setting '{key}'"))),
        }
        Ok(())
    }
}

enum ParsedLine<'a> {
    Blank,
    Setting {
        key: &'a str,
        value: &'a str,
    },
    Host {
        name: String,
        port: Option<u16>,
        options: &'a [u8],
    },
}

fn parse_line(text: &[u8]) -> Result<ParsedLine<'_>, String> {
    let text = without_comment(text).trim();
    if text.is_empty() {
        return Ok(ParsedLine::Blank);
    }

    let end = text.find_byteset(b" \t=").unwrap_or(text.len());
    let (first, rest) = text.split_at(end);
    let first = first.trim_suffix(b",");
    if let Some(value) = rest.trim_start().strip_prefix(b"=") {
        let utf8 = |bytes| std::str::from_utf8(bytes).map_err(|_| "a setting must be UTF-8 text".to_string());
        return Ok(ParsedLine::Setting {
            key: utf8(first)?,
            value: utf8(value.trim())?,
        });
    }

    let (name, port) = parse_host(first)?;
    Ok(ParsedLine::Host {
        name,
        port,
        options: rest.trim(),
    })
}

/// A comment begins with `#` at the start of a line or after a blank.
fn without_comment(text: &[u8]) -> &[u8] {
    let end = (0..text.len()).find(|&i| text[i] == b'#' && (i == 0 || text[i - 1].is_ascii_whitespace()));
    &text[..end.unwrap_or(text.len())]
}

/// The names of each word `aliases=NAME,...` in the comment of a line. They are in the comment because older versions of dsau skip
/// comments, but would refuse any other new syntax.
fn aliases(line: &[u8]) -> Result<Vec<String>, String> {
    let lists = line[without_comment(line).len()..]
        .fields()
        .filter_map(|word| word.trim_start_with(|c| c == '#').strip_prefix(b"aliases="));
    let alias = |name: &[u8]| match name.to_str() {
        Ok(name) if is_name(name) && name.parse::<IpAddr>().is_err() => {
            Ok(text::normalized_host_name(name).into_owned())
        }
        _ => Err(format!(
            "invalid host name '{}' in aliases=; separate names by commas, without blanks",
            text::visible(name)
        )),
    };
    lists.flat_map(|list| list.split_str(",")).map(alias).collect()
}

/// The word after `# ssh user` in a line.
fn ssh_user(line: &[u8]) -> Option<String> {
    let (_, rest) = line.rsplit_once_str("# ssh user ")?;
    Some(rest.fields().next()?.to_str().ok()?.into())
}

/// Parses `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address.
fn parse_host(text: &[u8]) -> Result<(String, Option<u16>), String> {
    let shown = || text::visible(text);
    let bad = || format!("'{}' is not a host name or address", shown());
    let utf8 = std::str::from_utf8(text).map_err(|_| bad())?;
    let plain = text::plain(utf8).map_err(|_| bad())?;
    let utf8 = &*plain;
    if utf8.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok((utf8.to_string(), None));
    }

    let (name, port) = if let Some(inside) = utf8.strip_prefix('[') {
        let (address, after) = inside.split_once(']').ok_or_else(bad)?;
        address.parse::<std::net::Ipv6Addr>().map_err(|_| bad())?;
        let port = match after {
            "" => None,
            _ => Some(after.strip_prefix(':').ok_or_else(bad)?),
        };
        (address, port)
    } else {
        match utf8.split_once(':') {
            Some((_, port)) if port.contains(':') => return Err(bad()),
            Some((name, port)) => (name, Some(port)),
            None => (utf8, None),
        }
    };
    // A name with a colon is an IPv6 address from brackets, which has been checked above.
    if !name.contains(':') && !is_name(name) {
        return Err(bad());
    }

    let port = match port.map(str::parse::<u16>) {
        None => None,
        Some(Ok(port @ 1..)) => Some(port),
        Some(_) => return Err(format!("invalid port in '{}': must be from 1 to 65535", shown())),
    };
    Ok((name.to_string(), port))
}

/// A host or domain name: labels of letters, digits, `-` and `_`, which neither begin nor end with `-`.
fn is_name(text: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    text.len() <= 253 && text.trim_suffix('.').split('.').all(label)
}

/// Adds and removes hosts in the text of a `cfrun.hosts`; all other lines stay byte for byte. Ignores included files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CfrunHostsFile {
    format: TextFormat,
    lines: Vec<BString>,
}

impl CfrunHostsFile {
    /// Never fails: invalid lines are preserved.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let (format, text) = TextFormat::read(bytes).unwrap_or((TextFormat::default(), bytes.into()));
        CfrunHostsFile {
            format,
            lines: text.lines_with_terminator().map(BString::from).collect(),
        }
    }

    /// Encoding and line ends stay.
    pub fn to_bytes(&self) -> Vec<u8> {
        let text = self.lines.concat();
        // Never fails: the names that were added are ASCII.
        self.format.write(&text).unwrap_or(text)
    }

    /// Whether a line names this host, with or without the domain of the file. Ignores case and port.
    pub fn contains(&self, name: &str) -> bool {
        let wanted = Some(identity(name, self.domain()));
        self.identities().contains(&wanted)
    }

    /// Adds a host line at the end unless the host is listed; returns whether it was added.
    pub fn add(&mut self, name: &str) -> Result<bool, super::ListError> {
        parse_host(name.as_bytes()).map_err(super::ListError::new)?;
        if self.contains(name) {
            return Ok(false);
        }
        self.append(name);
        Ok(true)
    }

    /// Adds each of these hosts that is not listed. The domain of the file does not apply to the names; see [`CfrunHostsFile::spelling`].
    pub fn add_all(&mut self, names: &[String]) -> Result<(), super::ListError> {
        let domain = self.domain().map(String::from);
        let mut listed: HashSet<String> = self.identities().into_iter().flatten().collect();
        for name in names.iter().map(|name| spelling(name, domain.as_deref())) {
            parse_host(name.as_bytes()).map_err(super::ListError::new)?;
            if listed.insert(identity(&name, domain.as_deref())) {
                self.append(&name);
            }
        }
        Ok(())
    }

    fn append(&mut self, name: &str) {
        if let Some(last) = self.lines.last_mut()
            && !last.ends_with(b"\n")
        {
            last.extend_from_slice(self.format.line_end().as_bytes());
        }
        self.lines.push(format!("{name}{}", self.format.line_end()).into());
    }

    /// Removes every line of this host; returns whether there was one.
    pub fn remove(&mut self, name: &str) -> bool {
        // With `domain=example.org`, `box` may mean the line `box.` or the host `box.example.org`. The former takes precedence.
        let exact = self.spelling(name);
        let name = if self.contains(&exact) { &exact } else { name };
        let wanted = Some(identity(name, self.domain()));
        let mut is_match = self.identities().into_iter().map(|listed| listed == wanted);
        let before = self.lines.len();
        self.lines.retain(|_| !is_match.next().unwrap_or(false));
        self.lines.len() != before
    }

    /// Replaces the host name `old` with `new` in every line of that host, and keeps the rest of the line. Returns whether there was such a
    /// line. With `keeps_alias`, the old name is declared as an alias.
    pub fn rename(&mut self, old: &str, new: &str, keeps_alias: bool) -> bool {
        let wanted = Some(identity(&self.spelling(old), self.domain()));
        let new = self.spelling(new);
        let listed = self.identities();
        for (text, host) in self.lines.iter_mut().zip(&listed) {
            if *host != wanted {
                continue;
            }
            let Ok(ParsedLine::Host { port, options, .. }) = parse_line(text) else {
                continue;
            };

            // The new line consists of the host, its options, the alias and the old comment.
            let comment_start = without_comment(text.trim_end()).len();
            let end = text.trim_end().len();
            let host = port.map_or_else(|| new.clone(), |port| format!("{new}:{port}"));
            let alias = if keeps_alias {
                format!("# aliases={old}")
            } else {
                String::new()
            };
            let parts = [host.as_bytes(), options, alias.as_bytes(), &text[comment_start..end]];
            let parts = bstr::join(" ", parts.iter().filter(|part| !part.is_empty()));
            *text = [&parts, &text[end..]].concat().into();
        }
        listed.contains(&wanted)
    }

    /// How a name is written so that the domain of the file is not added to it.
    pub fn spelling(&self, name: &str) -> String {
        spelling(name, self.domain())
    }

    fn domain(&self) -> Option<&str> {
        self.lines.iter().find_map(|text| match parse_line(text) {
            Ok(ParsedLine::Setting { key: "domain", value }) => Some(value.trim_start_matches('.')),
            _ => None,
        })
    }

    /// For each line, the [`identity`] of its host, or `None` if it is not a host line.
    fn identities(&self) -> Vec<Option<String>> {
        let domain = self.domain();
        let of_line = |text: &BString| match parse_line(&text::blanks(text)) {
            Ok(ParsedLine::Host { name, .. }) => Some(text::normalized_host_name(&qualify(&name, domain)).into_owned()),
            _ => None,
        };
        self.lines.iter().map(of_line).collect()
    }
}

/// If the file has a domain, a short name gets a final dot, which keeps [`qualify`] from adding that domain.
fn spelling(name: &str, domain: Option<&str>) -> String {
    let is_short = domain.is_some() && !name.contains(['.', ':']);
    format!("{name}{}", if is_short { "." } else { "" })
}

/// A text that is equal for all ways to write one host: its qualified name in lower case, without a port.
fn identity(name: &str, domain: Option<&str>) -> String {
    let (name, _) = parse_host(name.as_bytes()).unwrap_or_else(|_| (name.to_string(), None));
    text::normalized_host_name(&qualify(&name, domain)).into_owned()
}

#[cfg(test)]
mod tests;
