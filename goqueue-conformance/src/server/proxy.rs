//! A TCP proxy that injects connection faults.

use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::wrap::Faults;

const BUFFER: usize = 64 * 1024;
/// A reply is complete when the server has sent nothing for this time.
const SILENCE: Duration = Duration::from_millis(200);

/// A TCP proxy that can cut connections and lose calls or their replies.
///
/// It recognizes a call by a byte sequence in it: `EVALSHA` on Redis, `COMMIT` on MySQL. Calls that
/// arrive together are lost together, as are all pending replies of the connection.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    state: Arc<State>,
    listeners: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct State {
    call: &'static [u8],
    /// The server that replaces the original one.
    detour: Mutex<Option<String>>,
    refuses: AtomicBool,
    cut: watch::Sender<()>,
    /// The number of calls to lose before they reach the server, each with its connection.
    fail: AtomicUsize,
    /// The number of replies to lose, each with its connection.
    lose: AtomicUsize,
    /// The number of calls to cut in half, each with its connection.
    tear: AtomicUsize,
    /// The delay of each reply, in milliseconds.
    delay: AtomicU64,
}

impl Proxy {
    /// Starts a proxy on a port of 127.0.0.1 to `server`, a host and a port. A request that
    /// contains the bytes `call` is a call.
    ///
    /// # Panics
    /// When no port is free.
    pub async fn to(server: impl Into<String>, call: &'static [u8]) -> Self {
        let mut proxy = Self {
            port: 0,
            state: Arc::new(State {
                call,
                detour: Mutex::default(),
                refuses: AtomicBool::new(false),
                cut: watch::Sender::new(()),
                fail: AtomicUsize::new(0),
                lose: AtomicUsize::new(0),
                tear: AtomicUsize::new(0),
                delay: AtomicU64::new(0),
            }),
            listeners: Vec::new(),
        };

        proxy.port = proxy.listen((Ipv4Addr::LOCALHOST, 0), server.into()).await;
        proxy
    }

    /// Adds a proxy to another server on a local address such as 127.0.0.2. Faults apply to both,
    /// so the nodes of a cluster fail together.
    ///
    /// # Panics
    /// When the port is taken.
    pub async fn also_from(&mut self, address: (Ipv4Addr, u16), server: impl Into<String>) {
        self.listen(address, server.into()).await;
    }

    async fn listen(&mut self, address: (Ipv4Addr, u16), server: String) -> u16 {
        let bound = TcpListener::bind(address).await;
        let listener =
            bound.unwrap_or_else(|error| panic!("failed to listen on {address:?}: {error}"));
        let own = listener.local_addr().expect("a listener has an address");

        let state = Arc::clone(&self.state);
        self.listeners.push(tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Subscribe before reading `refuses`, so that no cut is missed.
                let cut = state.cut.subscribe();
                if !state.refuses.load(Ordering::SeqCst) {
                    let server = state
                        .detour
                        .lock()
                        .clone()
                        .unwrap_or_else(|| server.clone());
                    tokio::spawn(pass(client, server, Arc::clone(&state), cut));
                }
            }
        }));

        own.port()
    }

    /// Returns the port of the proxy on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends new connections to another server. Existing connections are kept.
    pub fn lead_to(&self, server: impl Into<String>) {
        *self.state.detour.lock() = Some(server.into());
    }

    /// Closes every connection, and refuses new ones until [`restore`](Proxy::restore).
    pub fn cut(&self) {
        self.state.refuses.store(true, Ordering::SeqCst);
        self.state.cut.send_replace(());
    }

    /// Accepts connections again after a cut.
    pub fn restore(&self) {
        self.state.refuses.store(false, Ordering::SeqCst);
    }

    /// Closes the connection instead of forwarding the call, for the next `calls` calls.
    pub fn fail_next(&self, calls: usize) {
        self.state.fail.store(calls, Ordering::SeqCst);
    }

    /// Forwards the call and closes the connection before the reply, for the next `calls` calls.
    pub fn lose_replies(&self, calls: usize) {
        self.state.lose.store(calls, Ordering::SeqCst);
    }

    /// Forwards half of the call and closes the connection, for the next `calls` calls.
    pub fn tear_next(&self, calls: usize) {
        self.state.tear.store(calls, Ordering::SeqCst);
    }

    /// Delays all replies by `by`, in whole milliseconds.
    pub fn slow_down(&self, by: Duration) {
        let millis = by.as_millis().try_into().unwrap_or(u64::MAX);
        self.state.delay.store(millis, Ordering::SeqCst);
    }
}

#[async_trait]
impl Faults for Proxy {
    async fn cut(&self) {
        self.cut();
    }

    async fn restore(&self) {
        self.restore();
    }

    async fn fail_next(&self, calls: usize) {
        self.fail_next(calls);
    }

    async fn lose_replies(&self, calls: usize) {
        self.lose_replies(calls);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        for listener in &self.listeners {
            listener.abort();
        }
    }
}

/// Forwards one connection in both directions, until it ends or is cut.
async fn pass(
    mut client: TcpStream,
    server: String,
    state: Arc<State>,
    mut cut: watch::Receiver<()>,
) {
    let also_cut = cut.clone();
    let Ok(mut server) = TcpStream::connect(server).await else {
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));

    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let is_doomed = AtomicBool::new(false);

    tokio::select! {
        biased;
        _ = cut.changed() => {}
        () = ask(from_client, to_server, &state, &is_doomed, &also_cut) => {}
        () = answer(from_server, to_client, &state, &is_doomed) => {}
    }
}

/// Forwards the client's requests. Sets `is_doomed` if the next reply has to be lost.
async fn ask(
    mut client: ReadHalf<'_>,
    mut server: WriteHalf<'_>,
    state: &State,
    is_doomed: &AtomicBool,
    cut: &watch::Receiver<()>,
) {
    // Keep the end of the forwarded bytes, because a call may arrive in two pieces.
    let mut buffer = vec![0; BUFFER];
    let mut kept = 0;

    while let Ok(read @ 1..) = client.read(&mut buffer[kept..]).await {
        // The cut is checked after the read, since another thread may cut and send while this loop
        // runs.
        if cut.has_changed().unwrap_or(true) {
            return;
        }

        let end = kept + read;
        let has_call = |window: &[u8]| window == state.call;
        if buffer[..end].windows(state.call.len()).any(has_call) {
            if used(&state.fail) {
                return;
            }
            if used(&state.tear) {
                let _ = server.write_all(&buffer[kept..kept + read / 2]).await;
                return;
            }
            if used(&state.lose) {
                is_doomed.store(true, Ordering::SeqCst);
            }
        }

        if server.write_all(&buffer[kept..end]).await.is_err() {
            return;
        }

        let keep = end.min(state.call.len() - 1);
        buffer.copy_within(end - keep..end, 0);
        kept = keep;
    }
}

/// Forwards the server's replies. Once `is_doomed` is set, discards the reply and returns.
async fn answer(
    mut server: ReadHalf<'_>,
    mut client: WriteHalf<'_>,
    state: &State,
    is_doomed: &AtomicBool,
) {
    let mut buffer = vec![0; BUFFER];
    while let Ok(read @ 1..) = server.read(&mut buffer).await {
        match state.delay.load(Ordering::SeqCst) {
            0 => {}
            delay => sleep(Duration::from_millis(delay)).await,
        }

        if is_doomed.load(Ordering::SeqCst) {
            // Read the whole reply, because a server may abort the call when the client is gone, as
            // MySQL does between two statements of one message.
            while let Ok(Ok(1..)) = timeout(SILENCE, server.read(&mut buffer)).await {}
            return;
        }

        if client.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

/// Decrements `left`, or returns false if it is zero.
fn used(left: &AtomicUsize) -> bool {
    let less = |left: usize| left.checked_sub(1);
    left.try_update(Ordering::SeqCst, Ordering::SeqCst, less)
        .is_ok()
}
