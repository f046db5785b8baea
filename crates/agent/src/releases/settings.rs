//! The settings that a build can read: the files of `environment=`, and the golden files of its release. They are known by their digests.

use std::io::Read;
use std::path::Path;

use super::{Spec, environment};
use crate::changes::planned::{Node, Planned};
use crate::records::short_digest;
use crate::rules::promise::BytesPath;
use crate::run::releases::Offer;
use dsau_transfer::fsx::Kind;

#[derive(Clone, Debug)]
pub struct Settings {
    pub all: String,
    /// Of those that `buildinput=` names; empty if it names none.
    pub inputs: String,
}

/// The files as this run leaves them, also in a dry run.
struct Reader<'r> {
    files: &'r Planned,
    spec: &'r Spec,
    offer: &'r Offer,
}

impl Settings {
    pub fn read(files: &Planned, spec: &Spec, offer: &Offer) -> Settings {
        let reader = Reader { files, spec, offer };
        let mut all = blake3::Hasher::new();
        for path in spec.environment.iter().chain([&spec.link]) {
            all.update(&reader.digest(path));
        }

        let mut inputs = blake3::Hasher::new();
        for input in &spec.inputs {
            inputs.update(input).update(b"\0");
            if input.starts_with(b"/") {
                inputs.update(&reader.digest(input.as_path()));
            } else {
                inputs.update(&reader.digest_of_variable(input));
            }
        }

        let text = |hasher: blake3::Hasher| short_digest(hasher.finalize().as_bytes());
        Settings {
            all: text(all),
            inputs: if spec.inputs.is_empty() {
                String::new()
            } else {
                text(inputs)
            },
        }
    }
}

impl Reader<'_> {
    /// A plain file outside of the release, to which a link may lead.
    fn file(&self, path: &Path) -> Option<Node> {
        let mut node = self.files.node(path).ok()??;
        if node.meta.is_link() {
            node = self.files.node(&path.canonicalize().ok()?).ok()??;
        }
        node.meta.is_file().then_some(node)
    }

    /// Of a file, or inside the release of all golden files at or below the path. All missing files have the same.
    fn digest(&self, path: &Path) -> [u8; 32] {
        let Ok(rel) = path.strip_prefix(&self.spec.link) else {
            return self.file(path).and_then(|node| node.digest().ok()?).unwrap_or_default();
        };
        if self.spec.shared.keys().any(|shared| rel.starts_with(shared.as_path())) {
            return self.digest(&self.spec.shared_dir().join(rel));
        }

        let mut hasher = blake3::Hasher::new();
        for entry in self.offer.parts.iter().flat_map(|part| part.golden.iter()) {
            if entry.kind != Kind::Dir && entry.path.as_path().starts_with(rel) {
                hasher.update(entry.path).update(b"\0").update(entry.target);
                hasher.update(&entry.digest.unwrap_or_default());
            }
        }
        *hasher.finalize().as_bytes()
    }

    /// Of the values that the files of `environment=` give a variable. A file whose content is not at hand counts as a whole.
    fn digest_of_variable(&self, name: &[u8]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        for path in &self.spec.environment {
            let Some(variables) = self.variables(path) else {
                hasher.update(&self.digest(path));
                continue;
            };
            if let Some((_, value)) = variables.iter().rfind(|(other, _)| other.as_bytes() == name) {
                hasher.update(value.as_bytes()).update(b"\0");
            }
        }
        *hasher.finalize().as_bytes()
    }

    fn variables(&self, path: &Path) -> Option<Vec<(String, String)>> {
        if path.starts_with(&self.spec.link) {
            return None;
        }
        let mut text = String::new();
        let content = self.file(path)?.open().ok()??;
        content.take(environment::MAX_BYTES).read_to_string(&mut text).ok()?;
        environment::parse(&text).ok()
    }
}
