//! The link to one host. It logs in again after a failure, and is replaced by a new login when the host asks for one.
//!
//! New connections use the newest login. An earlier one stays until its connections have ended.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use crate::mux::{self, MAX_CONNECTIONS, Mux, Stream};
use crate::session::Session;
use dsau_base::sys::Paths;
use dsau_transfer::route::sockets::{self, Answer, Request};
use dsau_transfer::route::{Hop, LinkRecord};

/// The delay after a failure doubles between these two. The longest is above the 30 seconds for which `ufw limit` remembers a login.
const MIN_DELAY: Duration = Duration::from_secs(2);
const MAX_DELAY: Duration = Duration::from_secs(32);

/// The delay after a refusal. It keeps below the five failures in ten minutes for which fail2ban bans an address.
const REFUSAL_DELAY: Duration = Duration::from_secs(180);

/// A link that does not answer a call within this time may have died silently, and is replaced.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The logins that one host may have open.
const MAX_SESSIONS: usize = 4;

/// How many of the hosts behind a jump host are tried before it counts as closed.
const JUMP_SAMPLES: usize = 3;

/// A host whose logins have failed for longer than this says nothing about a change of its jump host. It is twice the time of a trial.
const OLD_FAILURE: Duration = Duration::from_secs(120);

/// The links of a master, by the names of their hosts.
pub(crate) type Links = RefCell<BTreeMap<String, Rc<Link>>>;

pub(crate) struct Link {
    name: String,
    paths: Paths,
    /// The error says why the record cannot be read.
    pub record: Result<LinkRecord, String>,
    /// Limits the logins that are under way at the same sshd.
    gate: Rc<Semaphore>,
    all: Weak<Links>,
    /// The newest login.
    current: RefCell<Option<Mux>>,
    /// The result of the last attempt to log in, and the number of attempts.
    outcome: RefCell<Answer>,
    attempts: Cell<u64>,
    /// When the present series of failed logins began.
    failing_since: Cell<Option<Instant>>,
    logging_in: Mutex<()>,
    /// Signals that a login has ended.
    ended: Notify,
    connections: Semaphore,
    sessions: RefCell<Vec<AbortHandle>>,
    maintainer: RefCell<Option<AbortHandle>>,
    is_closed: Cell<bool>,
}

impl Link {
    /// Keeps a link to the host until [`Link::close`].
    pub fn start(
        paths: &Paths,
        name: &str,
        record: Result<LinkRecord, String>,
        gate: Rc<Semaphore>,
        all: Weak<Links>,
    ) -> Rc<Link> {
        let link = Rc::new(Link {
            name: name.into(),
            paths: paths.clone(),
            record,
            gate,
            all,
            current: RefCell::default(),
            outcome: RefCell::new(Answer::Done),
            attempts: Cell::new(0),
            failing_since: Cell::new(None),
            logging_in: Mutex::default(),
            ended: Notify::new(),
            connections: Semaphore::new(MAX_CONNECTIONS),
            sessions: RefCell::default(),
            maintainer: RefCell::default(),
            is_closed: Cell::new(false),
        });
        let maintainer = spawn_local(Rc::clone(&link).maintain());
        link.maintainer.replace(Some(maintainer.abort_handle()));
        link
    }

    /// Ends all logins at once.
    pub fn close(&self) {
        self.is_closed.set(true);
        for task in self.sessions.take().into_iter().chain(self.maintainer.take()) {
            task.abort();
        }
    }

    /// Where the files for ssh are.
    pub fn directory(paths: &Paths) -> PathBuf {
        paths.links().join("hosts")
    }

    fn open_mux(&self) -> Option<Mux> {
        self.current.borrow().clone().filter(Mux::is_open)
    }

    async fn maintain(self: Rc<Self>) {
        let mut delay = Duration::ZERO;
        loop {
            let began = Instant::now();
            let outcome = self.connected().await.map(drop);
            while self.open_mux().is_some() {
                self.ended.notified().await;
            }

            // A link that has lasted is replaced at once. One that ends right after its login counts as a failure.
            let has_lasted = outcome.is_ok() && began.elapsed() > MAX_DELAY;
            delay = match outcome {
                _ if has_lasted => Duration::ZERO,
                Err(Answer::Refused(_)) => REFUSAL_DELAY,
                _ => (delay * 2).clamp(MIN_DELAY, MAX_DELAY),
            };
            // A call may log in meanwhile, and the end of that login must not wait for the delay.
            let _ = timeout(delay, self.ended.notified()).await;
        }
    }

    /// The present login, or else a new one. An attempt that is under way counts as this one.
    async fn connected(self: &Rc<Self>) -> Result<Mux, Answer> {
        if let Some(mux) = self.open_mux() {
            return Ok(mux);
        }

        let attempts = self.attempts.get();
        let _turn = self.logging_in.lock().await;
        let outcome = self.outcome.borrow().clone();
        match self.open_mux() {
            Some(mux) => Ok(mux),
            None if self.attempts.get() != attempts && outcome != Answer::Done => Err(outcome),
            None => self.log_in().await,
        }
    }

    /// A login that begins after this call. If it fails, the present one stays.
    async fn renewed(self: &Rc<Self>) -> Result<Mux, Answer> {
        let _turn = self.logging_in.lock().await;
        self.log_in().await
    }

    /// Whether the link is up. A link whose first login is under way is waited for.
    pub async fn state(&self) -> Answer {
        if self.attempts.get() == 0 {
            tokio::task::yield_now().await;
            drop(self.logging_in.lock().await);
        }
        match self.outcome.borrow().clone() {
            _ if self.open_mux().is_some() => Answer::Done,
            Answer::Done => Answer::Failed("the link has ended, and is being replaced".into()),
            failure => failure,
        }
    }

    async fn log_in(self: &Rc<Self>) -> Result<Mux, Answer> {
        let session = match &self.record {
            Ok(record) => {
                let _place = self.gate.acquire().await;
                Session::open(&Link::directory(&self.paths).join(&self.name), record).await
            }
            Err(why) => Err(Answer::Refused(why.clone())),
        };
        self.note(session.as_ref().err().cloned().unwrap_or(Answer::Done));
        if self.is_closed.get() {
            return Err(Answer::Failed("the link has been closed".into()));
        }

        let session = session?;
        let (mux, driver) = Mux::new();
        let link = Rc::clone(self);
        let for_echo = mux.clone();
        let task = spawn_local(async move {
            let accept = |mux, stream| drop(spawn_local(Rc::clone(&link).serve(mux, stream)));
            let why = session.run(for_echo, driver, accept).await;
            if link.open_mux().is_none() {
                log::info!("{}: the link has ended: {why}", link.name);
                link.ended.notify_waiters();
            }
        });
        self.current.replace(Some(mux.clone()));

        let mut sessions = self.sessions.borrow_mut();
        sessions.retain(|task| !task.is_finished());
        if sessions.len() >= MAX_SESSIONS {
            sessions.remove(0).abort();
        }
        sessions.push(task.abort_handle());
        Ok(mux)
    }

    /// Records the result of a login, and logs it if it differs from the last one.
    fn note(&self, outcome: Answer) {
        self.attempts.set(self.attempts.get() + 1);
        let since = self.failing_since.get().unwrap_or_else(Instant::now);
        self.failing_since.set((outcome != Answer::Done).then_some(since));
        if self.outcome.replace(outcome.clone()) != outcome {
            match outcome.into_result() {
                Ok(()) => log::info!("{}: the link is up again", self.name),
                Err(why) => log::warn!("{}: route ssh: {}", self.name, dsau_base::log::clean(&why.to_string())),
            }
        }
    }

    /// Connects to the `cfservd` of the host. The [`Mux`] keeps the login open.
    pub async fn call(self: &Rc<Self>) -> Result<(Mux, Stream), Answer> {
        let attempts = self.attempts.get();
        let mux = self.connected().await?;
        let is_new = self.attempts.get() != attempts;
        match connect(mux).await {
            Ok(result) => result,
            Err(_) if is_new => Err(no_answer()),
            Err(_) => connect(self.renewed().await?)
                .await
                .unwrap_or_else(|_| Err(no_answer())),
        }
    }

    /// If other links pass this host, logs in through it. A change there must not cut them off.
    async fn try_jumps(&self) -> Answer {
        let (Ok(own), Some(all)) = (&self.record, self.all.upgrade()) else {
            return Answer::Done;
        };
        // Each account on this host may have rules of its own.
        let mut by_account = BTreeMap::<_, Vec<_>>::new();
        for link in all.borrow().values().filter(|link| link.was_working()) {
            let is_this_host = |jump: &&Hop| jump.has_host_key(&own.login.host_keys);
            for jump in link.record.iter().flat_map(|record| &record.jumps).filter(is_this_host) {
                by_account.entry(jump.user.clone()).or_default().push(Rc::clone(link));
            }
        }

        for links in by_account.values() {
            let mut answer = Answer::Done;
            for link in links.iter().take(JUMP_SAMPLES) {
                let explain = |why| format!("{}, which is behind this host: {why}", link.name);
                answer = match link.renewed().await.err() {
                    Some(Answer::Failed(why)) => Answer::Failed(explain(why)),
                    Some(Answer::Refused(why)) => Answer::Refused(explain(why)),
                    _ => Answer::Done,
                };
                if answer == Answer::Done {
                    break;
                }
            }
            if answer != Answer::Done {
                return answer;
            }
        }
        Answer::Done
    }

    /// Whether the link is up, and new logins have worked until lately.
    fn was_working(&self) -> bool {
        self.open_mux().is_some()
            && self
                .failing_since
                .get()
                .is_none_or(|since| since.elapsed() < OLD_FAILURE)
    }

    /// Serves a stream that the host has opened. An error ends only that stream.
    async fn serve(self: Rc<Self>, _mux: Mux, mut stream: Stream) -> io::Result<()> {
        let _place = self.connections.try_acquire().map_err(io::Error::other)?;
        match mux::read_request(&mut stream).await? {
            Request::Connect => {
                let mut server = UnixStream::connect(sockets::master_server(&self.paths)).await?;
                server.write_all(format!("{}\n", self.name).as_bytes()).await?;
                mux::splice(server, stream).await;
            }
            Request::Login => {
                let answer = match self.renewed().await {
                    Ok(_) => self.try_jumps().await,
                    Err(failure) => failure,
                };
                stream.write_all(answer.line().as_bytes()).await?;
                stream.shutdown().await?;
                // The answer travels on the replaced login, which must outlast it.
                sleep(MIN_DELAY).await;
            }
            _ => {}
        }
        Ok(())
    }
}

fn no_answer() -> Answer {
    Answer::Failed("the relay does not answer".into())
}

/// The outer error means that the link has not answered, and the inner one that the relay has refused.
async fn connect(mux: Mux) -> io::Result<Result<(Mux, Stream), Answer>> {
    let asked = async {
        let mut stream = mux.open(&Request::Connect).await?;
        let answer = Answer::parse(&mux::read_line(&mut stream).await?);
        io::Result::Ok((stream, answer))
    };
    let (stream, answer) = timeout(CALL_TIMEOUT, asked).await??;
    Ok(match answer {
        Answer::Done => Ok((mux, stream)),
        failure => Err(failure),
    })
}
