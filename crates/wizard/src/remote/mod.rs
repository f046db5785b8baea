//! How other systems are reached, and the scripts that run there.

pub mod bundle;
pub mod client;
pub mod first_run;
pub mod fleet;
pub mod installation;
pub mod logins;
pub mod push;
pub(crate) mod route_steps;
pub mod scripts;
