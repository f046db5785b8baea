//! The record in the system log of who has called a wizard. No option of a wizard takes a secret.

use std::ffi::OsString;

use dsau_base::sys::accounts::caller;

pub(in crate::tools) fn log_call(program: &str, args: &[OsString]) {
    let words: String = args.iter().skip(1).map(|word| format!(" {}", word.display())).collect();
    dsau_base::log::notice(c"dsau", &format!("{program} by {}: started{words}", caller()));
}
