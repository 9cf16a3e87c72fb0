//! `goqueue serve` drains a full Redis, although the endpoint enqueues a job for each of its own.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::Arc,
    thread,
    time::Duration,
};

use goqueue::{Config, Queue, QueueName};
use goqueue_conformance::server::PrivateServer;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    program::{PATIENCE, goqueue},
    serve::Served,
};

const ENQUEUE: &str = "POST /v1/queues/pages/jobs";
const SUCCESSOR: &str = r#"{"name": "page.index"}"#;

async fn start_redis() -> PrivateServer {
    let mut redis = PrivateServer::new("redis");
    let port = redis.port();
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]);
    command.args(["--save", "", "--dir"]).arg(redis.dir());
    redis.launch(&mut command);

    let listens = || async move { TcpStream::connect(("127.0.0.1", port)).is_ok() };
    redis.until(PATIENCE, listens).await;
    redis
}

/// Answers one request. A `page.fetch` fails unless its successor is stored.
fn run_job(stream: &TcpStream, api: &Served) {
    let mut request = BufReader::new(stream);
    let head = request.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "));
    let Some(length) = length else { return };
    let job: Value = serde_json::from_reader(request.take(length.parse().unwrap())).unwrap();

    let mut status = 200;
    if job["name"] == "page.fetch" {
        let header = format!("Goqueue-Job: {}\r\n", job["id"].as_str().unwrap());
        (status, _) = api.ask(ENQUEUE, &header, SUCCESSOR);
    }

    let reply = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    { stream }.write_all(reply.as_bytes()).unwrap();
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn endpoints_that_enqueue_drain_a_full_redis() {
    let redis = start_redis().await;
    let url = format!("redis://127.0.0.1:{}", redis.port());
    let queue = Queue::connect(&Config::default().with_driver(&*url)).await;
    let queue = queue.unwrap();
    let pages = vec![json!("x".repeat(4_000)); 100];
    let pages = queue.enqueue_all_raw("page.fetch", pages);
    pages.queue("pages").await.unwrap();

    let mut admin = TcpStream::connect(("127.0.0.1", redis.port())).unwrap();
    admin.write_all(b"CONFIG SET maxmemory 1\r\n").unwrap();
    admin.read_exact(&mut [0; 5]).unwrap();

    let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = endpoint.local_addr().unwrap();
    let mut serve = goqueue();
    serve
        .args(["serve", "--listen", "127.0.0.1:0"])
        .env("GOQUEUE_DRIVER", url)
        .env("GOQUEUE_FORWARD__PAGES__JOBS", "page.*")
        .env("GOQUEUE_FORWARD__PAGES__QUEUES", "pages")
        .env("GOQUEUE_FORWARD__PAGES__URL", format!("http://{address}/"));
    let served = Arc::new(Served::by(serve));
    let api = Arc::downgrade(&served);
    thread::spawn(move || {
        for stream in endpoint.incoming() {
            let Some(api) = api.upgrade() else { return };
            run_job(&stream.unwrap(), &api);
        }
    });

    let inspect = queue.inspect().unwrap();
    let name = QueueName::new("pages").unwrap();
    let drained = async {
        while inspect.stats(&name).await.unwrap() != Default::default() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, drained).await.unwrap();

    assert_eq!(served.ask(ENQUEUE, "", SUCCESSOR).0, 503);
    assert_eq!(served.ask(ENQUEUE, "Goqueue-Job: 7\r\n", SUCCESSOR).0, 400);
}
