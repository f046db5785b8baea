//! The table of functions. A new one is a name in `keywords::function_names`, a row here and a Rust function: in [`classes`] if it
//! returns true or false, in [`variables`] if it returns a text or fills an array. Arguments arrive unexpanded.

mod classes;
mod variables;

use bstr::{BStr, BString, ByteSlice};

use crate::syntax::ast::Call;
use crate::syntax::call::MAX_ARGS;
use crate::{Context, World};
use dsau_base::text::DiagnosticKind;
use dsau_base::text::counted;

pub(crate) struct Function {
    /// Matched in any case.
    pub name: &'static str,
    pub kind: FunctionKind,
}

#[derive(Clone, Copy)]
pub(crate) enum FunctionKind {
    /// For `groups:`. A `!` before the name negates the result.
    Class(fn(&Call, &mut Env) -> Result<bool, String>),
    /// For `control:`. The second argument is the name of the variable that is assigned.
    /// The result is `None` if the function filled an array and the variable itself stays unset.
    Value(fn(&Call, &BString, &mut Env) -> Result<Option<BString>, String>),
}

pub(crate) static FUNCTIONS: &[Function] = &[
    class("AccessedBefore", classes::accessed_before),
    class("ChangedBefore", classes::changed_before),
    class("IsNewerThan", classes::is_newer_than),
    class("ClassMatch", classes::class_match),
    class("FileExists", classes::file_exists),
    class("IsDir", classes::is_dir),
    class("IsLink", classes::is_link),
    class("IsPlain", classes::is_plain),
    class("HostRange", classes::host_range),
    class("IPRange", classes::ip_range),
    class("IsDefined", classes::is_defined),
    class("IsGreaterThan", classes::is_greater_than),
    class("IsLessThan", classes::is_less_than),
    class("PrepModule", classes::prep_module),
    class("RegCmp", classes::reg_cmp),
    class("ReturnsZero", classes::returns_zero),
    class("ReturnsZeroShell", classes::returns_zero_shell),
    class("Strcmp", classes::strcmp),
    class("UserExists", classes::user_exists),
    class("GroupExists", classes::group_exists),
    value("A", variables::element_of),
    value("ExecResult", variables::exec_result),
    value("ExecShellResult", variables::exec_shell_result),
    value("RandomInt", variables::random_int),
    value("ReadFile", variables::read_file),
    value("ReadArray", variables::read_array),
    value("ReadTable", variables::read_table),
    value("ReadList", variables::read_list),
    value("ReadTCP", variables::read_tcp),
    value("SelectPartitionLeader", variables::partition_leader),
    value("SelectPartitionNeighbours", variables::partition_neighbours),
    value("SelectPartitionNeighbors", variables::partition_neighbours),
];

const fn class(name: &'static str, work: fn(&Call, &mut Env) -> Result<bool, String>) -> Function {
    Function {
        name,
        kind: FunctionKind::Class(work),
    }
}

const fn value(name: &'static str, work: fn(&Call, &BString, &mut Env) -> Result<Option<BString>, String>) -> Function {
    Function {
        name,
        kind: FunctionKind::Value(work),
    }
}

pub(crate) fn find(name: &[u8]) -> Option<FunctionKind> {
    let known = |function: &&Function| function.name.as_bytes().eq_ignore_ascii_case(name);
    FUNCTIONS.iter().find(known).map(|function| function.kind)
}

/// The environment of a function call.
pub(crate) struct Env<'a> {
    pub context: &'a mut Context,
    pub world: &'a mut dyn World,
    /// Problems that are not errors of the policy, such as a command that cannot be started.
    pub warnings: Vec<(String, Option<DiagnosticKind>)>,
}

impl Env<'_> {
    fn warn(&mut self, message: String) {
        self.warnings.push((message, None));
    }

    pub fn expand(&self, text: &BString) -> BString {
        self.context.expand(text.as_ref())
    }

    /// The expanded arguments of a function that takes exactly `wanted` of them.
    pub(crate) fn args(&self, call: &Call, wanted: usize) -> Result<Vec<BString>, String> {
        if call.args.len() != wanted || call.args.len() > MAX_ARGS {
            let given = call.args.len();
            return Err(format!(
                "{} takes {}, not {given}",
                call.name,
                counted(wanted, "argument")
            ));
        }
        Ok(call.args.iter().map(|arg| self.expand(arg)).collect())
    }

    /// The argument of a function that takes everything between its brackets.
    pub(crate) fn whole(&self, call: &Call) -> Result<BString, String> {
        if call.whole.is_empty() {
            Err(format!("{} needs an argument", call.name))
        } else {
            Ok(self.expand(&call.whole))
        }
    }

    /// Whether a command exits with 0. False if it cannot be started.
    pub(crate) fn returns_zero(&mut self, command: &BStr, shell: bool) -> Result<bool, String> {
        check_command(command, shell, self.context)?;
        match self.world.run(command, shell) {
            Ok(output) => {
                if !output.text.is_empty() {
                    let text = format!("{command}: {}", output.text.trim_end().as_bstr());
                    self.world.verbose(&text);
                }
                Ok(output.status == 0)
            }
            Err(error) => {
                self.warn(format!("cannot run {command}: {error}"));
                Ok(false)
            }
        }
    }
}

/// Requires that a command begins with an absolute path, unless the site is strict. A command that begins with an unknown reference, such
/// as `$(bin)/ls`, is checked later. With a shell, the command may also begin with the `(` of a subshell.
pub(crate) fn check_command(command: &BStr, shell: bool, context: &Context) -> Result<(), String> {
    if context.is_command(command) || command.starts_with(b"$") || (shell && command.starts_with(b"(")) {
        return Ok(());
    }
    Err(format!("scripts or commands must have absolute path names: {command}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keywords::function_names::EVALUATED;

    #[test]
    fn every_name_has_a_function() {
        assert_eq!(
            Vec::from_iter(FUNCTIONS.iter().map(|function| function.name)),
            EVALUATED
        );
    }
}
