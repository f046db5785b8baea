//! Carries many connections over one stream, with yamux. Each has its own flow control, so a slow one does not hold up the others.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use yamux::{Config, Connection, Mode};

use dsau_transfer::route::sockets::{MAX_LINE, Request};

/// The connections that one side may have open. A host needs one or two.
pub(crate) const MAX_CONNECTIONS: usize = 16;

/// The most bytes that a peer can make this process hold for one login.
const MAX_WINDOW: usize = 24 << 20;

/// The streams of both sides, with room for those that are just ending. yamux ends a login that exceeds it.
const MAX_STREAMS: usize = 4 * MAX_CONNECTIONS;

/// The time for the last bytes of a connection or a login whose other direction has ended.
const LINGER: Duration = Duration::from_secs(5);

/// How long the first line of a connection may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Stream = Compat<yamux::Stream>;

type Opening = oneshot::Sender<Stream>;

/// Opens streams. The login is closed when all clones are dropped, so whoever uses a stream keeps one.
#[derive(Clone)]
pub(crate) struct Mux(mpsc::UnboundedSender<Opening>);

/// Moves the data of a [`Mux`].
pub(crate) struct Driver {
    openings: mpsc::UnboundedReceiver<Opening>,
    mux: mpsc::WeakUnboundedSender<Opening>,
}

impl Mux {
    pub fn new() -> (Mux, Driver) {
        let (sender, openings) = mpsc::unbounded_channel();
        let mux = sender.downgrade();
        (Mux(sender), Driver { openings, mux })
    }

    /// Opens a stream that begins with this request.
    pub async fn open(&self, request: &Request) -> io::Result<Stream> {
        let (sender, opened) = oneshot::channel();
        self.0.send(sender).map_err(|_| io::ErrorKind::NotConnected)?;
        let mut stream = opened.await.map_err(|_| io::ErrorKind::NotConnected)?;
        stream.write_all(request.line().as_bytes()).await?;
        Ok(stream)
    }

    pub fn is_open(&self) -> bool {
        !self.0.is_closed()
    }
}

impl Driver {
    /// Runs until the peer has gone, or the last [`Mux`] is dropped. `accept` gets each stream that the peer opens.
    pub async fn run(
        mut self,
        io: impl AsyncRead + AsyncWrite + Unpin,
        mode: Mode,
        mut accept: impl FnMut(Mux, Stream),
    ) {
        let mut config = Config::default();
        config.set_max_num_streams(MAX_STREAMS);
        config.set_max_connection_receive_window(Some(MAX_WINDOW));
        let mut connection = Connection::new(io.compat(), config, mode);

        let mut opening = None;
        poll_fn(|context| {
            loop {
                if opening.is_none() {
                    match self.openings.poll_recv(context) {
                        Poll::Ready(None) => return Poll::Ready(()),
                        Poll::Ready(next) => opening = next,
                        Poll::Pending => {}
                    }
                }

                if opening.is_some()
                    && let Poll::Ready(opened) = connection.poll_new_outbound(context)
                {
                    let (Some(opening), Ok(stream)) = (opening.take(), opened) else {
                        return Poll::Ready(());
                    };
                    // The caller may have given up.
                    let _ = opening.send(stream.compat());
                    continue;
                }

                let Some(Ok(stream)) = std::task::ready!(connection.poll_next_inbound(context)) else {
                    return Poll::Ready(());
                };
                if let Some(sender) = self.mux.upgrade() {
                    accept(Mux(sender), stream.compat());
                }
            }
        })
        .await;

        self.openings.close();
        let _ = timeout(LINGER, poll_fn(|context| connection.poll_close(context))).await;
    }
}

/// Reads a line, and nothing of what follows it.
pub(crate) async fn read_line(from: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() <= MAX_LINE {
        match from.read_u8().await? {
            b'\n' => return Ok(String::from_utf8_lossy_owned(line)),
            byte => line.push(byte),
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

pub(crate) async fn read_request(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Request> {
    let line = timeout(REQUEST_TIMEOUT, read_line(from)).await??;
    Request::parse(&line).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    // Each end notices an error by the end of its connection.
    let _ = tokio::io::copy(&mut from, &mut to).await;
    let _ = to.shutdown().await;
}

/// Passes bytes both ways. A TLS connection is over once one side has closed it, so the other direction then gets only a short time.
pub(crate) async fn splice(local: UnixStream, stream: Stream) {
    let (local_input, local_output) = local.into_split();
    let (stream_input, stream_output) = tokio::io::split(stream);
    let mut outward = std::pin::pin!(forward(local_input, stream_output));
    let mut inward = std::pin::pin!(forward(stream_input, local_output));
    let _ = tokio::select! {
        () = &mut outward => timeout(LINGER, inward).await,
        () = &mut inward => timeout(LINGER, outward).await,
    };
}

/// Runs a future, and the tasks that it spawns, on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    tokio::task::LocalSet::new().block_on(&runtime, future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::spawn_local;

    /// Two ends, and the streams that the first has opened.
    fn connected() -> (Mux, Mux, mpsc::UnboundedReceiver<Stream>) {
        let (near, far) = tokio::io::duplex(4096);
        let (opener, driver) = Mux::new();
        spawn_local(driver.run(near, Mode::Client, |_, _| {}));
        let (sender, accepted) = mpsc::unbounded_channel();
        let (acceptor, driver) = Mux::new();
        spawn_local(driver.run(far, Mode::Server, move |_, stream| sender.send(stream).unwrap()));
        (opener, acceptor, accepted)
    }

    #[test]
    fn stalled_stream_does_not_block_others() {
        block_on(async {
            let (mux, _far, mut accepted) = connected();
            let mut stalled = mux.open(&Request::Connect).await?;
            let flood = spawn_local(async move { stalled.write_all(&vec![0; 2 * MAX_WINDOW]).await });
            let _unread = accepted.recv().await.unwrap();

            let mut stream = mux.open(&Request::Echo).await?;
            let mut other = accepted.recv().await.unwrap();
            spawn_local(async move { stream.write_all(&vec![7; 1 << 20]).await });
            assert_eq!(read_request(&mut other).await?, Request::Echo);
            other.read_exact(&mut vec![0; 1 << 20]).await?;
            assert!(!flood.is_finished());
            Ok(())
        })
        .unwrap();
    }

    #[test]
    fn last_bytes_arrive_when_the_login_closes() {
        block_on(async {
            let (mux, _far, mut accepted) = connected();
            let mut stream = mux.open(&Request::Login).await?;
            stream.write_all(b"last").await?;
            drop((stream, mux));

            let mut text = String::new();
            accepted.recv().await.unwrap().read_to_string(&mut text).await?;
            assert_eq!(text, "login\nlast");
            Ok(())
        })
        .unwrap();
    }
}
