//! The decisions about services, against a fake service manager with a clock of its own.

mod activation;
mod fake;
mod host;
mod sequences;
mod transactions;
