//! Output in files, one for each host.

use std::fs::{File, OpenOptions};
use std::io;

use super::OutputSink;
use dsau_fanout::fan::Stream;

impl OutputSink {
    pub(super) fn write_files(&mut self, job: usize) -> io::Result<()> {
        let Some(transcripts) = &self.transcripts else {
            return Ok(());
        };

        for stream in [Stream::Out, Stream::Err] {
            if let Some(dir) = &self.output_dirs[stream as usize] {
                let path = dir.join(&self.labels[job]);
                let wrap = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
                // If both streams have the same directory, standard error follows in the same file.
                let file = if stream == Stream::Err && self.output_dirs[Stream::Out as usize].as_ref() == Some(dir) {
                    OpenOptions::new().append(true).open(&path)
                } else {
                    File::create(&path)
                };
                transcripts.write(job, stream, &mut file.map_err(wrap)?).map_err(wrap)?;
            }
        }
        Ok(())
    }
}
