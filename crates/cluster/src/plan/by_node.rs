//! Parameters of a resource that are not the same on all nodes.

use std::collections::BTreeMap;

use super::xml::Element;

/// One set of parameters for each value, with a rule that names the nodes that have it; no rule when all have the same.
/// `values` are nodes and what each has, such as the name of an interface.
pub(super) fn parameters<'a, const N: usize>(
    id: &str,
    values: impl IntoIterator<Item = (&'a str, &'a str)>,
    parameters: impl Fn(&'a str) -> [(&'static str, &'a str); N],
) -> Vec<Element> {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, value) in values {
        nodes.entry(value).or_default().push(node);
    }

    let is_same_everywhere = nodes.len() == 1;
    let mut sets = Vec::new();
    for (index, (value, nodes)) in nodes.into_iter().enumerate() {
        let set_id = format!("{id}-parameters{}", index + 1);
        let Some(mut set) = Element::pairs("instance_attributes", &set_id, parameters(value)) else {
            continue;
        };
        if !is_same_everywhere {
            let is_node = |node: &str| {
                Element::with_id("expression", format!("{set_id}-on-{node}"))
                    .set("attribute", "#uname")
                    .set("operation", "eq")
                    .set("value", node)
            };
            let rule = Element::with_id("rule", format!("{set_id}-rule"))
                .set("score", "INFINITY")
                .set("boolean-op", "or")
                .with(nodes.into_iter().map(is_node));
            set.children.insert(0, rule);
        }
        sets.push(set);
    }
    sets
}
