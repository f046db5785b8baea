//! What a client remembers of a master from run to run, so that a run need not wait for one answer after another: the small listings that
//! it has asked for, and its templates. It does no I/O but through a [`ManifestCache`].
//!
//! A *guess* is a listing that an earlier run has asked for. All guesses are sent at once, and the server answers them from the revision of
//! the connection, which does not change. So an answer holds for as long as that connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::manifest_cache::ManifestCache;
use crate::fsx::{Entry, Manifest};
use crate::wire::{self, Request};
use dsau_base::digest;

/// The largest template that is remembered, in bytes.
const MAX_TEMPLATE: u64 = 64 << 10;
/// The bytes of all that is remembered. Every run reads them.
const MAX_BYTES: usize = 2 << 20;
/// The runs for which something that is not needed is still remembered. Some runs need only a part, such as those that confirm a revision.
const MAX_IDLE_RUNS: u8 = 3;
const WORLD_READABLE: u32 = 0o004;

/// What a record is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// The frame of a MANIFEST request without a digest.
    Listing(Vec<u8>),
    /// The digest of a content.
    Template([u8; 32]),
}

impl Key {
    /// `None` if the request cannot be sent.
    pub fn of_request(request: &Request) -> Option<Key> {
        let mut frame = Vec::new();
        request.encode(0, &mut frame).ok()?;
        Some(Key::Listing(frame))
    }

    /// `None` for a file that is not remembered. That includes all that not everybody may read, and so every secret.
    pub fn of_template(entry: &Entry) -> Option<Key> {
        let is_public = entry.mode & WORLD_READABLE != 0 && !entry.is_secret();
        if !is_public || entry.size > MAX_TEMPLATE {
            return None;
        }
        entry.digest.map(Key::Template)
    }

    /// The GUESS for a listing whose entries were `body`.
    fn guess(&self, body: &[u8]) -> Option<Request> {
        let Key::Listing(frame) = self else { return None };
        let (header, payload) = wire::read_frame(&mut frame.as_slice(), wire::MAX_REQUEST).ok()??;
        let Request::Manifest { root, select, .. } = Request::decode(header, &payload).ok()? else {
            return None;
        };
        let known = (!body.is_empty()).then(|| digest::blake3(body));
        Some(Request::Guess { root, known, select })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    /// The encoded entries of a listing, which are none if its root is missing; or the content of a template.
    body: Vec<u8>,
    /// The runs since one has needed it.
    idle_runs: u8,
    /// The server has confirmed the listing on this connection.
    is_current: bool,
}

/// What the server has said of a listing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Entries(Manifest),
    Missing,
}

/// What is remembered of one server. It is stored when it is dropped.
pub(super) struct Guesses {
    cache: Arc<dyn ManifestCache>,
    name: String,
    records: BTreeMap<Key, Record>,
    /// The digest of what is stored, so that a run which learns nothing writes nothing.
    stored: [u8; 32],
    /// The guesses have been sent on this connection.
    are_sent: bool,
}

impl Guesses {
    pub fn load(cache: Arc<dyn ManifestCache>, name: String) -> Guesses {
        let (bytes, stored) = cache.find(&name).unwrap_or_else(|| (Vec::new(), digest::blake3(b"")));
        Guesses {
            records: decode(&bytes).unwrap_or_default(),
            cache,
            name,
            stored,
            are_sent: false,
        }
    }

    /// The guesses to send now, which are none if this connection has had them. They are so few that the socket takes them all, even if the
    /// server is blocked by answers that the client does not read yet.
    pub fn take_flight(&mut self) -> Vec<(Key, Request)> {
        if std::mem::replace(&mut self.are_sent, true) {
            return Vec::new();
        }

        let mut room = wire::MAX_GUESSES;
        let mut flight = Vec::new();
        for (key, record) in &self.records {
            if let Key::Listing(frame) = key
                && let Some(left) = room.checked_sub(frame.len() + size_of::<[u8; 32]>())
                && let Some(guess) = key.guess(&record.body)
            {
                room = left;
                flight.push((key.clone(), guess));
            }
        }
        flight
    }

    /// Takes the answer to a guess. Without `body` the listing is as it was.
    pub fn confirm(&mut self, key: &Key, body: Option<&[u8]>) {
        if let Some(record) = self.records.get_mut(key) {
            record.is_current = true;
            if let Some(body) = body {
                record.body = body.to_vec();
            }
        }
    }

    /// A new connection may be served by another node, or be refused.
    pub fn forget_answers(&mut self) {
        self.are_sent = false;
        for record in self.records.values_mut() {
            record.is_current = false;
        }
    }

    /// What the server has answered to this guess on this connection.
    pub fn answer(&mut self, key: &Key) -> Option<Answer> {
        let record = self.records.get_mut(key).filter(|record| record.is_current)?;
        record.idle_runs = 0;
        if record.body.is_empty() {
            return Some(Answer::Missing);
        }
        wire::take_manifest(record.body.clone()).ok().map(Answer::Entries)
    }

    /// The content of a template.
    pub fn content(&mut self, key: &Key) -> Option<&[u8]> {
        let record = self.records.get_mut(key)?;
        record.idle_runs = 0;
        Some(&record.body)
    }

    /// Remembers what this run had to ask for. A listing is not current, because it may be of a path outside the revision.
    pub fn add(&mut self, key: Key, body: &[u8]) {
        if matches!(key, Key::Listing(_)) && body.len() > wire::MAX_GUESSED {
            self.remove(&key);
            return;
        }
        let record = Record {
            body: body.to_vec(),
            idle_runs: 0,
            is_current: false,
        };
        self.records.insert(key, record);
    }

    pub fn remove(&mut self, key: &Key) {
        self.records.remove(key);
    }
}

impl Drop for Guesses {
    fn drop(&mut self) {
        let bytes = encode(&self.records);
        let digest = digest::blake3(&bytes);
        if digest != self.stored {
            self.cache.keep(&self.name, &bytes, &digest);
        }
    }
}

/// Each record is a byte with its idle runs, then the frame of the request and the body, each after its length in four bytes. A template
/// has an empty frame.
fn encode(records: &BTreeMap<Key, Record>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (key, record) in records {
        let frame = match key {
            Key::Listing(frame) => frame.as_slice(),
            Key::Template(_) => &[],
        };
        if record.idle_runs > MAX_IDLE_RUNS || bytes.len() + frame.len() + record.body.len() > MAX_BYTES {
            continue;
        }
        bytes.push(record.idle_runs);
        for field in [frame, &record.body] {
            bytes.extend((field.len() as u32).to_be_bytes());
            bytes.extend(field);
        }
    }
    bytes
}

/// Each record counts as idle for one more run, until this one needs it.
fn decode(mut bytes: &[u8]) -> Option<BTreeMap<Key, Record>> {
    let mut records = BTreeMap::new();
    while let Some(idle_runs) = bytes.split_off_first() {
        let frame = take_field(&mut bytes)?;
        let body = take_field(&mut bytes)?;
        let key = match frame {
            [] => Key::Template(digest::blake3(body)),
            frame => Key::Listing(frame.to_vec()),
        };
        let record = Record {
            body: body.to_vec(),
            idle_runs: idle_runs.saturating_add(1),
            is_current: false,
        };
        records.insert(key, record);
    }
    Some(records)
}

fn take_field<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    bytes.split_off(..u32::from_be_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::fsx::Select;

    /// The stored bytes, and how often they were written.
    #[derive(Clone, Default)]
    struct Memory(Arc<Mutex<(Vec<u8>, usize)>>);

    impl ManifestCache for Memory {
        fn find(&self, _name: &str) -> Option<(Vec<u8>, [u8; 32])> {
            let bytes = self.0.lock().unwrap().0.clone();
            let digest = digest::blake3(&bytes);
            Some((bytes, digest))
        }

        fn keep(&self, _name: &str, body: &[u8], _digest: &[u8; 32]) {
            let mut stored = self.0.lock().unwrap();
            *stored = (body.to_vec(), stored.1 + 1);
        }
    }

    fn run(memory: &Memory) -> Guesses {
        Guesses::load(Arc::new(memory.clone()), String::new())
    }

    fn key(root: &str) -> Key {
        let request = Request::Manifest {
            root: root.into(),
            known: None,
            select: Select::default(),
        };
        Key::of_request(&request).unwrap()
    }

    #[test]
    fn answer_holds_only_for_its_connection() {
        let memory = Memory::default();
        run(&memory).add(key("/a"), b"");
        let mut guesses = run(&memory);
        assert_eq!(guesses.answer(&key("/a")), None);
        assert_eq!(guesses.take_flight().len(), 1);
        guesses.confirm(&key("/a"), None);
        assert_eq!(guesses.answer(&key("/a")), Some(Answer::Missing));
        assert!(guesses.take_flight().is_empty());

        guesses.forget_answers();
        assert_eq!(guesses.answer(&key("/a")), None);
        assert_eq!(guesses.take_flight().len(), 1);
        drop(guesses);
        assert_eq!(memory.0.lock().unwrap().1, 1, "the second run has learnt nothing");
    }

    #[test]
    fn what_is_not_needed_is_forgotten() {
        let memory = Memory::default();
        run(&memory).add(key("/a"), b"");
        let flights: Vec<_> = (0..6).map(|_| run(&memory).take_flight().len()).collect();
        assert_eq!(flights, [1, 1, 1, 1, 0, 0]);
    }

    #[test]
    fn flight_is_bounded() {
        let memory = Memory::default();
        let mut guesses = run(&memory);
        for number in 0..5000 {
            guesses.add(key(&format!("/{number}")), b"entries");
        }
        let mut sent = Vec::new();
        for (_, guess) in guesses.take_flight() {
            guess.encode(1, &mut sent).unwrap();
        }
        assert!((wire::MAX_GUESSES - 100..=wire::MAX_GUESSES).contains(&sent.len()));
    }

    #[test]
    fn truncated_records_are_not_used() {
        let memory = Memory::default();
        run(&memory).add(key("/a"), b"entries");
        let bytes = memory.0.lock().unwrap().0.clone();
        assert!((1..bytes.len()).all(|end| decode(&bytes[..end]).is_none()));
    }
}
