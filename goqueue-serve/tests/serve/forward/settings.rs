//! `[forward.*]`, the settings of an endpoint, and HTTPS.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    sync::Arc,
};

use goqueue_conformance::server::Certificates;
use goqueue_core::{Config, JobOutcome, Queue, Result, Worker, WorkerBuilder};
use goqueue_serve::{Endpoint, Forward, forward};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use super::{PUBLIC_URL, Rig, SECRET};

fn configured(queue: &Queue, toml: &str) -> Result<Option<WorkerBuilder>> {
    forward::worker(&queue.with_config(Config::from_toml(toml)?), PUBLIC_URL)
}

#[tokio::test]
async fn the_tables_make_a_worker_for_their_queues() {
    let (rig, files) = (Rig::new().await, Certificates::for_localhost());
    assert!(configured(&rig.queue, "").unwrap().is_none());
    let secret = files.ca().with_file_name("secret");
    fs::write(&secret, format!("# old\n{SECRET}\r\nwhsec_{SECRET}AAAA\n")).unwrap();
    let toml = format!(
        "[worker]\nqueues = {{ mail = 1, ocr = 3 }}
         [forward.ocr]\njobs = 'ocr.*'\nqueues = ['ocr']\nurl = '{0}'\nsecret = {secret:?}
         [forward.rest]\njobs = '*'\nqueues = 'a, ocr'\nurl = '{0}'",
        rig.url()
    );
    let builder = configured(&rig.queue, &toml).unwrap().unwrap();
    assert!(format!("{builder:?}").contains(r#"queues: [("a", 1), ("ocr", 3)]"#));
    rig.start_with(builder);

    rig.queue
        .enqueue_raw("ocr.page", "1")
        .queue("ocr")
        .await
        .unwrap();
    let signed = rig.call().await;
    assert_eq!(signed.headers["webhook-signature"].split(' ').count(), 2);
    assert!(
        signed
            .callback()
            .starts_with(&format!("{PUBLIC_URL}v1/callbacks/"))
    );
    rig.queue
        .enqueue_raw("other", "1")
        .queue("a")
        .await
        .unwrap();
    assert!(!rig.call().await.headers.contains_key("webhook-signature"));
}

#[tokio::test]
async fn headers_come_from_files_and_a_wrapped_key_is_one_key() {
    use base64::{Engine, prelude::BASE64_STANDARD};

    let (rig, files) = (Rig::new().await, Certificates::for_localhost());
    let [secret, token] = ["secret", "token"].map(|name| files.ca().with_file_name(name));
    let key = BASE64_STANDARD.encode([7; 64]);
    fs::write(
        &secret,
        format!("{}\n{}\n{SECRET}\n", &key[..64], &key[64..]),
    )
    .unwrap();
    fs::write(&token, "Bearer abc\r\n").unwrap();
    let toml = format!(
        "[forward.ocr]\njobs = '*'\nurl = '{}'\nsecret = {secret:?}
         headers.X-Team = 'ocr'\nheader_files.Authorization = {token:?}",
        rig.url()
    );
    rig.start_with(configured(&rig.queue, &toml).unwrap().unwrap());
    rig.enqueue(1).await;
    let headers = rig.call().await.headers;
    assert_eq!(
        [&headers["x-team"], &headers["authorization"]],
        ["ocr", "Bearer abc"]
    );
    assert_eq!(headers["webhook-signature"].split(' ').count(), 2);
}

#[tokio::test]
async fn an_invalid_setting_is_named_and_no_secret_is_shown() {
    let (rig, files) = (Rig::new().await, Certificates::for_localhost());
    let file = |name: &str, text: &str| {
        let path = files.ca().with_file_name(name);
        fs::write(&path, text).unwrap();
        format!("{path:?}")
    };
    let (http, https) = ("url = 'http://127.0.0.1:1'", "url = 'https://127.0.0.1:1'");
    for (lines, key, problem) in [
        ("url = 'localhost:9000'".into(), "url", "`http` or `https`"),
        (
            "url = 'http://me:hunter2@localhost'".into(),
            "url",
            "without a user",
        ),
        (format!("{http}\nqueues = []"), "queues", "at least one"),
        (format!("{http}\nqueues = ['a b']"), "queues", "got `a b`"),
        (
            format!("{http}\ncallback_timeout = '0s'"),
            "callback_timeout",
            "at least 1ms",
        ),
        (
            format!("{http}\nsecret = 'hunter2'"),
            "secret",
            "cannot be read",
        ),
        (
            format!("{http}\nsecret = {}", file("a", "\n")),
            "secret",
            "empty file",
        ),
        (
            format!("{http}\nsecret = {}", file("e", "#hunter2")),
            "secret",
            "only comments",
        ),
        (
            format!("{http}\nsecret = {}", file("f", "null")),
            "secret",
            "got 3 bytes",
        ),
        (
            format!("{http}\nsecret = {}", file("b", "hunter2!")),
            "secret",
            "not base64",
        ),
        (
            format!("{http}\nsecret = {}", file("c", "hunter22")),
            "secret",
            "got 6 bytes",
        ),
        (
            format!("{https}\nca_file = {}", file("d", "text")),
            "ca_file",
            "as PEM",
        ),
        (
            format!("{http}\nca_file = {:?}", files.ca()),
            "url",
            "expected `https`",
        ),
        (
            format!("{http}\nmax_accepted = 0"),
            "max_accepted",
            "1 to 10000",
        ),
        (
            format!("{http}\nheaders.webhook-id = 'hunter2'"),
            "headers",
            "does not set itself",
        ),
        (
            format!("{http}\nheaders.a = \"hunter2\\n\""),
            "headers",
            "one line",
        ),
        (
            format!("{http}\nheader_files.a = {}", file("g", "null")),
            "header_files",
            "one value",
        ),
        (format!("{http}\nqueue = 'a'"), "queue", "unknown field"),
    ] {
        let toml = format!("[forward.ocr]\njobs = '*'\n{lines}");
        let error = configured(&rig.queue, &toml).unwrap_err().to_string();
        let is_named = error.starts_with(&format!("config key `forward.ocr.{key}`"));
        assert!(
            is_named && error.contains(problem) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let endpoint = rig.endpoint().secret("hunter2!");
    assert!(!format!("{endpoint:?}").contains("hunter2"));
    let error = Worker::builder(&rig.queue)
        .forward("*", endpoint)
        .build()
        .unwrap_err();
    assert!(
        error.to_string().starts_with("invalid setting `secret`"),
        "{error}"
    );
}

/// Replies to requests over TLS with 200, and returns its port.
fn serve_tls(certificates: &Certificates) -> u16 {
    let chain = vec![CertificateDer::from_pem_file(certificates.cert()).unwrap()];
    let key = PrivateKeyDer::from_pem_file(certificates.key()).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = Arc::new(config.with_single_cert(chain, key).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = StreamOwned::new(connection, stream.unwrap());
            if stream.read(&mut [0; 4096]).is_ok() {
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n7")
                    .unwrap();
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
    });
    port
}

#[tokio::test]
async fn https_needs_a_trusted_certificate_for_the_host() {
    // The provider of the program.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let [own, other] = [(); 2].map(|()| Certificates::for_localhost());
    let port = serve_tls(&own);
    for (host, authority, is_trusted) in [
        ("localhost", &other, false),
        ("127.0.0.1", &own, false),
        ("localhost", &own, true),
    ] {
        let mut rig = Rig::new().await;
        let endpoint = Endpoint::new(format!("https://{host}:{port}/"));
        let worker = rig.start(endpoint.ca(fs::read(authority.ca()).unwrap()));
        let id = rig.enqueue(1).await;
        let (outcome, _) = rig.run().await;
        if is_trusted {
            assert_eq!(
                (outcome, &*rig.output(id).await),
                (JobOutcome::Succeeded, "7")
            );
        } else {
            let state = format!("{:?}", worker.endpoints()[0].state);
            assert!(state.contains("invalid peer certificate"), "{state}");
            worker.abort();
        }
    }
}
