//! Brings one service to its state, through its manager.
//!
//! | file | owns |
//! |---|---|
//! | `activate` | validate, then start, stop or reload |
//! | `verify` | whether it stays running and healthy |
//! | `forecast` | the same in a dry run |

pub mod activate;
pub mod forecast;
pub mod verify;
