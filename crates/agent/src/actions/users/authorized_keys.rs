//! The keys that a rule names, and how they are merged into a file of authorized keys.

use std::io;

use bstr::{BString, ByteSlice};

use super::UserError;
use crate::accounts::key::{Key, is_comment};
use crate::accounts::key_sources;
use crate::{BytesPath, Job, Run};
use dsau_base::sys::at;

/// The keys of a rule.
#[derive(Default)]
pub(super) struct Keys {
    pub named: Vec<Key>,
    /// `purgekeys=`
    pub purge: bool,
    /// Keys of other rules, which are neither added nor removed.
    spared: Vec<Key>,
}

/// The content that a file must have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Merged {
    pub content: Vec<u8>,
    pub added: usize,
    pub removed: usize,
}

impl Keys {
    /// The keys of a rule that names none and purges all others.
    pub fn none() -> Keys {
        Keys {
            purge: true,
            ..Keys::default()
        }
    }

    pub fn of(run: &Run<'_>, job: &Job) -> Result<Keys, UserError> {
        let parse = |line: &[u8], place: String| Key::parse_named(line).map_err(|why| UserError::Key { place, why });
        let mut keys = Vec::new();
        for line in run.query.values(job, "sshkey") {
            keys.push(parse(&line, "sshkey".into())?);
        }

        let mut purge = run.query.flag(job, "purgekeys", false);
        for value in run.query.values(job, "sshkeyfile") {
            if !value.starts_with(b"/") {
                let attribute = "sshkeyfile";
                return Err(UserError::Attribute { attribute, value });
            }

            let name = BString::from(value.replace("%u", &job.object));
            let path = name.as_path();
            let content = match run.effects.files.planned_content(path) {
                Some(content) => content.to_vec(),
                // In a dry run, an earlier rule would have brought the file, but its keys are unknown. Any existing key may be among them,
                // so no purge is shown.
                None if run.effects.files.changed(path).is_some() && !path.exists() => {
                    purge = false;
                    continue;
                }
                None => at::open_plain(path)
                    .and_then(key_sources::read)
                    .map_err(UserError::file(path))?,
            };
            let text = dsau_base::text::read(&content).map_err(|why| UserError::file(path)(io::Error::other(why)))?;
            for (index, line) in text.lines().enumerate().filter(|(_, line)| !is_comment(line)) {
                keys.push(parse(line, format!("{name}:{}", index + 1))?);
            }
        }

        Ok(Keys {
            named: keys,
            purge,
            spared: Vec::new(),
        })
    }

    /// Whether the rule says anything about keys.
    pub fn is_managed(&self) -> bool {
        self.purge || !self.named.is_empty()
    }

    /// Whether this rule names a key that the other one does not.
    pub fn exceeds(&self, other: &Keys) -> bool {
        self.named
            .iter()
            .any(|own| !other.named.iter().any(|key| key.is_same(own)))
    }

    /// Leaves the keys of another rule alone. Returns why the two rules conflict, if they do.
    pub fn spare(&mut self, other: Keys) -> Option<&'static str> {
        let mut why = None;
        for key in other.named {
            if self.named.iter().any(|own| own.line == key.line) {
                continue;
            }
            if self.named.iter().any(|own| own.is_same(&key)) {
                why = Some("it names the same key with other options or another comment");
            } else if self.purge {
                why = Some("purgekeys= would remove its keys");
            }
            self.spared.push(key);
        }
        why
    }

    /// `lines` are the keys of another rule. If one of them is a key of this rule with other options, neither rule may change these
    /// options, so the line is spared. Returns whether there is such a line.
    pub fn spare_options<'l>(&mut self, lines: impl Iterator<Item = &'l String>) -> bool {
        let others = lines.filter_map(|line| Key::parse(line.as_bytes()).ok());
        let differs = |key: &Key| {
            self.named.iter().any(|own| own.is_same(key)) && self.named.iter().all(|own| own.line != key.line)
        };
        let disputed = Vec::from_iter(others.filter(differs));
        let is_disputed = !disputed.is_empty();
        self.spared.extend(disputed);
        is_disputed
    }

    /// Computes the new content of a file. A key of the rule replaces the same key with other options; comments and the order of the
    /// lines stay. Missing keys are added only with `adds`.
    pub fn merge(&self, old: &[u8], adds: bool) -> Merged {
        let mut merged = Merged::default();
        let mut lines: Vec<&[u8]> = Vec::new();
        for line in old.lines() {
            let is_listed = self
                .named
                .iter()
                .chain(&self.spared)
                .any(|key| key.line == line.trim_ascii());
            let old = Key::parse(line).ok();
            let replacement = old.and_then(|old| self.named.iter().find(|key| key.is_same(&old)));
            // A line that no rule has in this form goes if the rule purges, or names the same key with other options.
            let is_unwanted = !is_listed && (self.purge || replacement.is_some());
            if is_comment(line) || !is_unwanted {
                lines.push(line);
            } else {
                merged.removed += 1;
                // Without `adds`, the loop below does not put the key back, and a named key must not be lost.
                if let Some(key) = replacement
                    && !adds
                    && !lines.contains(&key.line.as_slice())
                {
                    lines.push(&key.line);
                    merged.added += 1;
                }
            }
        }

        for key in &self.named {
            let is_disputed = self.spared.iter().any(|other| other.is_same(key));
            if adds && !is_disputed && !lines.iter().any(|line| key.line == line.trim_ascii()) {
                lines.push(&key.line);
                merged.added += 1;
            }
        }

        for line in lines {
            merged.content.extend_from_slice(line);
            merged.content.push(b'\n');
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::sample_key as sample;

    #[test]
    fn a_named_key_survives_a_rule_that_grants_nothing() {
        let named = [1, 2].map(|fill| Key::parse(format!("{} new", sample(fill)).as_bytes()).unwrap());
        let keys = Keys {
            named: named.to_vec(),
            ..Keys::none()
        };
        let merged = keys.merge(format!("{} old\n{}\n", sample(1), sample(3)).as_bytes(), false);
        assert_eq!(merged.content.as_bstr(), format!("{} new\n", sample(1)));
    }

    #[test]
    fn merging_converges_and_keeps_other_lines() {
        let one = sample(1);
        let two = sample(2);
        let three = sample(3);
        let restricted = format!("from=\"192.0.2.1\" {one}");
        let old = format!("# mine\n{one} old\n{three}\nnot a key");
        for (purge, kept, removed) in [(false, format!("{three}\nnot a key\n"), 1), (true, String::new(), 3)] {
            let keys = [&restricted, &two, &two].map(|line| Key::parse(line.as_bytes()).unwrap());
            let keys = Keys {
                named: keys.to_vec(),
                spared: Vec::new(),
                purge,
            };
            let merged = keys.merge(old.as_bytes(), true);
            assert_eq!(merged.content.as_bstr(), format!("# mine\n{kept}{restricted}\n{two}\n"));
            assert_eq!((merged.added, merged.removed), (2, removed));
            let again = keys.merge(&merged.content, true);
            assert_eq!((again.added, again.removed), (0, 0));
        }
    }
}
