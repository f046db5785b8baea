//! clogd(8): a thread and an ssh process for each host, so that a slow or flooding host delays no other.
//!
//! The key of the collector can only run `init/libexec/clog_source` on a host, which starts the other end of the connection
//! (`crate::source`). journalctl can skip entries while it switches between files. So if the cursors of new entries jump, the collector
//! connects again, and records a gap only if the entries are still missing.

mod connection;
mod ingest;

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use dsau_base::hosts::HostName;
use jiff::Timestamp;

use crate::Error;
use crate::settings::Settings;
use crate::store::{HostEntry, Store, expiry};
use connection::Connection;
use dsau_base::sys::wait;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
const COMPRESSION_INTERVAL: Duration = Duration::from_secs(600);

/// What the main thread tells the threads of the hosts.
#[derive(Debug, Default)]
struct Control {
    /// The short names of all hosts.
    collected: HashSet<String>,
    /// The hosts that have exceeded their share of the log directory.
    paused: HashSet<String>,
}

struct Shared {
    store: Store,
    settings: Settings,
    control: Mutex<Arc<Control>>,
}

impl Shared {
    fn control(&self) -> Arc<Control> {
        Arc::clone(&self.control.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

struct Worker {
    host: HostEntry,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

pub struct Collector {
    shared: Arc<Shared>,
    hosts: Vec<HostEntry>,
    workers: HashMap<String, Worker>,
    _lock: File,
}

impl Collector {
    /// Locks the log directory. If that directory has a file of limits, they override `settings`.
    pub fn new(store: Store, settings: Settings) -> Result<Self, Error> {
        Ok(Collector {
            _lock: store.lock()?,
            hosts: store.hosts()?,
            workers: HashMap::new(),
            shared: Arc::new(Shared {
                settings: settings.overridden_by(&store.config("limits"))?,
                store,
                control: Mutex::default(),
            }),
        })
    }

    /// Collects until `stop` is set. Changes of the host list take effect within a second.
    pub fn run(mut self, stop: &AtomicBool) {
        let shared = Arc::clone(&self.shared);
        let store = &shared.store;
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut warning = ErrorLog::default();
                while !stop.load(Ordering::Relaxed) {
                    warning.check(expiry::compress_finished(store, Timestamp::now(), stop));
                    sleep(COMPRESSION_INTERVAL, stop);
                }
            });

            let mut list_warning = ErrorLog::default();
            let mut expiry_warning = ErrorLog::default();
            let mut next_expiry = Instant::now();
            let mut paused = HashSet::new();
            while !stop.load(Ordering::Relaxed) {
                // An invalid list leaves the last valid one in force.
                if let Some(hosts) = list_warning.check(store.hosts()) {
                    self.hosts = hosts;
                }

                let start = Instant::now();
                if start >= next_expiry {
                    let expired = expiry::expire(store, &shared.settings, Timestamp::now());
                    paused = expiry_warning.check(expired).unwrap_or(paused);
                    // A large directory is scanned less often: the pause is 100 times as long as the scan, within limits.
                    next_expiry = start + EXPIRY_INTERVAL.max(start.elapsed() * 100).min(COMPRESSION_INTERVAL);
                }

                let short_names = self
                    .hosts
                    .iter()
                    .map(|host| HostName::new(&host.name).short().to_ascii_lowercase());
                *shared.control.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(Control {
                    collected: short_names.collect(),
                    paused: paused.clone(),
                });
                self.update_workers();
                sleep(Duration::from_secs(1), stop);
            }
            self.hosts.clear();
            self.update_workers();
        });
    }

    /// Stops the threads whose host has changed or left the list, and starts a thread for each listed host that has no running one.
    fn update_workers(&mut self) {
        let listed: HashMap<&str, &HostEntry> = self.hosts.iter().map(|host| (host.name.as_str(), host)).collect();
        let is_outdated = |name: &String, worker: &mut Worker| {
            listed.get(name.as_str()) != Some(&&worker.host) || worker.thread.is_finished()
        };
        let outdated: Vec<Worker> = self.workers.extract_if(is_outdated).map(|(_, worker)| worker).collect();
        for worker in &outdated {
            worker.stop.store(true, Ordering::Relaxed);
        }
        for worker in outdated {
            let _ = worker.thread.join();
        }

        for host in &self.hosts {
            if self.workers.contains_key(&host.name) {
                continue;
            }

            let stop = Arc::new(AtomicBool::new(false));
            let shared = Arc::clone(&self.shared);
            let thread_host = host.clone();
            let thread_stop = Arc::clone(&stop);
            match thread::Builder::new().spawn(move || Connection::new(&shared, &thread_host, &thread_stop).run()) {
                Ok(thread) => {
                    let host = host.clone();
                    self.workers.insert(host.name.clone(), Worker { host, stop, thread });
                }
                Err(error) => log::error!("{}: cannot start a thread: {error}", host.name),
            }
        }
    }
}

/// Logs errors, but not the same error twice in a row.
#[derive(Default)]
struct ErrorLog(Option<String>);

impl ErrorLog {
    fn check<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        let message = result.as_ref().err().map(Error::to_string);
        if message != self.0
            && let Some(text) = &message
        {
            log::warn!("{text}");
        }
        self.0 = message;
        result.ok()
    }
}

/// Sleeps, but not beyond a stop.
fn sleep(duration: Duration, stop: &AtomicBool) {
    wait::until(duration, Duration::from_millis(250), || stop.load(Ordering::Relaxed));
}
