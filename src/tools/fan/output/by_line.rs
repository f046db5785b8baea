//! Gathered output line by line: the first lines of all hosts, then their second lines, and so on. Equal lines are printed once,
//! prefixed with their hosts.

use std::io;

use indexmap::IndexMap;

use super::OutputSink;
use dsau_fanout::fan::Stream;

/// The largest output of a host that is compared line by line, in bytes.
const MAX_OUTPUT: u64 = 16 << 20;

impl OutputSink {
    /// Prints the gathered output line by line. Returns false, and prints nothing, if an output is too long.
    pub(super) fn print_by_line(&mut self) -> io::Result<bool> {
        let Some(transcripts) = &self.transcripts else {
            return Ok(true);
        };

        let mut texts = Vec::new();
        for job in 0..self.labels.len() {
            let Some(text) = transcripts.text(job, Stream::Out, MAX_OUTPUT)? else {
                return Ok(false);
            };
            texts.push(text);
        }

        // One iterator over the lines of each host. Each round of the loop takes the next line from all of them.
        let mut lines_of_hosts: Vec<_> = texts
            .iter()
            .map(|text| text.split_inclusive(|&byte| byte == b'\n'))
            .collect();
        loop {
            let mut hosts_by_line: IndexMap<&[u8], Vec<usize>> = IndexMap::new();
            for (job, lines) in lines_of_hosts.iter_mut().enumerate() {
                if let Some(line) = lines.next() {
                    hosts_by_line.entry(line).or_default().push(job);
                }
            }
            if hosts_by_line.is_empty() {
                return Ok(true);
            }

            let mut answers: Vec<_> = hosts_by_line
                .into_iter()
                .map(|(line, jobs)| (jobs.len(), self.names(&jobs), line))
                .collect();
            // The line of the most hosts comes first; ties are sorted by the host names.
            answers.sort_by(|(count_a, names_a, _), (count_b, names_b, _)| {
                count_b.cmp(count_a).then(names_a.cmp(names_b))
            });
            for (_, names, line) in answers {
                let label = self.options.headers.label(&names, Stream::Out);
                io::Write::write_all(&mut self.out, label.as_bytes())?;
                self.out.line(line.trim_suffix(b"\n"))?;
            }
        }
    }
}
