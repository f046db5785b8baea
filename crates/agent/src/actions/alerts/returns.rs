//! `ReturnVariables` and `ReturnClasses` of `alerts:`: the answer of a method.

use bstr::BString;

use crate::Run;
use crate::method_call::bundle;
use crate::method_call::bundle::{is_nothing, meant};
use dsau_policy::World;

/// `ReturnVariables(…)`: the values for `returnvars=`. The last one in a policy counts.
pub(super) fn variables(run: &mut Run<'_>, values: &[BString]) -> Result<(), String> {
    let values = meant(values);
    if values.len() > bundle::MAX_VALUES {
        return Err(format!("ReturnVariables: more than {} values", bundle::MAX_VALUES));
    }
    match &mut run.effects.called {
        Some(called) => called.return_variables(values),
        None => run
            .query
            .machine
            .verbose("ReturnVariables: this policy was not called as a method"),
    }
    Ok(())
}

/// `ReturnClasses(…)`: returns those of the classes that are defined to the caller.
pub(super) fn classes(run: &mut Run<'_>, classes: &[BString]) -> Result<(), String> {
    for class in meant(classes) {
        if is_nothing(class) {
            continue;
        }
        if !bundle::is_name(class) {
            return Err(format!("ReturnClasses: {class} is not a valid class name"));
        }

        let holds = run.query.has(class);
        match &mut run.effects.called {
            Some(called) if holds => called
                .return_class(class)
                .map_err(|why| format!("ReturnClasses: {why}"))?,
            Some(_) => {}
            None => run
                .query
                .machine
                .verbose("ReturnClasses: this policy was not called as a method"),
        }
    }
    Ok(())
}
