//! The file format of calls of methods and of their answers: header lines between `dsau-method 1` and `END`. Values are
//! escaped, so none can end its line.

use bstr::{BStr, BString, ByteSlice, ByteVec};

/// Bytes of the largest file.
pub const LIMIT: usize = 1 << 20;
/// The most arguments, return values or classes.
pub const MAX_VALUES: usize = 64;
/// The longest chain of methods that call each other.
pub const MAX_DEPTH: usize = 8;

/// Room for the lists of values and for the single fields.
const MAX_LINES: usize = 4 * MAX_VALUES + 32;

const MAGIC: &[u8] = b"dsau-method 1";
const END: &[u8] = b"END";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// The name of the method.
    pub name: BString,
    /// The policy file, in the modules directory.
    pub file: BString,
    /// Seconds since the epoch.
    pub time: i64,
    /// Seconds since the epoch; later the call is ignored.
    pub until: i64,
    /// Empty for a call on one machine.
    pub client: BString,
    /// Empty for a call on one machine.
    pub server: BString,
    /// The directory in which the server leaves the answer.
    pub reply_to: BString,
    /// Defined for the method.
    pub classes: Vec<BString>,
    pub args: Vec<BString>,
    /// The methods that led to this call.
    pub chain: Vec<BString>,
    /// Gives each call its own digest.
    pub nonce: BString,
    pub run_as: RunAs,
}

/// User, group and directories of a method.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunAs {
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    /// Below the new root.
    pub chdir: Option<BString>,
    pub chroot: Option<BString>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The name of the method.
    pub name: BString,
    /// The digest of the call.
    pub call: String,
    /// Seconds since the epoch; later the answer is ignored.
    pub until: i64,
    /// `ReturnVariables(…)`
    pub values: Vec<BString>,
    /// Those of `ReturnClasses(…)` that hold.
    pub classes: Vec<BString>,
    /// Promises kept, repaired, failed.
    pub figures: [u64; 3],
    /// Why the method did not run.
    pub error: Option<BString>,
}

/// The name of a bundle: 32 hexadecimal digits of its blake3.
pub fn digest(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex().as_str().chars().take(32).collect()
}

pub fn is_digest(text: &[u8]) -> bool {
    text.len() == 32
        && text
            .iter()
            .all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(byte))
}

/// A valid name of a method, class or variable.
pub fn is_name(name: &[u8]) -> bool {
    (1..=128).contains(&name.len()) && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// A valid host name or address, which is also a valid file name.
pub fn is_host(name: &[u8]) -> bool {
    (1..=255).contains(&name.len())
        && name.first().is_some_and(u8::is_ascii_alphanumeric)
        && name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(byte))
}

/// `null`, `void` or `none`.
pub fn is_nothing(word: &[u8]) -> bool {
    [&b""[..], b"null", b"void", b"none"]
        .iter()
        .any(|nothing| word.eq_ignore_ascii_case(nothing))
}

/// The list that these words stand for: a single `null`, `void` or `none` means an empty one.
pub fn meant(words: &[BString]) -> &[BString] {
    match words {
        [only] if is_nothing(only) => &[],
        words => words,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed(pub String);

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Call {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.line("NAME", &self.name);
        out.line("TRUSTEDFILE", &self.file);
        out.number("TIMESTAMP", self.time);
        out.number("EXPIRES", self.until);
        out.line("CLIENT", &self.client);
        out.line("SERVER", &self.server);
        out.line("REPLYTO", &self.reply_to);
        out.lines("SENDCLASS", &self.classes);
        out.lines("ATTACH-ARG", &self.args);
        out.lines("CHAIN", &self.chain);
        if let Some(uid) = self.run_as.uid {
            out.number("OWNER", uid.into());
        }
        if let Some(gid) = self.run_as.gid {
            out.number("GROUP", gid.into());
        }
        for (key, value) in [("CHDIR", &self.run_as.chdir), ("CHROOT", &self.run_as.chroot)] {
            if let Some(value) = value {
                out.line(key, value);
            }
        }
        out.line("NONCE", &self.nonce);
        out.line("ISREPLY", b"false");
        out.end()
    }

    pub fn decode(bytes: &[u8]) -> Result<Call, Malformed> {
        let mut lines = Reader::new(bytes, b"false")?;
        let call = Call {
            name: lines.one("NAME")?,
            file: lines.one("TRUSTEDFILE")?,
            time: lines.number("TIMESTAMP")?,
            until: lines.number("EXPIRES")?,
            client: lines.one("CLIENT")?,
            server: lines.one("SERVER")?,
            reply_to: lines.one("REPLYTO")?,
            classes: lines.many("SENDCLASS")?,
            args: lines.many("ATTACH-ARG")?,
            chain: lines.many("CHAIN")?,
            run_as: RunAs {
                uid: lines.id("OWNER")?,
                gid: lines.id("GROUP")?,
                chdir: lines.maybe("CHDIR")?,
                chroot: lines.maybe("CHROOT")?,
            },
            nonce: lines.one("NONCE")?,
        };

        lines.end()?;
        if !is_name(&call.name) {
            return malformed("it has an invalid method name");
        }
        if !call.classes.iter().all(|class| is_name(class)) {
            return malformed("it has an invalid class name");
        }
        for host in [&call.client, &call.server, &call.reply_to] {
            if !host.is_empty() && !is_host(host) {
                return malformed("it has an invalid host name");
            }
        }
        Ok(call)
    }
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.line("NAME", &self.name);
        out.line("CALL", self.call.as_bytes());
        out.number("EXPIRES", self.until);
        out.lines("RETURNVAR", &self.values);
        out.lines("RETURNCLASS", &self.classes);
        for (key, figure) in ["KEPT", "REPAIRED", "FAILED"].into_iter().zip(self.figures) {
            out.number(key, i64::try_from(figure).unwrap_or(i64::MAX));
        }
        if let Some(error) = &self.error {
            out.line("ERROR", error);
        }
        out.line("ISREPLY", b"true");
        out.end()
    }

    pub fn decode(bytes: &[u8]) -> Result<Reply, Malformed> {
        let mut lines = Reader::new(bytes, b"true")?;
        let mut figure = |key| Ok(u64::try_from(lines.number(key)?).unwrap_or(0));
        let figures = [figure("KEPT")?, figure("REPAIRED")?, figure("FAILED")?];
        let reply = Reply {
            name: lines.one("NAME")?,
            call: lines.one("CALL")?.to_string(),
            until: lines.number("EXPIRES")?,
            values: lines.many("RETURNVAR")?,
            classes: lines.many("RETURNCLASS")?,
            figures,
            error: lines.maybe("ERROR")?,
        };

        lines.end()?;
        if !is_name(&reply.name) || !is_digest(reply.call.as_bytes()) {
            return malformed("it does not identify the call that it answers");
        }
        if !reply.classes.iter().all(|class| is_name(class)) {
            return malformed("it has an invalid class name");
        }
        Ok(reply)
    }
}

/// Joins values for keys and messages.
pub fn join(values: &[BString]) -> BString {
    let values = values.iter().map(|value| {
        let text = value.escape_bytes().to_string();
        // A comma in a value is escaped, and each value ends with one, so that no list looks like another.
        text.replace(',', "\\x2C") + ","
    });
    values.collect::<String>().into()
}

/// Reverses [`join`].
pub fn split(joined: &BStr) -> Vec<BString> {
    let mut values: Vec<BString> = joined.split(|byte| *byte == b',').map(unescape).collect();
    // Each value ends with a comma, so the last piece is empty and is no value.
    values.pop();
    values
}

fn malformed<T>(what: &str) -> Result<T, Malformed> {
    Err(Malformed(what.into()))
}

fn unescape(text: &[u8]) -> BString {
    // Other text than UTF-8 was not written by `escape_bytes`.
    Vec::unescape_bytes(text.to_str_lossy()).into()
}

struct Writer(Vec<u8>);

impl Writer {
    fn new() -> Self {
        Writer([MAGIC, b"\n"].concat())
    }

    fn line(&mut self, key: &str, value: &[u8]) {
        let line = format!("{key}: {}\n", value.escape_bytes());
        self.0.extend_from_slice(line.as_bytes());
    }

    fn lines(&mut self, key: &str, values: &[BString]) {
        for value in values {
            self.line(key, value);
        }
    }

    fn number(&mut self, key: &str, value: i64) {
        self.line(key, value.to_string().as_bytes());
    }

    fn end(mut self) -> Vec<u8> {
        self.0.extend_from_slice(END);
        self.0.push(b'\n');
        self.0
    }
}

/// The key and the value of each header line. A line is removed when it is read, and none may be left at the end.
struct Reader<'a> {
    lines: Vec<(&'a [u8], &'a [u8])>,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8], is_reply: &[u8]) -> Result<Self, Malformed> {
        if bytes.len() > LIMIT {
            return malformed("it is too large");
        }

        let body = bytes
            .strip_prefix(MAGIC)
            .and_then(|rest| rest.strip_prefix(b"\n"))
            .and_then(|rest| rest.strip_suffix(b"END\n"));
        let Some(body) = body else {
            return malformed("its first or last line is invalid");
        };

        let mut lines = Vec::new();
        for line in body.split_inclusive(|byte| *byte == b'\n') {
            let Some(pair) = line
                .strip_suffix(b"\n")
                .and_then(|line| line.split_once_str(": "))
                .filter(|(key, _)| !key.is_empty())
            else {
                return malformed("it has a malformed header line");
            };
            if lines.len() > MAX_LINES {
                return malformed("it has too many lines");
            }
            lines.push(pair);
        }

        let mut reader = Reader { lines };
        if reader.one("ISREPLY")? != is_reply {
            return malformed("it is a call instead of an answer, or vice versa");
        }
        Ok(reader)
    }

    fn many(&mut self, key: &str) -> Result<Vec<BString>, Malformed> {
        let found: Vec<BString> = self
            .lines
            .extract_if(.., |(name, _)| *name == key.as_bytes())
            .map(|(_, value)| unescape(value))
            .collect();
        if found.len() > MAX_VALUES {
            return Err(Malformed(format!("it has more than {MAX_VALUES} {key} lines")));
        }
        Ok(found)
    }

    fn maybe(&mut self, key: &str) -> Result<Option<BString>, Malformed> {
        let mut found = self.many(key)?;
        match found.len() {
            0 | 1 => Ok(found.pop()),
            _ => Err(Malformed(format!("it has a duplicate {key} line"))),
        }
    }

    fn one(&mut self, key: &str) -> Result<BString, Malformed> {
        let found = self.maybe(key)?;
        found.ok_or_else(|| Malformed(format!("it has no {key} line")))
    }

    fn number(&mut self, key: &str) -> Result<i64, Malformed> {
        let value = self.one(key)?;
        value
            .to_str()
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| Malformed(format!("{key} is not a number")))
    }

    fn id(&mut self, key: &str) -> Result<Option<u32>, Malformed> {
        let Some(value) = self.maybe(key)? else { return Ok(None) };
        value
            .to_str()
            .ok()
            .and_then(|text| text.parse().ok())
            .map(Some)
            .ok_or_else(|| Malformed(format!("{key} is not a number")))
    }

    fn end(self) -> Result<(), Malformed> {
        match self.lines.first() {
            None => Ok(()),
            Some((key, _)) => Err(Malformed(format!("it has an unknown field {}", key.as_bstr()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bytes() -> impl Strategy<Value = BString> {
        proptest::collection::vec(any::<u8>(), 0..40).prop_map(BString::from)
    }

    fn some(values: impl Strategy<Value = BString>) -> impl Strategy<Value = Vec<BString>> {
        proptest::collection::vec(values, 0..5)
    }

    fn name() -> impl Strategy<Value = BString> {
        "[A-Za-z0-9_]{1,12}".prop_map(BString::from)
    }

    prop_compose! {
        fn call()(name in name(), file in bytes(), time in any::<i64>(), until in any::<i64>(), hosts in "[a-z][a-z0-9.:-]{0,8}",
                classes in some(name()), args in some(bytes()), chain in some(bytes()), nonce in bytes(),
                uid in any::<Option<u32>>(), chdir in proptest::option::of(bytes())) -> Call {
            let host = BString::from(hosts);
            let run_as = RunAs { uid, gid: uid, chroot: chdir.clone(), chdir };
            Call { name, file, time, until, client: host.clone(), server: host.clone(), reply_to: host, classes, args,
                chain, nonce, run_as }
        }
    }

    prop_compose! {
        fn reply()(name in name(), call in bytes(), until in any::<i64>(), values in some(bytes()),
                classes in some(name()), kept in 0..99u64, error in proptest::option::of(bytes())) -> Reply {
            Reply { name, call: digest(&call), until, values, classes, figures: [kept, 1, 0], error }
        }
    }

    proptest! {
        #[test]
        fn bundle_is_decoded_as_encoded(call in call(), reply in reply(), values in some(bytes())) {
            prop_assert_eq!(Call::decode(&call.encode()), Ok(call.clone()));
            prop_assert_eq!(Reply::decode(&reply.encode()), Ok(reply.clone()));
            prop_assert!(Reply::decode(&call.encode()).is_err() && Call::decode(&reply.encode()).is_err());
            prop_assert_eq!(split(join(&values).as_bstr()), values);
        }

        #[test]
        fn truncated_bundle_is_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0..400usize,
                call in call()) {
            let _ = Call::decode(&bytes);
            let whole = call.encode();
            if cut < whole.len() {
                prop_assert!(Call::decode(&whole[..cut]).is_err(), "a part of a bundle was taken for one");
            }
        }
    }

    #[test]
    fn malformed_bundle_is_refused() {
        let call = Call {
            name: "Simple".into(),
            ..Call::default()
        };
        let text = String::from_utf8(call.encode()).unwrap();
        assert!(Call::decode(text.as_bytes()).is_ok());
        for (from, to, why) in [
            (
                "NAME: Simple",
                "NAME: Simple\nNAME: Other",
                "it has a duplicate NAME line",
            ),
            ("NAME: Simple", "NAME: a b", "it has an invalid method name"),
            ("NAME: Simple\n", "", "it has no NAME line"),
            ("NONCE", "NONSENSE: x\nNONCE", "it has an unknown field NONSENSE"),
            ("TIMESTAMP: 0", "TIMESTAMP: now", "TIMESTAMP is not a number"),
            ("REPLYTO: ", "REPLYTO: ../etc", "it has an invalid host name"),
            ("SERVER: ", "no header\nSERVER: ", "it has a malformed header line"),
            ("END\n", "", "its first or last line is invalid"),
        ] {
            let error = Call::decode(text.replacen(from, to, 1).as_bytes()).unwrap_err();
            assert_eq!(error.to_string(), why);
        }

        let many = "SENDCLASS: x\n".repeat(MAX_VALUES + 1) + "NONCE";
        assert!(Call::decode(text.replacen("NONCE", &many, 1).as_bytes()).is_err());
        assert!(Call::decode(&vec![b'x'; LIMIT + 1]).is_err());
    }

    #[test]
    fn host_names_are_no_paths() {
        for (name, wanted) in [
            ("host1.lab", true),
            ("10.0.0.1", true),
            ("fe80::1", true),
            ("", false),
            ("..", false),
            ("a/b", false),
            ("-x", false),
            ("a b", false),
        ] {
            assert_eq!(is_host(name.as_bytes()), wanted, "{name}");
        }
    }
}
