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
    // First reserve the ids that must not change. Then walk over all elements, and rename those that collide.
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

/// Makes the ids of this element and its descendants unique, by appending `.2`, `.3` and so on to an id that is taken.
/// `is_reserved` says that the id of this element was put into `taken` for this very element, so it is no collision.
fn rename(element: &mut Element, is_reserved: bool, taken: &mut BTreeSet<String>) {
    // A package that runs on several nodes is a clone around a primitive. Its instances are found by the id of that primitive, so that id
    // is reserved too.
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
