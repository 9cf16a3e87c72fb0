//! Accepts as many connections as the process may have, and closes those of clients that stall.

use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::JoinSet,
    time::{Instant, Sleep, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::files;

/// How long a connection may be idle or take for the head of a request. Longer than the minute for
/// which many proxies reuse one.
const IDLE: Duration = Duration::from_secs(75);
/// How long a client may leave a reply unread.
const STALL: Duration = Duration::from_secs(30);
/// The time for open requests after a stop.
const GRACE: Duration = Duration::from_secs(5);
/// The largest head of a request, and the most that is buffered for a connection.
const BUFFER: usize = 64 * 1024;
/// While there are too many connections: how long a new connection has for its first request, and
/// how often older connections are asked to close.
const CROWDED: Duration = Duration::from_millis(500);
/// How long a connection that is closed waits for data that is still on its way: at first, and
/// between two parts.
const LINGER: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// Serves HTTP/1.1 until `stop` completes, and then gives open requests five seconds.
///
/// Unlike `axum::serve`, it closes the connection of a client that sends no complete head of a
/// request for 75 seconds, or reads nothing of a reply for 30. It stays below the limit of open
/// files, and closes idle connections to make room for new ones.
pub async fn serve(listener: TcpListener, routes: Router, stop: impl Future<Output = ()>) {
    serve_at_most(files::connections(0), listener, routes, stop).await;
}

pub(crate) async fn serve_at_most(
    most: usize,
    listener: TcpListener,
    routes: Router,
    stop: impl Future<Output = ()>,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(IDLE)
        .max_buf_size(BUFFER);
    // Otherwise axum builds the service of a handler for each request.
    let service = TowerToHyperService::new(routes.with_state::<()>(()));

    let stopping = CancellationToken::new();
    let crowded = Arc::new(Notify::new());
    let mut connections = JoinSet::new();
    let mut stop = pin!(stop);
    let mut next_request = Instant::now();

    loop {
        let is_full = connections.len() >= most;
        if is_full && Instant::now() >= next_request {
            crowded.notify_waiters();
            next_request = Instant::now() + CROWDED;
        }

        let stream = tokio::select! {
            biased;
            () = &mut stop => break,
            Some(_) = connections.join_next() => continue,
            () = sleep(CROWDED), if is_full => continue,
            stream = accept(&listener), if !is_full => stream,
        };

        let io = TokioIo::new(Impatient {
            stream,
            stalled: None,
            closing: None,
        });
        let connection = http.serve_connection(io, service.clone());

        let stopping = stopping.child_token();
        let crowded = Arc::clone(&crowded);
        connections.spawn(async move {
            let mut connection = pin!(connection);
            let is_in_the_way = async {
                sleep(CROWDED).await;
                crowded.notified().await;
            };
            tokio::select! {
                biased;
                _ = &mut connection => return,
                _ = stopping.run_until_cancelled(is_in_the_way) => {}
            }

            // An idle connection closes at once, and a busy connection after its reply.
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        });
    }

    drop(listener);
    stopping.cancel();
    if timeout(GRACE, connections.join_all()).await.is_err() {
        tracing::warn!("closing connections whose requests did not end within {GRACE:?}");
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                // Fails only if the client is gone.
                let _ = stream.set_nodelay(true);
                return stream;
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// A connection whose writes fail once they have made no progress for [`STALL`].
struct Impatient<S> {
    stream: S,
    stalled: Option<Pin<Box<Sleep>>>,
    /// When the close has begun, and the end of the wait for more data.
    closing: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Impatient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Impatient<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        if written.is_ready() {
            self.stalled = None;
            return written;
        }

        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Discards what the client still sends. Unread data would reset the connection, and a client
    /// whose body was refused would never see why.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            stream, closing, ..
        } = &mut *self;
        if closing.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        let (began, quiet) =
            closing.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(LINGER.0))));

        let mut room = [0; 16 * 1024];
        loop {
            let mut buffer = ReadBuf::new(&mut room);
            match Pin::new(&mut *stream).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() && began.elapsed() < STALL => {
                    quiet.as_mut().reset(Instant::now() + LINGER.1);
                }
                Poll::Ready(_) => return Poll::Ready(Ok(())),
                Poll::Pending => return quiet.as_mut().poll(cx).map(Ok),
            }
        }
    }
}
