//! Consolidated logging: arguments and glue around [`dsau_logs`].

pub(super) mod audit;
mod check;
pub mod clog;
pub mod clog_tail;
pub mod clog_wizard;
pub mod clogd;
mod logins;
mod printer;
mod selection;
pub(super) mod site;
mod unknown_unit;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};

use crate::tools::Tool;
use dsau_base::diag::{Exit, Fail};

pub static TOOLS: &[&Tool] = &[&clog::TOOL, &clog_tail::TOOL, &clog_wizard::TOOL, &clogd::TOOL];

fn failed(error: dsau_logs::Error) -> Fail {
    let fail = Fail::new(error.exit(), &error);
    match error.hint() {
        Some(hint) => fail.hint(hint),
        None => fail,
    }
}

/// Parses the path or pattern of a text log.
fn text_log(path: &str) -> Result<String, &'static str> {
    let is_valid = path.starts_with('/') && !path.contains(char::is_control);
    if is_valid {
        Ok(path.to_string())
    } else {
        Err("expected an absolute path")
    }
}

/// Tells systemd that a daemon has started. Returns the flag that SIGTERM and SIGINT set.
fn ready() -> Result<Arc<AtomicBool>, Fail> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        let registered = signal_hook::flag::register(signal, Arc::clone(&stop));
        registered.map_err(|error| Fail::new(Exit::Internal, "cannot handle signals").because(error))?;
    }
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    Ok(stop)
}
