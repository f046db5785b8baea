//! Lines of an authorized_keys file, see sshd(8).

use bstr::{BString, ByteSlice};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use dsau_base::digest;

/// Why a line is not a key. No message quotes the line, which may be a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid public key: expected '[OPTIONS] TYPE KEY [COMMENT]' on one line")]
    Syntax,
    #[error("invalid public key: the key data is damaged, truncated or does not match the key type")]
    Data,
    #[error("invalid public key: unknown option, invalid time, or a value without double quotes; see sshd(8)")]
    Options,
    #[error("invalid public key: the comment contains another key; put each key on its own line")]
    Joined,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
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

        let data = digest::from_base64(coded).filter(|data| is_complete(kind, data));
        Ok(Key {
            line: line.into(),
            data: data.ok_or(KeyError::Data)?,
        })
    }

    /// Parses a key that a rule names. This is stricter than [`Key::parse`], because sshd must accept the line.
    pub fn parse_named(line: &[u8]) -> Result<Key, KeyError> {
        let key = Key::parse(line)?;
        let (options, rest) = key.parts();
        if !are_options(options) {
            return Err(KeyError::Options);
        }

        // The data of every key begins with `AAAA`. The shortest, that of an Ed25519 key, has 68 characters.
        let is_key_data = |word: &[u8]| word.starts_with(b"AAAA") && word.len() >= 68;
        // The first two fields are the type and the data of the key itself.
        let has_key_in_comment = rest.fields().skip(2).any(is_key_data);
        if has_key_in_comment {
            return Err(KeyError::Joined);
        }

        if key.plain_ecdsa().is_some_and(super::keygen::is_damaged_ecdsa) {
            return Err(KeyError::Data);
        }
        Ok(key)
    }

    pub fn has_options(&self) -> bool {
        !self.parts().0.is_empty()
    }

    /// The options, and the rest of the line.
    fn parts(&self) -> (&[u8], &[u8]) {
        let line = self.line.as_slice();
        let rest = if is_type(line) { line } else { after_options(line) };
        line.split_at(line.len() - rest.len())
    }

    /// Whether the option `expiry-time` has passed.
    pub fn has_expired(&self, now: &ZonedDateTime) -> bool {
        split_options(self.parts().0).iter().any(|option| {
            let time = option.strip_circumfix(b"expiry-time=\"", b"\"");
            time.and_then(|time| expiry(time, now.time_zone().clone()))
                .is_some_and(|time| time < *now)
        })
    }

    /// The size of the modulus of an RSA key, which is the third string of the data.
    pub fn rsa_bits(&self) -> Option<usize> {
        if self.kind() != b"ssh-rsa" {
            return None;
        }
        let strings = strings(&self.data)?;
        let modulus = strings.get(2)?;
        // The number is big-endian. Its leading zero bytes do not count, nor the leading zero bits of the next byte.
        let zeros = modulus.iter().take_while(|byte| **byte == 0).count();
        Some((modulus.len() - zeros) * 8 - modulus.get(zeros)?.leading_zeros() as usize)
    }

    /// The key type, which is the first string of the data.
    pub fn kind(&self) -> &[u8] {
        let parts = self.data.split_first_chunk();
        parts
            .and_then(|(length, rest)| rest.get(..u32::from_be_bytes(*length) as usize))
            .unwrap_or_default()
    }

    /// For an ECDSA key, returns the line of a plain ECDSA key with the same curve and point. A key on a hardware token (`sk-ecdsa-…`) is
    /// converted in this way because older versions of OpenSSH know only plain keys. `None` for a certificate, and for other types.
    pub fn plain_ecdsa(&self) -> Option<BString> {
        if !self.kind().contains_str("ecdsa-sha2-") || self.kind().contains_str("-cert-") {
            return None;
        }

        let strings = strings(&self.data)?;
        let [_, curve, point, ..] = strings[..] else {
            return None;
        };
        let kind = [b"ecdsa-sha2-", curve].concat();
        // Encode the three strings as key data; see `strings`.
        let framed = [&kind[..], curve, point].map(|string| [&(string.len() as u32).to_be_bytes(), string].concat());
        let line = format!("{} {}", kind.as_bstr(), digest::base64(&framed.concat(), true));
        Some(line.into())
    }

    /// As `ssh-keygen -l` prints it.
    pub fn fingerprint(&self) -> BString {
        format!("SHA256:{}", digest::base64(&digest::sha256(&self.data), false)).into()
    }

    pub fn is_same(&self, other: &Key) -> bool {
        self.data == other.data
    }
}

/// Whether sshd ignores a line.
pub fn is_comment(line: &[u8]) -> bool {
    matches!(line.trim_start().first(), None | Some(b'#'))
}

fn is_type(text: &[u8]) -> bool {
    ["ssh-", "ecdsa-", "sk-"]
        .iter()
        .any(|start| text.starts_with_str(start))
}

/// Whether sshd(8) accepts each of these options, and their combination.
fn are_options(text: &[u8]) -> bool {
    let options = split_options(text);
    let count = |start: &str| options.iter().filter(|option| option.starts_with_str(start)).count();

    // sshd allows each of these only once, and `principals=` only for the key of a certificate authority.
    let has_repetition = ["command=", "from=", "principals="].iter().any(|name| count(name) > 1);
    let lacks_authority = count("principals=") > count("cert-authority");
    options.iter().all(|option| is_option(option)) && !has_repetition && !lacks_authority
}

/// Whether one option, a flag or `NAME="VALUE"`, has a name and a form that sshd(8) lists.
fn is_option(option: &[u8]) -> bool {
    const PLAIN_FLAGS: &str = "restrict cert-authority";
    const NEGATABLE_FLAGS: &str =
        "agent-forwarding port-forwarding pty user-rc x11-forwarding touch-required verify-required";
    const WITH_VALUE: &str = "command environment expiry-time from permitlisten permitopen principals tunnel";
    let is_in = |list: &str, name: &[u8]| list.split(' ').any(|known| known.as_bytes() == name);

    match option.split_once_str("=") {
        Some((name, quoted)) => is_in(WITH_VALUE, name) && unquoted(quoted).is_some_and(|value| is_value(name, value)),
        None => is_in(PLAIN_FLAGS, option) || is_in(NEGATABLE_FLAGS, option.trim_prefix(b"no-")),
    }
}

/// The text between double quotes. `None` if they are missing, or if a quote inside has no backslash.
fn unquoted(text: &[u8]) -> Option<&[u8]> {
    let inner = text.strip_circumfix(b"\"", b"\"")?;
    let has_bare_quote = inner.replace("\\\"", "").contains(&b'"');
    if has_bare_quote { None } else { Some(inner) }
}

fn is_value(option: &[u8], value: &[u8]) -> bool {
    let is_number = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    let is_endpoint = || {
        value.rsplit_once_str(":").is_some_and(|(host, port)| {
            let is_bracketed = host.starts_with(b"[") && host.ends_with(b"]");
            (is_bracketed || !host.contains(&b':')) && is_port(port)
        })
    };
    let is_variable =
        |name: &[u8]| !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    match option {
        b"expiry-time" => expiry(value, TimeZone::UTC).is_some(),
        b"environment" => value.split_once_str("=").is_some_and(|(name, _)| is_variable(name)),
        b"permitopen" => is_endpoint(),
        b"permitlisten" => is_endpoint() || is_port(value),
        b"tunnel" => is_number(value) || value == b"any",
        _ => true,
    }
}

/// `*`, a number, or the name of a TCP service.
fn is_port(text: &[u8]) -> bool {
    // A line of /etc/services has the form `NAME PORT/PROTOCOL [ALIAS...] [# COMMENT]`.
    let is_named = |line: &[u8]| {
        let entry = line.split_str("#").next().unwrap_or_default();
        let words: Vec<_> = entry.fields_with(char::is_whitespace).collect();
        words.get(1).is_some_and(|port| port.ends_with(b"/tcp"))
            && words.iter().any(|word| word.eq_ignore_ascii_case(text))
    };
    text == b"*"
        || text.to_str_lossy().parse::<u16>().is_ok_and(|port| port > 0)
        || std::fs::read("/etc/services").is_ok_and(|services| services.lines().any(is_named))
}

/// Splits the options at the commas outside of double quotes, and converts them to lower case.
fn split_options(text: &[u8]) -> Vec<Vec<u8>> {
    let mut quoted = false;
    let mut previous = 0;
    text.split(|byte| {
        quoted ^= *byte == b'"' && previous != b'\\';
        previous = *byte;
        !quoted && *byte == b','
    })
    .filter(|option| !option.is_empty())
    .map(<[u8]>::to_ascii_lowercase)
    .collect()
}

/// `YYYYMMDD[HHMM[SS]]`, in UTC if `z` or `utc` follows.
fn expiry(text: &[u8], local: TimeZone) -> Option<ZonedDateTime> {
    let utc = text.strip_suffix(b"z").or_else(|| text.strip_suffix(b"utc"));
    let digits = utc
        .unwrap_or(text)
        .to_str()
        .ok()
        .filter(|digits| [8, 12, 14].contains(&digits.len()))?;
    let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", format!("{digits:0<14}")).ok()?;
    let zone = if utc.is_some() { TimeZone::UTC } else { local };
    time.to_zoned_datetime(zone).ok()
}

/// The rest of a line after its options, which end at the first blank outside of double quotes.
fn after_options(line: &[u8]) -> &[u8] {
    let mut quoted = false;
    let mut previous = 0;
    let end = line.iter().position(|byte| {
        quoted ^= *byte == b'"' && previous != b'\\';
        previous = *byte;
        !quoted && byte.is_ascii_whitespace()
    });
    end.map_or(&[], |end| &line[end..])
}

/// A key is a sequence of strings, each with its length in front; the first one is the type (RFC 4253, section 6.6).
fn strings(mut data: &[u8]) -> Option<Vec<&[u8]>> {
    let mut strings = Vec::new();
    while let Some((length, rest)) = data.split_first_chunk() {
        let (string, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        strings.push(string);
        data = rest;
    }
    data.is_empty().then_some(strings)
}

fn is_complete(kind: &[u8], data: &[u8]) -> bool {
    strings(data).is_some_and(|strings| strings.len() > 1 && strings[0] == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key whose bytes are all `fill`.
    fn sample(fill: u8) -> String {
        let data = [b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &[fill; 32]].concat();
        format!("ssh-ed25519 {}", digest::base64(&data, true))
    }

    #[test]
    fn lines_that_sshd_refuses_cannot_be_named() {
        let good = sample(1);
        for options in [
            "",
            "restrict,pty ",
            "permitopen=\"db:5432\",permitopen=\"[::1]:*\",permitlisten=\"8080\",environment=\"A=b\" ",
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
            format!("permitopen=\"db\" {good}"),
            format!("permitopen=\"db:1,db:2\" {good}"),
            format!("permitopen=\"db:8000-8010\" {good}"),
            format!("permitlisten=\"0\" {good}"),
            format!("environment=\"A\" {good}"),
            format!("environment=\"A-B=1\" {good}"),
            format!("principals=\"a\" {good}"),
            format!("from=\"a\",from=\"b\" {good}"),
            format!("from=192.0.2.1 {good}"),
            format!("expiry-time=\"2030-01-01\" {good}"),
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
