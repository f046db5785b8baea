//! The values of generic resources on this node: a file for each, and a node attribute for the scheduler.
//!
//! A generic resource is a condition that a package depends on, and whose value a monitoring script sets. A simple resource is up or
//! down. One with up criteria has a number, and is up while the number meets them.

use std::fs;
use std::io;
use std::path::PathBuf;

use super::protocol::{Request, ask};
use super::running::Running;
use super::state::StateDir;
use super::{STATUS_TIMEOUT, tool};
use crate::configuration::Configuration;
use crate::model::GenericResource;
use dsau_base::sys::{Paths, replace};

/// A value for a generic resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// The status of a simple resource: whether it is up.
    Status(bool),
    /// The value of one with up criteria.
    Number(i32),
}

/// Why a resource cannot be set or read.
#[derive(Debug, thiserror::Error)]
pub enum ResourceError {
    /// No package has it.
    #[error("no package has the generic resource '{0}'")]
    Unknown(String),
    /// A status was given for a resource with up criteria.
    #[error("the generic resource {0} has up criteria, so it requires a numeric value")]
    NeedsNumber(String),
    /// A number was given for a simple resource.
    #[error("the generic resource {0} has no up criteria, so it requires -s up or -s down")]
    NeedsStatus(String),
    /// Its file cannot be written.
    #[error("cannot store the value: {}", dsau_base::diag::plain(&.0.to_string()))]
    Store(#[from] io::Error),
}

fn directory(paths: &Paths) -> PathBuf {
    paths.at("/run/dsau/resources")
}

fn configured(paths: &Paths, name: &str) -> Result<GenericResource, ResourceError> {
    let packages = Configuration::load(paths).map_or_default(|applied| applied.packages);
    packages
        .iter()
        .flat_map(|package| package.resources())
        .find(|resource| resource.name == name)
        .map(|resource| resource.value.clone())
        .ok_or_else(|| ResourceError::Unknown(name.to_string()))
}

fn stored(paths: &Paths, name: &str) -> Option<String> {
    fs::read_to_string(directory(paths).join(name)).ok()
}

/// The value of a resource on this node, if it has one.
pub fn get(paths: &Paths, name: &str) -> Result<Option<String>, ResourceError> {
    configured(paths, name).map(|_| stored(paths, name))
}

/// Sets a resource on this node. Packages that run here fail if it is down then.
pub fn set(paths: &Paths, name: &str, value: Value) -> Result<(), ResourceError> {
    let text = match (value, configured(paths, name)?.criteria) {
        (Value::Status(up), None) => if up { "up" } else { "down" }.to_string(),
        (Value::Number(number), Some(_)) => number.to_string(),
        (Value::Status(_), Some(_)) => return Err(ResourceError::NeedsNumber(name.to_string())),
        (Value::Number(_), None) => return Err(ResourceError::NeedsStatus(name.to_string())),
    };
    fs::create_dir_all(directory(paths))?;
    replace(&directory(paths).join(name), text.as_bytes(), 0o644)?;
    publish(name, Some(&text));

    for package in StateDir::packages(paths) {
        let state = StateDir::new(paths, &package);
        if let Some(why) = Running::load(&state).and_then(|running| failure(paths, &running)) {
            // If the report is lost, the next monitor finds the failure.
            let _ = ask(&state.socket(), &Request::Fail { why }, Some(STATUS_TIMEOUT));
        }
    }
    Ok(())
}

/// Sets or deletes the node attribute of a resource. This fails while the cluster is down on this node; [`publish_all`] catches up.
fn publish(name: &str, value: Option<&str>) {
    let attribute = GenericResource::attribute(name);
    let change = value.map_or("--delete".to_string(), |value| format!("--update={value}"));
    let _ = tool::run(&["attrd_updater", "--name", &attribute, &change]);
}

/// Sets the node attributes again, which a restart of the cluster or of pacemaker-attrd loses.
pub(crate) fn publish_all(paths: &Paths) {
    for entry in fs::read_dir(directory(paths)).into_iter().flatten().flatten() {
        if let Some(name) = entry.file_name().to_str().filter(|name| !name.starts_with('.')) {
            publish(name, stored(paths, name).as_deref());
        }
    }
}

/// The resources of the type `during_package_start` that are down, each with its value. Those of the type `before_package_start` are left
/// out, because Pacemaker itself acts on their node attributes.
fn down<'a>(paths: &'a Paths, running: &'a Running) -> impl Iterator<Item = (&'a GenericResource, String)> {
    running
        .resources
        .iter()
        .filter(|resource| !resource.before_start)
        .filter_map(|resource| Some((resource, stored(paths, &resource.name)?)))
        .filter(|(resource, value)| !resource.is_up(value))
}

/// Why the package has failed, if one of its resources is down.
pub(super) fn failure(paths: &Paths, running: &Running) -> Option<String> {
    let (resource, value) = down(paths, running).next()?;
    let name = &resource.name;
    Some(match resource.criteria {
        None => format!("generic resource {name} is down"),
        Some(_) => format!("generic resource {name} is {value}, not {}", resource.criteria_text()),
    })
}

/// Forgets the "down" values from an earlier run of the package. The monitors that set them run only while the package does, so nothing
/// could have corrected these values, and they would fail the new start.
pub(super) fn reset(paths: &Paths, running: &Running) -> io::Result<()> {
    for (resource, _) in down(paths, running) {
        fs::remove_file(directory(paths).join(&resource.name))?;
        publish(&resource.name, None);
    }
    Ok(())
}
