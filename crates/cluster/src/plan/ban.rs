//! A constraint that keeps a resource off the nodes that match a rule.

use super::xml::Element;

/// A location constraint `sg-NAME-ID` that gives the resource `name` this score on the nodes that meet all conditions.
///
/// A condition is the suffix of its id, the name of a node attribute, and the value that the attribute must have. `None` means that it
/// must not be defined.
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
