//! The whole program, over HTTP and on a SQLite file.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{fs, path::Path, process::Stdio, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
    time::{sleep, timeout},
};

const PASSWORD: &str = "the-password-of-this-test";

struct Program {
    child: Child,
    address: String,
}

impl Program {
    async fn start(folder: &Path, args: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_shop"))
            .arg("--port=0")
            .args(args)
            .current_dir(folder)
            .env_remove("GOQUEUE_CONFIG")
            .env("GOQUEUE_WEB_PASSWORD", PASSWORD)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let line = lines.next_line().await.unwrap().unwrap();
        let address = line.split('/').nth(2).unwrap().to_owned();
        Self { child, address }
    }

    /// Returns the status code and the body.
    async fn send(&self, request: &str, body: &str) -> (u16, String) {
        let (host, length) = (&self.address, body.len());
        let request = format!(
            "{request} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {PASSWORD}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(host).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.trim().to_owned())
    }

    async fn wait_for(&self, path: &str, text: &str) {
        while !self.send(&format!("GET {path}"), "").await.1.contains(text) {
            sleep(Duration::from_millis(250)).await;
        }
    }

    async fn stop(mut self) {
        let id = Pid::from_raw(self.child.id().unwrap().try_into().unwrap());
        kill(id, Signal::SIGTERM).unwrap();
        assert!(self.child.wait().await.unwrap().success());
    }
}

async fn in_folder(name: &str, test: impl AsyncFnOnce(&Path)) {
    let folder =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("shop-{name}-{}", std::process::id()));
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    timeout(Duration::from_secs(120), test(&folder))
        .await
        .expect("the test hangs");
    fs::remove_dir_all(folder).unwrap();
}

#[tokio::test]
async fn accepted_work_is_finished_after_a_restart() {
    in_folder("restart", async |folder| {
        let shop = Program::start(folder, &["--no-demo"]).await;
        for (request, code) in [
            ("POST /tenants/unknown/orders/7", 404),
            ("POST /tenants/acme/orders/seven", 400),
            ("GET /orders/0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e", 404),
        ] {
            assert_eq!(shop.send(request, "").await.0, code, "{request}");
        }
        let import = shop
            .send("POST /tenants/acme/imports", "tea,450\ncup")
            .await;
        let order = shop.send("POST /tenants/acme/orders/7", "").await;
        assert_eq!((import.0, order.0), (202, 202));
        shop.stop().await;

        let shop = Program::start(folder, &["--no-demo"]).await;
        shop.wait_for(&import.1, "failed: 1 of 2").await;
        shop.wait_for(&order.1, "succeeded: 5 of 5").await;
        shop.stop().await;
    })
    .await;
}

#[tokio::test]
async fn the_dashboard_shows_the_bad_row_of_the_demo() {
    in_folder("demo", async |folder| {
        let shop = Program::start(folder, &[]).await;
        shop.wait_for("/jobs?queue=imports&state=dead", "expected PRODUCT,CENTS")
            .await;
        shop.stop().await;
    })
    .await;
}
