//! Whether Pacemaker can give new parameters to the agent of a running package.

use std::collections::BTreeSet;

use super::{Engine, EngineError, EngineState, EngineTool, package_of};
use crate::plan::xml::Element;

impl Engine<'_> {
    /// See [`EngineState::unreloadable`]. Pacemaker 2.0 knows only the action `reload`, and only if the agent offered it at the start.
    pub(super) fn unreloadable(&self, state: &EngineState) -> Result<BTreeSet<String>, EngineError> {
        if !state.version.starts_with("2.0.") {
            return Ok(BTreeSet::new());
        }
        let tool = EngineTool::Cibadmin;
        let status = self.tool(tool, &["--query", "--scope", "status"], "")?;
        let status = Element::parse(&status).map_err(|why| EngineError::answer(tool, why))?;
        let mut packages = BTreeSet::new();
        for node in &state.nodes {
            let running = state.packages_on(Some(&node.name)).into_iter();
            packages.extend(running.filter(|package| !was_started_reloadable(&status, &node.name, package)));
        }
        Ok(packages)
    }
}

/// Whether the agent offered to reload when it started the package on this node.
/// If it did, the record of its start lists the parameters that need a restart nevertheless.
fn was_started_reloadable(status: &Element, node: &str, package: &str) -> bool {
    status
        .children
        .iter()
        .filter(|state| state.get("uname") == Some(node))
        .filter_map(|state| state.child("lrm")?.child("lrm_resources"))
        .flat_map(|resources| &resources.children)
        .filter(|resource| package_of(resource.id()) == package)
        .flat_map(|resource| &resource.children)
        .any(|operation| operation.id().ends_with("_last_0") && operation.get("op-force-restart").is_some())
}
