//! Ids are made of names, and names may have the characters between them: `sg-a-at-b` is the package `a` on node `b`, and may be
//! part of the package `a-at-b`. Pacemaker refuses a configuration in which an id stands twice.

use std::collections::BTreeSet;

use super::package::no_auto;
use super::xml::Element;
use crate::model::PackageConfig;

/// Gives an element a new id if another one has the same. Ids that are referred to from elsewhere stay as they are: those of
/// resources, and of the constraints that `cmmodpkg` makes and deletes by name.
pub(super) fn make_unique(configuration: &mut Element, packages: &[PackageConfig]) {
    let mut taken = BTreeSet::new();
    for package in packages {
        taken.insert(package.name.to_string());
        taken.insert(format!("sg-{}-agent", *package.name));
        take_all(&no_auto(&package.name), &mut taken);
    }
    for section in &configuration.children {
        if section.name == "resources" {
            for resource in &section.children {
                taken.insert(resource.id().to_string());
            }
        }
    }

    for section in &mut configuration.children {
        for element in &mut section.children {
            let resource = section.name == "resources";
            rename(element, resource, &mut taken);
        }
    }
}

fn take_all(element: &Element, taken: &mut BTreeSet<String>) {
    taken.insert(element.id().to_string());
    element.children.iter().for_each(|child| take_all(child, taken));
}

/// `keeps`: the id of the element was taken for it.
fn rename(element: &mut Element, keeps: bool, taken: &mut BTreeSet<String>) {
    // The copies of a package that runs on several nodes are found by this id.
    let copies = element.name == "clone"
        && element
            .children
            .iter()
            .any(|child| child.get("type") == Some("package"));
    if let Some((_, id)) = element.attributes.iter_mut().find(|(name, _)| name == "id")
        && !keeps
    {
        let wanted = id.clone();
        let mut number = 1;
        while !taken.insert(id.clone()) {
            number += 1;
            *id = format!("{wanted}.{number}");
        }
    }

    for child in &mut element.children {
        let keeps = copies && child.name == "primitive";
        rename(child, keeps, taken);
    }
}
