//! The examples in the policy file cf.main: named blocks of rules, which are switched off by commenting them out.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use dsau_base::sys::{self, Paths};
use dsau_setup::dialog::Dialog;

use super::files::MODE;
use super::local;
use crate::error::WizardError;

/// An example begins with the line `## Example NAME: what it does`, and ends at the next empty line.
const HEAD: &[u8] = b"## Example ";
/// The example that distributes a whole tree of files, without a rule for each.
const FILES: &str = "files";

/// The examples that a short cf.main has from the start.
const OF_SHORT_POLICY: [&str; 3] = ["strict", FILES, "schedule"];
const SHORT_POLICY_HEAD: &str = "\
## cf.main - what is done on the managed machines: cfagent.conf(5).
##
## 'csync_wizard --examples' lists ready-made rules, and 'csync_wizard --enable NAME' adds one here. An example ends at the next
## empty line. Keep policyhost equal to the one in update.conf. The site is in $(masterdir) on the master, and each machine has
## its copy of the policy below $(work_dir).

";

/// An example in a text.
pub(crate) struct Example<'t> {
    pub name: &'t str,
    pub about: &'t str,
    /// `start..end` is the range of the example's lines in the text, without its first line.
    start: usize,
    end: usize,
    pub is_on: bool,
}

pub(crate) fn parse(text: &[u8]) -> Vec<Example<'_>> {
    let mut found: Vec<Example<'_>> = Vec::new();
    let mut offset = 0;
    let mut inside = false;
    for line in text.lines_with_terminator() {
        offset += line.len();
        let head = line
            .strip_prefix(HEAD)
            .and_then(|head| head.to_str().ok()?.split_once(':'));
        if let Some((name, about)) = head {
            found.push(Example {
                name,
                about: about.trim(),
                start: offset,
                end: offset,
                is_on: false,
            });
            inside = true;
        } else if line.trim().is_empty() {
            inside = false;
        } else if inside && let Some(example) = found.last_mut() {
            example.end = offset;
            example.is_on |= !line.starts_with(b"#");
        }
    }
    found
}

/// The text with an example switched on or off; `None` if it has none of that name.
pub fn switch(text: &[u8], name: &str, on: bool) -> Option<Vec<u8>> {
    let example = parse(text).into_iter().find(|example| example.name == name)?;
    if example.is_on == on {
        return Some(text.to_vec());
    }

    let mut out = text[..example.start].to_vec();
    for line in text[example.start..example.end].lines_with_terminator() {
        match (on, line) {
            // A line with `##` is a comment and never changes. Switching on removes one `#` from the other lines, and switching off adds
            // one. So a comment that was written with one `#` in an enabled example has two from then on.
            (_, [b'#', b'#', ..]) => out.extend_from_slice(line),
            (true, [b'#', rest @ ..]) => out.extend_from_slice(rest),
            (true, _) => out.extend_from_slice(line),
            (false, _) => {
                out.push(b'#');
                out.extend_from_slice(line);
            }
        }
    }
    out.extend_from_slice(&text[example.end..]);
    Some(out)
}

/// The text with all examples switched off.
fn all_off(mut text: Vec<u8>) -> Vec<u8> {
    while let Some(name) = parse(&text)
        .iter()
        .find(|example| example.is_on)
        .map(|example| example.name)
    {
        match switch(&text, name, false) {
            Some(switched) if switched != text => text = switched,
            // Nothing has changed, so stop, or the loop would never end. That happens if two examples have the same name, because
            // `switch` finds only the first, which is off already.
            _ => break,
        }
    }
    text
}

/// An example of the template, with an empty line before it.
fn block(template: &[u8], name: &str) -> Result<Vec<u8>, WizardError> {
    let example = parse(template)
        .into_iter()
        .find(|example| example.name == name)
        .ok_or_else(|| WizardError::NoExample(name.to_string()))?;
    let head = format!("\n## Example {name}: {}\n", example.about);
    Ok([head.as_bytes(), &template[example.start..example.end]].concat())
}

/// Appends an example from the template to a cf.main that lacks it, and switches it on.
fn append_example(paths: &Paths, text: &[u8], name: &str) -> Result<Vec<u8>, WizardError> {
    // The empty line keeps rules that are appended later out of the example.
    let added = [text, &block(&template(paths)?, name)?, b"\n"].concat();
    Ok(switch(&added, name, true).unwrap_or(added))
}

/// The cf.main of `--quick`: the settings of the template, and only the examples that `--quick` enables.
fn short_policy(template: &[u8]) -> Result<Vec<u8>, WizardError> {
    let mut text = Vec::from(SHORT_POLICY_HEAD);
    for line in template
        .lines_with_terminator()
        .take_while(|line| !line.starts_with(HEAD))
    {
        if !matches!(line.trim(), [] | [b'#', ..]) {
            text.extend_from_slice(line);
        }
    }
    for name in OF_SHORT_POLICY {
        text.extend(block(template, name)?);
    }
    text.extend_from_slice(b"\n## Your own rules.\n");
    Ok(text)
}

/// The name and description of each example of cf.main and of the template, and whether it is on.
pub(crate) fn list(paths: &Paths) -> Result<Vec<(String, String, bool)>, WizardError> {
    let text = main_policy(paths)?;
    let template = template(paths).unwrap_or_default();
    let mut all = parse(&text);
    for example in parse(&template) {
        if all.iter().all(|known| known.name != example.name) {
            all.push(example);
        }
    }
    let row = |example: Example<'_>| (example.name.into(), example.about.into(), example.is_on);
    Ok(all.into_iter().map(row).collect())
}

/// Switches examples in the master's cf.main, creates the files that they import, and says what is left for the administrator to do. With
/// `starts_short`, a new cf.main has only the examples that are switched on.
pub(crate) fn edit_examples(
    paths: &Paths,
    dialog: &mut dyn Dialog,
    names: &[String],
    on: bool,
    starts_short: bool,
) -> Result<(), WizardError> {
    let file = paths.master().join("inputs/cf.main");
    let mut text = main_policy(paths)?;
    if starts_short && !file.exists() {
        text = short_policy(&text)?;
    }
    for name in names {
        text = match switch(&text, name, on) {
            Some(text) => text,
            None if on => append_example(paths, &text, name)?,
            // An example that only the template has is off already.
            None => block(&template(paths)?, name).map(|_| text)?,
        };
    }

    let mut missing = Vec::new();
    for example in parse(&text) {
        if on && names.iter().any(|name| name == example.name) {
            let rules = install_imports(paths, &text[example.start..example.end])?;
            missing.extend(missing_golden_files(paths, &rules));
        }
    }

    let failed = || WizardError::io(format!("cannot write {}", file.display()));
    fs::create_dir_all(file.parent().unwrap_or(Path::new("/"))).map_err(failed())?;
    sys::replace(&file, &text, MODE).map_err(failed())?;

    let state = if on { "enabled" } else { "disabled" };
    for name in names {
        dialog.detail(&format!("The example {name} is {state} in {}.", file.display()))?;
    }
    for path in missing {
        dialog.line(&format!(
            "Create {} before the next push: the example copies it.",
            path.display()
        ))?;
    }

    if on && names.iter().any(|name| name == FILES) {
        let dir = paths.master().join("master_files/all");
        fs::create_dir_all(&dir).map_err(WizardError::io(format!("cannot create {}", dir.display())))?;
        dialog.detail(&format!(
            "Files below {} will now be distributed to all clients.",
            dir.display()
        ))?;
    }

    let is_scheduled = is_scheduled(paths) || local::daemon_pid(paths, "cfexecd").is_some();
    if on && names.iter().any(|name| name == "alerts") && !is_scheduled {
        dialog.line("Alerts are sent after scheduled runs: enable those with 'csync_wizard --enable schedule'.")?;
    }
    Ok(())
}

/// The files that `rules` import and that have a template: their place in the policy, and the template's text.
fn imports(paths: &Paths, rules: &[u8]) -> Vec<(PathBuf, Vec<u8>)> {
    let names = rules
        .lines()
        .filter_map(|line| line.to_str().ok())
        .map(|line| line.trim_start_matches('#').trim());
    let import = |name: &str| {
        let text = fs::read(paths.templates().join(format!("{name}.template"))).ok()?;
        Some((paths.master().join("inputs").join(name), text))
    };
    names
        .filter(|name| name.starts_with("cf."))
        .filter_map(import)
        .collect()
}

/// Creates the missing files that an example imports. Returns its rules with those of the files.
fn install_imports(paths: &Paths, example: &[u8]) -> Result<Vec<u8>, WizardError> {
    let mut rules = example.to_vec();
    for (path, template) in imports(paths, example) {
        if !path.exists() {
            local::write(&path, &template, MODE)?;
        }
        rules.extend(fs::read(&path).map_err(WizardError::io(format!("cannot read {}", path.display())))?);
    }
    Ok(rules)
}

/// The sources of copy rules that do not exist yet.
fn missing_golden_files(paths: &Paths, rules: &[u8]) -> Vec<PathBuf> {
    rules
        .lines()
        .filter_map(|line| line.fields().next()?.to_str().ok())
        .filter_map(|word| word.strip_prefix("$(master_files)/"))
        .map(|source| paths.master().join("master_files").join(source))
        .filter(|path| !path.exists())
        .collect()
}

/// The names of the examples that are switched on.
pub(crate) fn enabled_examples(paths: &Paths) -> Vec<String> {
    let text = main_policy(paths).unwrap_or_default();
    parse(&text)
        .into_iter()
        .filter(|example| example.is_on)
        .map(|example| example.name.to_string())
        .collect()
}

/// Whether an example runs the agent regularly.
pub(crate) fn is_scheduled(paths: &Paths) -> bool {
    enabled_examples(paths)
        .iter()
        .any(|name| name == "cron" || name == "schedule")
}

/// Removes what `--enable` has prepared on a system that is not a master: cf.main, and the unedited files that its examples import. Does
/// nothing if cf.main differs from its template in more than which examples are switched on.
pub(crate) fn remove_prepared(paths: &Paths) -> Result<(), WizardError> {
    let file = paths.master().join("inputs/cf.main");
    let Ok(template) = template(paths) else { return Ok(()) };
    // A file that the administrator has edited stays.
    let unedited = [short_policy(&template).unwrap_or_default(), template.clone()].map(all_off);
    if fs::read(&file).is_ok_and(|text| !unedited.contains(&all_off(text))) {
        return Ok(());
    }
    for (path, text) in imports(paths, &template) {
        if fs::read(&path).is_ok_and(|found| found == text) {
            local::remove(&path)?;
        }
    }
    local::remove(&file)
}

/// The text of the master's cf.main, or of its template if there is none yet.
fn main_policy(paths: &Paths) -> Result<Vec<u8>, WizardError> {
    let file = paths.master().join("inputs/cf.main");
    match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => template(paths),
        other => other.map_err(WizardError::io(format!("cannot read {}", file.display()))),
    }
}

fn template(paths: &Paths) -> Result<Vec<u8>, WizardError> {
    let file = paths.templates().join("cf.main.template");
    fs::read(&file).map_err(WizardError::io(format!("cannot read {}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &[u8] = b"x\n## Example a: one\n## more\n#copy:\n#   /a dest=/b\n\n## Example a b: two\n#files:\n";

    #[test]
    fn example_is_switched_on_and_off() {
        let on = switch(TEXT, "a", true).unwrap();
        assert_eq!(
            on.as_bstr(),
            "x\n## Example a: one\n## more\ncopy:\n   /a dest=/b\n\n## Example a b: two\n#files:\n"
        );
        assert_eq!(switch(&on, "a", true).unwrap(), on);
        assert_eq!(switch(&on, "a", false).unwrap().as_bstr(), TEXT.as_bstr());
        assert_eq!(switch(TEXT, "b", true), None);
    }

    #[test]
    fn appended_rules_belong_to_no_example() {
        let template = include_bytes!("../../../../share/templates/cfengine/cf.main.template");
        let text = [&template[..], b"import: any:: cf.site\n"].concat();
        assert!(parse(&text).iter().all(|example| !example.is_on));
    }

    #[test]
    fn short_policy_fits_a_screen_and_ends_outside_of_an_example() {
        let template = include_bytes!("../../../../share/templates/cfengine/cf.main.template");
        let short = short_policy(template).unwrap();
        assert!(short.lines().count() <= 60, "{}", short.as_bstr());
        assert!(short.contains_str("policyhost   = ("));

        let text = [&short[..], b"import: any:: cf.site\n"].concat();
        let examples = Vec::from_iter(parse(&text).iter().map(|example| (example.name, example.is_on)));
        assert_eq!(examples, OF_SHORT_POLICY.map(|name| (name, false)));
    }

    #[test]
    fn comments_of_the_administrator_stay_comments() {
        let on = b"## Example a: one\ncopy:\n# mine\n   /a dest=/b\n";
        let off = switch(on, "a", false).unwrap();
        assert_eq!(off.as_bstr(), "## Example a: one\n#copy:\n## mine\n#   /a dest=/b\n");
        let again = switch(&off, "a", true).unwrap();
        assert_eq!(again.as_bstr(), "## Example a: one\ncopy:\n## mine\n   /a dest=/b\n");
    }
}
