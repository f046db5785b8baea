//! A constraint that keeps a resource off the nodes that match a rule.

use super::xml::Element;

/// Forbids nodes on which all these attributes have a value, or are not defined where none is given.
pub(super) fn ban<const N: usize>(
    name: &str,
    id: &str,
    score: &str,
    conditions: [(&str, String, Option<&str>); N],
) -> Element {
    let id = format!("sg-{name}-{id}");
    let expression = |(part, attribute, value): (&str, String, Option<&str>)| {
        let expression = Element::with_id("expression", format!("{id}-{part}")).set("attribute", attribute);
        match value {
            Some(value) => expression.set("operation", "eq").set("value", value),
            None => expression.set("operation", "not_defined"),
        }
    };
    let rule = Element::with_id("rule", format!("{id}-rule"))
        .set("score", score)
        .set("boolean-op", "and")
        .with(conditions.into_iter().map(expression));
    Element::with_id("rsc_location", id).set("rsc", name).with([rule])
}
