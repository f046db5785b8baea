//! Takes the secrets of a host out of what programs print, and remembers which of its files have had one.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};

use bstr::{BString, ByteSlice, ByteVec};

use dsau_base::sys::{Paths, at};
use dsau_base::text::read_to_limit;
use dsau_transfer::state::files::SECRET_FILES;
use dsau_transfer::state::{Store, key_of};

/// Shorter lines of a secret would be found everywhere.
const MIN_LENGTH: usize = 4;
/// The minimum for the lines of a file and their parts, most of which are no secret.
const MIN_LENGTH_IN_FILE: usize = 8;
/// A line of a secret that is longer than this may be cut off in the output of a program, and would not be found as a whole. So its
/// beginning is also searched for in short pieces. The lines of a PEM file are shorter.
const LONG: usize = 80;
const MAX_PIECES: usize = 1024;
const MAX_FILE: u64 = 1 << 20;
const MASK: &str = "(secret)";

/// The secret values that this process knows. A word of a secret file may be a part of a secret value, so one [`Redaction`] masks both the
/// values and the words, the longest first.
static VALUES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The content of the secret files when this process began. This run may replace a secret that other hosts still use, so the old content
/// is masked too.
static FIRST_TEXTS: OnceLock<Vec<String>> = OnceLock::new();

#[derive(Default)]
pub struct Redaction {
    /// The texts to mask, the longest first.
    lines: Vec<BString>,
    files: BTreeSet<String>,
    /// For [`Redaction::output`].
    of_files: OnceCell<Box<Redaction>>,
}

/// Whether a part of a file with a secret looks like ordinary words or a path.
fn is_plain(part: &[u8]) -> bool {
    part.iter()
        .all(|byte| byte.is_ascii_lowercase() || b" _-/.,".contains(byte))
}

/// Whether the value of a setting in a file with a secret is one that messages use too. A secret value is masked even if it is one of them.
fn is_common_setting(value: &str) -> bool {
    const COMMON: &str = "127.0.0.1 automatic critical database development disabled external internal localhost on-failure optional \
                          postgres postgresql production required standard www-data";
    COMMON.split(' ').any(|word| word.eq_ignore_ascii_case(value)) || value.ends_with(".target")
}

/// The two keys of a path: as it is written, and with its links resolved.
fn keys_of(path: &Path) -> [String; 2] {
    // The file may not exist yet, so the links are resolved in the longest part of the path that does.
    let resolve = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    let real = path.ancestors().find_map(resolve).unwrap_or_else(|| path.into());
    [path, real.components().as_path()].map(|path| key_of(path.as_os_str().as_encoded_bytes()))
}

/// Notes the result `text` of a function of the policy that has read the files in `sources`. If one of these files has had a secret,
/// `text` is a secret value from here on.
pub fn note_input<'p>(mut sources: impl Iterator<Item = &'p Path>, text: &[u8]) {
    let files = recorded_files(&Paths::from_env());
    if !files.is_empty() && sources.any(|path| keys_of(path).iter().any(|key| files.contains(key))) {
        let mut values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
        values.insert(text.to_str_lossy().into_owned());
    }
}

fn recorded_files(paths: &Paths) -> BTreeSet<String> {
    Store::load(&paths.state().join(SECRET_FILES))
}

fn texts_of(files: &BTreeSet<String>) -> Vec<String> {
    let read = |key: &String| read_to_limit(at::open_plain(&Vec::unescape_bytes(key).to_path_lossy())?, MAX_FILE);
    files
        .iter()
        .filter_map(|key| Some(read(key).ok()?.into_string_lossy()))
        .collect()
}

/// Masks the content of secret files in the output of a failed check, whose lines were cut at `max_length` bytes.
pub fn remove_secret_files(output: &mut [String], max_length: usize) {
    let redaction = Redaction::of_files(&Paths::from_env());
    for line in output {
        let is_cut = line.len() >= max_length;
        *line = redaction.text(std::mem::take(line));
        // A line that was cut may end with the first part of a secret.
        if let Some(length) = redaction.start_at_end(line.as_bytes())
            && is_cut
        {
            *line = format!("{}{MASK}", line.as_bytes()[..line.len() - length].as_bstr());
        }
    }
}

impl Redaction {
    /// The redaction for a program that may quote any file. It masks the secret values, and from each file with a secret: every line,
    /// what follows the first word of a line, and each further word that is not just lower-case letters and `_-/.`.
    fn of_files(paths: &Paths) -> Redaction {
        let texts = texts_of(&recorded_files(paths));
        let lines = texts
            .iter()
            .chain(FIRST_TEXTS.get().into_iter().flatten())
            .flat_map(|text| text.lines())
            .map(str::trim);
        let separators = ['=', ' ', '\t', '"', '\'', ';', ',', ':', '@'];
        // `url = db://app:S3cretPw9@host` gives the whole line, `db://app:S3cretPw9@host`, and the word `S3cretPw9`.
        let parts = lines.flat_map(|line| {
            let setting = line.split_once(separators).map_or(line, |(_, rest)| rest);
            line.split(separators)
                .skip(1)
                .filter(move |word| !is_plain(word.as_bytes()))
                .chain([line, setting.trim_matches(separators)])
        });

        let mut redaction = Redaction::default();
        let parts = parts.filter(|part| part.len() >= MIN_LENGTH_IN_FILE && !is_common_setting(part));
        // The pieces of a long comment would otherwise be found in any sentence.
        redaction.add_with_pieces(parts, |piece| !is_plain(piece));
        redaction.add(
            VALUES
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .iter()
                .map(String::as_str),
        );
        redaction
    }

    pub fn add_values<'s>(&mut self, secrets: impl IntoIterator<Item = &'s str>) {
        let mut values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
        values.extend(secrets.into_iter().map(String::from));
        self.add(values.iter().map(String::as_str));
    }

    /// If `text` ends with the beginning of a secret, returns the length of the longest such beginning.
    fn start_at_end(&self, text: &[u8]) -> Option<usize> {
        self.lines
            .iter()
            .flat_map(|line| (MIN_LENGTH..line.len().min(LONG + 1)).map(|end| &line[..end]))
            .filter(|start| text.ends_with(start))
            .map(|start| start.len())
            .max()
    }

    fn add<'s>(&mut self, secrets: impl IntoIterator<Item = &'s str>) {
        self.add_with_pieces(secrets, |_| true);
    }

    /// `is_masked` chooses among the pieces of a long line.
    fn add_with_pieces<'s>(&mut self, secrets: impl IntoIterator<Item = &'s str>, is_masked: fn(&[u8]) -> bool) {
        for line in secrets.into_iter().flat_map(str::lines).map(str::trim) {
            if line.len() < MIN_LENGTH {
                continue;
            }

            // A program may also print the line escaped as in JSON.
            let json = serde_json::Value::from(line).to_string();
            let escaped = &json[1..json.len() - 1];
            self.lines.extend([line, escaped].map(BString::from));
            if line.len() > LONG {
                let (chunks, _) = line.as_bytes().as_chunks::<MIN_LENGTH_IN_FILE>();
                let pieces = chunks.iter().map(|chunk| chunk.as_slice()).take(MAX_PIECES);
                self.lines
                    .extend(pieces.filter(|piece| is_masked(piece)).map(BString::from));
            }
        }

        // The longest come first, so that a secret is masked as a whole before its parts are.
        self.lines
            .sort_by(|one, other| (other.len(), other).cmp(&(one.len(), one)));
        self.lines.dedup();
    }

    /// The escaped paths of the files that have had a secret.
    pub fn files(&self) -> &BTreeSet<String> {
        &self.files
    }

    pub fn load_files(&mut self, paths: &Paths) {
        self.files.append(&mut recorded_files(paths));
        FIRST_TEXTS.get_or_init(|| texts_of(&self.files));
    }

    /// Records a file before it gets a secret. Without a store, only this run knows of it.
    pub fn add_file(&mut self, path: &Path, store: Option<&Store>) -> io::Result<()> {
        let keys = keys_of(path);
        if let Some(store) = store
            && keys.iter().any(|key| !self.files.contains(key))
        {
            store.update(SECRET_FILES, |files: &mut BTreeSet<String>| files.extend(keys.clone()))?;
        }
        self.files.extend(keys);
        Ok(())
    }

    pub fn has_file(&self, path: &Path) -> bool {
        !self.files.is_empty() && keys_of(path).iter().any(|key| self.files.contains(key))
    }

    /// Masks the secret values and the parts of secret files in a line that a program has printed, or that is quoted from a file.
    pub fn output<'t>(&self, line: &'t [u8]) -> Cow<'t, [u8]> {
        let of_files = self
            .of_files
            .get_or_init(|| Box::new(Redaction::of_files(&Paths::from_env())));
        of_files.bytes(line)
    }

    /// Makes the next [`Redaction::output`] read the secret files again, because they may have changed.
    pub fn expire(&mut self) {
        self.of_files.take();
    }

    pub fn bytes<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let mut text = Cow::Borrowed(text);
        for line in &self.lines {
            if text.contains_str(line) {
                text = text.replace(line, MASK).into();
            }
        }
        text
    }

    pub fn text(&self, text: String) -> String {
        match self.bytes(text.as_bytes()) {
            Cow::Borrowed(_) => text,
            Cow::Owned(redacted) => redacted.to_str_lossy().into_owned(),
        }
    }
}
