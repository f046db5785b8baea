//! Turns the bytes of a file into statements, and rules back into text. Nothing is evaluated here.
//!
//! | file | owns |
//! |---|---|
//! | `source` | the lines of a file, and the wording of errors |
//! | `look_alikes` | typographic quotes and invisible characters |
//! | `lexer` | tokens |
//! | `call` | the arguments of a function call |
//! | `parse` | tokens to statements |
//! | `ast` | statements |
//! | `rule` | rules with attributes and bodies, as the agent gets them |
//! | `role_scope` | the names and limits of the statements of a role |
//! | `print` | rules back to policy text |

pub(crate) mod ast;
pub(crate) mod call;
pub(crate) mod condition;
pub(crate) mod lexer;
pub(crate) mod look_alikes;
pub(crate) mod parse;
pub(crate) mod print;
pub(crate) mod role_scope;
pub(crate) mod rule;
pub(crate) mod source;
