//! Reads the files of values that apply to this host, once its classes are known.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bstr::ByteSlice;

use super::roles::{Defaults, RoleFiles, refuse_unfit_roles};
use crate::substitution::condition::Decider;
use crate::substitution::derived::derive;
use crate::substitution::rules::instantiate;
use crate::values::directory::{ValueFile, values_beside};
use crate::values::layer::{Layer, MAX_VALUE_FILE};
use crate::values::merge::Values;
use crate::values::precedence::{Precedence, Rank};
use crate::{Context, PolicyError, Pos, Program, Rule, World};
use dsau_base::text::error_text;

/// Reads the values beside the policy, and puts them into its rules.
pub(super) fn apply_values(
    program: &mut Program,
    roles: &RoleFiles,
    world: &mut dyn World,
) -> Result<(), Vec<PolicyError>> {
    let Some(dir) = program.files.first().and_then(|file| values_beside(file)) else {
        return fill_in(program, world);
    };

    let values = Values::merge(
        read_layers(&dir, roles, &program.context, world)?,
        Precedence::of(&program.context),
    )?;
    if !program.is_survey {
        program.descriptions = roles
            .descriptions_of(program.context.roles(), world)
            .map_err(|error| vec![error])?;
    }
    if !values.is_empty() {
        program.context.set_values(values);
        derive(&mut program.context, None)?;
    }
    fill_in(program, world)
}

/// Puts the values into the rules, and refuses the roles that they do not fit.
fn fill_in(program: &mut Program, world: &dyn World) -> Result<(), Vec<PolicyError>> {
    // Conditions are decided also on a host that has no values.
    let has_conditions = world.has_values() && program.rules.iter().any(Rule::has_conditions);
    if program.context.values().is_empty() && !has_conditions {
        refuse_unfit_roles(program, world);
        return Ok(());
    }

    let rules = std::mem::take(&mut program.rules);
    let mut instances = instantiate(program, rules, &program.context, Decider::Host);
    program.rules = instances.rules;
    program.sets = instances.sets;
    refuse_unfit_roles(program, world);

    // If a value could not be put into a rule, the rule carries the error in its `origin`. That error stops the whole policy only if the
    // class of the rule holds already.
    instances.errors.extend(
        program
            .rules
            .iter()
            .filter(|rule| program.context.holds(&rule.class))
            .filter_map(|rule| rule.origin.as_ref()?.error.clone()),
    );
    if instances.errors.is_empty() {
        Ok(())
    } else {
        Err(instances.errors)
    }
}

/// The files of values, each with the rank and the name of its class.
type Layers = Vec<(Rank, String, Arc<Layer>)>;

/// Reads the values of this host: first the files below `dir`, then the defaults of the roles. Each file is for one class, as `web.toml`
/// is for `web`. If the host lacks that class, the file has no rank and is skipped.
fn read_layers(
    dir: &Path,
    roles: &RoleFiles,
    context: &Context,
    world: &mut dyn World,
) -> Result<Layers, Vec<PolicyError>> {
    let unreadable = |path: &Path, cause: io::Error| {
        let file = path.to_string_lossy().as_ref().into();
        PolicyError::new(
            &Pos { file, line: 1, col: 1 },
            format!("cannot read values: {}", error_text(&cause)),
        )
    };
    let names = world.files_below(dir).map_err(|cause| vec![unreadable(dir, cause)])?;
    let mut layers = Vec::new();
    let mut errors = Vec::new();

    for name in &names {
        let Some(file) = ValueFile::of(name) else { continue };
        let Some(rank) = Rank::of(file.class().into(), |class| context.has(class), &world.host_facts()) else {
            continue;
        };

        let path = dir.join(name.to_path_lossy());
        let shown = path.to_string_lossy();
        let bytes = path.as_os_str().as_encoded_bytes().as_bstr();
        let layer = match &file {
            ValueFile::Secret {
                name,
                is_encrypted: true,
                ..
            } => Ok(Layer::secret(&shown, name, None)),
            // A secret is not read by `read_policy`, because the files of the policy are kept and named in reports.
            ValueFile::Secret { name, .. } => {
                let text = world.read_file(bytes, MAX_VALUE_FILE + 1);
                text.map(|text| Layer::secret(&shown, name, Some(&text)))
            }
            _ => world.read_policy(bytes).map(|(_, text)| Layer::parse(&shown, &text)),
        };
        match layer.unwrap_or_else(|cause| Err(unreadable(&path, cause))) {
            Ok(layer) => layers.push((rank, file.class().to_string(), Arc::new(layer))),
            Err(error) => errors.push(error),
        }
    }

    for Defaults { role, name, path } in roles.defaults_of(context.roles()) {
        let Some(rank) = Rank::of(name.as_str().into(), |class| context.has(class), &world.host_facts()) else {
            continue;
        };
        let read = world
            .read_policy(path.as_os_str().as_encoded_bytes().as_bstr())
            .map_err(|cause| unreadable(&path, cause));
        match read.and_then(|(_, text)| Layer::defaults(role, &path.to_string_lossy(), &text)) {
            Ok(layer) => layers.push((rank, name, Arc::new(layer))),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() { Ok(layers) } else { Err(errors) }
}
