//! Re-exports what other crates need for the values of a site; see cfvalues(5). These items come from several layers of this crate, so
//! no module of this crate imports this one.

pub use crate::lint::audit::{Audit, Changes, undeclared};
pub use crate::program::element_set::ElementSet;
pub use crate::substitution::condition::Decider;
pub use crate::substitution::derived::derive;
pub use crate::substitution::rules::{Instances, instantiate};
pub use crate::substitution::summary::{Likeness, ValueDigests};
pub use crate::substitution::template::{Rendering, SECRET_PLACEHOLDER, TEMPLATE_SUFFIX, TemplateInput};
pub use crate::values::directory::{MEMBERS_FILE, ValueFile, ValueNames, files_below, values_beside};
pub use crate::values::formula::DERIVE;
pub use crate::values::layer::{Layer, MAX_VALUE_FILE, Secret};
pub use crate::values::members::{Member, looks_up_members, member_groups, members_file};
pub use crate::values::merge::Values;
pub use crate::values::origin::Origin;
pub use crate::values::precedence::{Precedence, Rank, Subgroups};
