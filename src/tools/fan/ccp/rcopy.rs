//! `ccp --rcopy`: copy files back from many hosts.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::{CopyReport, Options, TOOL, output_sink, sudo};
use crate::tools::fan::exit_status::{StatusRule, exit_status};
use crate::tools::fan::targets::Targets;
use crate::tools::fan::{cannot_run, cannot_write};
use dsau_base::diag::{Exit, Fail};
use dsau_fanout::fan::download::Download;
use dsau_fanout::fan::{self, Job, StopSignals};

pub(super) fn run(
    options: &Options,
    targets: &Targets,
    paths: &[&OsString],
    stop: &StopSignals,
    record: &mut CopyReport,
) -> Result<Exit, Fail> {
    let [sources @ .., directory] = paths else {
        return Err(usage());
    };
    if sources.is_empty() {
        return Err(usage());
    }
    if options.delete || options.per_host || options.same_path || options.recon {
        return Err(Fail::usage("--rcopy can be combined only with -r, -p and --json"));
    }

    // The path of each source on the hosts, and its file name.
    let mut remote_files: Vec<(BString, BString)> = Vec::new();
    for source in sources {
        let path = BString::from(source.as_bytes());
        let name = Path::new(source)
            .file_name()
            .map(|name| BString::from(name.as_bytes()))
            .ok_or_else(|| Fail::usage(format!("'{path}' has no file name")))?;
        // Sources of the same name would overwrite each other here. The names that a pattern matches are not known yet.
        let is_pattern = name.find_byteset(b"*?[").is_some();
        if !is_pattern && remote_files.iter().any(|(_, known)| *known == name) {
            return Err(Fail::usage(format!("more than one source is named {name}")));
        }
        remote_files.push((path, name));
    }

    let labels = targets.labels();
    if let Some(label) = labels.iter().find(|label| label.contains('/')) {
        return Err(Fail::usage(format!("'{label}' cannot be part of a file name")));
    }

    let download = Download::new(
        remote_files,
        Path::new(directory),
        labels.clone(),
        options.recursive,
        options.preserve,
    )
    .map_err(|e| Fail::new(Exit::Failed, directory.as_bytes().as_bstr()).because(e))?;

    let (command, input) =
        download.start(sudo(options, targets, stop, sources.iter().map(|source| source.as_bytes()))?.as_ref());
    let command = command.into();
    let job = |host| targets.job(host, &command, input.clone());
    let jobs: Vec<Job> = targets.hosts.iter().map(job).collect();
    let mut sink = output_sink(options, &targets.hosts, labels);
    let reports = fan::run(&jobs, &targets.options, Some(stop), &mut sink).map_err(cannot_run)?;
    record.add(&reports);
    sink.finish().map_err(cannot_write)?;
    Ok(targets.status(exit_status(TOOL.name, &reports, stop, StatusRule::HostState)))
}

fn usage() -> Fail {
    Fail::usage("--rcopy requires a source and a local directory").hint("try 'ccp --rcopy FILE... DIRECTORY'")
}
