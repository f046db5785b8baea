//! The output of all hosts, in bounded memory: short output stays in memory, the rest goes to a spool.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::io::{self, Write};

use super::sink::Stream;
use super::spool::Spool;
use dsau_base::digest::{Blake3, Digest, blake3};

/// The least and the most that is kept in memory of one stream of one host, in bytes. The fewer hosts there are, the more is kept.
const MIN_PER_STREAM: usize = 4 * 1024;
const MAX_PER_STREAM: usize = 64 * 1024;

/// What all hosts together may use while they run, in bytes, unless the minimum for each needs more.
const RUNNING_BUDGET: usize = 64 << 20;

/// What hosts that are done may use together, in bytes.
const DONE_BUDGET: usize = 16 << 20;

/// Standard output and standard error of all hosts of a run.
#[derive(Default)]
pub struct Transcripts {
    texts: Vec<[HostText; 2]>,
    spool: Option<Spool>,
    failed: Option<io::Error>,
    /// Bytes in memory of hosts that are done.
    bytes_of_done: usize,
}

/// What one host has written to one stream.
#[derive(Default)]
struct HostText {
    /// The end of the text, which is not in the spool.
    recent: Vec<u8>,
    /// The offset and size of each earlier part in the spool.
    extents: Vec<(u64, usize)>,
    /// Digest of what is in the spool.
    spooled: Option<Box<Blake3>>,
    /// Digest of everything, once the host is done.
    whole: Option<Digest>,
    size: u64,
}

impl HostText {
    fn digest(&self) -> Digest {
        match (&self.whole, &self.spooled) {
            (Some(whole), _) => *whole,
            (None, None) => blake3(&self.recent),
            (None, Some(spooled)) => {
                let mut all = Blake3::clone(spooled);
                all.update(&self.recent);
                all.finish()
            }
        }
    }
}

/// Hosts with the same output.
pub struct OutputGroup {
    /// The indices of their jobs, at least one, ascending.
    pub jobs: Vec<usize>,
}

fn groups<K: Hash + Eq>(keyed: impl Iterator<Item = (usize, K)>) -> Vec<OutputGroup> {
    let mut groups: Vec<OutputGroup> = Vec::new();
    let mut known = HashMap::new();
    for (job, key) in keyed {
        let at = *known.entry(key).or_insert_with(|| {
            groups.push(OutputGroup { jobs: Vec::new() });
            groups.len() - 1
        });
        groups[at].jobs.push(job);
    }
    groups.sort_by_key(|group| Reverse(group.jobs.len()));
    groups
}

impl Transcripts {
    /// Room for this many hosts.
    pub fn new(hosts: usize) -> Self {
        let mut transcripts = Transcripts::default();
        transcripts.texts.resize_with(hosts, Default::default);
        transcripts
    }

    /// Adds a host and gives its index.
    pub fn add_host(&mut self) -> usize {
        self.texts.push(Default::default());
        self.texts.len() - 1
    }

    /// Adds a line of a host that is not done.
    pub fn line(&mut self, job: usize, stream: Stream, line: &[u8]) {
        let text = &mut self.texts[job][stream as usize];
        text.size += 1;
        text.recent.extend_from_slice(line);
        text.recent.push(b'\n');
        self.added(job, stream, line.len());
    }

    /// Adds text that does not end a line.
    pub fn part(&mut self, job: usize, stream: Stream, part: &[u8]) {
        self.texts[job][stream as usize].recent.extend_from_slice(part);
        self.added(job, stream, part.len());
    }

    /// Counts `size` new bytes of a stream, and spills the stream if it has outgrown its room in memory.
    fn added(&mut self, job: usize, stream: Stream, size: usize) {
        let room = (RUNNING_BUDGET / 2 / self.texts.len()).clamp(MIN_PER_STREAM, MAX_PER_STREAM);
        let text = &mut self.texts[job][stream as usize];
        text.size += size as u64;
        if text.recent.len() <= room {
            return;
        }
        text.spooled.get_or_insert_default().update(&text.recent);
        self.spill(job, stream);
        // Frees the room of a long line.
        self.texts[job][stream as usize].recent.shrink_to(2 * room);
    }

    /// Moves one stream from memory to the spool.
    fn spill(&mut self, job: usize, stream: Stream) {
        let text = &mut self.texts[job][stream as usize];
        if self.failed.is_none() {
            let spooled = match &mut self.spool {
                Some(spool) => spool.append(&text.recent),
                none => Spool::new().and_then(|spool| none.insert(spool).append(&text.recent)),
            };
            match spooled {
                Ok(at) => text.extents.push((at, text.recent.len())),
                Err(error) => self.failed = Some(error),
            }
        }
        text.recent.clear();
    }

    /// Called when a host is done, to reduce the memory that it uses.
    pub fn done(&mut self, job: usize) {
        for stream in [Stream::Out, Stream::Err] {
            let text = &mut self.texts[job][stream as usize];
            let fits = self.bytes_of_done + text.recent.len() <= DONE_BUDGET;
            // Compute the final digest if that frees the state of the hasher, or if `recent` is about to leave memory.
            if text.spooled.is_some() || !fits {
                text.whole = Some(text.digest());
                text.spooled = None;
            }
            if fits {
                self.bytes_of_done += text.recent.len()
            } else {
                self.spill(job, stream)
            }
            self.texts[job][stream as usize].recent.shrink_to_fit();
        }
    }

    /// Frees the output of a host that is done.
    pub fn forget(&mut self, job: usize) {
        for text in &mut self.texts[job] {
            self.bytes_of_done = self.bytes_of_done.saturating_sub(text.recent.len());
            *text = HostText::default();
        }
    }

    /// Groups jobs with the same text on this stream, largest group first. Jobs without output are in no group.
    pub fn gather(&self, stream: Stream) -> Vec<OutputGroup> {
        let has_output = |job: &usize| self.texts[*job][stream as usize].size > 0;
        groups(
            (0..self.texts.len())
                .filter(has_output)
                .map(|job| (job, self.texts[job][stream as usize].digest())),
        )
    }

    /// Groups jobs with the same text on both streams and the same status, largest group first. A job whose `status` is
    /// none is in no group.
    pub fn alike<S: Hash + Eq>(&self, status: impl Fn(usize) -> Option<S>) -> Vec<OutputGroup> {
        let answers = (0..self.texts.len()).filter_map(|job| {
            let [out, err] = &self.texts[job];
            Some((job, (out.digest(), err.digest(), status(job)?)))
        });
        groups(answers)
    }

    /// The size of a stream in bytes.
    pub fn size(&self, job: usize, stream: Stream) -> u64 {
        self.texts[job][stream as usize].size
    }

    /// Whether two jobs have the same output.
    pub fn same(&self, one: usize, other: usize, stream: Stream) -> bool {
        let digest = |job: usize| self.texts[job][stream as usize].digest();
        digest(one) == digest(other)
    }

    /// The whole stream; none when it is longer than `limit` bytes.
    pub fn text(&self, job: usize, stream: Stream, limit: u64) -> io::Result<Option<Vec<u8>>> {
        if self.size(job, stream) > limit {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        self.write(job, stream, &mut bytes)?;
        Ok(Some(bytes))
    }

    /// Writes a stream to `to`. Fails when the spool had no room for it, or `to` fails.
    pub fn write(&self, job: usize, stream: Stream, to: &mut dyn Write) -> io::Result<()> {
        if let Some(error) = &self.failed {
            return Err(io::Error::new(
                error.kind(),
                format!("cannot store the output: {error}"),
            ));
        }

        let text = &self.texts[job][stream as usize];
        let mut buffer = Vec::new();
        for &(at, size) in &text.extents {
            if let Some(spool) = &self.spool {
                buffer.resize(size, 0);
                spool.read_at(&mut buffer, at)?;
                to.write_all(&buffer)?;
            }
        }
        to.write_all(&text.recent)
    }
}
