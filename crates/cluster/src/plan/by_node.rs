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

    let same = nodes.len() == 1;
    let set = |(index, (value, nodes)): (usize, (&'a str, Vec<&str>))| {
        let set = format!("{id}-parameters{}", index + 1);
        let mut pairs = Element::pairs("instance_attributes", &set, parameters(value))?;
        if !same {
            let is = |node: &str| {
                let is = Element::with_id("expression", format!("{set}-on-{node}"));
                is.set("attribute", "#uname").set("operation", "eq").set("value", node)
            };
            let rule = Element::with_id("rule", format!("{set}-rule"));
            let rule = rule.set("score", "INFINITY").set("boolean-op", "or");
            pairs.children.insert(0, rule.with(nodes.into_iter().map(is)));
        }
        Some(pairs)
    };
    nodes.into_iter().enumerate().filter_map(set).collect()
}
