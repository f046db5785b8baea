//! Reads a policy for one host, and evaluates it into a [`crate::Program`].
//!
//! | file | owns |
//! |---|---|
//! | `load` | a file with its imports, for one host or for all classes |
//! | `options` | which policy is read, and how |
//! | `statements` | the statements of one file, in text order |
//! | `control` | the section `control:` |
//! | `groups` | the section `groups:` |
//! | `functions` | the functions of these two sections |
//! | `stages` | the action sequence of a strict site |
//! | `roles` | finding the rules and defaults of roles |
//! | `site_values` | reading the values of the host |

mod control;
mod functions;
mod groups;
pub(crate) mod load;
pub(crate) mod options;
mod roles;
mod site_values;
mod stages;
mod statements;
