//! What is asked of a service, and what follows from its status. Nothing here does I/O.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | what the rules ask of one service |
//! | `status`, `plan` | its present state; the steps from there to the spec |
//! | `outcome`, `failure` | how these steps have ended |
//! | `machine` | whether a change is accepted, postponed or reverted: [`machine::step`] |
//! | `round` | the order of turns among several services |

pub mod failure;
pub mod machine;
pub mod outcome;
pub mod plan;
pub mod round;
pub mod spec;
pub mod status;
