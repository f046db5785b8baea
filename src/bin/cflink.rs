//! `cflink` (see its man page).
#[path = "../launcher.rs"]
mod launcher;

fn main() -> std::process::ExitCode {
    launcher::exec_dsau("cflink")
}
