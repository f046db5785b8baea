//! Facts about this machine as hard classes and variables, and [`Machine`], the real [`crate::World`]. The classes are
//! in cfagent.conf(5), "Hard classes".
//!
//! | file | owns |
//! |---|---|
//! | `clock` | the local time |
//! | `host` | [`HostFacts`]: names, kernel, addresses |
//! | `identity` | [`Identity`]: the names that a master has given this host |
//! | `distribution` | classes of the distribution from os-release(5) |
//! | `measure` | users, processes, disk space, load |
//! | `machine` | [`Machine`]: files, commands, users and network for policies |

mod clock;
mod distribution;
mod host;
mod identity;
mod machine;
mod measure;

pub use clock::now;
pub use host::{HostFacts, Interface};
pub use identity::{IDENTITY_FILE, Identity};
pub use machine::Machine;
pub use measure::{MEASURES, Measure, measure};

use jiff::Zoned;

use crate::Context;
use dsau_base::timeclass;

/// The version of cfengine 2 in the class `cfengine_2_2_10` and in `$(version)`.
pub const LANGUAGE_VERSION: &str = "2.2.10";

/// The hard class of agents that know `services:`, `users:` and `validate=`. A policy imports such rules under it, because
/// older agents refuse a file that has them.
pub const SERVICES_CLASS: &str = "dsau_services";

/// The hard class of agents that know values and `unless=`.
pub const VALUES_CLASS: &str = "dsau_values";

/// The hard class of agents that know `hold=`.
pub const HOLD_CLASS: &str = "dsau_hold";

/// The hard class of a host on which the agent sees the cfexecd daemon. It spares a policy the call of the start script.
pub const SCHEDULER_CLASS: &str = "dsau_cfexecd";

/// The hard classes and special variables at the start of a run.
pub fn initial_context(host: &HostFacts, now: &Zoned) -> Context {
    let mut context = Context::default();
    for class in host.classes().iter().chain(&timeclass::classes(now)) {
        context.define(class);
    }
    for (name, value) in host.variables() {
        context.set(format!("global.{name}"), value);
    }
    for (name, value) in [("split", ":"), ("repchar", "_"), ("nfstype", "nfs")] {
        context.set(name, value);
    }
    for (name, value) in timeclass::variables(now) {
        context.set(format!("global.{name}"), value);
    }
    context
}
