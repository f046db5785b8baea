//! The actions of a policy, where a test needs more than a case of `tests/cases` can describe.

mod acl;
mod editfiles;
mod housekeeping;
mod methods;
mod mounts;
mod network_config;
mod packages;
mod remote_methods;
mod shellcommands;
mod users;
