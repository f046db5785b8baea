//! Reads the changes of one host from the output of `cfagent --diff --json`.
//!
//! That output mixes JSON events with lines of text. A *promise* is one rule of the policy; its event follows its changes and messages.

use std::collections::HashSet;
use std::path::Path;

use bstr::{BString, ByteSlice};

use dsau_master::calls::events::{AgentEvent, Promise, ReportedChange};
use dsau_transfer::wire::MAX_TEXT;

/// One change as a preview shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Block {
    /// `/etc/motd: content updated`
    pub title: String,
    pub lines: Vec<BString>,
}

/// Stands for the content of a private file.
pub(super) const HIDDEN: &str = "(private content; --show-private prints it)";

/// Joins the pieces of events that were longer than a line of the protocol.
pub(super) fn join_events(lines: Vec<BString>) -> Vec<BString> {
    let mut joined: Vec<BString> = Vec::with_capacity(lines.len());
    // An event is open if its last piece has filled a whole line, and it is not yet valid JSON.
    let mut is_open = false;
    for line in lines {
        let is_full = line.len() == MAX_TEXT;
        match joined.last_mut() {
            Some(last) if is_open => last.extend_from_slice(&line),
            _ => joined.push(line),
        }
        let is_cut = |last: &BString| last.starts_with(b"{\"") && AgentEvent::parse(last).is_none();
        is_open = is_full && joined.last().is_some_and(is_cut);
    }
    joined
}

/// The changes in the output of one agent. `is_real`: the run was not a dry run.
pub(super) fn blocks(lines: &[BString], is_real: bool) -> Vec<Block> {
    let mut reader = Reader {
        is_real,
        ..Reader::default()
    };
    for line in lines {
        match AgentEvent::parse(line) {
            Some(event) => reader.event(event),
            None => reader.line(line),
        }
    }
    reader.end_diff();

    let mut blocks = reader.blocks;
    // A real run prints its diffs only as text, not as events. So attach each diff to the change of its file. The agent itself has hidden
    // any private content there.
    if is_real {
        for (path, lines) in reader
            .diffs
            .iter()
            .filter(|(path, _)| !reader.first_files.contains(path))
        {
            // The title is such as `PATH: content updated` or `PATH: created`.
            let is_of_file = |title: &str| title.strip_prefix(path).is_some_and(|rest| rest.starts_with(": c"));
            if let Some(block) = blocks
                .iter_mut()
                .find(|block| is_of_file(&block.title) && block.lines.is_empty())
            {
                block.lines.clone_from(lines);
            }
        }
        drop_parent_directories(&mut blocks, &reader.first_files);
    }

    // A diff for which there is no event becomes a change of its own.
    let unclaimed = reader
        .diffs
        .into_iter()
        .filter(|(path, _)| !reader.objects.contains(path));
    for (path, lines) in unclaimed {
        blocks.push(Block {
            title: format!("{path}: content updated"),
            lines,
        });
    }

    // Without events there are only the messages.
    if !reader.has_events && !reader.messages.is_empty() {
        blocks.push(Block {
            title: String::new(),
            lines: reader.messages,
        });
    }
    blocks
}

/// Leaves out each new directory with the usual mode if something new is listed below it.
fn drop_parent_directories(blocks: &mut Vec<Block>, new_paths: &HashSet<String>) {
    let parents: HashSet<&Path> = new_paths
        .iter()
        .flat_map(|path| Path::new(path).ancestors().skip(1))
        .collect();
    blocks.retain(|block| {
        let directory = block.title.strip_suffix(": created (directory, mode 755)");
        directory.is_none_or(|directory| !parents.contains(Path::new(directory)))
    });
}

/// Collects the changes from the lines of one agent, in the order in which they arrive.
#[derive(Default)]
struct Reader {
    blocks: Vec<Block>,
    has_events: bool,
    is_real: bool,
    /// The actions that have described a change in an event.
    described: HashSet<String>,
    /// The objects, such as paths, whose changes were described in events.
    objects: HashSet<String>,
    /// The files that dsau has installed for the first time. A real run shows no diff of them.
    first_files: HashSet<String>,
    /// Collects the `Diff` events that follow a change. `None` if the last change is not shown, so that its diff is dropped.
    diff: Option<String>,
    /// The last change is a command, whose diff is its text.
    is_command: bool,
    /// Text since the last promise, without diffs.
    messages: Vec<BString>,
    /// The diffs in the text, by path.
    diffs: Vec<(String, Vec<BString>)>,
    /// How many of `diffs` belong to promises that have ended.
    concluded_diffs: usize,
    /// The last line of text belonged to a diff.
    is_in_diff: bool,
}

impl Reader {
    fn event(&mut self, event: AgentEvent) {
        self.has_events = true;
        if let AgentEvent::Diff { text, .. } = &event {
            if let Some(diff) = &mut self.diff {
                diff.push_str(text);
            }
            return;
        }
        self.end_diff();
        match event {
            AgentEvent::Change(change) if change.phase == "main" => self.change(change),
            // A real run does not show the new copy of the policy.
            AgentEvent::Change(change) if self.is_real => drop(self.objects.insert(change.object)),
            AgentEvent::Promise(promise) => self.promise(&promise),
            _ => {}
        }
    }

    fn change(&mut self, change: ReportedChange) {
        let suffix = if change.may_follow { " (may follow)" } else { "" };
        self.blocks.push(Block {
            title: format!("{}: {}{suffix}", change.object, change.text),
            lines: if change.private {
                vec![HIDDEN.into()]
            } else {
                Vec::new()
            },
        });
        if change.first || change.kind == "created" {
            self.first_files.insert(change.object.clone());
        }
        self.is_command = change.kind == "executed";
        self.described.insert(change.action);
        self.objects.insert(change.object);
        self.diff = Some(String::new());
    }

    /// Ends a promise. If it has changed something without an event, its messages stand for the change.
    fn promise(&mut self, promise: &Promise) {
        let lines = std::mem::take(&mut self.messages);
        let has_changed = promise.outcome == "repaired" || promise.objects.repaired > 0;
        // A real run prints the diff of a file before it validates the file. Without the event of a change, it was not installed.
        let mut diffs = self.diffs.split_off(self.concluded_diffs);
        if self.is_real && promise.outcome == "failed" && (!has_changed || self.described.contains(&promise.action)) {
            diffs.retain(|(path, _)| self.objects.contains(path));
        }
        self.diffs.extend(diffs);
        self.concluded_diffs = self.diffs.len();

        let has_undescribed_change = has_changed && !self.described.contains(&promise.action);
        if promise.phase == "main" && has_undescribed_change && !lines.is_empty() {
            let title = String::new();
            self.blocks.push(Block { title, lines });
        } else if self.is_real && promise.outcome != "failed" {
            self.add_output(&promise.action, lines);
        }
    }

    /// Keeps what a command or an alert has printed. This is not called for a failed promise, which is listed at the end of the push.
    fn add_output(&mut self, action: &str, mut lines: Vec<BString>) {
        let is_progress = |line: &BString| {
            line.is_empty()
                || ["Executing script ", "Finished script "]
                    .iter()
                    .any(|text| line.starts_with_str(text))
        };
        lines.retain(|line| !is_progress(line));
        match (action, self.blocks.last_mut()) {
            _ if lines.is_empty() => {}
            ("shellcommands", Some(command)) => command.lines.extend(lines),
            ("alerts", _) => self.blocks.push(Block {
                title: String::new(),
                lines,
            }),
            _ => {}
        }
    }

    fn end_diff(&mut self) {
        let diff = self.diff.take().filter(|diff| !diff.is_empty());
        if let (Some(diff), Some(block)) = (diff, self.blocks.last_mut()) {
            // The two header lines are left out, because the title names the file.
            let header = if diff.starts_with("--- ") { 2 } else { 0 };
            block.lines = diff.split('\n').skip(header).map(BString::from).collect();
            if self.is_real && self.is_command && !block.lines.is_empty() {
                block.title = format!("executed: {}", block.lines.remove(0));
            }
        }
    }

    /// Takes a line that is not an event: a part of a diff, or a message.
    fn line(&mut self, line: &BString) {
        let path = line.strip_circumfix(b"+++ ", b" (new)");
        // The list to which the previous line was added.
        let earlier_lines = match self.diffs.last_mut() {
            Some((_, lines)) if self.is_in_diff => lines,
            _ => &mut self.messages,
        };
        // A diff begins with the lines `--- PATH` and `+++ PATH (new)`. That shows only at the second, so the first is taken back.
        if let Some(path) = path
            && earlier_lines.last().and_then(|last| last.strip_prefix(b"--- ")) == Some(path)
        {
            earlier_lines.pop();
            self.diffs.push((path.to_str_lossy().into_owned(), Vec::new()));
            self.is_in_diff = true;
        } else if self.is_in_diff && line.first().is_none_or(|first| b" +-@\\".contains(first)) {
            // The line continues the diff.
            earlier_lines.push(line.clone());
        } else {
            self.is_in_diff = false;
            // The prefix of the agent names the host.
            let message = line
                .strip_prefix(b"cfengine:")
                .and_then(|rest| rest.split_once_str(": "));
            self.messages
                .push(message.map_or(line.as_bytes(), |(_, text)| text).into());
        }
    }
}
