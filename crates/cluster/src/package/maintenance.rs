//! Whether the cluster has left a package to the administrator.

use crate::engine::{Engine, LocalRunner};
use crate::plan::Mode;

/// Whether the cluster leaves a package alone, as in maintenance mode. Its failures must not be reported then.
pub fn is_unmanaged(package: &str) -> bool {
    let state = Engine::new(&LocalRunner).state();
    state.is_ok_and(|state| state.instances(package).any(|instance| !instance.managed))
}

/// Whether the services of a package are left to the administrator. Those of a detached package are still restarted.
pub(crate) fn is_in_maintenance(package: &str) -> bool {
    let is_detached = || {
        let flags = Engine::new(&LocalRunner).flags();
        flags.is_ok_and(|flags| matches!(flags.modes.get(package), Some(Mode::Detached(_))))
    };
    // An instance whose halt has failed is unmanaged too, but is also blocked.
    let state = Engine::new(&LocalRunner).state();
    let is_left_alone = state.is_ok_and(|state| {
        state
            .instances(package)
            .any(|instance| !instance.managed && !instance.blocked)
    });
    is_left_alone && !is_detached()
}
