//! Fan-outs whose output the caller needs in memory: run a command on many hosts and get status, standard output and
//! standard error of each.

use std::io;

use super::job::{Job, Options};
use super::result::Report;
use super::run::run;
use super::sink::{Sink, Stream};
use super::stop_signals::StopSignals;
use dsau_base::hosts::Host;

/// The result and output of one host.
#[derive(Clone, Debug)]
pub struct HostOutput {
    /// How it ended.
    pub report: Report,
    /// Its standard output, up to the limit.
    pub out: Vec<u8>,
    /// Its standard error, up to the limit.
    pub err: Vec<u8>,
    /// Whether lines over the limit are missing.
    pub truncated: bool,
}

#[derive(Clone, Default)]
struct Collected {
    out: Vec<u8>,
    err: Vec<u8>,
    truncated: bool,
}

struct Collector<'a> {
    limit: usize,
    hosts: Vec<Collected>,
    done: usize,
    on_done: &'a dyn Fn(usize),
}

impl Sink for Collector<'_> {
    fn line(&mut self, job: usize, _: &Host, stream: Stream, line: &[u8]) {
        let host = &mut self.hosts[job];
        let text = match stream {
            Stream::Out => &mut host.out,
            Stream::Err => &mut host.err,
        };
        if text.len() + line.len() < self.limit {
            text.extend_from_slice(line);
            text.push(b'\n');
        } else {
            host.truncated = true;
        }
    }
    fn done(&mut self, _: usize, _: &Report) {
        self.done += 1;
        (self.on_done)(self.done);
    }
}

/// Runs all jobs and gives the output of each host, at most `limit` bytes of each stream, in the order of the jobs.
pub fn collect(
    jobs: &[Job],
    options: &Options,
    stop: Option<&StopSignals>,
    limit: usize,
) -> io::Result<Vec<HostOutput>> {
    collect_with_progress(jobs, options, stop, limit, &|_| {})
}

/// As [`collect`]; `on_done` gets how many hosts are done, first 0.
pub fn collect_with_progress(
    jobs: &[Job],
    options: &Options,
    stop: Option<&StopSignals>,
    limit: usize,
    on_done: &dyn Fn(usize),
) -> io::Result<Vec<HostOutput>> {
    on_done(0);
    let mut collector = Collector {
        limit,
        hosts: vec![Collected::default(); jobs.len()],
        done: 0,
        on_done,
    };
    let reports = run(jobs, options, stop, &mut collector)?;
    Ok(reports
        .into_iter()
        .zip(collector.hosts)
        .map(|(report, Collected { out, err, truncated })| HostOutput {
            report,
            out,
            err,
            truncated,
        })
        .collect())
}
