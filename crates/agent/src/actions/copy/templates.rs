//! Golden files with values of the host: `etc/motd.cftemplate` is a handlebars template, and is kept as `/etc/motd`. Its names are
//! variables and classes of the policy. It is rendered before anything is compared, so the rest of a copy sees a plain file.
//!
//! A name that has no value is an error, and the old file stays. A class is asked for with `{{#if web_servers}}`.

use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::BytesPath;
use dsau_base::template::{self, Language, Values};
use dsau_policy::Context;
use dsau_transfer::fsx::{
    BasisFiles, ContentReader, Deliver, Entry, Kind, OwnerNames, Revision, Select, Source, SourceError,
};

/// The end of the name of a template.
pub(super) const SUFFIX: &[u8] = b".cftemplate";

/// A source whose templates are rendered.
pub(super) struct Rendered<'s> {
    source: &'s mut dyn Source,
    context: Context,
    /// By the path at the source, without the suffix.
    contents: HashMap<PathBuf, Vec<u8>>,
    unread: Vec<(BString, String)>,
}

struct InMemory<'a>(&'a [u8]);

impl Read for InMemory<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer)
    }
}

impl ContentReader for InMemory<'_> {}

impl<'s> Rendered<'s> {
    pub fn new(source: &'s mut dyn Source, context: Context) -> Self {
        Rendered {
            source,
            context,
            contents: HashMap::new(),
            unread: Vec::new(),
        }
    }

    fn content(&self, root: &Path, entry: &Entry) -> Option<&Vec<u8>> {
        if self.contents.is_empty() {
            None
        } else {
            self.contents.get(&root.join(entry.path.as_path()))
        }
    }

    fn render(&self, path: &str, template: &[u8]) -> Result<Vec<u8>, String> {
        let values = values(&self.context, template);
        template::render(Language::Handlebars, path, template, &values).map_err(|error| error.to_string())
    }
}

/// The values of all names in a template: a variable, or whether a class holds. A name that is neither is left out, unless the
/// template only asks for it.
fn values(context: &Context, template: &[u8]) -> Values {
    let mut values = serde_json::Map::new();
    for tag in template.find_iter("{{").map(|at| &template[at + 2..]) {
        let tag = &tag[..tag.find("}}").unwrap_or(tag.len())];
        let is_question = [&b"#if "[..], b"#unless ", b"else if "]
            .iter()
            .any(|word| tag.trim_start().starts_with(word));
        let is_name = |byte: char| byte.is_ascii_alphanumeric() || byte == '_';
        for name in tag
            .to_str_lossy()
            .split(|byte| !is_name(byte))
            .filter(|name| !name.is_empty())
        {
            let value = match context.get(name) {
                Some(text) => context.expand(text.as_bstr()).to_string().into(),
                None if context.has(name) => true.into(),
                None if is_question => false.into(),
                None => continue,
            };
            values.insert(name.to_string(), value);
        }
    }
    let mut all = Values::default();
    // An object can always be merged.
    let _ = all.merge(values.into());
    all
}

impl Source for Rendered<'_> {
    fn name(&self) -> &str {
        self.source.name()
    }

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        self.manifest_while(root, select, &mut |_| ())
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&[Entry]),
    ) -> Result<Vec<Entry>, SourceError> {
        let mut entries = self.source.manifest_while(root, select, meanwhile)?;
        self.unread = self.source.unread().to_vec();
        let is_template = |entry: &Entry| entry.kind == Kind::File && entry.path.ends_with(SUFFIX);
        let templates: Vec<Entry> = entries.extract_if(.., |entry| is_template(entry)).collect();
        if templates.is_empty() {
            return Ok(entries);
        }
        let mut texts: Vec<(Entry, Result<Vec<u8>, String>)> = Vec::new();
        let wanted: Vec<&Entry> = templates.iter().collect();
        self.source.fetch(root, &wanted, &mut |entry, content| {
            let text = content.map_err(|error| error.to_string()).and_then(|reader| {
                let mut text = Vec::new();
                let read = reader.take(template::MAX_BYTES + 1).read_to_end(&mut text);
                if read.map_err(|error| error.to_string())? as u64 > template::MAX_BYTES {
                    Err(format!("template exceeds {} MiB", template::MAX_BYTES >> 20))
                } else {
                    Ok(text)
                }
            });
            texts.push((entry.clone(), text));
            Ok(())
        })?;
        for (mut entry, text) in texts {
            let name = root.join(entry.path.as_path()).display().to_string();
            match text.and_then(|text| self.render(&name, &text)) {
                Ok(content) => {
                    let end = entry.path.len() - SUFFIX.len();
                    entry.path.truncate(end);
                    entry.size = content.len() as u64;
                    entry.digest = Some(dsau_base::digest::blake3(&content));
                    self.contents.insert(root.join(entry.path.as_path()), content);
                    entries.push(entry);
                }
                Err(why) => self
                    .unread
                    .push((entry.path, format!("{why}; the old file is unchanged"))),
            }
        }
        // Parents come before their children, and names of one directory are sorted.
        entries.sort_by(|a, b| a.path.split_str("/").cmp(b.path.split_str("/")));
        Ok(entries)
    }

    fn revision(&self) -> Option<&Revision> {
        self.source.revision()
    }

    fn vouches(&self) -> bool {
        self.source.vouches()
    }

    fn unread(&self) -> &[(BString, String)] {
        &self.unread
    }

    fn owner_names(&mut self, users: &[u32], groups: &[u32]) -> Result<OwnerNames, SourceError> {
        self.source.owner_names(users, groups)
    }

    fn was_disconnected(&self) -> bool {
        self.source.was_disconnected()
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        self.fetch_over(root, wanted, &mut |_| Vec::new(), deliver)
    }

    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: &[&Entry],
        basis: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        let mut at = 0;
        while let Some(entry) = wanted.get(at) {
            if let Some(content) = self.content(root, entry) {
                deliver(entry, Ok(&mut InMemory(content)))?;
                at += 1;
                continue;
            }
            let rest = &wanted[at..];
            let plain = rest.iter().take_while(|entry| self.content(root, entry).is_none());
            let end = at + plain.count();
            self.source
                .fetch_over(root, &wanted[at..end], &mut |number| basis(at + number), deliver)?;
            at = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::fsx::Local;

    fn context() -> Context {
        let mut context = Context::default();
        context.define("web");
        context.set("fqhost", "w1.example.org");
        context.set("port", "80");
        context
    }

    fn rendered(text: &str) -> (Vec<Entry>, Vec<(BString, String)>, Vec<u8>) {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("etc")).unwrap();
        std::fs::write(top.path().join("etc/a"), "plain").unwrap();
        std::fs::write(top.path().join("etc/motd.cftemplate"), text).unwrap();
        let mut local = Local::new(false);
        let mut source = Rendered::new(&mut local, context());
        let select = Select {
            recurse: u32::MAX,
            ..Select::default()
        };
        let entries = source.manifest(top.path(), &select).unwrap();
        let files: Vec<&Entry> = entries.iter().filter(|entry| entry.kind == Kind::File).collect();
        let mut all = Vec::new();
        source
            .fetch(top.path(), &files, &mut |_, content| {
                content.unwrap().read_to_end(&mut all).map(|_| ())
            })
            .unwrap();
        let unread = source.unread().to_vec();
        (entries, unread, all)
    }

    #[test]
    fn names_are_variables_and_classes() {
        let text = " {{fqhost}}:{{port}}{{#if web}} web{{/if}}{{#if db}} db{{/if}}{{#unless db}} no db{{/unless}}\n";
        let (entries, unread, content) = rendered(text);
        assert_eq!(unread, []);
        let paths: Vec<&BString> = entries.iter().map(|entry| &entry.path).collect();
        assert_eq!(paths, ["", "etc", "etc/a", "etc/motd"]);
        assert_eq!(content.as_bstr(), "plain w1.example.org:80 web no db\n");
    }

    #[test]
    fn unknown_name_keeps_the_old_file() {
        let (entries, unread, content) = rendered("a\n{{fqhots}}\n");
        assert!(entries.iter().all(|entry| !entry.path.contains_str("motd")));
        assert_eq!(content.as_bstr(), "plain");
        assert!(unread[0].1.contains("no value for {{fqhots}}"), "{}", unread[0].1);
    }
}
