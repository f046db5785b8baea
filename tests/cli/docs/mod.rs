//! The documents and examples say what the tools do.

mod fanout_comparison;
mod policy_examples;
mod policy_manual;
