//! Parses `.cfdownload` files, see cfdownload(5). Such a file stands for content that the master fetches from a URL or from git. Its
//! pin is the digest or commit that the content must have. Nothing is fetched here.

use bstr::ByteSlice;
use serde_json::Value;

use crate::role_paths::RolePath;
use crate::substitution::template::TEMPLATE_SUFFIX;
use crate::values::layer::{Kind, Layer, Node};
use crate::{PolicyError, Pos};
use dsau_base::text::wildcard::matches;
use dsau_base::text::{TextFormat, did_you_mean};

pub const DOWNLOAD_SUFFIX: &str = ".cfdownload";
/// The largest such file, in bytes.
pub const MAX_DOWNLOAD_FILE: u64 = 64 << 10;

/// A path without the suffixes of a secret, a template and a download.
pub fn installed_name(path: &[u8]) -> &[u8] {
    let suffixes = [b".age", TEMPLATE_SUFFIX, DOWNLOAD_SUFFIX.as_bytes()];
    suffixes.iter().fold(path, |path, suffix| path.trim_suffix(*suffix))
}

/// The path at which a download is served: `path`, which is relative to the top of a site, without its suffix.
///
/// `None` if no download may be at that path. The fetched content must not decide which hosts get it, so a download cannot take the
/// place of a class directory, or of a part of a role.
pub fn served_path(path: &[u8]) -> Option<&[u8]> {
    let served = path.strip_suffix(DOWNLOAD_SUFFIX.as_bytes())?;
    let depth = path.find_iter("/").count();
    let name = served.rsplit_str("/").next()?;
    // At least as deep as `master_files/CLASS/NAME` or `roles/ROLE/files/NAME`.
    let is_inside = (path.starts_with(b"master_files/") && depth >= 2) || (RolePath::of(path).is_some() && depth >= 3);
    // What remains must be a real name, without a further suffix such as `.age`.
    let is_plain_name = !matches!(name, b"" | b"." | b"..") && installed_name(name) == name;
    (is_inside && is_plain_name).then_some(served)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Url,
    Git,
}

impl Transport {
    /// The keys that a file with this transport may have: first the key of the address, then that of the pin, then the optional ones.
    fn keys(self) -> &'static [&'static str] {
        match self {
            Transport::Url => &["url", "sha256", "take", "exclude", "initial", "decompress"],
            Transport::Git => &["git", "commit", "take", "exclude", "initial", "ref"],
        }
    }

    pub fn pin_key(self) -> &'static str {
        self.keys()[1]
    }

    pub fn schemes(self) -> &'static [&'static str] {
        match self {
            Transport::Url => &["https", "http", "ftp", "file"],
            Transport::Git => &["https", "http", "ssh", "git", "file"],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Download {
    pub transport: Transport,
    pub address: String,
    /// A tag or branch; `None` for the default branch.
    pub reference: Option<String>,
    /// The wanted member of an archive or commit, as one wildcard for each part of its path: `app-*/bin` is `["app-*", "bin"]`.
    /// The list is empty for `take = "."`, which takes everything. `None` if the file has no `take`.
    pub take: Option<Vec<String>>,
    /// The members that are left out, by wildcards as they are written.
    pub exclude: Vec<String>,
    /// The members that are installed once and then belong to the application, in the same form.
    pub initial: Vec<String>,
    /// Whether the URL delivers a single compressed file, which hosts get decompressed.
    pub decompress: bool,
    /// The value of `sha256` or `commit` as it is written, which may be a placeholder.
    pin: Option<(String, Pos)>,
    /// The position of the address in the file.
    pub pos: Pos,
}

fn error(pos: &Pos, message: impl Into<String>, hint: impl Into<String>) -> PolicyError {
    PolicyError::new(pos, message).with_hint(Some(hint.into()))
}

impl Download {
    /// `file` is the name of the file in messages. No error quotes the address, which may have a password.
    pub fn parse(file: &str, bytes: &[u8]) -> Result<Download, PolicyError> {
        let table = Layer::parse(file, bytes)
            .map_err(|error| PolicyError { excerpt: None, ..error })?
            .table;
        let transport = if table.contains_key("git") {
            Transport::Git
        } else {
            Transport::Url
        };
        let keys = transport.keys();
        if let Some((key, node)) = table.iter().find(|(key, _)| !keys.contains(&key.as_str())) {
            let hint = did_you_mean(key.as_bytes(), keys.iter().copied()).unwrap_or(
                "a download has url and sha256, or git, ref and commit; see cfdownload(5) for the other keys".into(),
            );
            return Err(error(&node.pos, format!("unexpected key '{key}'"), hint));
        }

        // The string of a key with its position; `None` if the file lacks the key.
        let text = |key: &str| table.get(key).map(|node| string_of(key, node)).transpose();

        let start = Pos {
            file: file.into(),
            line: 1,
            col: 1,
        };
        let address_key = keys[0];
        let (address, pos) =
            text(address_key)?.ok_or_else(|| error(&start, "a download needs url or git", "see cfdownload(5)"))?;
        check_address(transport, &address, &pos)?;

        let take = text("take")?.map(wildcards).transpose()?;
        let has_members = take.is_some() || transport == Transport::Git;
        let exclude = table.get("exclude").map(|node| patterns("exclude", node, has_members));
        let initial = table.get("initial").map(|node| patterns("initial", node, has_members));
        let decompress = table.get("decompress").map(|node| is_decompressed(node, has_members));
        Ok(Download {
            reference: text("ref")?.map(checked_reference).transpose()?,
            exclude: exclude.transpose()?.unwrap_or_default(),
            initial: initial.transpose()?.unwrap_or_default(),
            decompress: decompress.transpose()?.unwrap_or_default(),
            take,
            pin: text(transport.pin_key())?,
            transport,
            address,
            pos,
        })
    }

    /// The digest or commit, in lower case.
    pub fn pin(&self) -> Result<String, PolicyError> {
        let key = self.transport.pin_key();
        let hint = format!("'cfrun --pin {}' writes it", self.pos.file);
        let Some((pin, pos)) = &self.pin else {
            return Err(error(&self.pos, format!("the download has no {key}"), hint));
        };

        // A commit is a SHA-1 digest of 40 digits, or a SHA-256 digest of 64. The pin of a URL is always SHA-256.
        let digits = if self.transport == Transport::Git && pin.len() != 64 {
            40
        } else {
            64
        };
        if pin.len() != digits || !pin.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(error(pos, format!("{key} must have {digits} hexadecimal digits"), hint));
        }
        Ok(pin.to_ascii_lowercase())
    }

    /// The address for messages. The user and the query of a URL are left out, because either may be a token.
    pub fn shown_address(&self) -> String {
        let Some((scheme, user, rest)) = split_url(&self.address) else {
            return self.address.clone();
        };
        // The user of ssh is only the name of an account, so it may be shown.
        let user = if scheme == "ssh" { user } else { "" };
        format!("{scheme}://{user}{}", rest.split('?').next().unwrap_or_default())
    }

    /// The file that was parsed, with another pin. Comments, encoding and line ends stay. `None` if the old pin is not a plain string
    /// on one line.
    pub fn with_pin(&self, bytes: &[u8], pin: &str) -> Option<Vec<u8>> {
        let (format, text) = TextFormat::read(bytes).ok()?;
        let mut lines: Vec<_> = text.to_str().ok()?.lines().map(String::from).collect();
        if let Some((old, pos)) = &self.pin {
            let line = lines.get_mut(pos.line as usize - 1)?;
            let quoted = [format!("\"{old}\""), format!("'{old}'")]
                .into_iter()
                .find(|quoted| line.contains(quoted))?;
            *line = line.replacen(&quoted, &format!("\"{pin}\""), 1);
        } else {
            lines.push(format!("{} = \"{pin}\"", self.transport.pin_key()));
        }
        // Parse the result again, to be sure that the right text was replaced.
        let new = format.write((lines.join("\n") + "\n").as_bytes()).ok()?;
        let written_pin = Download::parse("", &new).ok()?.pin().ok()?;
        (written_pin == pin).then_some(new)
    }
}

fn string_of(key: &str, node: &Node) -> Result<(String, Pos), PolicyError> {
    match &node.kind {
        Kind::Single(Value::String(text)) if ["$(", "${", "{{"].iter().any(|mark| text.contains(mark)) => {
            let hint = "write the text itself; for another version, give a group its own file";
            Err(error(&node.pos, "a download cannot use values", hint))
        }
        Kind::Single(Value::String(text)) => Ok((text.clone(), node.pos.clone())),
        _ => Err(error(
            &node.pos,
            format!("{key} must be a string"),
            "write one value in quotes",
        )),
    }
}

/// Whether a pattern of `exclude` or `initial` selects a path below the top of a download, or a directory above it. As in gitignore(5), a
/// pattern with a slash before its end begins at the top, and any other matches a name at any depth.
pub fn selects(pattern: &str, path: &[u8]) -> bool {
    let is_name = |name: &&[u8]| !matches!(*name, b"" | b".");
    let wildcards: Vec<_> = pattern.as_bytes().split_str("/").filter(is_name).collect();
    let mut names = path.split_str("/").filter(is_name);
    if pattern.trim_end_matches('/').contains('/') {
        wildcards
            .iter()
            .all(|wildcard| names.next().is_some_and(|name| matches(wildcard, name)))
    } else {
        names.any(|name| wildcards.iter().all(|wildcard| matches(wildcard, name)))
    }
}

/// The value of `exclude` or `initial`, which is the `key`.
fn patterns(key: &str, node: &Node, has_members: bool) -> Result<Vec<String>, PolicyError> {
    if !has_members {
        return Err(error(
            &node.pos,
            format!("{key} needs an archive"),
            "take = \".\" unpacks one",
        ));
    }
    let nodes = match &node.kind {
        Kind::List(nodes) => &nodes[..],
        _ => std::slice::from_ref(node),
    };

    let mut patterns = Vec::new();
    for node in nodes {
        let (pattern, pos) = string_of(&format!("each element of {key}"), node)?;
        let has_name = pattern.split('/').any(|name| !matches!(name, "" | "."));
        if !has_name || pattern.split('/').any(|name| matches!(name, ".." | "**")) {
            let hint = "write a path below the top of the download, or a name that applies at any depth";
            return Err(error(&pos, format!("invalid {key}"), hint));
        }
        patterns.push(pattern);
    }
    if patterns.is_empty() {
        return Err(error(&node.pos, format!("{key} is empty"), "remove the key"));
    }
    Ok(patterns)
}

fn is_decompressed(node: &Node, has_members: bool) -> Result<bool, PolicyError> {
    match node.kind {
        _ if has_members => Err(error(
            &node.pos,
            "decompress is for a single file",
            "take also unpacks a compressed archive",
        )),
        Kind::Single(Value::Bool(true)) => Ok(true),
        _ => Err(error(
            &node.pos,
            "decompress must be true",
            "write it without quotes, or remove the key",
        )),
    }
}

/// Whether a URL can be put between quotes in the options of curl.
pub fn is_safe_url(url: &str) -> bool {
    !url.contains(|c: char| c.is_control() || " \"\\".contains(c))
}

/// The text of a download without the users and queries of its URLs, because either may be a token.
pub fn without_tokens(text: &[u8]) -> Vec<u8> {
    let text = dsau_base::text::read(text).unwrap_or_default();
    let text = text.to_str_lossy();
    let is_delimiter = |c: char| c.is_whitespace() || c == '"' || c == '\'';

    let mut shown = String::new();
    for piece in text.split_inclusive(is_delimiter) {
        let word = piece.trim_end_matches(is_delimiter);
        let Some((scheme, user, rest)) = split_url(word) else {
            shown += piece;
            continue;
        };
        let user = if user.is_empty() || scheme == "ssh" {
            user
        } else {
            "...@"
        };
        let rest = rest
            .split_once('?')
            .map_or(rest.into(), |(path, _)| format!("{path}?..."));
        shown += &format!("{scheme}://{user}{rest}{}", &piece[word.len()..]);
    }
    shown.into_bytes()
}

/// The scheme, the user with its `@`, and the rest.
fn split_url(address: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = address.split_once("://")?;
    let authority = rest.split('/').next()?;
    let (user, rest) = rest.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    Some((scheme, user, rest))
}

fn check_address(transport: Transport, address: &str, pos: &Pos) -> Result<(), PolicyError> {
    // `file:/path` is a URL too, although it lacks `://`.
    let url = split_url(address).or_else(|| Some(("file", "", address.strip_prefix("file:/")?)));
    let (scheme, user, _) = url.unwrap_or_default();
    let before_path = address.split('/').next().unwrap_or_default();
    // A password may be in a URL, or in the short form `USER:PASSWORD@HOST:PATH`.
    if user.contains(':') || before_path.split_once('@').is_some_and(|(user, _)| user.contains(':')) {
        let hint = "keep it in ~/.netrc, or in a credential helper of git";
        return Err(error(pos, "the address has a password", hint));
    }

    if address.contains(char::is_control) || (transport == Transport::Url && !is_safe_url(address)) {
        return Err(error(
            pos,
            "the address has an invalid character",
            "in a URL, write a space as %20",
        ));
    }

    // git also takes two short forms without a scheme: an absolute path, and `HOST:PATH` as scp has it. The latter must not have two
    // colons, with which git would run a remote helper, nor begin with `-`, like an option.
    let is_for_ssh = before_path.contains(':') && !before_path.contains("::") && !address.starts_with('-');
    let is_short_form = transport == Transport::Git && url.is_none() && (is_for_ssh || address.starts_with('/'));
    if !is_short_form && !transport.schemes().contains(&scheme) {
        let hint = format!("begin it with one of {}:///", transport.schemes().join("://, "));
        return Err(error(pos, "unsupported address", hint));
    }
    Ok(())
}

fn checked_reference((name, pos): (String, Pos)) -> Result<String, PolicyError> {
    let is_invalid = |c: char| c.is_control() || " ~^:?*[\\".contains(c);
    if name.is_empty() || name.starts_with('-') || name.contains(is_invalid) {
        return Err(error(&pos, "invalid ref", "name a tag or a branch"));
    }
    Ok(name)
}

fn wildcards((take, pos): (String, Pos)) -> Result<Vec<String>, PolicyError> {
    let names: Vec<_> = take
        .split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .map(String::from)
        .collect();
    if take.is_empty() || names.iter().any(|name| name == "..") {
        return Err(error(
            &pos,
            "invalid take",
            "name a file or directory of the archive, or \".\" for all of it",
        ));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Download, PolicyError> {
        Download::parse("f", text.as_bytes())
    }

    #[test]
    fn mistakes_are_named_without_the_password() {
        for (text, message) in [
            ("", "needs url or git"),
            ("url = 'https://a/b'", "has no sha256"),
            ("git = 'git@a:b'\ncommit = 'abc1234'", "40 hexadecimal"),
            ("url = 'https://a/b'\nsha265 = 'x'", "unexpected key 'sha265'"),
            ("url = 'https://a/b'\ngit = '/a'", "unexpected key 'url'"),
            ("git = '/a'\nref = 4.20", "must be a string"),
            ("git = '/a'\nref = '--all'", "invalid ref"),
            ("url = 'https://a/{{version}}'", "cannot use values"),
            ("url = 'https://a/b'\ntake = '../c'", "invalid take"),
            ("url = 'https://u:hunter2@a/b'", "has a password"),
            ("git = 'u:hunter2@a:b'", "has a password"),
            ("url = https://u:hunter2@a/b", "invalid TOML"),
            ("url = 'https://a/b c'", "invalid character"),
            ("url = '/srv/a.tar'", "unsupported address"),
            ("url = 'https://a/b'\nexclude = 'c'", "needs an archive"),
            ("git = '/a'\nexclude = ['c', '/']", "invalid exclude"),
            ("git = '/a'\nexclude = '**/c'", "invalid exclude"),
            ("url = 'https://a/b'\ninitial = 'c'", "initial needs an archive"),
            ("git = '/a'\ninitial = '../c'", "invalid initial"),
            ("url = 'https://a/b'\ndecompress = 'yes'", "must be true"),
            ("url = 'https://a/b'\ndecompress = true\ntake = '.'", "single file"),
            ("git = 'ext::sh'", "unsupported address"),
            ("git = '../a'", "unsupported address"),
        ] {
            let error = parse(text).and_then(|download| download.pin()).unwrap_err();
            assert!(error.message.contains(message), "{text}: {error}");
            assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
        }
    }

    #[test]
    fn tokens_are_not_shown() {
        assert_eq!(
            parse("url = 'https://token@a:8443/b@1?token'").unwrap().shown_address(),
            "https://a:8443/b@1"
        );
        assert_eq!(
            without_tokens(b"url='https://token@a/b?token' # why?\n").as_bstr(),
            "url='https://...@a/b?...' # why?\n"
        );
    }

    #[test]
    fn pin_keeps_the_rest_of_the_file() {
        let pin = "a".repeat(40);
        for (old, new) in [
            ("git = '/a'", "git = '/a'\ncommit = \"PIN\"\n"),
            (
                "commit = '' # why\ngit = '/a'\n",
                "commit = \"PIN\" # why\ngit = '/a'\n",
            ),
            (
                "\u{feff}git = '/a'\r\ncommit=\"...\"\r\n",
                "\u{feff}git = '/a'\r\ncommit=\"PIN\"\r\n",
            ),
        ] {
            let pinned = parse(old).unwrap().with_pin(old.as_bytes(), &pin).unwrap();
            assert_eq!(pinned.as_bstr(), new.replace("PIN", &pin));
        }
    }

    #[test]
    fn download_lies_within_a_class() {
        let is_served = |path: &str| served_path(format!("{path}.cfdownload").as_bytes()).is_some();
        assert!(is_served("master_files/web/opt") && is_served("roles/a/files/opt"));
        for path in [
            "master_files/web",
            "roles/a/files",
            "inputs/a/b",
            "master_files/web/",
            "master_files/web/..",
            "master_files/web/a.age",
        ] {
            assert!(!is_served(path), "{path}");
        }
    }
}
