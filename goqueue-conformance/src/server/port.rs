//! Reserves TCP ports for test servers, across processes.

use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
};

use parking_lot::Mutex;

/// The ports for servers. They are below the ephemeral ports, since an outgoing connection could
/// otherwise take the port of a server while it starts or restarts.
const PORTS: Range<u16> = 20_000..22_700;
/// A Redis Cluster node also uses the port that is this much higher.
const BUS: u16 = 10_000;

/// A process reserves a TCP port by holding the UDP port with the same number.
static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a free port of 127.0.0.1 below 55,000. While this process runs, no call in any process
/// returns the port again.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let first = std::process::id() as usize % PORTS.len();

    for port in PORTS.cycle().skip(first).take(PORTS.len()) {
        if let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))
            && is_free(port)
            && is_free(port + BUS)
        {
            RESERVED.lock().push(socket);
            return port;
        }
    }

    panic!("no port in {PORTS:?} is free");
}
