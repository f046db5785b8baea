//! Makes the ids in Pacemaker's configuration unique; Pacemaker refuses a configuration with a duplicate.
//!
//! Ids are names joined by hyphens, and names may contain hyphens too. So `sg-a-at-b`, which places the package `a` on the node `b`, can
//! collide with an id of the package `a-at-b`.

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
            let is_resource = section.name == "resources";
            rename(element, is_resource, &mut taken);
        }
    }
}

fn take_all(element: &Element, taken: &mut BTreeSet<String>) {
    taken.insert(element.id().to_string());
    for child in &element.children {
        take_all(child, taken);
    }
}

/// Appends `.2`, `.3` and so on to the ids in this element that are taken. `is_reserved`: the element's own id is in `taken` on its
/// behalf, and stays.
fn rename(element: &mut Element, is_reserved: bool, taken: &mut BTreeSet<String>) {
    // The instances of a package that runs on several nodes are found by the id of the primitive in its clone.
    let is_package_clone = element.name == "clone"
        && element
            .children
            .iter()
            .any(|child| child.get("type") == Some("package"));
    if let Some((_, id)) = element.attributes.iter_mut().find(|(name, _)| name == "id")
        && !is_reserved
    {
        let wanted = id.clone();
        let mut number = 1;
        while !taken.insert(id.clone()) {
            number += 1;
            *id = format!("{wanted}.{number}");
        }
    }

    for child in &mut element.children {
        let is_reserved = is_package_clone && child.name == "primitive";
        rename(child, is_reserved, taken);
    }
}
