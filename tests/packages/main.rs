//! Package tests: builds packages from `support::programs`, checks them with lintian and rpmlint, and installs, upgrades, removes
//! and purges them on throw-away copies of this machine.

mod booted;
mod completions;
mod deb;
mod depot;
mod glibc;
mod harness;
mod newcomer;
mod rpm;
mod setup;
mod test_setup;
mod units;
mod upgrade;
