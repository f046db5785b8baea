//! `dsau_unset`: a class drops values that it would inherit from the classes over which it takes precedence.
//!
//! A layer is one file of values, with the rank and the name of its class. If `all.toml` sets `proxy`, and `web1.toml` has
//! `dsau_unset = ["proxy"]`, then `proxy` is removed from the table of `all` before the tables of `web1` are merged.

use std::borrow::Cow;
use std::sync::Arc;

use super::layer::{Kind, Layer, Table, find};
use super::precedence::{Precedence, Rank};
use crate::PolicyError;

/// The table of each layer, without the names that overriding classes unset. The layers are sorted, the least specific first.
///
/// If a class unsets a name that another class sets, and neither overrides the other, that tie is added to `errors`.
pub(super) fn apply<'l>(
    layers: &'l [(Rank, String, Arc<Layer>)],
    precedence: Precedence<'_>,
    errors: &mut Vec<PolicyError>,
) -> Vec<Cow<'l, Table>> {
    let mut tables: Vec<_> = layers.iter().map(|(.., layer)| Cow::Borrowed(&layer.table)).collect();
    // Go from the most specific class to the least. A name that a host unsets is then gone before two groups could tie over it.
    for (rank, class, layer) in layers.iter().rev() {
        // It is not certain that the host has this class, so the class must not remove anything.
        if *rank == Rank::Possible {
            continue;
        }
        let unsetter = (*rank, class.as_bytes());

        for (name, pos) in &layer.unset {
            // The layers of other classes that still have the name.
            let setters: Vec<_> = layers
                .iter()
                .enumerate()
                .filter(|(index, (_, setter_class, _))| setter_class != class && find(&tables[*index], name).is_some())
                .collect();
            // If a more specific class sets the name again, that class decides, and a tie below it is no error.
            let is_set_again = setters.iter().any(|(_, (setter_rank, setter_class, _))| {
                precedence.overrides((*setter_rank, setter_class.as_bytes()), unsetter)
            });

            for (index, (setter_rank, setter_class, setter_layer)) in setters {
                let Some((path, node)) = find(&setter_layer.table, name) else {
                    continue;
                };
                if precedence.overrides(unsetter, (*setter_rank, setter_class.as_bytes())) {
                    remove(tables[index].to_mut(), &path);
                } else if !is_set_again {
                    let message = format!("{name} is unset here, but set in {}", node.place());
                    let hint =
                        format!("{class} takes no precedence over {setter_class}: unset it in the file of the host");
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
