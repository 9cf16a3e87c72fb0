//! Large bodies and slow clients.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{Router, body::Body, routing::get};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use goqueue_serve::{Api, Tokens, serve};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::Instant,
};

use super::client::{Client, JOBS};

async fn listen(routes: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, routes, std::future::pending()));
    address
}

async fn begin(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn rest(mut stream: TcpStream) -> String {
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply
}

fn head(length: usize) -> String {
    format!(
        "{JOBS} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    )
}

#[tokio::test]
async fn an_endless_body_is_read_up_to_the_limit_and_not_at_all_without_a_token() {
    let mut client =
        Client::of(|queue| Api::new(queue, Tokens::new().enqueue("t")).max_body(10_000));
    for (token, status, chunks) in [("Bearer t", 413, 11), ("", 401, 0)] {
        let read = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read);
        let endless = stream::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(vec![b' '; 1_000])
        });
        client.header("authorization", token);
        assert_eq!(
            client.send(JOBS, Body::from_stream(endless)).await.status(),
            status
        );
        assert_eq!(read.load(Ordering::Relaxed), chunks);
    }
}

#[tokio::test]
async fn a_client_that_sends_all_of_a_refused_body_first_reads_why() {
    for (api, status) in [
        (Client::new().api, 413),
        (Api::new(&Client::new().queue, Tokens::new()), 401),
    ] {
        let address = listen(Router::new().fallback_service(api)).await;
        let body = " ".repeat(20 << 20);
        let reply = rest(begin(address, &(head(body.len()) + &body)).await).await;
        assert!(reply.starts_with(&format!("HTTP/1.1 {status}")), "{reply}");
    }
}

#[tokio::test]
async fn slow_clients_hold_up_no_other_and_are_closed() {
    let address = listen(Router::new().fallback_service(Client::new().api)).await;
    let began = Instant::now();
    let (mut heads, mut bodies) = (Vec::new(), Vec::new());
    for _ in 0..20 {
        heads.push(begin(address, "POST /v1/que").await);
        bodies.push(begin(address, &(head(100) + "{")).await);
    }
    let job = r#"{"name":"echo"}"#;
    let reply = rest(begin(address, &(head(job.len()) + job)).await).await;
    assert!(reply.starts_with("HTTP/1.1 201"), "{reply}");
    // No byte of this body is ever sent.
    let reply = rest(begin(address, &head(5 << 20)).await).await;
    assert!(reply.starts_with("HTTP/1.1 413"), "{reply}");

    tokio::time::pause();
    for stream in bodies {
        assert!(rest(stream).await.starts_with("HTTP/1.1 408"));
    }
    for stream in heads {
        assert_eq!(rest(stream).await, "");
    }
    assert!(began.elapsed() >= Duration::from_secs(75));
}

#[tokio::test]
async fn a_client_that_does_not_read_its_reply_is_closed() {
    // The receiver ends when the reply is dropped.
    let (sender, mut sent) = mpsc::unbounded_channel();
    let weak = sender.downgrade();
    let endless = move || async move {
        let sender = weak.upgrade().unwrap();
        let chunks = stream::repeat(Bytes::from(vec![0; 1 << 20]));
        Body::from_stream(chunks.map(move |chunk| sender.send(()).map(|()| chunk)))
    };
    let address = listen(Router::new().route("/", get(endless))).await;
    let began = Instant::now();
    let _client = begin(address, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
    sent.recv().await.unwrap();
    drop(sender);
    tokio::time::pause();
    while sent.recv().await.is_some() {}
    assert!(began.elapsed() >= Duration::from_secs(30));
}
