//! Rules that rely on files which only a command brings. The check cannot know what a command does, so it goes by the paths in its text.

use std::cell::LazyCell;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::host::{Host, Prepared};
use dsau_policy::{Body, Context, Finding, Membership, Rule, Section};
use dsau_rules::{BytesPath, absolute_paths};

/// Words of commands that create the paths among their arguments.
const CREATING: [&str; 4] = ["mkdir", "tar", "unzip", "clone"];

/// A rule of `shellcommands:`, with the absolute paths in its text.
struct Command<'r> {
    rule: &'r Rule,
    /// The paths in the arguments, in `chdir=`, and in the file tests of `unless=`.
    mentioned: Vec<PathBuf>,
    /// The paths that are likely to be missing before the command has run.
    created: Vec<PathBuf>,
}

impl<'r> Command<'r> {
    fn of(rule: &'r Rule, context: &Context) -> Command<'r> {
        let attribute = |name| {
            rule.attrs
                .get(name)
                .map_or_default(|attr| context.expand(attr.value.as_bstr()))
        };
        let line = context.expand(rule.promiser.as_bstr());
        let test = attribute("unless");
        let dir = attribute("chdir");
        let arguments = line.split_once_str(" ").unwrap_or_default().1;
        let mut mentioned = Vec::from_iter(absolute_paths(arguments).map(Path::to_path_buf));
        let mut created = Vec::new();
        let creates_arguments = line
            .fields()
            .any(|word| CREATING.iter().any(|name| word.as_bstr().as_path().ends_with(name)));
        if creates_arguments {
            created.clone_from(&mentioned);
        }

        // With `unless="test -d /opt/shop"`, the command runs only while that path is missing, so it probably creates it.
        for (option, operand) in test.fields().zip(test.fields().skip(1)) {
            if matches!(option, b"-d" | b"-e" | b"-f" | b"-x") {
                created.extend(absolute_paths(operand).map(Path::to_path_buf));
            }
        }
        mentioned.extend(absolute_paths(&dir).map(Path::to_path_buf).chain(created.clone()));
        Command {
            rule,
            mentioned,
            created,
        }
    }

    fn place(&self) -> String {
        format!("{}:{}", self.rule.pos.file, self.rule.pos.line)
    }
}

/// Whether one of the paths is at or below the absolute path `top`.
fn has_below(paths: &[PathBuf], top: &BString) -> bool {
    top.starts_with(b"/") && paths.iter().any(|path| path.starts_with(top.as_path()))
}

fn rules_of(prepared: &Prepared, section: Section) -> impl Iterator<Item = &Rule> {
    prepared.rules.iter().filter(move |rule| rule.section == section)
}

impl Host<'_> {
    pub(super) fn reliances_on_commands(&self) -> Vec<Finding> {
        let has_commands = self
            .site
            .outline
            .all_rules()
            .any(|rule| rule.section == Section::ShellCommands);
        if !has_commands {
            return Vec::new();
        }
        let Ok(prepared) = self.prepare() else {
            return Vec::new();
        };

        // Only commands that the host certainly runs count.
        // A command under any other class may react to a change, or have a place of its own in the action sequence.
        let commands = Vec::from_iter(
            rules_of(&prepared, Section::ShellCommands)
                .filter(|rule| self.holds(&rule.class) == Membership::Yes)
                .map(|rule| Command::of(rule, &prepared.context)),
        );
        let mut findings = self.blind_watches(&prepared, &commands);
        findings.extend(self.early_links(&prepared, &commands));
        findings
    }

    /// Finds the paths in `watch=` that only a command changes.
    fn blind_watches(&self, prepared: &Prepared, commands: &[Command<'_>]) -> Vec<Finding> {
        // The paths whose content a rule writes; `watch=` notices those changes. `directories:` and `files:` are left out, because
        // creating a directory or setting modes does not bring a new version.
        let written = LazyCell::new(|| self.provided_by(&[Section::EditFiles, Section::Disable]));
        let mut findings = Vec::new();
        for attr in rules_of(prepared, Section::Services).flat_map(|rule| rule.attrs.all("watch")) {
            for path in prepared.context.iterate(attr.value.as_bstr()) {
                if let Some(command) = commands.iter().find(|command| has_below(&command.mentioned, &path))
                    && !written.has(path.as_path())
                {
                    let message = format!(
                        "only the command at {} changes {path}, and watch= does not notice what commands do",
                        command.place()
                    );
                    findings.push(Finding::warning("watch-of-command", &attr.pos, message, None));
                }
            }
        }
        findings
    }

    /// Finds the links that are made before the command that creates their target.
    fn early_links(&self, prepared: &Prepared, commands: &[Command<'_>]) -> Vec<Finding> {
        let provided = LazyCell::new(|| self.provided_paths());
        let mut findings = Vec::new();
        for rule in rules_of(prepared, Section::Links) {
            let Body::Link { to, .. } = &rule.body else { continue };
            if rule.attrs.get("nofile").is_some() || self.holds(&rule.class) != Membership::Yes {
                continue;
            }

            let target = prepared.context.expand(to.as_bstr());
            if let Some(command) = commands.iter().find(|command| has_below(&command.created, &target))
                && self.links_precede_commands()
                && !provided.has(target.as_path())
            {
                let message = format!(
                    "this link fails in its first run: it is made before the command at {} creates {target}",
                    command.place()
                );
                findings.push(Finding::warning("link-before-command", &rule.pos, message, None));
            }
        }
        findings
    }

    fn links_precede_commands(&self) -> bool {
        let Ok(program) = &*self.policy() else { return false };
        program
            .main_sequence()
            .find(|entry| entry.is_of("links") || entry.is_of("shellcommands"))
            .is_some_and(|entry| entry.is_of("links"))
    }
}
