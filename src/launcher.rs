//! What the small programs of `cargo build` and `cargo install` do: become the `dsau` beside them, under the name of a tool.
//!
//! They use the standard library alone, so a change of the library links `dsau` and `cfservd` again and not each tool. An
//! installed package has links in their place.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Returns only when `dsau` cannot be started.
pub fn exec_dsau(tool: &str) -> ExitCode {
    let why = match std::env::current_exe().map(|own| own.with_file_name("dsau")) {
        Ok(dsau) => {
            let error = Command::new(&dsau).arg0(tool).args(std::env::args_os().skip(1)).exec();
            let dsau = dsau.display();
            format!("cannot start {dsau}: {error}; it must be in the same directory as this program")
        }
        Err(error) => format!("cannot find this program's directory: {error}"),
    };
    let _ = writeln!(std::io::stderr(), "{tool}: {why}");
    ExitCode::FAILURE
}
