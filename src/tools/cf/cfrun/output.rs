//! The output of the agents: as text, where equal output is printed once with its hosts, in files, or as JSON lines.

mod changes;
mod preview;

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use bstr::{BString, ByteSlice};
use serde_json::{Value, json};

use super::calls::{CallResult, FailureKind};
use super::outcome::names;
use crate::tools::fan::output::options::with_mark;
use dsau_base::diag::{Out, harmless};
use dsau_base::hosts::CfrunHost;
use dsau_master::calls::events::AgentEvent;
use dsau_master::fleet::RunReport;
use preview::Preview;

/// A line of a diff for the terminal. A carriage return at its end is shown as git shows it.
pub(super) fn diff_line(line: &[u8]) -> Vec<u8> {
    match line.strip_suffix(b"\r") {
        Some(text) => harmless(&[text, b"^M"].concat()),
        None => harmless(line),
    }
}

/// Output that waits for equal output of other hosts, in bytes. Beyond that it is printed.
const MAX_HELD: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// With the names of the hosts around it.
    Text,
    /// What would change, under the names of the hosts. Hosts without changes are left out.
    Preview,
    /// What a real run has changed, under the names of the hosts, with what commands and alerts have printed.
    Changes,
    /// Nothing but the output.
    Bare,
    /// One object a line.
    Json,
    /// One file for each host in this directory.
    Files(PathBuf),
}

/// The line of cfservd before the output of an agent that got options.
const ANNOUNCEMENT: &[u8] = b"cfservd Executing ";
/// Replaces the name of a host in lines that are compared. It does not occur in text.
const HOST_MARK: &[u8] = b"\0";

/// Equal output of several hosts.
struct Group {
    /// The lines, with [`HOST_MARK`] in place of the host's name.
    text: Vec<u8>,
    /// The hosts, by their index in the list of called hosts.
    numbers: Vec<usize>,
    /// The unchanged lines of the first of these hosts.
    lines: Vec<BString>,
}

impl Group {
    /// The lines to print. Where each host has printed its own name, they have `names` instead, such as `web[1-3]`.
    fn lines_of(self, names: &str) -> Vec<BString> {
        if self.numbers.len() == 1 || self.lines.is_empty() {
            return self.lines;
        }
        self.text
            .replace(HOST_MARK, names)
            .split_str("\n")
            .map(BString::from)
            .collect()
    }
}

pub struct Printer<'a> {
    form: Form,
    hosts: &'a [&'a CfrunHost],
    out: Out,
    /// Output that waits for equal output of other hosts.
    held: Vec<Group>,
    /// The bytes in `held`.
    size: usize,
    preview: Preview,
    show_private: bool,
}

impl<'a> Printer<'a> {
    pub fn new(form: Form, hosts: &'a [&'a CfrunHost]) -> Self {
        Printer {
            preview: Preview::new(form == Form::Changes),
            form,
            hosts,
            out: Out::stdout(),
            held: Vec::new(),
            size: 0,
            show_private: false,
        }
    }

    /// Also prints the content of files that not everybody may read.
    pub fn show_private(self, show_private: bool) -> Self {
        Printer { show_private, ..self }
    }

    /// Takes the output of a host. [`Form::Text`] is held until [`Printer::finish`], so that equal output of several hosts is printed once,
    /// unless there is only one host or too much is held.
    pub fn add(&mut self, number: usize, result: &mut CallResult) -> io::Result<()> {
        let host = self.hosts[number];
        result.lines = changes::join_events(std::mem::take(&mut result.lines));
        if !self.show_private {
            let is_private =
                |line: &[u8]| matches!(AgentEvent::parse(line), Some(AgentEvent::Diff { private: true, .. }));
            result.lines.retain(|line| !is_private(line));
        }

        match &self.form {
            Form::Preview | Form::Changes => {
                result.lines.retain(|line| !line.starts_with(ANNOUNCEMENT));
                // A preview leaves out a host that reports no change; its failures are listed at the end with the others. A real run
                // shows every host, because a command may have printed something.
                let may_have_changes = result.report.as_ref().is_none_or(|report| report.has_changed());
                if self.form == Form::Changes || may_have_changes {
                    self.preview.add(number, &result.lines);
                }
                if self.form == Form::Changes && is_unchanged(result) {
                    self.preview.add_unchanged(number);
                }
                Ok(())
            }
            Form::Text => {
                let lines = std::mem::take(&mut result.lines);
                let text = bstr::join("\n", lines.iter().map(|line| with_mark(line, &host.name, HOST_MARK)));
                match self.held.iter_mut().find(|group| group.text == text) {
                    Some(group) => group.numbers.push(number),
                    None => {
                        // The group holds the output twice.
                        self.size += 2 * text.len();
                        self.held.push(Group {
                            text,
                            numbers: vec![number],
                            lines,
                        });
                    }
                }

                if self.hosts.len() == 1 || self.size > MAX_HELD {
                    return self.finish();
                }
                Ok(())
            }
            Form::Bare => {
                let text = harmless_text(&result.lines);
                self.out.write_all(&text).and_then(|()| self.out.flush())
            }
            Form::Json => {
                let mut text = Vec::new();
                for object in json_objects(host, result) {
                    text.extend_from_slice(object.to_string().as_bytes());
                    text.push(b'\n');
                }
                self.out.write_all(&text).and_then(|()| self.out.flush())
            }
            Form::Files(dir) => {
                let text = framed(number, &host.name, &result.lines);
                fs::write(dir.join(host.name.replace('/', "_")), text)
            }
        }
    }

    /// Prints what is held, in the order of the hosts.
    pub fn finish(&mut self) -> io::Result<()> {
        let mut groups = std::mem::take(&mut self.held);
        self.size = 0;
        for group in &mut groups {
            group.numbers.sort_unstable();
        }
        groups.sort_by_key(|group| group.numbers.first().copied());
        for group in groups {
            let first = group.numbers.first().copied().unwrap_or_default();
            let names = names(self.hosts, &group.numbers);
            let lines = group.lines_of(&names);
            self.out.write_all(&framed(first, &names, &lines))?;
        }
        self.out.write_all(&self.preview.text(self.hosts))?;
        self.out.flush()
    }
}

/// Whether a host has kept all its promises without a change. A new copy of the policy is none.
fn is_unchanged(result: &CallResult) -> bool {
    let is_idle = |report: &RunReport| {
        !report.has_changed_host() && report.failed == 0 && report.owed.is_empty() && !report.not_concerned
    };
    result.failure.is_none() && result.pause().is_none() && result.report.as_ref().is_some_and(is_idle)
}

fn harmless_text(lines: &[BString]) -> Vec<u8> {
    let mut text = Vec::new();
    for line in lines {
        text.extend(harmless(line));
        text.push(b'\n');
    }
    text
}

/// The output between lines that name the host, as cfengine 2 prints it.
fn framed(number: usize, name: &str, lines: &[BString]) -> Vec<u8> {
    let rule = "- ".repeat(40);
    let rule = rule.trim_end();
    let mut text = format!("cfrun({number}):         .......... [ Hailing {name} ] ..........\n\n").into_bytes();
    if !lines.is_empty() {
        text.extend_from_slice(format!("{rule}\n\n").as_bytes());
        text.extend(harmless_text(lines));
        text.extend_from_slice(format!("{rule}\n").as_bytes());
    }
    text
}

/// The events of the agent with the name of the host, its messages, and the result of the call.
fn json_objects(host: &CfrunHost, result: &CallResult) -> Vec<Value> {
    let mut all = Vec::new();
    for line in &result.lines {
        let event = serde_json::from_slice::<Value>(line).ok();
        let Some(Value::Object(event)) = event.filter(|event| event.get("event").is_some()) else {
            // This line is plain text. An agent that sends a report also has its messages in its events, so text becomes an event
            // only if the agent has ended without one.
            if result.report.is_none() && !line.starts_with(ANNOUNCEMENT) {
                let text = line.to_str_lossy();
                all.push(json!({"host": host.name, "event": "message", "text": text}));
            }
            continue;
        };
        let mut object = serde_json::Map::from_iter([("host".to_string(), json!(host.name))]);
        object.extend(event);
        all.push(Value::Object(object));
    }

    let report = result.run();
    let outcome = match &result.failure {
        Some((FailureKind::Unreachable, _)) => "unreachable",
        Some((FailureKind::Outdated, _)) => "outdated",
        Some((FailureKind::Failed, _)) => "failed",
        None if report.failed > 0 || !report.owed.is_empty() => "failed",
        None if result.pause().is_some() => "paused",
        None if report.not_concerned => "not concerned",
        None => "done",
    };
    all.push(json!({
        "host": host.name,
        "event": "result",
        "outcome": outcome,
        "why": result.failure.as_ref().map(|(_, text)| text),
        "pause": report.pause.as_ref().map(|pause| pause.to_string()),
        "policy": report.policy,
        "kept": report.kept,
        "repaired": report.repaired,
        "failed": report.failed,
        "dry": report.dry,
        "failures": report.failures,
        "owed": report.owed,
        "changes": report.changes,
    }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_base::hosts::CfrunHosts;

    #[test]
    fn equal_lines_name_all_hosts_and_keep_other_text() {
        let group = |numbers: &[usize]| Group {
            text: b"cfengine:\0: ping %h".to_vec(),
            numbers: numbers.to_vec(),
            lines: vec!["cfengine:c1: ping %h".into()],
        };
        assert_eq!(group(&[0]).lines_of("c1.x"), ["cfengine:c1: ping %h"]);
        let both = group(&[0, 1]).lines_of("c[1-2]");
        assert_eq!(both, ["cfengine:c[1-2]: ping %h"]);
    }

    #[test]
    fn every_json_line_names_its_host() {
        let mut none = |_: &std::path::Path, _| unreachable!();
        let list = CfrunHosts::parse("f".as_ref(), b"c1.x.y\n", &mut none).unwrap();
        let result = CallResult {
            lines: [
                "cfservd Executing /bin/cfagent --json",
                r#"{"event":"promise","outcome":"kept"}"#,
                "a message {",
            ]
            .map(BString::from)
            .to_vec(),
            ..CallResult::default()
        };
        let all = json_objects(&list.hosts[0], &result);
        let events: Vec<&str> = all.iter().filter_map(|object| object["event"].as_str()).collect();
        assert_eq!(events, ["promise", "message", "result"]);
        assert!(all.iter().all(|object| object["host"] == "c1.x.y"));
        assert_eq!(
            (&all[0]["outcome"], &all[2]["outcome"]),
            (&json!("kept"), &json!("done"))
        );
    }
}
