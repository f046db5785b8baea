//! `cexec --wait-idle`: waits until this machine could be rebooted without cutting off a package manager or a program that blocks a
//! shutdown. `cexec --reboot` does the same for each host, but leaves out the machine that it runs on.

use std::process::Command;
use std::time::Duration;

use bstr::ByteSlice;

use super::Condition;
use super::cluster::Obstacle;
use super::remote::{LONG_STEP, OUTPUT_LIMIT};
use super::scripts::host_script;
use super::turn::INTERVAL;
use dsau_base::sys::{child, wait};

#[derive(Debug, thiserror::Error)]
pub enum NotIdle {
    #[error("cannot query the state of this machine: {0}")]
    Query(String),
    #[error("only root can see what is at work on this machine")]
    NotRoot,
    #[error("cannot go on: {0}")]
    Paused(String),
    #[error("this machine is still busy: {0}")]
    Busy(String),
}

/// Waits until a reboot would cut nothing off. `say` gets each new reason to wait. Fails at once if this machine, or another node of its
/// cluster, is paused.
pub fn wait_until_idle(limit: Duration, say: &dyn Fn(&str)) -> Result<(), NotIdle> {
    let mut reported = String::new();
    let attempt = || {
        let result = check();
        if let Err(NotIdle::Busy(cause)) = &result
            && *cause != reported
        {
            say(cause);
            reported.clone_from(cause);
        }
        result
    };
    wait::poll(limit, INTERVAL, attempt, |result| {
        !matches!(result, Err(NotIdle::Busy(_)))
    })
}

fn check() -> Result<(), NotIdle> {
    let script = host_script(&[b"look", b"preview"]);
    let output = child::piped(&mut Command::new("/bin/sh"))
        .spawn()
        .and_then(|shell| child::communicate(shell, &script, LONG_STEP, OUTPUT_LIMIT))
        .map_err(|error| NotIdle::Query(error.to_string()))?;
    let condition = Condition::parse(&output.stdout.to_str_lossy())
        .ok_or_else(|| NotIdle::Query(output.stderr.trim().to_str_lossy().into()))?;
    if !condition.is_root {
        return Err(NotIdle::NotRoot);
    }
    if let Some(pause) = condition.pause {
        return Err(NotIdle::Paused(pause));
    }

    condition
        .can_reboot()
        .map_err(Obstacle::into_text)
        .map_err(NotIdle::Busy)
}
