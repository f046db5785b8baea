//! The tables of words that the language knows.
//!
//! | file | owns |
//! |---|---|
//! | `section` | section keywords |
//! | `actions` | the words of `actionsequence` |
//! | `attr` | attributes |
//! | `edit` | the commands of `editfiles:` |
//! | `criterion` | the keys of `filters:` |
//! | `function_names` | functions |
//! | `builtin_variables` | control and special variables |
//! | `signals` | signals |

pub(crate) mod actions;
pub(crate) mod attr;
pub(crate) mod builtin_variables;
pub(crate) mod criterion;
pub(crate) mod edit;
pub(crate) mod function_names;
pub(crate) mod section;
pub(crate) mod signals;
