//! What the commands of control scripts have in common.

use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;

/// If Corosync or Pacemaker is missing, that is the cause of any failure, and is reported instead.
pub(super) fn explain(fail: Fail) -> Fail {
    crate::tools::cm::require_engine(&Paths::from_env())
        .err()
        .unwrap_or(fail)
}

/// The package whose control script has called us: the resource agent sets both variables; older scripts know only `PACKAGE`.
pub(super) fn package() -> Result<String, Fail> {
    let set = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    set("SG_PACKAGE").or_else(|| set("PACKAGE")).ok_or_else(|| {
        Fail::new(Exit::Failed, "SG_PACKAGE is not set")
            .hint("this command is meant to be called by the control script of a package")
    })
}
