//! A relay in front of a server, which counts requests and connections, and adds the time of a
//! round trip.
//!
//! It uses threads, since the timers of Tokio are too coarse for a millisecond.

#![allow(clippy::disallowed_methods, reason = "runs on threads that may block")]

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::protocol::{Protocol, Request};
use crate::sample::Failure;

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) requests: AtomicUsize,
    /// The requests to the state store.
    pub(super) state: AtomicUsize,
    pub(super) claims: AtomicUsize,
    /// The open connections.
    pub(super) connections: AtomicUsize,
    is_closed: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct Relay {
    address: SocketAddr,
    pub(super) counts: Arc<Counts>,
}

impl Relay {
    /// Starts a relay to the server of a URL. Also returns the URL that leads through the relay.
    pub(crate) fn before(
        url: &str,
        protocol: Protocol,
        delay: Duration,
    ) -> Result<(Self, String), Failure> {
        let after_scheme = url.split('/').nth(2).ok_or("the URL has no host")?;
        let address = after_scheme.rsplit('@').next().unwrap_or(after_scheme);
        let relay = Self::to(address.into(), protocol, delay)?;
        let url = url.replace(address, &relay.address.to_string());
        Ok((relay, url))
    }

    /// Returns the number of requests so far.
    pub(crate) fn requests(&self) -> usize {
        self.counts.requests.load(Relaxed)
    }

    fn to(server: String, protocol: Protocol, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, counts) = (listener.local_addr()?, Arc::<Counts>::default());
        let shared = Arc::clone(&counts);
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !shared.is_closed.load(Relaxed)) {
                let (server, protocol, counts) = (server.clone(), protocol.clone(), shared.clone());
                thread::spawn(move || {
                    counts.connections.fetch_add(1, Relaxed);
                    // The client reports what went wrong.
                    let _ = pass(&client, &server, protocol, delay, &counts);
                    counts.connections.fetch_sub(1, Relaxed);
                });
            }
        });
        Ok(Self { address, counts })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.counts.is_closed.store(true, Relaxed);
        // Ends the wait for a client.
        let _ = TcpStream::connect(self.address);
    }
}

/// Requests get the whole delay. That makes no difference for the time from an enqueue to its
/// handler.
fn pass(
    client: &TcpStream,
    server: &str,
    protocol: Protocol,
    delay: Duration,
    counts: &Counts,
) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (later, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::scope(|threads| {
        threads.spawn(|| {
            let _ = each_read(server, |bytes| { client }.write_all(bytes));
            client.shutdown(Shutdown::Both)
        });
        threads.spawn(move || {
            for (at, bytes) in delayed {
                thread::sleep(at.saturating_duration_since(Instant::now()));
                let _ = { server }.write_all(&bytes);
            }
            server.shutdown(Shutdown::Both)
        });
        let mut count = counter(protocol, counts);
        each_read(client, move |bytes| {
            if delay.is_zero() {
                { server }.write_all(bytes)?;
            } else {
                let sent = later.send((Instant::now() + delay, bytes.into()));
                sent.map_err(io::Error::other)?;
            }
            count(bytes);
            Ok(())
        })
    })
}

fn each_read(
    mut from: &TcpStream,
    mut pass: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; 32 * 1024];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => pass(&buffer[..length])?,
        }
    }
}

/// Returns a function that counts the requests in the next bytes of a connection.
fn counter(mut protocol: Protocol, counts: &Counts) -> impl FnMut(&[u8]) {
    let mut pending = Vec::new();
    move |bytes| {
        pending.extend_from_slice(bytes);
        while let Some((length, request)) = protocol.read(&pending) {
            pending.drain(..length);
            let Some(request) = request else { continue };
            counts.requests.fetch_add(1, Relaxed);
            match request {
                Request::Claim(queues) => counts.claims.fetch_add(queues, Relaxed),
                Request::State => counts.state.fetch_add(1, Relaxed),
                Request::Other => 0,
            };
        }
    }
}
