//! Forms that mean something else in Ansible, sed or the shell than in a policy: cfcheck(7), "Habits". Only strict sites are checked.
//!
//! A push recognizes an old finding by its check, file and message, so no message has a line number.
//!
//! | file | owns |
//! |---|---|
//! | `groups` | patterns among the members of groups |
//! | `values` | values in the place of classes |
//! | `edits` | regular expressions and replacements |
//! | `commands` | syntax that the shell, or its absence, does not understand |
//! | `objects` | paths, names and attributes |

mod commands;
mod edits;
mod groups;
mod objects;
mod values;

use super::{Lint, SiteNames};
use crate::{Finding, Program};

pub use objects::rejected_form;

/// The program must have been read with [`crate::Options::keep_text`].
pub fn habits(program: &Program, hosts: &[String], site: &dyn SiteNames) -> Vec<Finding> {
    if !program.context.site_rules().reports_habits {
        return Vec::new();
    }

    let mut lint = Lint::new(program, hosts, site);
    groups::check(&mut lint);
    values::check(&mut lint);
    edits::check(&mut lint);
    commands::check(&mut lint);
    objects::check(&mut lint);
    lint.findings
}
