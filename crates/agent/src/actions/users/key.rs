//! Lines of an authorized_keys file, see sshd(8).

use bstr::{BString, ByteSlice};

/// No message quotes the line, which may be a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyError {
    #[error("invalid public key: expected '[OPTIONS] TYPE KEY [COMMENT]' on one line")]
    Syntax,
    #[error("invalid public key: the key data is truncated or does not match the key type")]
    Data,
    #[error("invalid public key: unknown option, or a value without double quotes; see sshd(8)")]
    Options,
    #[error("invalid public key: the comment contains another key; put each key on its own line")]
    Joined,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub line: BString,
    /// What identifies the key, whatever its options and its comment are.
    data: Vec<u8>,
}

impl Key {
    pub fn parse(line: &[u8]) -> Result<Key, KeyError> {
        let line = line.trim_ascii();
        if is_comment(line) || line.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return Err(KeyError::Syntax);
        }
        let rest = if is_type(line) { line } else { after_options(line) };
        let mut fields = rest
            .split(|byte| b" \t".contains(byte))
            .filter(|field| !field.is_empty());
        let (Some(kind), Some(coded)) = (fields.next().filter(|kind| is_type(kind)), fields.next()) else {
            return Err(KeyError::Syntax);
        };
        let data = dsau_base::digest::from_base64(coded).filter(|data| is_complete(kind, data));
        Ok(Key {
            line: line.into(),
            data: data.ok_or(KeyError::Data)?,
        })
    }

    /// For a line of a rule, which sshd must also accept.
    pub fn parse_named(line: &[u8]) -> Result<Key, KeyError> {
        let key = Key::parse(line)?;
        let line = key.line.as_slice();
        let rest = if is_type(line) { line } else { after_options(line) };
        if !are_options(&line[..line.len() - rest.len()]) {
            return Err(KeyError::Options);
        }
        // The data of every key begins with these letters.
        if rest
            .fields()
            .skip(2)
            .any(|word| word.starts_with(b"AAAA") && word.len() >= 68)
        {
            return Err(KeyError::Joined);
        }
        Ok(key)
    }

    /// The key type, which is the first string of the data.
    pub fn kind(&self) -> &[u8] {
        let parts = self.data.split_first_chunk();
        let kind = parts.and_then(|(length, rest)| rest.get(..u32::from_be_bytes(*length) as usize));
        kind.unwrap_or_default()
    }

    pub fn is_same(&self, other: &Key) -> bool {
        self.data == other.data
    }
}

/// Whether sshd ignores a line.
pub(super) fn is_comment(line: &[u8]) -> bool {
    matches!(line.trim_start().first(), None | Some(b'#'))
}

fn is_type(text: &[u8]) -> bool {
    ["ssh-", "ecdsa-", "sk-"]
        .iter()
        .any(|start| text.starts_with_str(start))
}

/// Whether every option has a name and a form that sshd(8) lists.
fn are_options(text: &[u8]) -> bool {
    const FLAGS: &str = "agent-forwarding port-forwarding pty user-rc x11-forwarding touch-required verify-required";
    const VALUES: &str = "command environment expiry-time from permitlisten permitopen principals tunnel";
    let is_in = |list: &str, name: &[u8]| list.split(' ').any(|known| known.as_bytes() == name);
    let (mut quoted, mut previous) = (false, 0);
    let text = text.to_ascii_lowercase();
    let options = text.split(|byte| {
        quoted ^= *byte == b'"' && previous != b'\\';
        previous = *byte;
        !quoted && *byte == b','
    });
    options
        .filter(|option| !option.is_empty())
        .all(|option| match option.split_once_str("=") {
            Some((name, value)) => {
                let inner = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
                is_in(VALUES, name) && inner.is_some_and(|inner| !inner.replace("\\\"", "").contains(&b'"'))
            }
            None => {
                is_in("restrict cert-authority", option) || is_in(FLAGS, option.strip_prefix(b"no-").unwrap_or(option))
            }
        })
}

/// The options end at the first blank outside of double quotes.
fn after_options(line: &[u8]) -> &[u8] {
    let (mut quoted, mut previous) = (false, 0);
    let end = line.iter().position(|byte| {
        quoted ^= *byte == b'"' && previous != b'\\';
        previous = *byte;
        !quoted && byte.is_ascii_whitespace()
    });
    end.map_or(&[], |end| &line[end..])
}

/// A key is a sequence of strings, each with its length in front; the first one is the type (RFC 4253, section 6.6).
fn is_complete(kind: &[u8], mut data: &[u8]) -> bool {
    let mut strings = Vec::new();
    while let Some((length, rest)) = data.split_first_chunk() {
        let Some((string, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize) else {
            return false;
        };
        strings.push(string);
        data = rest;
    }
    data.is_empty() && strings.len() > 1 && strings[0] == kind
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A key whose bytes are all `fill`.
    pub fn sample(fill: u8) -> String {
        let data = [b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &[fill; 32]].concat();
        format!("ssh-ed25519 {}", dsau_base::digest::base64(&data, true))
    }

    #[test]
    fn lines_that_sshd_refuses_cannot_be_named() {
        let good = sample(1);
        for options in [
            "",
            "restrict,pty ",
            "no-X11-forwarding,from=\"a,b\",command=\"a \\\" b\"\t",
        ] {
            assert!(
                Key::parse_named(format!("{options}{good} me").as_bytes()).is_ok(),
                "{options}"
            );
        }
        for line in [
            good.replace(' ', "\u{a0}"),
            format!("{good}\u{a0}me"),
            format!("no-ptty {good}"),
            format!("from=192.0.2.1 {good}"),
            format!("alice: {good}"),
            format!("{good} me{}", sample(2)),
        ] {
            assert!(Key::parse_named(line.as_bytes()).is_err(), "{line}");
        }
    }

    #[test]
    fn options_and_comment_do_not_identify_a_key() {
        let key = |line: String| Key::parse(line.as_bytes()).unwrap();
        let plain = key(sample(1));
        assert!(plain.is_same(&key(format!("no-pty,command=\"a \\\" b\" {} me@host\r", sample(1)))));
        assert!(!plain.is_same(&key(format!("command=\"{}\" {}", sample(1), sample(2)))));
    }

    #[test]
    fn damaged_keys_are_refused() {
        let good = sample(1);
        for (line, error) in [
            ("", KeyError::Syntax),
            ("ssh-ed25519", KeyError::Syntax),
            ("-----BEGIN OPENSSH PRIVATE KEY-----", KeyError::Syntax),
            (&format!("{good}\n{good}"), KeyError::Syntax),
            (&format!("# {good}"), KeyError::Syntax),
            (&format!("command=\"x {good}"), KeyError::Syntax),
            ("ssh-ed25519 AAAA...", KeyError::Data),
            (&good[..good.len() - 4], KeyError::Data),
            (&good.replace("ssh-ed25519 ", "ssh-rsa "), KeyError::Data),
        ] {
            assert_eq!(Key::parse(line.as_bytes()), Err(error), "{line}");
        }
    }
}
