//! Recognizes the beginning of a file that cannot do its job on a host, or that not everybody should read.

use bstr::ByteSlice;

/// How git-crypt begins a file.
pub const GIT_CRYPT: &[u8] = b"\0GITCRYPT\0";

/// The beginnings of encrypted files, with the programs that write them.
const CIPHERTEXTS: [(&[u8], &str); 7] = [
    (GIT_CRYPT, "git-crypt"),
    (b"age-encryption.org/v1\n", "age"),
    (b"-----BEGIN AGE ENCRYPTED FILE-----", "age"),
    (b"-----BEGIN PGP MESSAGE-----", "OpenPGP"),
    (b"$ANSIBLE_VAULT;", "ansible-vault"),
    // 'openssl enc' in binary and in Base64, which is also the format of transcrypt.
    (b"Salted__", "OpenSSL"),
    (b"U2FsdGVkX1", "OpenSSL"),
];

/// The parts of a file name which say that it is meant to stay encrypted.
const ENCRYPTED_NAMES: [&str; 7] = ["age", "asc", "enc", "gpg", "pgp", "sops", "vault"];

/// Why a file cannot work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    LfsPointer,
    /// With the program that has encrypted it.
    Ciphertext(&'static str),
    /// The line that begins with `#!` has a carriage return.
    CarriageReturn,
    /// A byte order mark precedes `#!`.
    ByteOrderMark,
}

impl Flaw {
    /// `name` is that of the file on the host, without its directory.
    pub fn of(name: &[u8], text: &[u8]) -> Option<Flaw> {
        if is_lfs_pointer(text) {
            return Some(Flaw::LfsPointer);
        }
        if let Some(program) = encrypting_program(text) {
            let is_intended = |part: &[u8]| ENCRYPTED_NAMES.iter().any(|word| part == word.as_bytes());
            let is_named_as_encrypted = name.split_str(".").skip(1).any(is_intended);
            return (!is_named_as_encrypted).then_some(Flaw::Ciphertext(program));
        }
        // `#!` after a byte order mark, in UTF-8, UTF-16LE and UTF-16BE.
        let marks: [&[u8]; 3] = [b"\xef\xbb\xbf#!", b"\xff\xfe#\0!\0", b"\xfe\xff\0#\0!"];
        if marks.iter().any(|mark| text.starts_with(mark)) {
            return Some(Flaw::ByteOrderMark);
        }
        let interpreter = text.strip_prefix(b"#!")?.split_str("\n").next()?;
        interpreter.contains(&b'\r').then_some(Flaw::CarriageReturn)
    }
}

/// The format: <https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md>.
pub fn is_lfs_pointer(text: &[u8]) -> bool {
    text.starts_with(b"version https://git-lfs.github.com/spec/") && text.contains_str("\noid ")
}

fn encrypting_program(text: &[u8]) -> Option<&'static str> {
    let known = CIPHERTEXTS.iter().find(|(start, _)| text.starts_with(start));
    // SOPS encrypts each value, and leaves the structure readable.
    let is_sops = || {
        let mut values = text.find_iter("ENC[AES256_GCM,data:");
        !text.contains(&0) && values.any(|at| text[at..].lines().take(1).any(|line| line.contains_str(",iv:")))
    };
    known
        .map(|(_, program)| *program)
        .or_else(|| is_sops().then_some("SOPS"))
}

/// Whether a text has a private key of PEM, OpenSSH, OpenPGP, PuTTY, age or WireGuard. A script that only names the header has none.
pub fn has_private_key(text: &[u8]) -> bool {
    // Whether a text begins with enough digits of Base64 to be a key.
    let is_base64 = |text: &[u8]| {
        let is_digit = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        text.iter().take_while(is_digit).count() >= 40
    };
    let has_key = |line: &[u8]| {
        if let Some((_, header)) = line.split_once_str("-----BEGIN ")
            && let Some((label, rest)) = header.split_once_str("-----")
        {
            // A real header ends its line. In JSON, however, the key follows on the same line, after an escaped line break.
            let has_body = rest.is_empty() || rest.strip_prefix(b"\\n").is_some_and(is_base64);
            return label.contains_str("PRIVATE KEY") && has_body;
        }
        // The keys of WireGuard and age are on one line, and a file of PuTTY is known by its header.
        let value = line
            .strip_prefix(b"PrivateKey")
            .or(line.strip_prefix(b"AGE-SECRET-KEY-"));
        value.is_some_and(|value| is_base64(value.trim_start_with(|c| c == ' ' || c == '=')))
            || line.starts_with(b"PuTTY-User-Key-File-")
    };

    // Binary files are skipped. The search for these words only saves the slower look at each line.
    let words = ["PRIVATE KEY", "PrivateKey", "AGE-SECRET-KEY-", "PuTTY-User-Key-File-"];
    !text.contains(&0)
        && words.iter().any(|word| text.contains_str(word))
        && text.lines().any(|line| has_key(line.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flaws_are_recognized() {
        let pointer = "version https://git-lfs.github.com/spec/v1\r\noid sha256:12\r\nsize 5\r\n";
        let sops = "password: ENC[AES256_GCM,data:abc=,iv:def=,tag:g=,type:str]\n";
        for (name, text, expected) in [
            ("geo.db", pointer, Some(Flaw::LfsPointer)),
            ("geo.db.gpg", pointer, Some(Flaw::LfsPointer)),
            ("key", "\0GITCRYPT\0abc", Some(Flaw::Ciphertext("git-crypt"))),
            (
                "vault",
                "$ANSIBLE_VAULT;1.1;AES256",
                Some(Flaw::Ciphertext("ansible-vault")),
            ),
            ("db.yaml", sops, Some(Flaw::Ciphertext("SOPS"))),
            ("db.sops.yaml", sops, None),
            ("backup.gpg", "-----BEGIN PGP MESSAGE-----\n", None),
            ("run", "#!/bin/sh\r\necho\r\n", Some(Flaw::CarriageReturn)),
            ("run", "#!/bin/sh\recho\r", Some(Flaw::CarriageReturn)),
            ("run", "\u{feff}#!/bin/sh\n", Some(Flaw::ByteOrderMark)),
            ("run", "#!/bin/sh\nprintf '\r'\ngrep 'ENC[AES256_GCM,data:' x\n", None),
            ("notes", "\u{feff}one\r\n#!/bin/sh\r\n", None),
            ("empty", "", None),
        ] {
            assert_eq!(Flaw::of(name.as_bytes(), text.as_bytes()), expected, "{name}: {text}");
        }
    }

    #[test]
    fn keys_are_told_from_their_mentions() {
        let body = "A".repeat(43);
        for (text, expected) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----\r\nBODY", true),
            (
                "-----BEGIN CERTIFICATE-----\nBODY\n-----BEGIN EC PRIVATE KEY-----\nBODY",
                true,
            ),
            ("key: |\n  -----BEGIN PGP PRIVATE KEY BLOCK-----\n", true),
            (r#"{"private_key": "-----BEGIN PRIVATE KEY-----\nBODY\n"}"#, true),
            ("# created\nAGE-SECRET-KEY-1BODY\n", true),
            ("[Interface]\nPrivateKey = BODY=\n", true),
            ("PrivateKeyFile=/etc/key\nPrivateKey = {{key}}\n", false),
            ("grep -e '-----BEGIN RSA PRIVATE KEY-----' $file", false),
            ("-----BEGIN PUBLIC KEY-----\nBODY\n# not a PRIVATE KEY", false),
            ("\0ELF\n-----BEGIN PRIVATE KEY-----\nBODY", false),
        ] {
            assert_eq!(
                has_private_key(text.replace("BODY", &body).as_bytes()),
                expected,
                "{text}"
            );
        }
    }
}
