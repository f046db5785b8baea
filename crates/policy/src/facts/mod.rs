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
//! | `rank` | whether a class is a name of the host, a group or a class of the system |
//! | `world` | [`crate::World`]: the interface to the machine |
//! | `machine` | [`Machine`]: files, commands, users and network for policies |

pub(crate) mod capacity;
mod clock;
mod distribution;
mod host;
mod identity;
mod machine;
mod measure;
mod rank;
pub(crate) mod world;

pub use crate::classes::hard_classes::{ALWAYS_DEFINED, SCHEDULER_CLASS};
pub use capacity::{CAPACITY_NAMES, may_explain};
pub use clock::now;
pub use distribution::CODENAME;
pub use host::{HostFacts, Interface};
pub use identity::{IDENTITY_FILE, Identity};
pub use machine::Machine;
pub use measure::{MEASURES, Measure, measure};

use jiff::ZonedDateTime;

use crate::Context;
use dsau_base::timeclass;

/// The version of cfengine 2 in the class `cfengine_2_2_10` and in `$(version)`.
pub const LANGUAGE_VERSION: &str = "2.2.10";

/// The hard classes and special variables at the start of a run.
pub fn initial_context(host: &HostFacts, now: &ZonedDateTime) -> Context {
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
