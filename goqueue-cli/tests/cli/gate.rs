//! A proxy that lets a test decide when each request of the command reaches its server.

use std::{process::Command, time::Duration};

use goqueue::Queue;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{jobs::counts, places::Place, program::PATIENCE};

/// A request that waits. Sending forwards it, and dropping closes its connection.
type Held = oneshot::Sender<()>;

pub(super) struct Gate {
    requests: mpsc::UnboundedReceiver<Held>,
    held: Option<Held>,
}

impl Gate {
    /// Returns a gate, and the command that connects through it.
    pub(super) async fn before(place: &Place, args: &[&str]) -> (Self, Command) {
        let (_, rest) = place.url.rsplit_once("://").unwrap();
        let authority = rest.split(['/', '?', '&']).next().unwrap();
        let target = authority.rsplit('@').next().unwrap().to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut command = place.command(args);
        command.env("GOQUEUE_DRIVER", place.url.replace(&target, &address));
        let (arrived, requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(&target).await.unwrap();
                tokio::spawn(forward(client, server, arrived.clone()));
            }
        });
        (
            Self {
                requests,
                held: None,
            },
            command,
        )
    }

    /// Forwards requests until the counts of queue `mail` differ from `before`, and holds the next
    /// one.
    pub(super) async fn hold_after_change(&mut self, queue: &Queue, before: (u64, u64)) {
        loop {
            let request = timeout(PATIENCE, self.requests.recv())
                .await
                .unwrap()
                .unwrap();
            if counts(queue).await != before {
                self.held = Some(request);
                return;
            }
            let _ = request.send(());
        }
    }

    /// Forwards each request after a delay.
    pub(super) async fn delay(mut self, by: Duration) {
        while let Some(request) = self.requests.recv().await {
            sleep(by).await;
            let _ = request.send(());
        }
    }

    /// Forwards all requests from now on.
    pub(super) fn open(mut self) {
        if let Some(request) = self.held.take() {
            let _ = request.send(());
        }
        tokio::spawn(async move {
            while let Some(request) = self.requests.recv().await {
                let _ = request.send(());
            }
        });
    }
}

async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    arrived: mpsc::UnboundedSender<Held>,
) {
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from_client.read(&mut bytes).await {
            // Progress is counted beside the operation, and must not be taken for its next request.
            if !String::from_utf8_lossy(&bytes[..count]).contains("AmazonSQS.GetQueue") {
                let (held, released) = oneshot::channel();
                arrived.send(held).ok()?;
                released.await.ok()?;
            }
            to_server.write_all(&bytes[..count]).await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        _ = requests => {}
        _ = io::copy(&mut from_server, &mut to_client) => {}
    }
}
