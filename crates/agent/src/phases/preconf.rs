//! `cf.preconf`: a script that runs before any policy is read.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bstr::{BString, ByteSlice};

use crate::reporting::report::Report;
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};

/// The output that ends the run.
const ABORT: &[u8] = b"cfengine-preconf-abort";

/// False: the script ends the run.
pub fn run(paths: &Paths, hard_class: &str, report: &mut Report<'_>) -> bool {
    let places: [PathBuf; 2] = [paths.inputs().join("cf.preconf"), paths.work().join("cf.preconf")];
    let Some((script, meta)) = places
        .into_iter()
        .find_map(|path| Some((path.clone(), path.metadata().ok()?)))
    else {
        return true;
    };

    let shown = script.display();
    let ours = meta.uid() == 0 || meta.uid() == nix::unistd::geteuid().as_raw();
    if !ours || meta.mode() & 0o022 != 0 {
        report.error(format_args!(
            "{shown} was not run: it is owned by another user or writable by others"
        ));
        return true;
    }

    report.verbose(format_args!("Running {shown}"));
    // cfengine 2 passes a second argument; scripts use the first one.
    let argv = vec![
        BString::from(script.as_os_str().as_encoded_bytes()),
        hard_class.into(),
        hard_class.into(),
    ];
    let mut go_on = true;
    let outcome = process::run(&Command::new(Argv::Direct(argv)), &mut |line| {
        go_on &= line.find(ABORT).is_none();
        report.inform(line.as_bstr());
    });
    if let Err(error) = outcome {
        report.error(format_args!("{shown} cannot be run: {error}"));
    }
    go_on
}
