//! The configuration on this system: policy, keys, answers, services, and what can be enabled.

pub mod answers;
pub mod clog;
pub mod current_config;
pub mod examples;
pub mod files;
pub mod local;
pub mod package_settings;
pub mod policy;
pub mod roaming;
pub mod secrets;
pub mod staging;
pub mod strict;
pub mod trust;
