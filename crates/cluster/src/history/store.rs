//! The history on this node: a file with one JSON object per line.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use super::Event;
use super::claim::Claim;
use dsau_base::sys::{Paths, clock, lock, replace};

/// How many events are kept at least.
pub(super) const KEPT: usize = 2000;
/// The file is rewritten when it has this many more.
const SLACK: usize = 500;

/// The file.
#[derive(Clone, Debug)]
pub struct History {
    file: PathBuf,
    /// Locks, and state that ends with a reboot.
    runtime: PathBuf,
}

impl History {
    /// The history of this node; it need not exist.
    pub fn new(paths: &Paths) -> History {
        History {
            file: paths.at("/var/adm/cmcluster/history"),
            runtime: paths.at("/run/dsau/history"),
        }
    }

    /// All events, oldest first. Lines that a power cut has damaged, or that a later version has written, are skipped.
    pub fn read(&self) -> io::Result<Vec<Event>> {
        let bytes = match fs::read(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let mut events: Vec<Event> = bytes
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect();
        events.sort_by(|one, other| (one.order, &one.origin).cmp(&(other.order, &other.origin)));
        Ok(events)
    }

    /// Takes a lock that ends when the file is closed.
    pub(super) fn lock(&self, purpose: &str) -> io::Result<File> {
        fs::create_dir_all(&self.runtime)?;
        let path = self.runtime.join(purpose);
        let file = File::options().create(true).append(true).mode(0o600).open(path)?;
        lock::exclusive(&file)?;
        Ok(file)
    }

    /// The claims of the commands that this node has recorded.
    pub(super) fn claims(&self) -> Vec<Claim> {
        let bytes = fs::read(self.runtime.join("claims.json")).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(super) fn save_claims(&self, claims: &[Claim]) -> io::Result<()> {
        replace(&self.runtime.join("claims.json"), &serde_json::to_vec(claims)?, 0o600)
    }

    /// Remembers a value that a node has published and that cannot be read as an event. Returns whether it differs from the last one.
    pub(super) fn note_unreadable(&self, node: &str, value: &str) -> bool {
        let file = self.runtime.join(format!("unreadable-{node}"));
        let known = fs::read(&file).is_ok_and(|last| last == value.as_bytes());
        if !known {
            let _ = replace(&file, value.as_bytes(), 0o600);
        }
        !known
    }

    /// Adds an event of this node, and returns it with its time and its place in the order.
    pub(super) fn append(&self, event: Event) -> io::Result<Event> {
        let _lock = self.lock("lock")?;
        let known = self.read()?;
        let time = clock::milliseconds().unsigned_abs();
        let event = Event {
            time,
            order: known.last().map_or(time, |last| time.max(last.order.saturating_add(1))),
            previous: known
                .iter()
                .rfind(|own| own.origin == event.origin)
                .map(|own| own.order),
            ..event
        };
        self.write(known, vec![event.clone()])?;
        Ok(event)
    }

    /// Adds those of the events that are new.
    pub(super) fn merge(&self, mut events: Vec<Event>) -> io::Result<()> {
        let _lock = self.lock("lock")?;
        let known = self.read()?;
        let mut seen: BTreeSet<_> = known.iter().map(|event| (event.order, event.origin.clone())).collect();
        events.retain(|event| seen.insert((event.order, event.origin.clone())));
        if events.is_empty() {
            return Ok(());
        }
        self.write(known, events)
    }

    fn write(&self, mut known: Vec<Event>, new: Vec<Event>) -> io::Result<()> {
        if let Some(directory) = self.file.parent() {
            fs::create_dir_all(directory)?;
        }
        if known.len() + new.len() > KEPT + SLACK {
            // The file has grown too long, so it is replaced by one with only the newest events.
            known.extend(new);
            known.sort_by_key(|event| event.order);
            return replace(&self.file, &lines(&known[known.len() - KEPT..])?, 0o600);
        }

        let mut file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(&self.file)?;
        // Read the last byte. An empty file counts as ending in a line break.
        let mut last = *b"\n";
        if let Some(offset) = file.metadata()?.len().checked_sub(1) {
            std::os::unix::fs::FileExt::read_exact_at(&file, &mut last, offset)?;
        }

        // After a power cut or on a full disk, the last line may be incomplete. The new events must then begin on a line of their own.
        let separator: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
        file.write_all(&[separator, &lines(&new)?].concat())
    }

    /// Sets the file aside when the node leaves its cluster, so that the events are not mistaken for those of its next cluster.
    pub fn retire(&self) {
        let _ = fs::rename(&self.file, self.file.with_extension("old"));
    }
}

fn lines(events: &[Event]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for event in events {
        serde_json::to_writer(&mut bytes, event)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}
