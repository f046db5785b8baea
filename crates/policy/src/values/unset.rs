//! `dsau_unset`: a class drops values that it would inherit from the classes over which it takes precedence.

use std::borrow::Cow;
use std::sync::Arc;

use super::layer::{Kind, Layer, Table, find};
use super::precedence::{Precedence, Rank};
use crate::PolicyError;

/// The tables of the sorted layers, without what others unset.
pub(super) fn apply<'l>(
    layers: &'l [(Rank, String, Arc<Layer>)],
    precedence: Precedence<'_>,
    errors: &mut Vec<PolicyError>,
) -> Vec<Cow<'l, Table>> {
    let mut tables: Vec<_> = layers.iter().map(|(.., layer)| Cow::Borrowed(&layer.table)).collect();
    let ranked = |at: usize| (layers[at].0, layers[at].1.as_bytes());
    let overrides = |one: usize, other: usize| precedence.overrides(ranked(one), ranked(other));
    // The most specific class comes first, because it settles the ties of the others.
    for (at, (rank, class, layer)) in layers.iter().enumerate().rev() {
        if *rank == Rank::Possible {
            continue;
        }
        for (name, pos) in &layer.unset {
            let mut others = Vec::from_iter((0..layers.len()).filter(|other| layers[*other].1 != *class));
            others.retain(|other| find(&tables[*other], name).is_some());
            let is_settled = others.iter().any(|other| overrides(*other, at));
            for other in others {
                let Some((path, node)) = find(&layers[other].2.table, name) else {
                    continue;
                };
                if overrides(at, other) {
                    remove(tables[other].to_mut(), &path);
                } else if !is_settled {
                    let message = format!("{name} is unset here, but set in {}", node.place());
                    let hint = format!(
                        "{class} takes no precedence over {}: unset it in the file of the host",
                        layers[other].1
                    );
                    errors.push(PolicyError::new(pos, message).with_hint(Some(hint)));
                }
            }
        }
    }
    tables
}

fn remove(table: &mut Table, path: &[&str]) {
    let Some((key, rest)) = path.split_first() else { return };
    if rest.is_empty() {
        table.remove(*key);
    } else if let Some(Kind::Table(inner)) = table.get_mut(*key).map(|node| &mut node.kind) {
        remove(Arc::make_mut(inner), rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SiteRules;
    use crate::values::merge::Values;
    use crate::values::precedence::Subgroups;

    /// The names below `admins` on a host of `web`, its subgroup `shop`, and `blue`.
    fn admins(files: &[(&str, &str)]) -> Result<String, String> {
        let mut subgroups = Subgroups::default();
        subgroups.add("web".into(), b"shop", |_| true);
        let mut layers = Vec::new();
        for (class, text) in [("all", "admins = { ann = 1, 'b.c' = 2 }")].iter().chain(files) {
            let rank = match *class {
                "all" => Rank::All,
                "host" => Rank::Host,
                _ => Rank::Group,
            };
            let layer = Layer::parse(class, text.as_bytes()).map_err(|error| error.message)?;
            layers.push((rank, class.to_string(), Arc::new(layer)));
        }

        let values = Values::merge(layers, Precedence::new(SiteRules::STRICT, &subgroups))
            .map_err(|errors| errors[0].message.clone())?;
        Ok(values.root.get("admins").map(|node| node.shown()).unwrap_or_default())
    }

    #[test]
    fn inherited_keys_are_dropped() {
        let set = "admins.ann = 3";
        let unset = "dsau_unset = ['admins.ann']";
        for (files, expected) in [
            (&[("host", "dsau_unset = ['admins.b.c']")][..], r#"{"ann":1}"#),
            (&[("host", "dsau_unset = ['admins']")], ""),
            (&[("host", "dsau_unset = ['admins']\nadmins = {}")], "{}"),
            (&[("web", set), ("shop", unset)], r#"{"b.c":2}"#),
            (&[("web", unset), ("shop", set)], r#"{"ann":3,"b.c":2}"#),
            (&[("web", unset), ("blue", set), ("host", unset)], r#"{"b.c":2}"#),
        ] {
            assert_eq!(admins(files).as_deref(), Ok(expected), "{files:?}");
        }
    }

    #[test]
    fn ties_and_wrong_forms_are_errors() {
        for (files, expected) in [
            (
                &[("web", "dsau_unset = ['admins.ann']"), ("blue", "admins.ann = 3")][..],
                "but set in blue:1",
            ),
            (&[("web", "dsau_unset = 'admins'")], "must be a list"),
            (&[("web", "[admins]\ndsau_unset = ['ann']")], "cannot be in a table"),
        ] {
            assert!(admins(files).unwrap_err().contains(expected), "{files:?}");
        }
    }
}
