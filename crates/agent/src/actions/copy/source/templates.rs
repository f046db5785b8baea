//! Golden files with values of the host: `etc/motd.cftemplate` is a handlebars template, and is kept as `/etc/motd`. It is rendered
//! before anything is compared, so the rest of a copy sees a plain file. After an error the old file stays.

use std::collections::{HashMap, HashSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::items::join;
use crate::{BytesPath, Job};
use dsau_base::template::{self, GoldenTemplate};
use dsau_policy::data::{Origin, Rendering, TEMPLATE_SUFFIX, TemplateInput};
use dsau_policy::{Context, inert, variables_in};
use dsau_transfer::fsx::{
    BasisFiles, ContentReader, Deliver, Entry, EntryRef, FileList, Kind, Manifest, Select, Source, SourceError,
    manifest_order,
};

/// A source whose templates are rendered.
pub struct Rendered<'s> {
    source: &'s mut dyn Source,
    context: Context,
    origin: Option<Arc<Origin>>,
    /// The rule names one template. Otherwise, each file of the tree with the suffix is one.
    is_single: bool,
    /// Whether the template at a path is needed. The others are left out of the manifest.
    pub is_needed: &'s dyn Fn(&[u8]) -> bool,
    /// The rendered files, by their paths at the source without the suffix.
    contents: HashMap<PathBuf, Vec<u8>>,
    /// The paths that the source could not read, and the templates that could not be rendered, each with the reason.
    unread: Vec<(BString, String)>,
}

impl<'s> Rendered<'s> {
    pub fn new(source: &'s mut dyn Source, context: Context) -> Self {
        Rendered {
            source,
            context,
            origin: None,
            is_single: false,
            is_needed: &|_| true,
            contents: HashMap::new(),
            unread: Vec::new(),
        }
    }

    /// For the files of a listing whose templates were rendered earlier; see [`Rendered::contents_below`].
    pub fn with_contents(source: &'s mut dyn Source, context: Context, contents: HashMap<PathBuf, Vec<u8>>) -> Self {
        Rendered {
            contents,
            ..Rendered::new(source, context)
        }
    }

    /// The rendered files below these paths of the source.
    pub fn contents_below(&self, tops: &[&Path]) -> HashMap<PathBuf, Vec<u8>> {
        self.contents
            .iter()
            .filter(|(path, _)| tops.iter().any(|top| path.starts_with(top)))
            .map(|(path, content)| (path.clone(), content.clone()))
            .collect()
    }

    /// For a rule that names a template. If its paths contain a list variable, the template sees only the element of this job.
    pub fn of_rule(source: &'s mut dyn Source, mut context: Context, job: &Job) -> Self {
        let from = job.rule.promiser.as_bstr();
        let to = job.rule.destination().unwrap_or_default();
        let pair = (job.object.clone(), job.other.clone());
        for reference in [variables_in(to), variables_in(from)].concat() {
            let elements = context.iterate(reference);
            if elements.len() <= 1 {
                continue;
            }
            // The reference has the form `$(name)`. The element of this job is the one that gives its source and destination.
            let name = &reference[2..reference.len() - 1];
            for element in &elements {
                let mut bound = context.clone();
                bound.set(name, inert(element, true));
                if bound.iterate_tied(from, to).contains(&pair) {
                    context = bound;
                    break;
                }
            }
        }

        Rendered {
            origin: job.rule.origin.clone(),
            is_single: true,
            ..Rendered::new(source, context)
        }
    }

    /// The rendered content of an entry. `None` if it does not come from a template.
    fn content(&self, root: &Path, entry: &EntryRef<'_>) -> Option<&Vec<u8>> {
        if self.contents.is_empty() {
            None
        } else {
            self.contents.get(&root.join(entry.path.as_path()))
        }
    }

    fn render(&self, path: &str, template: &[u8]) -> Result<Rendering, String> {
        let input = TemplateInput {
            context: &self.context,
            origin: self.origin.as_deref(),
            is_unknown: None,
        };
        GoldenTemplate::compile(path, template)
            .and_then(|template| input.render(&template))
            .map_err(|error| error.to_string())
    }
}

fn read_template(reader: &mut dyn ContentReader) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let size = reader
        .take(template::MAX_BYTES + 1)
        .read_to_end(&mut text)
        .map_err(|error| error.to_string())?;
    if size as u64 > template::MAX_BYTES {
        return Err(format!("template exceeds {} MiB", template::MAX_BYTES >> 20));
    }
    Ok(text)
}

impl Source for Rendered<'_> {
    dsau_transfer::forward_source!(self, self.source);

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        Ok(self.manifest_while(root, select, &mut |_| ())?.to_vec())
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        let mut entries = self.source.manifest_while(root, select, meanwhile)?;
        self.unread = self.source.unread().to_vec();
        let is_single = self.is_single;
        let has_template_path = |path: &[u8]| {
            // The empty path is the top of the manifest: the file that the rule names.
            if is_single {
                path.is_empty()
            } else {
                path.ends_with(TEMPLATE_SUFFIX)
            }
        };
        let is_template = |entry: &EntryRef<'_>| entry.kind == Kind::File && has_template_path(entry.path);

        // Take all templates out of the manifest, and keep those that are needed for rendering.
        let mut templates = Vec::new();
        entries.retain(|entry| {
            if is_template(&entry) && (self.is_needed)(entry.path) {
                templates.push(entry.to_entry());
            }
            !is_template(&entry)
        });
        if templates.is_empty() {
            return Ok(entries);
        }

        // A template wins over a plain file for the same path.
        let rendered: HashSet<_> = templates
            .iter()
            .filter_map(|entry| entry.path.strip_suffix(TEMPLATE_SUFFIX))
            .collect();
        entries.retain(|entry| entry.kind == Kind::Dir || !rendered.contains(entry.path.as_bytes()));

        let mut texts: Vec<(Entry, Result<Vec<u8>, String>)> = Vec::new();
        let wanted: Vec<&Entry> = templates.iter().collect();
        self.source.fetch_templates(root, &wanted, &mut |entry, content| {
            let text = content.map_err(|error| error.to_string()).and_then(read_template);
            texts.push((entry.clone(), text));
            Ok(())
        })?;

        // Each template becomes the entry of a plain file, without the suffix.
        let mut files = Vec::new();
        for (mut entry, text) in texts {
            let name = join(root, entry.path.as_bstr()).display().to_string();
            match text.and_then(|text| self.render(&name, &text)) {
                Ok(Rendering { content, is_secret }) => {
                    let end = entry.path.len().saturating_sub(TEMPLATE_SUFFIX.len());
                    entry.path.truncate(end);
                    entry.nlink = 1;
                    if is_secret {
                        entry.mark_secret();
                    }
                    entry.size = content.len() as u64;
                    entry.digest = Some(dsau_base::digest::blake3(&content));
                    self.contents.insert(root.join(entry.path.as_path()), content);
                    files.push(entry);
                }
                Err(why) if is_single => return Err(std::io::Error::other(why).into()),
                Err(why) => self
                    .unread
                    .push((entry.path, format!("{why}; the old file is unchanged"))),
            }
        }
        files.sort_by(|one, other| manifest_order(&one.path, &other.path));
        entries.merge(&Manifest::of(&files)?)?;
        Ok(entries)
    }

    fn unread(&self) -> &[(BString, String)] {
        &self.unread
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        let entry = |number: usize| wanted[number].as_ref();
        self.fetch_over(root, FileList::new(wanted.len(), &entry), &mut |_| Vec::new(), deliver)
    }

    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        basis: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        // Rendered files come from memory. Each run of other files between them is fetched with one request.
        let mut at = 0;
        while let Some(entry) = wanted.get(at) {
            if let Some(content) = self.content(root, &entry) {
                deliver(&entry.to_entry(), Ok(&mut content.as_slice()))?;
                at += 1;
                continue;
            }
            let plain = wanted
                .skip(at)
                .iter()
                .take_while(|entry| self.content(root, entry).is_none());
            let end = at + plain.count();
            self.source
                .fetch_over(root, wanted.slice(at..end), &mut |number| basis(at + number), deliver)?;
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
        std::fs::write(top.path().join("etc/motd"), "left over").unwrap();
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
