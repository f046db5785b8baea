//! What has to change in a running configuration, as a patch for `cibadmin --patch`.

use super::cib::configuration;
use super::package::no_auto;
use super::xml::{Element, XmlError};
use crate::applied::Applied;
use crate::model::{ClusterConfig, PackageConfig};

/// What commands set on a package's resource while the cluster runs.
const RUNTIME: &[&str] = &["target-role", "is-managed", "maintenance", super::mode::MODE];

/// Compares what `cibadmin --query` prints with what the files want, and gives a patch. It touches only what belongs to
/// packages or has an id that begins with `sg-`. Pacemaker refuses it (status 103) when its configuration has changed
/// since it was queried.
///
/// Packages keep whether they are halted and whether switching is enabled; a new one stays down until it is enabled or
/// run. There is always a patch: it also raises the epoch above the generation of `applied`, so that a member that starts
/// with [`super::cib`] never replaces the running configuration.
///
/// # Errors
/// The running configuration is not the XML of a CIB.
pub fn difference(
    running: &str,
    cluster: &ClusterConfig,
    packages: &[PackageConfig],
    applied: &Applied,
) -> Result<String, XmlError> {
    let running = Element::parse(running)?;
    let current = match running.child("configuration") {
        Some(configuration) if running.name == "cib" => configuration,
        _ => return Err(XmlError::new("missing element <configuration>")),
    };
    let mut changes = vec![version_change(&running, applied.generation)];
    let mut deletions = Vec::new();
    // Compare each section, such as `resources`, after the wanted one has taken over what commands have set in the running one.
    for mut wanted in configuration(cluster, packages, applied).children {
        let empty = Element::new(&wanted.name);
        let section = current.child(&wanted.name);
        match wanted.name.as_str() {
            "resources" => keep_runtime_settings(section.unwrap_or(&empty), &mut wanted),
            "constraints" => keep_switching(current, section.unwrap_or(&empty), packages, &mut wanted),
            _ => {}
        }

        let path = format!("/cib/configuration/{}", wanted.name);
        match section {
            None if wanted.children.is_empty() => {}
            None => changes.push(create("/cib/configuration", current.children.len(), wanted)),
            Some(section) if wanted.name == "nodes" => nodes(section, &wanted, &mut deletions, &mut changes),
            Some(section) => compare(&path, section, &wanted, &mut deletions, &mut changes),
        }
    }

    // The header of the patch has the counters before and after it. The latter are in `<change-result><cib>` of the version change.
    let version_change = &changes[0];
    let change_result = &version_change.children[1];
    let new_root = &change_result.children[0];
    let mut from = Element::new("source");
    let mut to = Element::new("target");
    for counter in ["admin_epoch", "epoch", "num_updates"] {
        from = from.set(counter, running.get(counter).unwrap_or("0"));
        to = to.set(counter, new_root.get(counter).unwrap_or_default());
    }

    let patch = Element::new("diff")
        .set("format", 2)
        .with([Element::new("version").with([from, to])]);
    Ok(patch.with(deletions).with(changes).to_string())
}

/// Sets the counters of the configuration.
fn version_change(running: &Element, generation: u64) -> Element {
    let epoch: u64 = running
        .get("epoch")
        .and_then(|epoch| epoch.parse().ok())
        .unwrap_or_default();
    let epoch = epoch.max(generation) + 1;
    let mut list = Element::new("change-list");
    let mut result = Element::new("cib");
    for (name, value) in &running.attributes {
        let new = match name.as_str() {
            "epoch" => epoch.to_string(),
            "num_updates" => "0".to_string(),
            _ => value.clone(),
        };
        if new != *value {
            let change = Element::new("change-attr").set("name", name).set("operation", "set");
            list.children.push(change.set("value", &new));
        }
        result = result.set(name, new);
    }

    Element::new("change")
        .set("operation", "modify")
        .set("path", "/cib")
        .with([list, Element::new("change-result").with([result])])
}

fn create(path: &str, position: usize, element: Element) -> Element {
    let change = Element::new("change").set("operation", "create").set("path", path);
    change.set("position", position).with([element])
}

fn delete(path: &str, element: &Element) -> Element {
    let path = format!("{path}/{}[@id='{}']", element.name, element.id());
    Element::new("change").set("operation", "delete").set("path", path)
}

/// Whether a resource is a package, or a clone of one.
fn is_package(resource: &Element) -> bool {
    match resource.name.as_str() {
        "clone" => resource.children.iter().any(is_package),
        _ => resource.get("provider") == Some("dsau") && resource.get("type") == Some("package"),
    }
}

fn is_ours(element: &Element) -> bool {
    element.id().starts_with("sg-") || is_package(element)
}

/// Adds to `deletions` and `changes` what turns the children of `current` into those of `wanted`. A child that differs is replaced in
/// place, one that is not wanted is deleted, and a new one is appended. `path` is the XPath of `current`.
fn compare(path: &str, current: &Element, wanted: &Element, deletions: &mut Vec<Element>, changes: &mut Vec<Element>) {
    // The index that the next element will have among the children, once the deleted ones are gone.
    let mut position = 0;
    let find = |element: &Element, among: &Element| {
        let same = |other: &&Element| other.name == element.name && other.id() == element.id();
        among.children.iter().find(same).cloned()
    };
    for element in &current.children {
        let kept = match find(element, wanted) {
            // The administrator's own elements are left alone.
            _ if !is_ours(element) => true,
            Some(new) if new == *element => true,
            Some(new) => {
                deletions.push(delete(path, element));
                changes.push(create(path, position, new));
                true
            }
            None => {
                deletions.push(delete(path, element));
                false
            }
        };
        if kept {
            position += 1;
        }
    }

    for element in wanted
        .children
        .iter()
        .filter(|element| find(element, current).is_none())
    {
        changes.push(create(path, position, element.clone()));
        position += 1;
    }
}

/// Pacemaker adds and removes the nodes itself. Only their utilization is ours.
fn nodes(current: &Element, wanted: &Element, deletions: &mut Vec<Element>, changes: &mut Vec<Element>) {
    let path = "/cib/configuration/nodes";
    let mut count = current.children.len();
    for node in &wanted.children {
        match current.children.iter().find(|other| other.id() == node.id()) {
            Some(other) => compare(
                &format!("{path}/node[@id='{}']", node.id()),
                other,
                node,
                deletions,
                changes,
            ),
            None => {
                changes.push(create(path, count, node.clone()));
                count += 1;
            }
        }
    }
}

/// Copies the meta attributes that commands have set from the running packages into the wanted ones.
fn keep_runtime_settings(current: &Element, wanted: &mut Element) {
    for package in wanted.children.iter_mut().filter(|resource| is_package(resource)) {
        let running = current
            .children
            .iter()
            .find(|other| is_package(other) && other.id() == package.id());
        // Depending on its version, crm_resource puts these attributes into the `meta_attributes` element that dsau has made, or into a
        // new one. So all such elements are searched.
        let meta_sets = running
            .into_iter()
            .flat_map(|running| &running.children)
            .filter(|set| set.name == "meta_attributes");
        for set in meta_sets {
            let mut kept = set.clone();
            kept.children
                .retain(|pair| pair.get("name").is_some_and(|name| RUNTIME.contains(&name)));
            match package
                .children
                .iter_mut()
                .find(|ours| ours.name == set.name && ours.id() == set.id())
            {
                Some(ours) => ours.children.extend(kept.children),
                None if kept.children.is_empty() => {}
                None => package.children.push(kept),
            }
        }
    }
}

/// Keeps the constraints that disable the switching of packages, and adds one for each package that is new.
fn keep_switching(configuration: &Element, current: &Element, packages: &[PackageConfig], wanted: &mut Element) {
    let resources = configuration.child("resources");
    for package in packages {
        let constraint = no_auto(&package.name);
        let running = current.children.iter().find(|other| other.id() == constraint.id());
        let is_known = resources
            .into_iter()
            .flat_map(|resources| &resources.children)
            .any(|other| is_package(other) && other.id() == *package.name);
        match running {
            Some(running) => wanted.children.push(running.clone()),
            // The package exists and has no such constraint, so its switching is enabled.
            None if is_known => {}
            None => wanted.children.push(constraint),
        }
    }
}
