//! Prints the changes of a push or a preview: each distinct change once, under the names of its hosts.
//!
//! Hosts are identified by their `number`, the index in the list of called hosts.

use std::collections::{BTreeMap, HashMap, HashSet};

use bstr::BString;

use super::changes::{self, Block};
use super::diff_line;
use crate::tools::cf::cfrun::outcome::names;
use crate::tools::fan::output::options::with_mark;
use dsau_base::hosts::CfrunHost;

/// Replaces the name of the host in a change, so that changes which differ only in that name are printed as one.
const HOST_MARK: &str = "<host>";
/// If a change differs from host to host, the versions of this many hosts are shown. With more hosts, one version is shown as a sample.
const MAX_VARIANTS: usize = 3;
/// Bytes of diffs that are held. Later changes keep only their titles.
const MAX_HELD: usize = 256 << 20;

/// Stands for a diff that was printed for an earlier batch.
const REPEATED: &str = "(same diff as above)";

/// Where a change was seen. `numbers` are the hosts that have it. `position` orders the output: it is the index of the change among
/// the changes of a host's run, and the highest such index if the hosts differ.
#[derive(Clone, Debug, Default)]
struct Seen {
    numbers: Vec<usize>,
    position: usize,
}

/// The changes that have been reported and not printed yet. A [`Block`] is one change: its title, and lines such as a diff.
#[derive(Default)]
pub(super) struct Preview {
    changes: HashMap<Block, Seen>,
    /// The bytes of the diffs that were added; see [`MAX_HELD`].
    size: usize,
    /// For each title, the diff that was printed last.
    printed: HashMap<String, Vec<BString>>,
    /// The changes of each group of hosts that was printed, with the names of these hosts. Only a real run has them.
    printed_groups: HashMap<Vec<Block>, String>,
    /// The hosts that a real run has not changed.
    unchanged: Vec<usize>,
    /// The changes were made, and not only previewed.
    is_real: bool,
}

fn insert(changes: &mut HashMap<Block, Seen>, block: Block, numbers: &[usize], position: usize) {
    let seen = changes.entry(block).or_default();
    seen.position = seen.position.max(position);
    seen.numbers.extend(numbers);
}

impl Preview {
    pub fn new(is_real: bool) -> Preview {
        Preview {
            is_real,
            ..Preview::default()
        }
    }

    /// Takes the output of a host's agent.
    pub fn add(&mut self, number: usize, lines: &[BString]) {
        for (position, mut block) in changes::blocks(lines, self.is_real).into_iter().enumerate() {
            if !self.changes.contains_key(&block) {
                self.size += block.lines.iter().map(|line| line.len()).sum::<usize>();
                if self.size > MAX_HELD {
                    block.lines = vec!["(not shown: the preview is too large)".into()];
                }
            }
            insert(&mut self.changes, block, &[number], position);
        }
    }

    pub fn add_unchanged(&mut self, number: usize) {
        self.unchanged.push(number);
    }

    /// Takes the changes that were added, and returns them as text. Those that most hosts share come first.
    pub fn text(&mut self, hosts: &[&CfrunHost]) -> Vec<u8> {
        // Group the changes by the set of hosts that have them.
        let mut groups: BTreeMap<Vec<usize>, Vec<(usize, Block)>> = BTreeMap::new();
        for (block, mut seen) in merged(std::mem::take(&mut self.changes), hosts) {
            seen.numbers.sort_unstable();
            seen.numbers.dedup();
            groups.entry(seen.numbers).or_default().push((seen.position, block));
        }

        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(numbers, _)| std::cmp::Reverse(numbers.len()));
        let listed: Vec<usize> = groups.iter().flat_map(|(numbers, _)| numbers).copied().collect();
        let is_split = HashSet::<&usize>::from_iter(&listed).len() < listed.len();
        let mut out = Vec::new();
        let verb = if self.is_real { "changed" } else { "would change" };
        for (numbers, mut blocks) in groups {
            let names = names(hosts, &numbers);
            blocks.sort_by(|(a_position, a), (b_position, b)| {
                (a_position, &a.title, &a.lines).cmp(&(b_position, &b.title, &b.lines))
            });
            let blocks: Vec<Block> = blocks.into_iter().map(|(_, block)| block).collect();
            if self.is_real && blocks.len() > 1 {
                if let Some(earlier) = self.printed_groups.get(&blocks) {
                    out.extend(format!("{names} {verb}: the same as {earlier}\n").bytes());
                    continue;
                }
                // A reference is clear only if those hosts have a single list.
                if !is_split {
                    self.printed_groups.insert(blocks.clone(), names.clone());
                }
            }

            out.extend(format!("{names} {verb}:\n").bytes());
            for mut block in blocks {
                self.shorten_repeated(&mut block);
                let mut indent = "  ";
                if !block.title.is_empty() {
                    push_line(&mut out, indent, block.title.as_bytes());
                    indent = "    ";
                }
                for line in &block.lines {
                    push_line(&mut out, indent, line);
                }
            }
        }

        let mut unchanged = std::mem::take(&mut self.unchanged);
        if !unchanged.is_empty() {
            unchanged.sort_unstable();
            out.extend(format!("{} unchanged\n", names(hosts, &unchanged)).bytes());
        }
        out
    }

    /// Replaces a diff that was printed before by [`REPEATED`].
    /// Only the last diff under a title is referred to, so that the reference is not ambiguous.
    fn shorten_repeated(&mut self, block: &mut Block) {
        let is_diff = block.lines.iter().any(|line| line.starts_with(b"@@ -"));
        if !is_diff {
            return;
        }
        let previous = self.printed.insert(block.title.clone(), block.lines.clone());
        if previous.as_ref() == Some(&block.lines) {
            block.lines = vec![REPEATED.into()];
        }
    }
}

fn push_line(out: &mut Vec<u8>, indent: &str, line: &[u8]) {
    out.extend(indent.bytes());
    out.extend(diff_line(line));
    out.push(b'\n');
}

/// Shortens the output by joining changes that only a single host has. Changes that several hosts share stay as they are.
fn merged(changes: HashMap<Block, Seen>, hosts: &[&CfrunHost]) -> HashMap<Block, Seen> {
    let (singles, mut changes): (HashMap<_, _>, HashMap<_, _>) =
        changes.into_iter().partition(|(_, seen)| seen.numbers.len() == 1);

    // Replace the name of the host in each change by `<host>`, and group the changes that are then equal.
    let mut alike: HashMap<Block, Vec<(Block, Seen)>> = HashMap::new();
    for (block, seen) in singles {
        let mark = |text: &[u8]| BString::from(with_mark(text, &hosts[seen.numbers[0]].name, HOST_MARK.as_bytes()));
        let marked = Block {
            title: mark(block.title.as_bytes()).to_string(),
            lines: block.lines.iter().map(|line| mark(line)).collect(),
        };
        alike.entry(marked).or_default().push((block, seen));
    }

    // Each group of several hosts becomes one change. A change that is still alone is a variant among those with the same title,
    // such as a file whose content differs from host to host.
    let mut variants: HashMap<String, Vec<(Block, Seen)>> = HashMap::new();
    for (marked, all) in alike {
        if all.len() == 1 {
            variants.entry(marked.title).or_default().extend(all);
        } else {
            for (_, seen) in &all {
                insert(&mut changes, marked.clone(), &seen.numbers, seen.position);
            }
        }
    }

    for (title, all) in variants {
        for turn in by_turn(all) {
            insert_variants(&mut changes, &title, turn, hosts);
        }
    }
    changes
}

/// Inserts the versions that single hosts have of one change. If there are too many, the first stands for all.
fn insert_variants(
    changes: &mut HashMap<Block, Seen>,
    title: &str,
    variants: Vec<(Block, Seen)>,
    hosts: &[&CfrunHost],
) {
    let mut sample = None;
    if variants.len() > MAX_VARIANTS && !title.is_empty() {
        let (block, seen) = &variants[0];
        let host = &hosts[seen.numbers[0]].name;
        let note = format!("(differs by host; this is {host}, 'cfrun --preview HOST' shows another)");
        let lines = [note.into()].into_iter().chain(block.lines.iter().cloned()).collect();
        sample = Some(Block {
            title: title.into(),
            lines,
        });
    }

    for (block, seen) in variants {
        insert(changes, sample.clone().unwrap_or(block), &seen.numbers, seen.position);
    }
}

/// A host may have several changes with one title, such as two commands of the same program. This lines them up across the hosts:
/// the first group has the first such change of each host, the second group has the second, and so on.
fn by_turn(mut all: Vec<(Block, Seen)>) -> Vec<Vec<(Block, Seen)>> {
    all.sort_by_key(|(_, seen)| (seen.numbers[0], seen.position));
    let mut turns: Vec<Vec<(Block, Seen)>> = Vec::new();
    for of_one_host in all.chunk_by(|(_, one), (_, other)| one.numbers == other.numbers) {
        turns.resize_with(turns.len().max(of_one_host.len()), Vec::new);
        for (turn, change) in turns.iter_mut().zip(of_one_host) {
            turn.push(change.clone());
        }
    }
    turns
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use dsau_base::hosts::CfrunHosts;

    fn change(object: &str, diff: &str) -> [BString; 2] {
        let change = json!({"event": "change", "phase": "main", "object": object, "text": "content updated"});
        [change, json!({"event": "diff", "text": diff})].map(|event| event.to_string().into())
    }

    fn preview(count: usize, output: impl Fn(usize) -> Vec<BString>) -> String {
        let lines: String = (1..=count).map(|number| format!("c{number}.x.y\n")).collect();
        let list = CfrunHosts::parse("f".as_ref(), lines.as_bytes(), &mut |_, _| unreachable!()).unwrap();
        let mut preview = Preview::default();
        (0..count)
            .rev()
            .for_each(|number| preview.add(number, &output(number + 1)));
        String::from_utf8(preview.text(&list.hosts.iter().collect::<Vec<_>>())).unwrap()
    }

    #[test]
    fn later_batch_does_not_repeat_a_diff() {
        let list = CfrunHosts::parse("f".as_ref(), b"c1.x.y\n", &mut |_, _| unreachable!()).unwrap();
        let mut preview = Preview::new(true);
        for (line, expected) in [
            ("+a", "+a"),
            ("+a", REPEATED),
            ("+a", REPEATED),
            ("+b", "+b"),
            ("+a", "+a"),
        ] {
            preview.add(0, &change("/f", &format!("@@ -0,0 +1 @@\n{line}")));
            let text = String::from_utf8(preview.text(&[&list.hosts[0]])).unwrap();
            assert!(text.starts_with("c1.x.y changed:\n  /f: content updated\n"), "{text}");
            assert!(text.ends_with(&format!("    {expected}\n")), "{text}");
        }
    }

    #[test]
    fn changes_of_one_host_are_no_variants() {
        let text = preview(1, |_| {
            (1..=6)
                .flat_map(|number| change("/bin/x", &format!("+{number}")))
                .collect()
        });
        assert!((1..=6).all(|number| text.contains(&format!("+{number}\n"))), "{text}");
    }

    #[test]
    fn common_change_of_200_hosts_stays_one_block_beside_templates() {
        let text = preview(200, |number| {
            let mut changes = vec![
                change("/allow", "--- /allow\n+++ /allow (new)\n+c1 c2 c3"),
                change("/name", &format!("+c{number}.x.y")),
                change("/address", &format!("+10.0.0.{number}")),
            ];
            changes.extend((number == 7).then(|| change("/own", "+c7")));
            changes.concat()
        });

        let expected = "\
c[1-200] would change:
  /allow: content updated
    +c1 c2 c3
  /name: content updated
    +<host>
  /address: content updated
    (differs by host; this is c1.x.y, 'cfrun --preview HOST' shows another)
    +10.0.0.1
c7.x.y would change:
  /own: content updated
    +c7
";
        assert_eq!(text, expected);
    }

    #[test]
    fn long_event_is_joined_again() {
        let [change, diff] = change("/a", &"x".repeat(9000));
        let lines = diff
            .chunks(dsau_transfer::wire::MAX_TEXT)
            .map(BString::from)
            .chain([change.clone()])
            .collect();
        assert_eq!(changes::join_events(lines), [diff, change]);
    }
}
