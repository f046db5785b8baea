//! Large files through a proxy that counts, delays or cuts the transfer: only missing parts are sent, and an
//! interrupted transfer resumes.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use dsau::sys::Paths;

use support::agent_once::{self, Said};
use support::remote_copy::RemoteCopy;
use support::server::Host;

const SIZE: usize = 24_000_000;

/// A proxy that counts the bytes from the server.
pub struct Proxy {
    pub port: u16,
    came: Arc<AtomicU64>,
    /// Bytes that may pass.
    limit: Arc<AtomicU64>,
    /// At the limit, close the connection instead of waiting.
    cuts: Arc<AtomicBool>,
}

impl Proxy {
    pub fn to(port: u16) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy {
            port: listener.local_addr().unwrap().port(),
            came: Arc::default(),
            limit: Arc::new(AtomicU64::new(u64::MAX)),
            cuts: Arc::default(),
        };
        let shared = (proxy.came.clone(), proxy.limit.clone(), proxy.cuts.clone());
        thread::spawn(move || {
            while let Ok((near, _)) = listener.accept() {
                let Ok(far) = TcpStream::connect(("127.0.0.1", port)) else {
                    return;
                };
                let (mut from, mut to) = (near.try_clone().unwrap(), far.try_clone().unwrap());
                thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Write);
                });
                let shared = shared.clone();
                thread::spawn(move || hand_on(far, near, &shared));
            }
        });
        proxy
    }

    /// Lets this many more bytes pass.
    pub fn allow(&self, bytes: u64) {
        self.limit.store(self.came().saturating_add(bytes), Ordering::SeqCst);
    }

    /// Closes the connection after this many more bytes.
    pub fn cut_after(&self, bytes: u64) {
        self.cuts.store(true, Ordering::SeqCst);
        self.allow(bytes);
    }

    pub fn came(&self) -> u64 {
        self.came.load(Ordering::SeqCst)
    }
}

fn hand_on(mut far: TcpStream, mut near: TcpStream, shared: &(Arc<AtomicU64>, Arc<AtomicU64>, Arc<AtomicBool>)) {
    let (came, limit, cuts) = shared;
    let mut buffer = vec![0; 65_536];
    while let Ok(count @ 1..) = far.read(&mut buffer) {
        while came.load(Ordering::SeqCst) + count as u64 > limit.load(Ordering::SeqCst) {
            if cuts.load(Ordering::SeqCst) {
                let _ = near.shutdown(Shutdown::Both);
                let _ = far.shutdown(Shutdown::Both);
                return;
            }
            thread::sleep(Duration::from_millis(5));
        }
        came.fetch_add(count as u64, Ordering::SeqCst);
        if near.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = near.shutdown(Shutdown::Write);
    let _ = far.shutdown(Shutdown::Read);
}

/// One run of the agent on the host in `root`, with its policy `p.cf`.
fn run(root: &Path, port: u16) -> Said {
    agent_once::run(&Paths::under(root), &root.join("p.cf"), port)
}

/// A server with a large and a small file, and a client.
struct LargeCopy {
    site: RemoteCopy,
    proxy: Proxy,
    content: Vec<u8>,
}

impl std::ops::Deref for LargeCopy {
    type Target = RemoteCopy;
    fn deref(&self) -> &RemoteCopy {
        &self.site
    }
}

impl LargeCopy {
    fn new(rule: &str) -> LargeCopy {
        let site = RemoteCopy::new(Host::new("127.0.0.1"), &[], "");
        site.master.host.write("srv/a", "small\n");
        site.master.host.write("srv/z", "small, too\n");
        site.policy("", "", &format!("server=127.0.0.1 backup=false {rule}"));
        let (proxy, content) = (Proxy::to(site.master.port), noise(1, SIZE));
        let mut copy = LargeCopy { site, proxy, content };
        copy.serve();
        copy
    }

    /// Writes the content to the served file.
    fn serve(&mut self) {
        fs::write(self.master.host.root.path().join("srv/large"), &self.content).unwrap();
    }

    fn copy(&self) -> PathBuf {
        self.client.root.path().join("copy/large")
    }

    /// A run that must repair the copy. Returns the bytes received.
    #[track_caller]
    fn repairs(&self) -> u64 {
        let before = self.proxy.came();
        let said = run(self.client.root.path(), self.proxy.port);
        assert_eq!((said.status, said.counts.repaired), (0, 1), "{:#?}", said.lines);
        assert!(fs::read(self.copy()).unwrap() == self.content);
        assert_eq!(self.names(), ["a", "large", "z"]);
        self.proxy.came() - before
    }

    /// The names in the directory of the copy.
    fn names(&self) -> Vec<String> {
        let names = fs::read_dir(self.copy().parent().unwrap()).unwrap();
        let mut names: Vec<String> = names
            .map(|name| name.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    /// The size of the one partial file.
    #[track_caller]
    fn part(&self) -> u64 {
        let names = self.names();
        let parts: Vec<&String> = names.iter().filter(|name| name.starts_with(".dsau-part.")).collect();
        assert_eq!(parts.len(), 1, "{names:?}");
        fs::metadata(self.copy().with_file_name(parts[0])).unwrap().len()
    }
}

pub fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let step = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    std::iter::repeat_with(step)
        .take(len.div_ceil(8))
        .flatten()
        .take(len)
        .collect()
}

#[test]
fn small_change_in_large_file_sends_little() {
    for rule in ["type=checksum", "type=mtime", "type=checksum purge=true"] {
        let mut site = LargeCopy::new(rule);
        assert!(site.repairs() as usize > SIZE);
        // Overwritten, inserted and removed bytes; then an equal file with another time.
        site.content[12_000_000..12_500_000].copy_from_slice(&noise(2, 500_000));
        site.serve();
        assert!((500_000..1_500_000).contains(&site.repairs()));
        site.content.splice(10..10, noise(3, 1000));
        site.serve();
        assert!(site.repairs() < 800_000);
        site.content.drain(20_000_000..22_000_000);
        site.serve();
        assert!(site.repairs() < 800_000);
        if rule == "type=mtime" {
            site.serve();
            assert!(site.repairs() < 30_000);
        }
    }
}

#[test]
fn basis_changed_during_transfer_is_not_used() {
    let mut site = LargeCopy::new("type=checksum");
    site.repairs();
    // Enough new data at the front that the rest of the old file, which has moved, is not copied yet when the proxy stops.
    site.content.splice(2_000_000..10_000_000, noise(2, 8_005_000));
    site.serve();
    site.proxy.allow(4_000_000);
    // New data comes when the old file has been searched.
    let searched = site.proxy.came() + 3_000_000;
    let (root, port) = (site.client.root.path().to_owned(), site.proxy.port);
    let running = thread::spawn(move || run(&root, port));
    let start = Instant::now();
    while site.proxy.came() < searched {
        assert!(start.elapsed() < support::PATIENCE);
        thread::sleep(Duration::from_millis(5));
    }
    let old = fs::File::options().write(true).open(site.copy()).unwrap();
    old.write_all_at(b"drift", 20_000_000).unwrap();
    let before = site.proxy.came();
    site.proxy.allow(u64::MAX);
    let said = running.join().unwrap();
    assert_eq!(
        (said.status, said.counts.repaired, said.lines.len()),
        (0, 1, 0),
        "{:#?}",
        said.lines
    );
    assert!(fs::read(site.copy()).unwrap() == site.content);
    assert_eq!(site.names(), ["a", "large", "z"]);
    assert!(site.proxy.came() - before > SIZE as u64, "it came whole");
}

#[test]
fn new_and_unrelated_files_are_sent_whole() {
    let mut site = LargeCopy::new("type=checksum");
    site.repairs();
    site.content = noise(9, SIZE);
    site.serve();
    let came = site.repairs() as usize;
    assert!((SIZE..SIZE + 200_000).contains(&came), "{came}");
}

#[test]
fn interrupted_transfer_resumes() {
    let mut site = LargeCopy::new("type=checksum");
    for first in [true, false] {
        if !first {
            site.content = noise(5, SIZE);
            site.serve();
        }
        let old = fs::read(site.copy()).ok();
        site.proxy.cuts.store(true, Ordering::SeqCst);
        site.proxy.allow(16_000_000);
        let said = run(site.client.root.path(), site.proxy.port);
        assert_eq!((said.status, said.counts.failed), (1, 1), "{:#?}", said.lines);
        assert!(fs::read(site.copy()).ok() == old, "the old file stays");
        let part = site.part();
        assert!((12_000_000..=16_000_000).contains(&part), "{part}");
        site.proxy.allow(u64::MAX);
        let came = site.repairs();
        assert!(came < SIZE as u64 - part + 500_000, "{came} came, {part} were there");
    }
}

#[test]
fn changed_middle_arrives_over_a_line_that_breaks() {
    let mut site = LargeCopy::new("type=checksum");
    site.repairs();
    // What stays at the end is copied first, so that every part is as long as the file.
    site.content[4_000_000..20_000_000].copy_from_slice(&noise(5, 16_000_000));
    site.serve();
    let mut breaks = 0;
    loop {
        site.proxy.cut_after(6_500_000);
        if run(site.client.root.path(), site.proxy.port).status == 0 {
            break;
        }
        breaks += 1;
        assert!(breaks <= 3, "each run has to go on where the last one ended");
    }
    assert!(breaks > 0 && fs::read(site.copy()).unwrap() == site.content);
    assert_eq!(site.names(), ["a", "large", "z"]);
}

#[test]
fn killed_client_resumes_transfer() {
    let mut site = LargeCopy::new("type=checksum");
    site.repairs();
    let old = site.content.clone();
    site.content = noise(5, SIZE);
    site.serve();
    site.proxy.allow(16_000_000);
    let root = site.client.root.path();
    let mut client = agent_once::command(&[], root, &root.join("p.cf"), site.proxy.port);
    let mut client = client.stderr(Stdio::null()).spawn().unwrap();
    let start = Instant::now();
    let written = || {
        let names = site.names();
        let part = names.iter().find(|name| name.starts_with(".dsau-part."))?;
        fs::metadata(site.copy().with_file_name(part))
            .ok()
            .map(|meta| meta.len())
    };
    while written().unwrap_or(0) < 12_000_000 {
        assert!(start.elapsed() < support::PATIENCE, "{:?}", client.try_wait());
        thread::sleep(Duration::from_millis(10));
    }
    client.kill().unwrap();
    client.wait().unwrap();
    assert!(fs::read(site.copy()).unwrap() == old, "the old file stays");
    let part = site.part();
    site.proxy.allow(u64::MAX);
    let came = site.repairs();
    assert!(came < SIZE as u64 - part + 500_000, "{came} came, {part} were there");
}

#[test]
fn damaged_partial_file_is_not_trusted() {
    let mut site = LargeCopy::new("type=checksum");
    site.proxy.cuts.store(true, Ordering::SeqCst);
    site.proxy.allow(16_000_000);
    assert_eq!(run(site.client.root.path(), site.proxy.port).status, 1);
    site.proxy.allow(u64::MAX);
    let name = site
        .names()
        .into_iter()
        .find(|name| name.starts_with(".dsau-part."))
        .unwrap();
    let part = fs::File::options()
        .write(true)
        .open(site.copy().with_file_name(name))
        .unwrap();
    part.write_all_at(b"something else", 4_000_000).unwrap();
    part.write_all_at(&noise(8, 3_000_000), 8_000_000).unwrap();
    site.content.truncate(SIZE - 1000);
    site.serve();
    let came = site.repairs();
    assert!((11_000_000..13_500_000).contains(&came), "{came}");
}
