//! What a request contains, and what each reply does.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine, prelude::BASE64_STANDARD};
use goqueue_core::{JobOutcome, dead_letter::DeadReason, state::MAX_OUTPUT};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::json;
use sha2::Sha256;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{HANG, HOUR, RETRIED, Rig, SECRET};

const PERMANENT: JobOutcome = JobOutcome::Dead(DeadReason::Permanent);
const EXHAUSTED: JobOutcome = JobOutcome::Dead(DeadReason::Exhausted);

#[tokio::test]
async fn a_request_has_the_job_unchanged_with_its_trace_and_a_signature() {
    let rig = Rig::new().await;
    rig.start(
        goqueue_serve::Endpoint::new(rig.url())
            .secret(SECRET)
            .header("Authorization", "Bearer t"),
    );
    let payload = r#"{"z":9007199254740993,"a":1.50,"é":"\u00e9"}"#;
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let job = rig
        .queue
        .enqueue_raw("ocr.page", payload)
        .header("traceparent", trace);
    let job = job
        .header("tracestate", "bad\nvalue")
        .header("host", "other");
    let id = job.await.unwrap().id().to_string();

    let call = rig.call().await;
    assert_eq!(call.head, "POST /jobs?a=1 HTTP/1.1\r\n");
    assert!(
        call.body.contains(&format!(r#""payload":{payload},"#)),
        "{}",
        call.body
    );
    let mut body = call.json();
    body["payload"].take();
    assert!(body["enqueued_at"].take().is_u64());
    let headers = json!({"traceparent": trace, "tracestate": "bad\nvalue", "host": "other"});
    let expected = json!({
        "id": id, "name": "ocr.page", "queue": "default", "attempt": 1, "payload": null, "headers": headers, "callback": null,
        "max_attempts": 25, "last_attempt": false, "enqueued_at": null, "timeout_ms": null, "callback_timeout_ms": null,
        "tags": [], "batch": null, "workflow": null,
    });
    assert_eq!(body, expected);
    let header = |name: &str| call.headers[name].as_str();
    assert_eq!(
        header("host"),
        rig.listener.local_addr().unwrap().to_string()
    );
    assert_eq!([header("traceparent"), header("webhook-id")], [trace, &id]);
    assert_eq!(header("content-type"), "application/json");
    assert_eq!(header("authorization"), "Bearer t");
    let sent = UNIX_EPOCH + Duration::from_secs(header("webhook-timestamp").parse().unwrap());
    assert!(sent.elapsed().unwrap() < HANG);
    let expected = signature(SECRET, &id, header("webhook-timestamp"), &call.body);
    assert_eq!(header("webhook-signature"), expected);
}

fn signature(key: &str, id: &str, timestamp: &str, body: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(&BASE64_STANDARD.decode(key).unwrap()).unwrap();
    let mac = mac.chain_update(format!("{id}.{timestamp}.{body}"));
    format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
}

/// The example that the libraries of Standard Webhooks test with.
#[test]
fn the_published_example_has_the_published_signature() {
    let (key, id) = (
        "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
    );
    assert_eq!(
        signature(key, id, "1614265330", r#"{"test": 2432232314}"#),
        "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
    );
}

#[tokio::test]
async fn the_body_of_a_success_is_the_output() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let largest = format!("\"{}\"", "x".repeat(MAX_OUTPUT - 2));
    for (status, body, output) in [
        (
            "200 OK",
            "{\"n\": 9007199254740993}\n",
            r#"{"n": 9007199254740993}"#,
        ),
        ("200 OK", "all \"done\"", r#""all \"done\"""#),
        ("200 OK", &largest, &largest),
        ("200 OK", "", "null"),
        ("204 No Content", "", "null"),
        ("201 Created", "7", "7"),
        ("299 X", "", "null"),
        ("200 OK\r\ncontent-type: text/html", "2027", r#""2027""#),
        ("200 OK\r\ncontent-type: text/plain", "null", r#""null""#),
        ("200 OK\r\ncontent-type: Application/JSON; a=b", "7", "7"),
        ("200 OK\r\ncontent-type: application/hal+json", "{}", "{}"),
    ] {
        let id = rig.enqueue(1).await;
        rig.call().await.reply(status, body).await;
        assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
        assert_eq!(rig.output(id).await, output);
    }
}

#[tokio::test]
async fn every_other_status_is_retried_and_no_redirect_is_followed() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let statuses = Vec::from_iter((300..600).filter(|code| *code != 422));
    rig.enqueue(statuses.len() as u32 + 1).await;
    for (code, attempt) in statuses.into_iter().zip(1..) {
        let call = rig.call().await;
        assert!(call.head.starts_with("POST /jobs?") && call.json()["attempt"] == attempt);
        call.reply(&format!("{code} X\r\nlocation: /elsewhere"), "")
            .await;
        let (outcome, error) = rig.run().await;
        assert_eq!(outcome, RETRIED, "{code}");
        assert!(
            error.starts_with(&format!("endpoint answered {code}")),
            "{error}"
        );
    }
    rig.call()
        .await
        .reply("500 X\r\nretry-after: 60", "no\0disk\n")
        .await;
    let error = "endpoint answered 500 Internal Server Error: no disk";
    assert_eq!(rig.run().await, (EXHAUSTED, error.into()));
}

#[tokio::test]
async fn a_refusal_and_an_output_that_cannot_be_stored_are_permanent() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    for (status, body, error) in [
        ("422 X", &b"no such page"[..], ": no such page"),
        ("200 OK", b"\xff", "is not UTF-8"),
        (
            "200 OK\r\ncontent-type: application/json",
            br#"{"n": NaN}"#,
            "`Content-Type` says: expected value at line 1 column 7",
        ),
        ("200 OK", &[b'1'; MAX_OUTPUT + 1], "limit is 49152 bytes"),
    ] {
        rig.enqueue(5).await;
        rig.call().await.reply(status, body).await;
        let run = rig.run().await;
        assert!(run.0 == PERMANENT && run.1.ends_with(error), "{run:?}");
    }
}

#[tokio::test]
async fn an_output_that_nothing_keeps_does_no_harm() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    for body in [&b"\xff"[..], &[b'1'; MAX_OUTPUT * 2]] {
        rig.queue.enqueue_raw("ocr.page", "1").await.unwrap();
        rig.call().await.reply("200 OK", body).await;
        assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
    }
}

#[tokio::test]
async fn only_a_422_that_fastapi_makes_by_itself_is_retried() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(5).await;
    let of_model =
        r#"{"detail":[{"type":"missing","loc":["body","page"],"msg":"Field required"}]}"#;
    for (body, outcome) in [
        (of_model, RETRIED),
        (r#"{"detail":"no such page"}"#, PERMANENT),
    ] {
        rig.call().await.reply("422 X", body).await;
        assert_eq!(rig.run().await.0, outcome);
    }
}

#[tokio::test]
async fn retry_after_snoozes_without_an_attempt() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let date = httpdate::fmt_http_date(SystemTime::now() + HOUR);
    for (status, after, seconds) in [
        (429, "3600", 3600..=3600),
        (429, &date, 3500..=3600),
        (429, "18446744073709551615", 86_400..=86_400),
        (429, "0", 1..=1),
    ] {
        rig.enqueue(1).await;
        rig.call()
            .await
            .reply(&format!("{status} X\r\nretry-after: {after}"), "")
            .await;
        let run = rig.run().await;
        assert!(
            matches!(run.0, JobOutcome::Snoozed(time) if seconds.contains(&time.as_secs())),
            "{run:?}"
        );
    }
    let call = rig.call().await;
    assert_eq!(call.json()["attempt"], 1);
    call.reply("429 X\r\nretry-after: soon", "").await;
    assert_eq!(rig.run().await.0, EXHAUSTED);
}

#[tokio::test]
async fn a_broken_connection_is_retried() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(5).await;
    let reset = rig.call().await.stream;
    reset.set_zero_linger().unwrap();
    drop(reset);
    let run = rig.run().await;
    assert!(
        run.0 == RETRIED && run.1.starts_with("no reply from the endpoint: "),
        "{run:?}"
    );
    for (bytes, error) in [
        ("", "no reply"),
        ("SSH-2.0\r\n", "no reply"),
        (
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n12",
            "failed to read the reply",
        ),
    ] {
        rig.call()
            .await
            .stream
            .write_all(bytes.as_bytes())
            .await
            .unwrap();
        let run = rig.run().await;
        assert!(run.0 == RETRIED && run.1.starts_with(error), "{run:?}");
    }
    rig.call().await.reply("204 X", "").await;
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
}

#[tokio::test]
async fn a_long_traceback_keeps_its_last_line() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(1).await;
    let frames = "\n  File \"app.py\"".repeat(500);
    let body = format!("Traceback{frames}\nKeyError: 'id'\n");
    rig.call().await.reply("500 X", &body).await;
    let (_, error) = rig.run().await;
    assert!(
        error.len() < 1_200 && error.contains("Traceback"),
        "{error}"
    );
    assert!(error.ends_with("…\nKeyError: 'id'"), "{error}");
}

#[tokio::test]
async fn an_endless_reply_is_cut_off() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    for (start, outcome) in [
        ("200 OK\r\n\r\n", PERMANENT),
        ("422 X\r\n\r\n", PERMANENT),
        ("500 X\r\n\r\n", EXHAUSTED),
        ("200 OK\r\nendless: ", EXHAUSTED),
    ] {
        rig.enqueue(1).await;
        let mut stream = rig.call().await.stream;
        stream
            .write_all(format!("HTTP/1.1 {start}").as_bytes())
            .await
            .unwrap();
        let mut chunks = 0;
        let write = async {
            while stream.write_all(&[b'1'; 1 << 16]).await.is_ok() {
                chunks += 1;
            }
        };
        timeout(HANG, write).await.unwrap();
        // Only the buffers of the sockets have taken more than the limit.
        assert!(chunks < 1_000, "{chunks}");
        let run = rig.run().await;
        assert!(run.0 == outcome && run.1.len() < 1_200, "{run:?}");
    }
}

#[tokio::test]
async fn the_timeout_of_the_job_ends_its_request() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let job = rig.queue.enqueue_raw("ocr.page", "1").max_attempts(1);
    job.timeout(Duration::from_millis(50)).await.unwrap();
    assert_eq!(rig.run().await, (EXHAUSTED, "timed out after 50ms".into()));
}

#[tokio::test]
async fn a_request_without_a_reply_ends_after_half_an_hour() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(1).await;
    let _unanswered = rig.call().await;

    tokio::time::pause();
    tokio::time::sleep(Duration::from_mins(30)).await;
    let (outcome, error) = rig.run().await;
    assert_eq!(outcome, EXHAUSTED);
    assert!(
        error.starts_with("stopped after 30m without a reply;"),
        "{error}"
    );
}

#[tokio::test]
async fn a_reply_to_an_unread_request_does_not_hold_up_the_next_job() {
    let mut rig = Rig::new().await;
    // More than the buffers of both sockets hold.
    let payload = format!("\"{}\"", "x".repeat(7_000_000));
    rig.queue.enqueue_raw("ocr.page", payload).await.unwrap();
    rig.start(rig.endpoint());
    let mut unread = loop {
        let mut stream = timeout(HANG, rig.listener.accept())
            .await
            .unwrap()
            .unwrap()
            .0;
        if stream.read_u8().await.is_ok() {
            break stream;
        }
    };
    let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
    unread.write_all(reply).await.unwrap();
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);

    rig.enqueue(1).await;
    rig.call().await.reply("200 OK", "").await;
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
}
