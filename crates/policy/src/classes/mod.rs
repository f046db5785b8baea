//! What the names of classes mean, apart from any policy or machine.
//!
//! | file | owns |
//! |---|---|
//! | `expression` | class expressions, and `canonify` |
//! | `changed` | the classes of changed golden files |
//! | `hard_classes` | the names of the classes of systems, times and addresses |
//! | `ranges` | ranges of addresses and of host names |
//! | `satisfy` | whether predicates can be true together |

pub(crate) mod changed;
pub(crate) mod expression;
pub(crate) mod hard_classes;
pub(crate) mod members;
pub(crate) mod ranges;
pub(crate) mod satisfy;
