//! Control flow: classes, groups, loops, aborts and lists.
//!
//! The commands of all blocks form one list with jumps, because `CatchAbort` may be in a later block.
//!
//! A *block* is one `{ file … }` of the policy. A *group* in this file lies between `BeginGroupIf…` and `EndGroup`.

use bstr::{BStr, BString, ByteSlice};

use super::file_text::without_cr;
use super::file_text::{FileText, lines_of_file};
use super::table::{self, Comment, Condition, Delete, Flow, Op};
use super::text::{EditError, EditResult, LineMatcher, Text};
use super::{Block, EditWorld, Edited, MessageLevel};
use dsau_base::text::TextError;
use dsau_policy::{EditCommand, Ere, variables_in};

/// A command and its jump target.
struct Slot<'a> {
    command: &'a EditCommand,
    op: Op,
    /// The index of its block.
    block: usize,
    /// For a group or loop: the index of its end.
    close: usize,
}

/// A running `ForEachLineIn`.
struct Loop {
    /// The index of the first command in the loop.
    first: usize,
    /// The index of `EndLoop`.
    close: usize,
    items: std::vec::IntoIter<BString>,
}

/// Edits a text.
pub fn edit(file: &BStr, content: &[u8], blocks: &[Block<'_>], world: &mut dyn EditWorld) -> Edited {
    let on_disk = match FileText::read(content) {
        Ok(on_disk) => on_disk,
        Err(why) => return refused(file, content, &why, world),
    };
    let mut text = Text {
        file,
        lines: on_disk.lines.clone(),
        on_disk,
        dos: None,
        here: 0,
        line: None,
        comment_start: "# ".into(),
        comment_end: BString::default(),
        field_separator: ":".into(),
        boundary: None,
        script: None,
        pending: None,
        in_group: false,
        by_script: false,
        world,
    };
    let failed = run(&mut text, &arrange(blocks), blocks);
    let by_script = text.by_script;

    match text.on_disk.write(&text.lines, text.dos) {
        Ok(content) => Edited {
            changed: content != text.on_disk.bytes(),
            content,
            by_script,
            failed,
        },
        Err(why) => refused(file, content, &why, text.world),
    }
}

/// Reports a file that cannot be decoded, or whose encoding cannot represent the new text, and leaves it unchanged.
fn refused(file: &BStr, content: &[u8], why: &TextError, world: &mut dyn EditWorld) -> Edited {
    let line = format!("{file}:{}: {why}; the file was not edited", why.line());
    world.say(MessageLevel::Error, BStr::new(&line));
    Edited {
        content: content.to_vec(),
        changed: false,
        by_script: false,
        failed: true,
    }
}

/// Puts the commands of all blocks into one list, and notes where each group and loop ends. The parser has refused a group or loop
/// without an end; here it would end with its block.
fn arrange<'a>(blocks: &[Block<'a>]) -> Vec<Slot<'a>> {
    let mut slots = Vec::new();
    for (block, Block { commands, .. }) in blocks.iter().enumerate() {
        let mut open: Vec<usize> = Vec::new();
        for command in *commands {
            // The parser refuses unknown names.
            let Some(op) = table::find(command.name) else { continue };
            let at = slots.len();
            match op {
                Op::Flow(Flow::Group { .. } | Flow::ForEach) => open.push(at),
                Op::Flow(Flow::EndGroup | Flow::EndLoop) => {
                    if let Some(begin) = open.pop() {
                        let begin: &mut Slot<'_> = &mut slots[begin];
                        begin.close = at;
                    }
                }
                _ => {}
            }

            slots.push(Slot {
                command,
                op,
                block,
                close: usize::MAX,
            });
        }

        let end = slots.len();
        for at in open {
            slots[at].close = end;
        }
    }
    slots
}

/// Runs the commands. Returns whether any of them failed.
fn run(text: &mut Text<'_>, slots: &[Slot<'_>], blocks: &[Block<'_>]) -> bool {
    let mut failed = false;
    // The separator of `EditSplit`.
    let mut split: Option<u8> = None;
    let mut looping: Option<Loop> = None;
    // The ends of the open `BeginGroup…` commands.
    let mut groups: Vec<usize> = Vec::new();
    // The current block, and whether its class holds.
    let mut entered: Option<(usize, bool)> = None;
    let mut at = 0;
    while let Some(slot) = slots.get(at) {
        // The class of a block is tested once, on entry, so that the classes that the block defines do not end it.
        let holds = match entered {
            Some((block, holds)) if block == slot.block => holds,
            _ => {
                let holds = text.world.holds(blocks[slot.block].class);
                entered = Some((slot.block, holds));
                split = None;
                holds
            }
        };

        // Forget the groups that lie behind, whether they have ended or a jump has left them.
        groups.retain(|&close| close >= at);
        text.in_group = !groups.is_empty();
        if !holds {
            at += 1;
            continue;
        }

        let arg = slot.command.arg.as_bstr();
        let result = match slot.op {
            Op::Flow(Flow::Group { gate, not }) => {
                let arg = text.world.expand(arg);
                match gate_open(text, gate, without_cr(&arg).as_bstr()) {
                    // `not` inverts the condition. A group whose condition fails is skipped.
                    Ok(open) if open != not => {
                        groups.push(slot.close);
                        Ok(())
                    }
                    Ok(_) => {
                        at = slot.close.saturating_add(1);
                        continue;
                    }
                    Err(stop) => Err(stop),
                }
            }
            Op::Flow(Flow::ForEach) => {
                let items = items(text, slot.command.name, arg);
                looping = Some(Loop {
                    first: at + 1,
                    close: slot.close,
                    items: items.into_iter(),
                });
                // Begin the first turn, or skip the loop if it has no lines.
                at = next_turn(text, &mut looping).unwrap_or(slot.close.saturating_add(1));
                continue;
            }
            Op::Flow(Flow::EndLoop) => {
                if let Some(first) = next_turn(text, &mut looping) {
                    at = first;
                    continue;
                }
                Ok(())
            }
            Op::Flow(Flow::EditSplit) => {
                split = text.world.expand(arg).first().copied();
                Ok(())
            }
            _ => command(text, slot, split),
        };

        at += 1;
        match result {
            Ok(()) => {}
            Err(EditError::End) => break,
            Err(EditError::Abort(why)) => {
                let line = format!("{why} in {}", text.file);
                text.say(MessageLevel::Verbose, line);
                at = jump_to_catch(slots, at, &mut looping);
            }
            Err(error) => {
                failed = true;
                for line in error.messages(&slot.command.pos) {
                    text.say(MessageLevel::Error, line);
                }
                let line = format!("Error editing file {}", text.file);
                text.say(MessageLevel::Error, line);
                at = jump_to_catch(slots, at, &mut looping);
            }
        }
    }
    failed
}

/// The index of the next `CatchAbort`, or the end of the list. A jump out of the current loop ends that loop.
fn jump_to_catch(slots: &[Slot<'_>], from: usize, looping: &mut Option<Loop>) -> usize {
    let to = slots
        .iter()
        .skip(from)
        .position(|slot| slot.op == Op::Flow(Flow::Catch))
        .map_or(slots.len(), |n| from + n);
    if looping.as_ref().is_some_and(|turn| to > turn.close) {
        *looping = None;
    }
    to
}

/// Sets the next line of the loop, and returns the index of the loop's first command. `None` at the end of the loop.
fn next_turn(text: &mut Text<'_>, looping: &mut Option<Loop>) -> Option<usize> {
    let turn = looping.as_mut()?;
    match turn.items.next() {
        Some(line) => {
            text.line = Some(line);
            Some(turn.first)
        }
        None => {
            *looping = None;
            None
        }
    }
}

/// The lines of another file without the empty ones. An unreadable file is reported and has none.
pub fn items(text: &mut Text<'_>, command: &str, arg: &BStr) -> Vec<BString> {
    let path = text.world.expand(arg);
    match text.world.read_lines_from(path.as_bstr()).and_then(lines_of_file) {
        Ok(all) => {
            let count = all.len();
            let kept: Vec<BString> = all.into_iter().filter(|line| !line.is_empty()).collect();
            if kept.len() < count {
                text.say(
                    MessageLevel::Verbose,
                    format!("{command}: empty lines in {path} were skipped"),
                );
            }
            kept
        }
        Err(error) => {
            text.say(MessageLevel::Inform, format!("{command} {path}: {error}"));
            Vec::new()
        }
    }
}

/// Whether the condition of a `BeginGroupIf…` holds.
fn gate_open(text: &mut Text<'_>, gate: Condition, arg: &BStr) -> Result<bool, EditError> {
    Ok(match gate {
        Condition::Current => {
            let ere = Ere::new(arg)?;
            text.current().is_some_and(|line| ere.matches(line))
        }
        Condition::Line(test) => {
            let matcher = LineMatcher::new(test, arg)?;
            text.lines.iter().any(|line| matcher.matches(line))
        }
        Condition::Defined => text.world.holds_text(arg),
        Condition::FileExists => text.world.exists(arg),
        Condition::FileIsNewer => text.world.newer(arg),
    })
}

/// Runs a command for each value of its argument.
fn command(text: &mut Text<'_>, slot: &Slot<'_>, split: Option<u8>) -> EditResult {
    let name = slot.command.name;
    let arg = slot.command.arg.as_bstr();
    match split {
        Some(separator) if slot.op.iterates() => {
            for value in text.world.iterate(arg, separator) {
                refuse_empty(text, slot, &value)?;
                dispatch(text, slot.op, name, value.as_bstr())?;
            }
            Ok(())
        }
        _ => {
            let value = text.world.expand(arg);
            refuse_empty(text, slot, &value)?;
            dispatch(text, slot.op, name, value.as_bstr())
        }
    }
}

/// Refuses a command that selects lines if an empty variable would make it select all of them. With an empty `old`, both
/// `DeleteLinesContaining "$(old)"` and `DeleteLinesMatching ".*$(old).*"` would empty the file. `value` is the expanded argument.
fn refuse_empty(text: &Text<'_>, slot: &Slot<'_>, value: &BString) -> EditResult {
    let selects_lines = matches!(
        slot.op,
        Op::Delete(Delete::Lines { .. }) | Op::Comment(Comment::Lines(..) | Comment::UnLines(_))
    );
    let written = &slot.command.arg;
    if !selects_lines || written.is_empty() {
        return Ok(());
    }

    let name = slot.command.name;
    // Whether an empty variable has left an expression that selects every line.
    let selects_all = || {
        if !name.contains("Matching") {
            return false;
        }
        let has_empty_variable = variables_in(written.as_bstr())
            .into_iter()
            .any(|variable| text.world.expand(variable).is_empty());
        // This sample stands for any line that has text.
        let sample = b"x = 'y'; # 0";
        let is_negated = name.contains("Not");
        // `.*$(old).*` has become `.*.*`, which matches every line. With `Not`, an expression that matches only empty lines is as bad.
        let selects_sample = |ere: &Ere| ere.matches(sample) != is_negated;
        has_empty_variable && Ere::new(value).is_ok_and(|ere| ere.matches(b"") && selects_sample(&ere))
    };
    let why = if value.is_empty() {
        "the text is empty and selects no lines"
    } else if selects_all() {
        "a variable is empty, so no lines are selected"
    } else {
        return Ok(());
    };
    Err(EditError::Fail(vec![format!("{name} \"{written}\": {why}")]))
}

fn dispatch(text: &mut Text<'_>, op: Op, name: &str, arg: &BStr) -> EditResult {
    let arg = match op {
        Op::Delete(_) | Op::Pointer(_) | Op::Warn(_) => without_cr(arg).as_bstr(),
        _ => arg,
    };
    match op {
        // Read before the edit, see [`super::options`].
        Op::Setting(_) => Ok(()),
        Op::Flow(op) => flow(text, op, arg),
        Op::Add(op) => text.add(op, name, arg),
        Op::Delete(op) => text.remove(op, name, arg),
        Op::Comment(op) => text.comment(op, name, arg),
        Op::Pointer(op) => text.move_pointer(op, name, arg),
        Op::Replace(op) => text.replace(op, name, arg),
        Op::Whole(op) => text.whole(op, name, arg),
        Op::Warn(op) => text.warn(op, arg),
    }
}

fn flow(text: &mut Text<'_>, op: Flow, arg: &BStr) -> EditResult {
    match op {
        Flow::BreakIf => {
            let ere = Ere::new(arg)?;
            if text.current().is_some_and(|line| ere.matches(line)) {
                return Err(EditError::End);
            }
        }
        Flow::AbortAt => text.boundary = Some(Ere::new(arg)?),
        Flow::UnsetAbort => text.boundary = None,
        Flow::SetLine => text.line = Some(arg.to_owned()),
        Flow::DefineInGroup => text.world.define(arg),
        Flow::Catch | Flow::EndGroup => {}
        // Handled by [`run`].
        Flow::Group { .. } | Flow::ForEach | Flow::EndLoop | Flow::EditSplit => {}
    }
    Ok(())
}
