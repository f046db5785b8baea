//! Prompts and screens.

pub mod package_question;
pub mod package_text;
pub mod prompt;
pub mod question;
pub mod text;
