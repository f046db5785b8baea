//! The commands that only an agent with the class `dsau_when` reads as a shell would.

use bstr::{BStr, ByteSlice};

use super::{HostClasses, Membership, Outline};
use crate::syntax::ast::{Assignment, Value};
use crate::{Attr, Body, Rule, Section};
use dsau_base::sys::process::has_absolute_program;

const ATTRIBUTES: [&str; 5] = ["unless", "validate", "health", "drain", "undrain"];

impl Outline {
    pub fn has_newer_commands(&self) -> bool {
        self.site_rules().has_shell_commands
            && (self.all_rules().any(|rule| self.is_newer_rule(rule)) || self.has_newer_call(None))
    }

    /// Whether a host may read a file with such a command.
    pub fn reads_newer_command(&self, host: &HostClasses<'_>) -> bool {
        self.reads_rule(host, |rule| self.is_newer_rule(rule)) || self.has_newer_call(Some(host))
    }

    /// A variable that differs between hosts is taken to begin with a path.
    fn lacks_path(&self, line: &BStr) -> bool {
        let line = self.expand(line);
        !has_absolute_program(&line) && !line.starts_with(b"$")
    }

    fn is_newer_rule(&self, rule: &Rule) -> bool {
        let promiser = rule.promiser.as_bstr();
        let is_newer = match &rule.body {
            _ if rule.section == Section::ShellCommands => {
                (self.lacks_path(promiser) && rule.attrs.get("noabspath").is_none())
                    || self.constants.command_text(promiser) != self.constants.command_list_text(promiser)
            }
            Body::Restart(line) => rule.attrs.get("useshell").is_some() && self.lacks_path(line.as_bstr()),
            _ => false,
        };
        let is_newer_attribute = |attr: &Attr| ATTRIBUTES.contains(&attr.name) && self.lacks_path(attr.value.as_bstr());
        is_newer || rule.attrs.0.iter().any(is_newer_attribute)
    }

    /// Whether a function runs such a command on a host; with `None`, on any host.
    fn has_newer_call(&self, host: Option<&HostClasses<'_>>) -> bool {
        let is_newer = |assignment: &Assignment| {
            assignment.values.iter().flat_map(Value::calls).any(|call| {
                call.runs_command() && self.lacks_path(call.whole.as_bstr()) && !call.whole.starts_with(b"(")
            })
        };
        let groups = self.groups.iter().map(|group| (&group.assignment, &group.guards));
        let variables = self.assignments.iter().map(|(assignment, guards)| (assignment, guards));
        groups.chain(variables).any(|(assignment, guards)| {
            is_newer(assignment) && host.is_none_or(|host| host.passes_all(guards) != Membership::No)
        })
    }
}
