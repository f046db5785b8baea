//! `cf.preconf`: a script that runs before any policy is read.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bstr::{BString, ByteSlice};

use super::{EarlyExit, exit_status};
use crate::reporting::report::Report;
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};

/// The output that ends the run.
const ABORT: &[u8] = b"cfengine-preconf-abort";

/// Runs the script, if there is one. Only its output can end the run; a failure to start it is reported.
pub(super) fn run(paths: &Paths, hard_class: &str, report: &mut Report<'_>) -> Result<(), EarlyExit> {
    let places: [PathBuf; 2] = [paths.inputs().join("cf.preconf"), paths.work().join("cf.preconf")];
    let Some((script, meta)) = places
        .into_iter()
        .find_map(|path| Some((path.clone(), path.metadata().ok()?)))
    else {
        return Ok(());
    };

    let shown = script.display();
    let has_trusted_owner = meta.uid() == 0 || meta.uid() == nix::unistd::geteuid().as_raw();
    if !has_trusted_owner || meta.mode() & 0o022 != 0 {
        report.error(format_args!(
            "{shown} was not run: it is owned by another user or writable by others"
        ));
        return Ok(());
    }

    report.verbose(format_args!("Running {shown}"));
    // cfengine 2 passes a second argument; scripts use the first one.
    let argv = vec![
        BString::from(script.as_os_str().as_encoded_bytes()),
        hard_class.into(),
        hard_class.into(),
    ];
    let mut is_aborted = false;
    let outcome = process::run(&Command::new(Argv::Direct(argv)), &mut |line| {
        is_aborted |= line.contains_str(ABORT);
        report.inform(line.as_bstr());
    });
    if let Err(error) = outcome {
        report.error(format_args!("{shown} cannot be run: {error}"));
    }

    if is_aborted {
        return Err(EarlyExit(exit_status::PRECONF_ABORT));
    }
    Ok(())
}
