//! Digests of values, by which a check recognizes hosts for which a template has the same result.
//!
//! A value is written as bytes, with a tag for the kind of each part, and these bytes are hashed. A text or number is *typical* if
//! [`is_typical`] says so; under [`Likeness::Shape`] all typical values are written alike, as `?`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::values::layer::{Kind, Node};
use dsau_base::digest::blake3;
use dsau_base::template::{Examined, is_typical};

/// Lists and tables of this length, such as the members of a group, are digested once for all hosts that share them.
const LONG: usize = 64;
/// The cache of their digests is emptied when it has this many entries.
const MAX_KNOWN: usize = 256;

/// What two hosts with equal digests have in common.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Likeness {
    /// Their values differ at most in typical texts and numbers that the template does not examine.
    Shape,
    Exact,
}

/// The digests for one template.
#[derive(Default)]
pub struct ValueDigests {
    /// The digests of long lists and tables by their address. Each entry keeps its list or table alive, so that no other gets the address.
    known: HashMap<(usize, Likeness), (Kind, [u8; 32])>,
}

fn write_text(tag: u8, text: &str, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&(text.len() as u32).to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

impl ValueDigests {
    /// The digest of one value with its name. `examined` has the names whose content the template looks at; they always count exactly.
    pub(super) fn of(&mut self, key: &str, node: &Node, examined: &Examined, likeness: Likeness) -> [u8; 32] {
        let mut out = Vec::with_capacity(1024);
        self.write_entry(key, node, examined, likeness, &mut out);
        blake3(&out)
    }

    fn write_entry(&mut self, key: &str, node: &Node, examined: &Examined, likeness: Likeness, out: &mut Vec<u8>) {
        let likeness = if examined.has(key) { Likeness::Exact } else { likeness };
        write_text(b'k', key, out);

        // A long list or table is written as its digest, which is cached. Anything else is written in full.
        let address = match &node.kind {
            Kind::List(list) if list.len() >= LONG => Arc::as_ptr(list).addr(),
            Kind::Table(table) if table.len() >= LONG => Arc::as_ptr(table).addr(),
            _ => return self.write(node, examined, likeness, out),
        };
        if !self.known.contains_key(&(address, likeness)) {
            let mut whole = Vec::new();
            self.write(node, examined, likeness, &mut whole);
            if self.known.len() >= MAX_KNOWN {
                self.known.clear();
            }
            self.known
                .insert((address, likeness), (node.kind.clone(), blake3(&whole)));
        }
        out.push(b'#');
        out.extend_from_slice(&self.known[&(address, likeness)].1);
    }

    fn write(&mut self, node: &Node, examined: &Examined, likeness: Likeness, out: &mut Vec<u8>) {
        match &node.kind {
            Kind::Single(value) if likeness == Likeness::Shape && is_typical(value) => out.push(b'?'),
            Kind::Single(value) => write_text(b'v', &value.to_string(), out),
            Kind::Decimal(text) => write_text(b'd', text, out),
            Kind::Derived(_) => out.push(b'u'),
            Kind::Secret(None) => out.push(b'e'),
            Kind::Secret(Some(secret)) => write_text(b's', &secret.0, out),
            Kind::List(list) => {
                out.push(b'[');
                for element in list.iter() {
                    self.write(element, examined, likeness, out);
                }
                out.push(b']');
            }
            Kind::Table(table) => {
                out.push(b'{');
                for (key, field) in table.iter() {
                    self.write_entry(key, field, examined, likeness, out);
                }
                out.push(b'}');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::layer::Layer;
    use dsau_base::template::{Data, GoldenTemplate, decimal};

    const VALUES: [&str; 14] = [
        "'a'",
        "'b'",
        "''",
        "'off'",
        "0",
        "1",
        "2000",
        "1.10",
        "0.0",
        "true",
        "false",
        "['a']",
        "{ a = 1 }",
        "'1.2'",
    ];

    /// The shape of `t`, which has the value in several places, and whether the template renders with it.
    fn judge(template: &GoldenTemplate, value: &str) -> ([u8; 32], bool) {
        let long = vec![value; LONG].join(",");
        let text =
            format!("t = {{ v = {value}, list = [{value}], rows = [{{ f = {value} }}], long = [{long}], map.a = 1 }}");
        let layer = Layer::parse("", text.as_bytes()).unwrap();
        let node = &layer.table["t"];
        let mut data = Data::default();
        data.set("t", node.to_json(&|_| String::new(), decimal));
        (
            ValueDigests::default().of("t", node, template.examined(), Likeness::Shape),
            template.render(&data).is_ok(),
        )
    }

    #[test]
    fn values_of_one_shape_have_one_result() {
        let ways = [
            ("USE", "t.v"),
            ("USE", "@root.t.v"),
            ("USE", "t.list.[0]"),
            ("USE", "(first t.long)"),
            ("USE", "(join t.list)"),
            ("USE", "(default t.none t.v)"),
            ("USE", "(lookup t 'v')"),
            ("{{#if t.none}}{{else if t}}USE{{/if}}", "t.v"),
            ("{{#with t}}USE{{/with}}", "v"),
            ("{{#with t.v}}USE{{else}}{{/with}}", "this"),
            ("{{#each t.list}}USE{{/each}}", "this"),
            ("{{#each t.list as |one|}}USE{{/each}}", "one"),
            ("{{#each t.rows as |row|}}USE{{/each}}", "row.f"),
            ("{{#*inline 'p'}}USE{{/inline}}{{> p given=t.v}}", "given"),
        ];

        let uses = [
            "{{default X 1}}",
            "{{#if X}}{{missing}}{{/if}}",
            "{{#each X}}{{/each}}",
            "{{#if (eq X 'a')}}{{missing}}{{/if}}",
            "{{#unless (gt X 5)}}{{missing}}{{/unless}}",
            "{{json (lookup @root.t.map X)}}",
            "{{indent 'x' X}}",
            "{{version_gt X '1'}}",
            "{{len X}}",
        ];

        let mut failures = 0;
        for ((frame, name), usage) in ways.iter().flat_map(|way| uses.map(|usage| (way, usage))) {
            let text = frame.replace("USE", &usage.replace('X', name));
            let template = GoldenTemplate::compile("", text.as_bytes()).unwrap();
            let mut results = HashMap::new();
            for value in VALUES {
                let (shape, renders) = judge(&template, value);
                assert_eq!(*results.entry(shape).or_insert(renders), renders, "{text} with {value}");
                failures += usize::from(!renders);
            }
        }
        assert!((300..1400).contains(&failures), "{failures}");
    }

    #[test]
    fn printed_values_have_one_shape() {
        let text =
            b"{{#if t.v}}{{t.v}}{{/if}} {{join t.long}} {{#each t.rows}}{{default f 1}}{{/each}} {{eq t.map.a 1}}";
        let template = GoldenTemplate::compile("", text).unwrap();
        assert_eq!(judge(&template, "'a'"), (judge(&template, "2000").0, true));
    }
}
