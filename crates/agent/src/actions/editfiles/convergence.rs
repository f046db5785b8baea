//! Decides from the commands alone whether an edit converges, so that a second run changes nothing, whatever the file has.
//!
//! Some commands never converge, because each run repeats them: `Append`, `Prepend`, `InsertLine`, `InsertFile` (unless they
//! close their own group), `ReplaceFirst`, `ReplaceAll` in a group or in binary mode, `DeleteNLines`, `UnComment…` (each run
//! removes one sign), `ExpandVariables` (a value may have a reference), `RunScript…`, and `DeleteToLineMatching` with a list.
//!
//! Each of the other commands converges alone. Several converge together if all add lines, all delete lines, or all put the same
//! comment sign. A mixture may not: after `AppendIfNoSuchLine "a"` and `ReplaceAll "a" With "b"`, the line is missing again.
//!
//! Some commands, such as groups and aborts, decide by the text which others run. They are accepted only if the changes of the first
//! run can make the second run skip more commands, but never run further ones.

use bstr::{BString, ByteSlice};

use super::table::{self, Add, Comment, Condition, Delete, Flow, Mark, Op, Pointer, Replace, Test, Whole};
use super::{Block, EditWorld};
use dsau_policy::Ere;

/// What a command does to the lines.
#[derive(Clone, PartialEq, Debug)]
enum Effect {
    /// Nothing.
    None,
    /// Adds missing lines.
    Adds,
    /// Deletes lines by their content.
    Deletes,
    /// Puts a comment sign where it is missing.
    Marks(Mark),
    /// Converges only if no other command changes the text.
    Alone,
    /// Repeats its change in each run.
    Never,
}

/// The expanded argument, and the operation.
type Command = (BString, Op);

/// Whether the groups of a file converge in one run. False also if that depends on the content of the file, or if a line has
/// a line feed.
pub fn converges(blocks: &[Block<'_>], world: &dyn EditWorld) -> bool {
    let commands: Vec<Command> = blocks
        .iter()
        .flat_map(|block| block.commands)
        .filter_map(|command| Some((world.expand(command.arg.as_bstr()), table::find(command.name)?)))
        .collect();
    if commands.iter().any(|(arg, _)| arg.contains(&b'\n')) {
        return false;
    }

    // The effects of all commands must be the same.
    let has_lists = commands.iter().any(|(_, op)| *op == Op::Flow(Flow::EditSplit));
    let mut total = Effect::None;
    for at in 0..commands.len() {
        let (_, op) = commands[at];
        let effect = match effect_of(&commands, at) {
            // With a list, the search for each line starts at the match before, and the next run starts from there.
            Effect::Alone if has_lists && op == Op::Delete(Delete::To) => Effect::Never,
            Effect::Never if !has_lists && closes_its_group(&commands, at) => Effect::Adds,
            other => other,
        };
        total = match (total, effect) {
            (total, Effect::None) => total,
            (Effect::None, effect) => effect,
            (Effect::Alone, _) | (_, Effect::Alone) => return false,
            (total, effect) if total == effect => total,
            _ => return false,
        };
    }

    match total {
        Effect::None => true,
        Effect::Never => false,
        _ => (0..commands.len()).all(|at| is_repeatable(&commands, at, &total, blocks.len())),
    }
}

/// Whether the command at `at` cannot steer a second run to new changes. `total` is the effect of the whole edit.
fn is_repeatable(commands: &[Command], at: usize, total: &Effect, block_count: usize) -> bool {
    let adds = *total == Effect::Adds;
    let deletes = *total == Effect::Deletes;
    let (_, op) = commands[at];
    match op {
        // `BeginGroupIfNoLine…` is safe if lines are only added, because a line that is there stays. Likewise, `BeginGroupIfLine…` is
        // safe if lines are only deleted. In any other case, the first run may open the group for the second.
        Op::Flow(Flow::Group {
            gate: Condition::Line(_),
            not,
        }) => (adds && not) || (deletes && !not),
        // The next run may skip a group, and later commands would then use another line or separator.
        Op::Flow(Flow::SetLine | Flow::EditSplit) => open_groups(commands, at).is_empty(),
        // The class may switch another `{ file … }` block on or off.
        Op::Flow(Flow::DefineInGroup) => block_count == 1,
        // Of the other conditions, only `FileExists` is independent of the edit. The edit changes the current line, the classes that its
        // groups define, and the time of the file.
        Op::Flow(Flow::Group { gate, .. }) => gate == Condition::FileExists,
        Op::Flow(Flow::ForEach | Flow::EndLoop) => adds || deletes,
        Op::Flow(Flow::AbortAt | Flow::UnsetAbort | Flow::BreakIf | Flow::Catch) => false,
        Op::Pointer(Pointer::Locate | Pointer::Increment | Pointer::Reset | Pointer::Last) => false,
        // The comment signs must not change after the first line is commented.
        Op::Comment(Comment::Start | Comment::End) => {
            matches!(total, Effect::Marks(Mark::Set) | Effect::Alone) && marks_once(commands)
        }
        _ => true,
    }
}

/// What the command at `at` does to the lines.
fn effect_of(commands: &[Command], at: usize) -> Effect {
    let (arg, op) = &commands[at];
    match op {
        Op::Setting(_) | Op::Flow(_) | Op::Pointer(_) | Op::Warn(_) => Effect::None,
        Op::Add(add) => match add {
            Add::AppendIfNoSuch | Add::PrependIfNoSuch | Add::AppendFromFile | Add::Automount => Effect::Adds,
            Add::AppendIfNoMatch | Add::PrependIfNoMatch if arg == "ThisLine" => Effect::Adds,
            // If the added line does not match, it is added again.
            Add::AppendIfNoMatch | Add::PrependIfNoMatch => Effect::Never,
            Add::AppendToLine => Effect::Alone,
            Add::Append | Add::Prepend | Add::InsertLine | Add::InsertFile => Effect::Never,
        },
        Op::Delete(delete) => match delete {
            Delete::Lines { .. } | Delete::Items { .. } | Delete::All => Effect::Deletes,
            Delete::AfterThis | Delete::To => Effect::Alone,
            Delete::N => Effect::Never,
        },
        Op::Comment(comment) => match comment {
            Comment::Start | Comment::End => Effect::None,
            Comment::Lines(mark, _) => Effect::Marks(*mark),
            Comment::N | Comment::To(_) => Effect::Alone,
            Comment::UnLines(_) | Comment::UnN | Comment::UnTo => Effect::Never,
        },
        Op::Replace(replace) => match replace {
            // `With` does the work.
            Replace::All | Replace::SplitOn => Effect::None,
            Replace::First => Effect::Never,
            Replace::With if open_groups(commands, at).is_empty() && !may_be_binary(commands) => Effect::Alone,
            Replace::With => Effect::Never,
            Replace::Line | Replace::Field => Effect::Alone,
        },
        Op::Whole(whole) => match whole {
            Whole::EndOfLine => Effect::Alone,
            Whole::SetScript => Effect::None,
            Whole::Expand | Whole::Script | Whole::ScriptIf { .. } => Effect::Never,
        },
    }
}

/// Whether there is any `EditMode` command. Its value is not considered, because which one counts may depend on a class.
fn may_be_binary(commands: &[Command]) -> bool {
    commands
        .iter()
        .any(|(_, op)| *op == Op::Setting(table::Setting::EditMode))
}

/// The groups around a command, outermost first.
fn open_groups(commands: &[Command], at: usize) -> Vec<usize> {
    let mut open = Vec::new();
    for (number, (_, op)) in commands[..at].iter().enumerate() {
        match op {
            Op::Flow(Flow::Group { .. } | Flow::ForEach) => open.push(number),
            Op::Flow(Flow::EndGroup | Flow::EndLoop) => {
                open.pop();
            }
            _ => {}
        }
    }
    open
}

/// Whether an `Append` or `Prepend` is in a group that the next run skips, because the group adds the very line whose absence it tests:
/// `BeginGroupIfNoSuchLine "x"`, `Append "x"`, `EndGroup`. The group may have no other kinds of commands.
fn closes_its_group(commands: &[Command], at: usize) -> bool {
    if !matches!(commands[at], (_, Op::Add(Add::Append | Add::Prepend))) {
        return false;
    }

    let open = open_groups(commands, at);
    let Some(&begin) = open.last() else { return false };
    let (gate, op) = &commands[begin];
    let Op::Flow(Flow::Group {
        gate: Condition::Line(test),
        not: true,
    }) = op
    else {
        return false;
    };

    let body: Vec<_> = commands[begin + 1..]
        .iter()
        .take_while(|(_, op)| matches!(op, Op::Add(Add::Append | Add::Prepend)))
        .collect();
    let end = commands.get(begin + 1 + body.len()).map(|(_, op)| *op);
    let closed_by = |line: &BString| match test {
        Test::Same => line == gate,
        Test::Containing => line.contains_str(gate),
        Test::Starting => line.starts_with(gate),
        Test::Matching => Ere::new(gate).is_ok_and(|ere| ere.matches(line)),
    };
    end == Some(Op::Flow(Flow::EndGroup)) && body.iter().any(|(line, _)| closed_by(line))
}

/// Whether the comment signs are set before the first one is put.
fn marks_once(commands: &[Command]) -> bool {
    let sets = |op: &Op| matches!(op, Op::Comment(Comment::Start | Comment::End));
    let first_use = commands
        .iter()
        .position(|(_, op)| matches!(op, Op::Comment(_)) && !sets(op));
    let last_setting = commands.iter().rposition(|(_, op)| sets(op));
    // `None` sorts first, so this is false if no command uses the signs.
    last_setting < first_use
}
