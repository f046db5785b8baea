//! The keeper: holds a link to each host that has a record, and connects the tools of the master to those hosts.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::link::{Link, Links};
use crate::{login, mux};
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::LinkRecord;
use dsau_transfer::route::sockets::{self, Answer, Request};

/// How often the key directory is checked for changed records.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The logins that may be under way through one jump host or proxy. By default, sshd drops connections from the tenth (`MaxStartups`).
const LOGINS_PER_JUMP: usize = 8;

/// The same for all other hosts together.
const DIRECT_LOGINS: usize = 64;

/// How long to wait after accept(2) has failed, perhaps for want of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

struct Keeper {
    paths: Paths,
    store: KeyStore,
    links: Rc<Links>,
    /// By the first jump host or the proxy; `None` for hosts without one.
    gates: RefCell<HashMap<Option<String>, Rc<Semaphore>>>,
}

/// Keeps the links until this process is ended. Its ssh processes end with it.
pub fn run(paths: &Paths) -> io::Result<()> {
    mux::block_on(async {
        login::private_dir(&paths.links())?;
        let listener = UnixListener::from_std(sockets::listen(&sockets::keeper(paths))?)?;
        let keeper = Rc::new(Keeper {
            paths: paths.clone(),
            store: KeyStore::at(paths.ppkeys()),
            links: Rc::default(),
            gates: RefCell::default(),
        });
        spawn_local(Rc::clone(&keeper).follow_records());

        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(spawn_local(Rc::clone(&keeper).serve(client))),
                Err(error) => {
                    log::warn!("cannot accept a connection: {error}");
                    sleep(ACCEPT_RETRY).await;
                }
            }
        }
    })
}

impl Keeper {
    async fn follow_records(self: Rc<Self>) {
        let mut scanned: Option<SystemTime> = None;
        loop {
            // A directory may change twice within a tick of its clock, so one that has just changed is scanned once more.
            let changed = self.store.dir().metadata().and_then(|meta| meta.modified()).ok();
            if changed != scanned {
                self.scan();
                scanned = changed.filter(|time| !time.elapsed().is_ok_and(|age| age < SCAN_INTERVAL));
            }
            sleep(SCAN_INTERVAL).await;
        }
    }

    /// Makes the links those of the records, and removes the keys of the others.
    fn scan(&self) {
        let recorded = self.store.linked_hosts().unwrap_or_default();
        let known: Vec<_> = self.links.borrow().keys().cloned().collect();
        for name in recorded
            .iter()
            .chain(known.iter().filter(|name| recorded.binary_search(name).is_err()))
        {
            self.update(name);
        }

        for entry in fs::read_dir(Link::directory(&self.paths))
            .into_iter()
            .flatten()
            .flatten()
        {
            if !self.links.borrow().contains_key(&*entry.file_name().to_string_lossy()) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    /// Starts, replaces or ends the link of a host as its record says.
    fn update(&self, name: &str) -> Option<Rc<Link>> {
        let record = self.store.link(name).map_err(|error| error.to_string()).transpose();
        let mut links = self.links.borrow_mut();
        if let Some(link) = links.get(name) {
            if record.as_ref() == Some(&link.record) {
                return Some(Rc::clone(link));
            }
            link.close();
            links.remove(name);
        }

        let record = record?;
        let gate = self.gate(record.as_ref().ok());
        let link = Link::start(&self.paths, name, record, gate, Rc::downgrade(&self.links));
        links.insert(name.into(), Rc::clone(&link));
        Some(link)
    }

    fn gate(&self, record: Option<&LinkRecord>) -> Rc<Semaphore> {
        let jump = record.and_then(|record| {
            let first = record.jumps.first().map(|jump| &jump.host);
            first.or(record.proxy_command.as_ref()).cloned()
        });
        let places = if jump.is_some() { LOGINS_PER_JUMP } else { DIRECT_LOGINS };
        let mut gates = self.gates.borrow_mut();
        Rc::clone(gates.entry(jump).or_insert_with(|| Rc::new(Semaphore::new(places))))
    }

    /// Serves a tool of this machine. An error ends only its connection.
    async fn serve(self: Rc<Self>, mut client: UnixStream) -> io::Result<()> {
        match mux::read_request(&mut client).await? {
            Request::Call(host) => {
                let called = match self.update(&normalized_host_name(&host)) {
                    Some(link) => link.call().await,
                    None => Err(Answer::Refused("it has no link".into())),
                };
                match called {
                    Ok((_mux, stream)) => {
                        client.write_all(Answer::Done.line().as_bytes()).await?;
                        mux::splice(client, stream).await;
                    }
                    Err(failure) => client.write_all(failure.line().as_bytes()).await?,
                }
            }
            Request::List => {
                self.scan();
                let links = self.links.borrow().clone();
                for (name, link) in links {
                    let state = link.state().await;
                    client.write_all(format!("{name}\n{}", state.line()).as_bytes()).await?;
                }
                client.write_all(b"\n").await?;
            }
            _ => {}
        }
        Ok(())
    }
}
