//! The master's age identity, and encryption and decryption by age(1). A revision keeps only the encrypted files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bstr::{BString, ByteSlice};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::Master;
use crate::history::{RECIPIENTS, SECRET_SUFFIX, TreeState, path_of};
use dsau_base::sys::replace;
use dsau_base::text::{error_text, read_to_limit};
use dsau_policy::secret_commands::SECRET_COMMANDS;
use dsau_transfer::state::Store;

/// The largest secret in bytes. A server keeps those of its revisions in memory.
pub const MAX_SECRET: u64 = 16 << 20;
/// The file of the master's private key. It is in the records, which move with the package of a cluster.
const IDENTITY: &str = "age-identity";

/// The results of the commands of a site, by the paths of their secrets: the encrypted output, or why there is none.
pub type CommandOutputs = BTreeMap<String, Result<String, String>>;

pub fn identity_file(master: &Master) -> PathBuf {
    master.records().join(IDENTITY)
}

pub fn is_enabled(master: &Master) -> bool {
    identity_file(master).exists()
}

/// The path of a secret in the working tree, if it has any.
pub fn first_in_tree(master: &Master) -> io::Result<Option<BString>> {
    if !is_enabled(master) {
        return Ok(None);
    }
    let tree = TreeState::read(master.tree(), &TreeState::default())?;
    let is_secret = |key: &&String| {
        let is_of_class = key.starts_with("values/") || key.starts_with("master_files/");
        (key.ends_with(SECRET_SUFFIX) && is_of_class) || *key == SECRET_COMMANDS
    };
    Ok(tree.objects.keys().find(is_secret).map(|key| path_of(key)))
}

#[expect(
    clippy::disallowed_methods,
    reason = "age waits neither for a terminal nor for the network"
)]
fn age(program: &str, args: &[&std::ffi::OsStr], input: Stdio, max_output: u64) -> io::Result<Vec<u8>> {
    let mut command = Command::new(program);
    command
        .args(args)
        .stdin(input)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut child = command.spawn().map_err(|error| {
        io::Error::other(format!(
            "cannot run {program}: {}; install the package age",
            error_text(&error)
        ))
    })?;
    let output = child.stdout.take().map(|output| read_to_limit(output, max_output));
    let ended = child.wait_with_output()?;
    let output = output.unwrap_or_else(|| Ok(Vec::new()))?;
    if ended.status.success() {
        return Ok(output);
    }

    // Only the first line is kept, because the later ones ask for a bug report. It is cut at the first quote, because age may quote a file
    // that is not encrypted.
    let first_line = ended.stderr.lines().next().unwrap_or_default();
    let message = first_line.to_str_lossy();
    let cause = message.trim_start_matches("age: ").trim_start_matches("error: ");
    let cause = cause.split(['"', '\'']).next().unwrap_or_default();
    Err(io::Error::other(cause.trim_end_matches([':', ' ']).to_string()))
}

/// Encrypts a text to the keys in the file `recipients`. The result is in the ASCII form of age.
pub fn encrypt(recipients: &Path, text: &[u8]) -> io::Result<String> {
    let args = [
        "--encrypt".as_ref(),
        "--armor".as_ref(),
        "-R".as_ref(),
        recipients.as_os_str(),
    ];
    let encrypted = age("age", &args, in_memory(text)?.into(), 2 * MAX_SECRET)?;
    String::from_utf8(encrypted).map_err(io::Error::other)
}

/// A file that is on no disk.
pub(crate) fn in_memory(content: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create(c"content", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(content)?;
    file.rewind().map(|()| file)
}

pub(crate) fn decrypt(master: &Master, encrypted: File) -> io::Result<Vec<u8>> {
    let identity = identity_file(master);
    if !identity.exists() {
        return Err(io::Error::other(format!("{} does not exist", identity.display())));
    }
    age(
        "age",
        &["--decrypt".as_ref(), "--identity".as_ref(), identity.as_os_str()],
        encrypted.into(),
        MAX_SECRET,
    )
}

/// Creates the identity unless it exists, and adds its public key to the recipients. Returns the path of the file of recipients.
pub fn enable(master: &Master) -> io::Result<PathBuf> {
    let identity = identity_file(master);
    if !is_enabled(master) {
        let key = age("age-keygen", &[], Stdio::null(), MAX_SECRET)?;
        Store::open(master.records())?;
        replace(&identity, &key, 0o600)?;
    }

    let public = age(
        "age-keygen",
        &["-y".as_ref(), identity.as_os_str()],
        Stdio::null(),
        MAX_SECRET,
    )?;
    let path = master.tree().join(RECIPIENTS);
    let mut text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            b"# Who can decrypt the secrets: one public key a line.\n".into()
        }
        read => read?,
    };
    if !text.lines().any(|line| line.trim() == public.trim()) {
        if !text.is_empty() && !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        text.extend([b"# The master\n", public.trim(), b"\n"].concat());
        fs::create_dir_all(master.tree())?;
        replace(&path, &text, 0o644)?;
    }
    Ok(path)
}
