//! Replaces the references to values in a rule.
//!
//! A reference to a list repeats the rule for each element. But if the list appears only in a repeatable attribute such as `exclude=`, or
//! in a command of `editfiles:`, just that part is repeated. An empty list then removes the part, and leaves the rule.

use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::{inline_variables, names_value};
use crate::substitution::condition::{Decider, Truth};
use crate::substitution::quote::{Syntax, environment_variable, quote};
use crate::substitution::reference::{Choice, Found, Resolver, Stop, pieces};
use crate::values::layer::{Kind, Node, Secret};
use crate::values::origin::Origin;
use crate::{Attr, Body, ClassExpr, Context, EditCommand, PolicyError, Pos, Rule, Section, WHEN, validate};

/// The limit of rules, attributes and commands that one rule may become.
const MAX_REPEATS: usize = 100_000;
/// The attributes that a rule may have several times.
const REPEATABLE: &[&str] = &[
    "exclude",
    "filter",
    "groups",
    "health",
    "ignore",
    "include",
    "sshkey",
    "sshkeyfile",
    "watch",
];
/// The attributes that limit a rule to some files. If an empty list removed one of them, the rule would apply to all files, so the rule is
/// dropped instead.
const SELECTING: &[&str] = &["filter", "include"];

/// The rules that `rule` becomes, and whether a list in the destination of a copy has repeated it.
pub(super) fn repeat(rule: &Rule, context: &Context, decider: Decider<'_>) -> (Result<Vec<Rule>, PolicyError>, bool) {
    let mut repeater = Repeater {
        context,
        decider,
        rule,
        count: 0,
        pos: &rule.pos,
        secrets: Vec::new(),
        is_set: false,
        lists_of_parts: Vec::new(),
    };
    let made = repeater.each(&[], &mut Repeater::instance).map_err(|stop| match stop {
        Stop::Unset(message, hint) | Stop::Error(message, hint) => {
            PolicyError::new(repeater.pos, message).with_hint(hint)
        }
        Stop::Choose(..) => PolicyError::new(repeater.pos, "a list cannot be used here"),
    });
    (made.map(|made| made.into_iter().flatten().collect()), repeater.is_set)
}

/// Whether a list repeats only this command of an edit.
fn is_repeatable(command: &EditCommand) -> bool {
    let starts = ["Append", "Prepend", "InsertLine", "DeleteLines", "WarnIf"];
    let changes_lines =
        starts.iter().any(|start| command.name.starts_with(start)) || command.name.contains("CommentLines");
    changes_lines && !command.name.ends_with("IfNoLineMatching")
}

/// The state of turning one written rule into its instances.
struct Repeater<'v> {
    context: &'v Context,
    decider: Decider<'v>,
    rule: &'v Rule,
    /// The attempts so far, for [`MAX_REPEATS`].
    count: usize,
    /// The position of the part that is being replaced, for errors.
    pos: &'v Pos,
    /// The secrets that the current instance uses, each with the name of its environment variable.
    secrets: Vec<(String, Option<Secret>)>,
    /// A list in the destination of a copy has repeated the rule.
    is_set: bool,
    /// The lists that repeat a part of the current instance.
    lists_of_parts: Vec<&'v Node>,
}

/// Makes a rule, or a part of one, from the elements that are chosen so far.
type Make<'m, 'v, T> = dyn FnMut(&mut Repeater<'v>, &[Choice<'v>]) -> Result<T, Stop<'v>> + 'm;

impl<'v> Repeater<'v> {
    /// Calls `make` for each combination of the lists that it needs. These are found by trying: where `make` meets a list without a chosen
    /// element, it stops with [`Stop::Choose`], and is called again with each element added to `choices`.
    fn each<T>(&mut self, choices: &[Choice<'v>], make: &mut Make<'_, 'v, T>) -> Result<Vec<T>, Stop<'v>> {
        self.count += 1;
        if self.count > MAX_REPEATS {
            return Err(format!("the lists of this rule have more than {MAX_REPEATS} combinations").into());
        }
        let elements = match make(self, choices) {
            Err(Stop::Choose(_, elements)) => elements,
            made => return made.map(|one| vec![one]),
        };
        let mut all = Vec::new();
        for element in elements {
            all.extend(self.each(&[choices, &[element]].concat(), make)?);
        }
        Ok(all)
    }

    /// As [`Repeater::each`] for a part of the rule. The elements for which `when=` does not hold are left out.
    fn each_part<T>(&mut self, choices: &[Choice<'v>], make: &mut Make<'_, 'v, T>) -> Result<Vec<T>, Stop<'v>> {
        let parts = self.each(choices, &mut |this, chosen| {
            if chosen.len() > choices.len() && this.decide(chosen)? == Truth::No {
                return Ok(None);
            }
            make(this, chosen).map(Some)
        })?;
        Ok(parts.into_iter().flatten().collect())
    }

    /// The lists that the repeatable attributes and commands need next. A condition on their elements chooses among these parts, and
    /// leaves the rule: without it, `purgekeys=` would not revoke the last key.
    fn find_lists_of_parts(&mut self, choices: &[Choice<'v>]) -> Vec<&'v Node> {
        let rule = self.rule;
        let mut stops = Vec::new();
        for attr in rule.attrs.0.iter().filter(|attr| REPEATABLE.contains(&attr.name)) {
            stops.extend(self.attribute(attr, choices).err());
        }
        for command in self.edit_commands().iter().filter(|command| is_repeatable(command)) {
            stops.extend(self.edit_command(command, choices).err());
        }

        // An empty table may as well be one of settings, in which the condition finds none.
        let purges = ["purgekeys", "purgegroups"]
            .iter()
            .any(|name| rule.attrs.get(name).is_some());
        let is_list = |node: &Node| purges || !matches!(&node.kind, Kind::Table(table) if table.is_empty());
        let list_of = |stop| match stop {
            Stop::Choose(list, _) if is_list(list) => Some(list),
            _ => None,
        };
        stops.into_iter().filter_map(list_of).collect()
    }

    fn decide(&mut self, choices: &[Choice<'v>]) -> Result<Truth, Stop<'v>> {
        if let Some(condition) = self.rule.conditions().next() {
            self.pos = condition.pos;
        }
        self.decider
            .decide(self.rule, self.context, choices, &self.lists_of_parts)
    }

    /// The rule for one combination of elements. `None` if `when=` does not hold, or an empty list leaves the rule without its `filter=`
    /// or `include=`.
    fn instance(&mut self, choices: &[Choice<'v>]) -> Result<Option<Rule>, Stop<'v>> {
        let written = self.rule;
        let mut rule = written.clone();
        self.secrets.clear();
        let destination = match written.section {
            Section::Copy => written.attrs.get("destination"),
            _ => None,
        };
        // Try the destination only to learn whether it needs a list.
        if let Some(attr) = destination {
            self.is_set |= matches!(self.attribute(attr, choices), Err(Stop::Choose(..)));
        }

        if written.has_conditions() {
            self.lists_of_parts = self.find_lists_of_parts(choices);
        }
        match self.decide(choices)? {
            Truth::No => return Ok(None),
            Truth::Undecided => rule.class = rule.class.and(&ClassExpr::undecided()),
            Truth::Yes => {}
        }
        self.pos = &written.pos;

        // First the parts in which a list repeats the whole rule.
        let may_have_secrets = written.section == Section::ShellCommands;
        rule.promiser = self.text(&written.promiser, self.promiser_syntax(), choices, may_have_secrets)?;
        for (attr, from) in rule.attrs.0.iter_mut().zip(&written.attrs.0) {
            if !REPEATABLE.contains(&attr.name) && attr.name != WHEN {
                *attr = self.attribute(from, choices)?;
            }
        }
        rule.body = self.body(choices)?;

        // Then the attributes in which a list repeats only the attribute.
        let mut attrs = Vec::new();
        for (attr, from) in rule.attrs.0.into_iter().zip(&written.attrs.0) {
            if REPEATABLE.contains(&attr.name) {
                // Each part of `groups=` is repeated by itself, so that an empty list does not remove the groups beside it.
                // All other attributes stay in one part.
                let max_parts = if attr.name == "groups" { usize::MAX } else { 1 };
                for part in from.value.splitn_str(max_parts, ",") {
                    attrs.extend(
                        self.each_part(choices, &mut |this, choices| this.attribute_with(from, part, choices))?,
                    );
                }
            } else if attr.name != WHEN {
                attrs.push(attr);
            }
        }

        rule.attrs.0 = attrs;

        // Record what the rule was made from.
        let element = |choice: &Choice<'_>| {
            (
                choice.name.clone(),
                choice.key.map(String::from),
                choice.element.clone(),
            )
        };
        rule.origin = Some(Arc::new(Origin {
            elements: choices.iter().map(element).collect(),
            set: match destination {
                Some(attr) if self.is_set => Some(attr.value.clone()),
                _ => None,
            },
            secrets: std::mem::take(&mut self.secrets),
            had_conditions: written.has_conditions(),
            ..Origin::default()
        }));

        // An empty list has removed an attribute that was written.
        let is_lost = |name: &&str| written.attrs.get(name).is_some() && rule.attrs.get(name).is_none();
        let selects_nothing = SELECTING.iter().any(is_lost);
        Ok((!selects_nothing).then_some(rule))
    }

    /// The syntax of a command whose rule has this value for `useshell`.
    fn command_syntax(&self, switch: Option<&BString>) -> Syntax {
        let word = switch.map(|word| self.context.expand(word.as_bstr()));
        match word {
            Some(word) if !validate::is_one_of(word.as_bstr(), &["true", "on", "yes", "dumb"]) => Syntax::Words,
            _ => Syntax::Shell,
        }
    }

    fn own_command_syntax(&self) -> Syntax {
        self.command_syntax(self.rule.attrs.get("useshell").map(|attr| &attr.value))
    }

    fn promiser_syntax(&self) -> Syntax {
        use Section::{Copy, Directories, Disable, Disks, EditFiles, Files, Links, Releases, Tidy};
        match self.rule.section {
            Copy | Directories | Disable | Disks | EditFiles | Files | Links | Releases | Tidy => Syntax::Path,
            Section::ShellCommands => self.own_command_syntax(),
            Section::Processes => Syntax::Regex,
            _ => Syntax::Plain,
        }
    }

    fn attribute(&mut self, attr: &'v Attr, choices: &[Choice<'v>]) -> Result<Attr, Stop<'v>> {
        self.attribute_with(attr, &attr.value, choices)
    }

    fn attribute_with(&mut self, attr: &'v Attr, text: &[u8], choices: &[Choice<'v>]) -> Result<Attr, Stop<'v>> {
        self.pos = &attr.pos;
        let syntax = match attr.name {
            "unless" => self.own_command_syntax(),
            "validate" | "health" | "drain" | "undrain" | "build" | "migrate" => Syntax::Shell,
            "destination" | "watch" | "home" | "shell" | "sshkeyfile" | "passwordfile" | "chdir" | "chroot"
            | "repository" | "environment" => Syntax::Path,
            "pattern" | "include" | "exclude" | "ignore" => Syntax::Selector,
            // `useshell=` decides how the other values are quoted, so it must be known before any value is put in.
            "useshell" if names_value(&attr.value, self.context, 0) => {
                return Err("useshell= cannot be a value".to_string().into());
            }
            _ => Syntax::Plain,
        };
        let may_have_secrets = attr.name == "unless";
        let value = self.text(text, syntax, choices, may_have_secrets)?;
        // In `validate=`, `%s` stands for the new file. A value must not add such a placeholder.
        if attr.name == "validate" && value.find_iter("%s").count() > attr.value.find_iter("%s").count() {
            return Err("a value in validate= must not contain %s".to_string().into());
        }
        Ok(Attr { value, ..attr.clone() })
    }

    fn body(&mut self, choices: &[Choice<'v>]) -> Result<Body, Stop<'v>> {
        let written = self.rule;
        let command = self.own_command_syntax();
        self.pos = &written.pos;
        let mut body = written.body.clone();
        let texts: Vec<(&mut BString, Syntax)> = match &mut body {
            Body::Edit(_) => return self.edit(choices).map(Body::Edit),
            Body::Link { to, .. } => vec![(to, Syntax::Path)],
            Body::Restart(line) => vec![(line, command)],
            Body::Call(args) if written.section == Section::Methods => {
                args.iter_mut().map(|arg| (arg, Syntax::Argument)).collect()
            }
            Body::Call(args) => args.iter_mut().map(|arg| (arg, Syntax::Plain)).collect(),
            Body::Pairs(pairs) if pairs.iter().any(|pair| names_value(&pair.1, self.context, 0)) => {
                return Err(format!("values cannot be used in {}:", written.section.name()).into());
            }
            Body::Words(words) | Body::Members(words) => {
                words.iter_mut().map(|(word, _)| (word, Syntax::Plain)).collect()
            }
            Body::Pairs(_) | Body::None | Body::SetOptionString => Vec::new(),
        };
        for (text, syntax) in texts {
            *text = self.text(text, syntax, choices, false)?;
        }
        Ok(body)
    }

    fn edit_commands(&self) -> &'v [EditCommand] {
        match &self.rule.body {
            Body::Edit(commands) => commands,
            _ => &[],
        }
    }

    fn edit(&mut self, choices: &[Choice<'v>]) -> Result<Vec<EditCommand>, Stop<'v>> {
        // Try the commands that cannot be repeated, and discard the results. If one has a list, `?` passes `Stop::Choose` up, so that the
        // whole rule is repeated.
        for command in self.edit_commands().iter().filter(|command| !is_repeatable(command)) {
            self.edit_command(command, choices)?;
        }

        let mut all = Vec::new();
        for command in self.edit_commands() {
            let made = self.each_part(choices, &mut |this, choices| this.edit_command(command, choices))?;
            // If `DeleteLinesNot…` were repeated for each element, each copy would delete the lines that the other copies keep.
            if made.len() != 1 && command.name.starts_with("DeleteLinesNot") {
                return Err(format!("{} cannot take a list", command.name).into());
            }
            all.extend(made);
        }
        Ok(all)
    }

    fn edit_command(&mut self, command: &'v EditCommand, choices: &[Choice<'v>]) -> Result<EditCommand, Stop<'v>> {
        self.pos = &command.pos;
        let syntax = match command.name {
            "RunScript" | "SetScript" => {
                let switch = self.edit_commands().iter().rev().find(|other| other.name == "UseShell");
                self.command_syntax(switch.map(|switch| &switch.arg))
            }
            "ForEachLineIn" | "Repository" => Syntax::Path,
            "ReplaceAll" | "ReplaceFirst" => Syntax::Regex,
            name if name.contains("File") => Syntax::Path,
            name if name.contains("Match") => Syntax::Regex,
            name if name.ends_with("Containing") || name.ends_with("Starting") => Syntax::Selector,
            _ => Syntax::Plain,
        };
        let arg = self.text(&command.arg, syntax, choices, false)?;
        Ok(EditCommand { arg, ..command.clone() })
    }

    /// Replaces the references to values in a text, quoting each value for `syntax`.
    fn text(
        &mut self,
        text: &[u8],
        syntax: Syntax,
        choices: &[Choice<'v>],
        may_have_secrets: bool,
    ) -> Result<BString, Stop<'v>> {
        let resolver = Resolver {
            context: self.context,
            choices,
        };
        let text = inline_variables(text, &resolver)?;
        let mut out = BString::default();
        let mut piece_end = 0;
        for (piece, is_reference) in pieces(&text) {
            piece_end += piece.len();
            let found = if is_reference { resolver.find(piece)? } else { None };
            let Some(found) = found else {
                out.extend_from_slice(piece);
                continue;
            };

            // How a value must be quoted depends on the text around it, such as an open quotation mark.
            let [before, after] = [out.as_slice(), &text[piece_end..]].map(|text| self.context.expand(text.into()));
            let quoted = match found {
                Found::Text(value) => {
                    quote(&value, syntax, &before, &after).map_err(|why| format!("{}: {why}", piece.as_bstr()))?
                }
                Found::Secret(path, secret) if may_have_secrets && syntax == Syntax::Shell => {
                    let name = self.variable_for(&path, secret);
                    environment_variable(&name, &before)
                        .map_err(|why| format!("the secret {path} cannot be used {why}"))?
                }
                Found::Secret(path, _) => {
                    let hint = "secrets are for templates, and for shellcommands: that use the shell";
                    return Err(Stop::Error(
                        format!("the secret {path} cannot be used here"),
                        Some(hint.into()),
                    ));
                }
            };
            self.push_literal(&quoted, &mut out);
        }
        Ok(out)
    }

    /// Records a secret of the rule, and returns the name of the environment variable that passes it to the command.
    fn variable_for(&mut self, path: &str, secret: Option<&Secret>) -> String {
        let plain = path.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let mut name = format!("SECRET_{plain}");
        let secret = secret.cloned();
        // Different secrets may give the same name, as `a.b` and `a_b` do.
        while self
            .secrets
            .iter()
            .any(|(known_name, known_secret)| *known_name == name && *known_secret != secret)
        {
            name.push('_');
        }
        self.secrets.push((name.clone(), secret));
        name
    }

    /// Appends a text so that it is neither expanded nor split later.
    fn push_literal(&self, text: &str, out: &mut BString) {
        let mut special: Vec<u8> = self
            .edit_commands()
            .iter()
            .filter(|command| command.name == "EditSplit")
            .filter_map(|command| command.arg.first().copied())
            .collect();
        special.extend([b'$', b':', b'\\', self.context.split()]);
        for byte in text.bytes() {
            match byte {
                b'$' => out.extend_from_slice(b"$(dollar)"),
                b':' => out.extend_from_slice(b"$(colon)"),
                _ if special.contains(&byte) => out.extend_from_slice(format!("$(ascii[{byte}])").as_bytes()),
                _ => out.push(byte),
            }
        }
    }
}
