//! `--directories`: each directory of `master_files`, and the hosts that are served it.

use bstr::ByteSlice;
use regex::Regex;

use crate::tools::cf::host_list::folded_strings;
use crate::tools::cf::role;
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::text::{Align, columns};
use dsau_master::staging;
use dsau_master::staging::review::{Directory, Owner};

/// Answers `--directories`. Fails if a directory that is shown would stop a push.
pub fn show(regex: Option<&Regex>, as_json: bool) -> Result<Exit, Fail> {
    let master = role::master(&Paths::from_env())?;
    let mut directories = master.directories().map_err(|error| Fail::new(Exit::Failed, error))?;
    directories.retain(|directory| regex.is_none_or(|regex| regex.is_match(&directory.name.to_str_lossy())));
    if !staging::is_enabled(&master) {
        stderr_line("cfshow: staging is disabled, so every host is served every directory");
        // For `hosts`, `None` means all hosts.
        for directory in &mut directories {
            directory.hosts = None;
            directory.refusal = None;
        }
    }

    let lines = if as_json {
        directories.iter().map(json).collect()
    } else {
        table(&directories)
    };
    let mut out = Out::stdout();
    for line in lines {
        let written = out.line(harmless(line.as_bytes()));
        written.map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))?;
    }

    let mut exit = Exit::Done;
    for refusal in directories.iter().filter_map(|directory| directory.refusal.as_ref()) {
        for line in [format!("cfshow: {refusal}"), format!("  hint: {}", refusal.hint())] {
            stderr_line(&harmless(line.as_bytes()).to_str_lossy());
        }
        exit = Exit::Failed;
    }
    Ok(exit)
}

fn json(directory: &Directory) -> String {
    let refusal = directory.refusal.as_ref();
    let object = serde_json::json!({
        "directory": directory.name.to_str_lossy(),
        "owner": directory.owner,
        "private_files": directory.private_files,
        "all_hosts": directory.hosts.is_none(),
        "hosts": directory.hosts,
        "refusal": refusal.map(ToString::to_string),
    });
    object.to_string()
}

fn table(directories: &[Directory]) -> Vec<String> {
    let row = |directory: &Directory| {
        let owner = match directory.owner {
            Owner::Public => "public",
            Owner::Host => "host",
            Owner::Group => "group",
            Owner::Network => "network",
            Owner::HardClass => "hard class",
            Owner::Removed => "removed",
            Owner::Unknown => "unknown",
        };

        let mut hosts = match directory.hosts.as_deref() {
            None => "all hosts".to_string(),
            Some([]) => "nobody".to_string(),
            Some(hosts) => folded_strings(hosts),
        };
        if directory.refusal.is_some() {
            hosts += " (push refused)";
        }

        [
            directory.name.to_string(),
            owner.into(),
            directory.private_files.to_string(),
            hosts,
        ]
    };

    // The second column is always as wide as the longest kind of owner.
    let heading = ["DIRECTORY", "OWNER     ", "PRIVATE", "SERVED TO"].map(String::from);
    let rows: Vec<_> = [heading].into_iter().chain(directories.iter().map(row)).collect();
    columns(&rows, &[Align::Left, Align::Left, Align::Right])
}
