//! Classes of errors, a silent service, and one queue that fails.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker, driver::Inspect};
use goqueue_sqs::SqsDriver;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{net::TcpListener, time::timeout};

use crate::support::*;

#[derive(Serialize, Deserialize)]
struct Any;

impl Job for Any {
    const NAME: &'static str = "any";
    const QUEUE: &'static str = "q";
}

impl Handler for Any {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

#[tokio::test]
async fn errors_are_classified_by_the_codes_on_the_wire() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let queue = client(&proxy.through(&url)).await;
    for (status, kind, is_transient) in [
        (
            "400 Bad\r\nx-amzn-query-error: KMS.ThrottlingException;Sender",
            "KmsThrottled",
            true,
        ),
        (
            "400 Bad\r\nx-amzn-query-error: KMS.DisabledException;Sender",
            "KmsDisabled",
            false,
        ),
        (
            "400 Bad\r\nx-amzn-query-error: KMS.AccessDeniedException;Sender",
            "KmsAccessDenied",
            false,
        ),
        ("400 Bad", "RequestTimeoutException", true),
        ("408 Request Timeout", "", true),
        ("502 Bad Gateway", "", true),
        ("403 Forbidden", "InvalidSecurity", false),
    ] {
        let body = json!({ "__type": format!("com.amazonaws.sqs#{kind}"), "message": "no" });
        proxy.answer(Instead {
            action: "SendMessageBatch",
            status,
            body: body.to_string(),
            times: usize::MAX,
        });
        let error = queue.enqueue(Any).await.unwrap_err();
        assert_eq!(error.is_transient(), is_transient, "{status}: {error}");
    }
}

#[tokio::test]
async fn credentials_that_are_unavailable_are_transient_and_refused_ones_are_not() {
    if ran_isolated(
        "faults::credentials_that_are_unavailable_are_transient_and_refused_ones_are_not",
    ) {
        return;
    }
    let check = async |sts: String, table: &str, is_transient: bool| {
        let url = format!(
            "sqs://us-east-1/?endpoint={sts}&sts_endpoint={sts}&access_key_id=k&secret_access_key=s\
             &role_arn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fjobs"
        );
        let error = SqsDriver::connect(&config(&url, table)).await.unwrap_err();
        assert_eq!(error.is_transient(), is_transient, "{error}");
    };
    let answered = async |status, code: &str, is_transient| {
        let body = format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>");
        check(answering(status, body).await.0, "", is_transient).await;
    };
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    tokio::join!(
        answered("503 Service Unavailable", "ServiceUnavailable", true),
        answered("400 Bad Request", "Throttling", true),
        answered("403 Forbidden", "AccessDenied", false),
        answered("403 Forbidden", "InvalidClientTokenId", false),
        check(
            format!("http://{}", silent.local_addr().unwrap()),
            "response_timeout = '1s'",
            true
        ),
    );
}

#[tokio::test]
async fn a_silent_service_fails_calls_and_work_resumes_after_it() {
    let url = MINISTACK.url(Kind::Standard);
    let (direct, proxy) = (client(&url).await, Proxy::before(&url).await);
    let config = config(&proxy.through(&url), "response_timeout = '2s'");
    let driver = loop {
        match SqsDriver::connect(&config).await {
            Ok(driver) => break driver,
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    };
    let jobs = Queue::new(driver.clone());
    let worker = Worker::builder(&jobs).only_registered().register::<Any>();
    let worker = worker
        .lease(std::time::Duration::from_secs(20))
        .build()
        .unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    until(|| proxy.polls() > 0).await;

    proxy.silence(true);
    proxy.reset();
    let name = queue("q");
    let calls = async { tokio::join!(jobs.enqueue(Any).into_future(), driver.stats(&name)) };
    let (enqueued, stats) = timeout(PATIENCE, calls).await.unwrap();
    assert!(enqueued.unwrap_err().is_transient() && stats.unwrap_err().is_transient());
    until(|| !proxy.requests("ReceiveMessage").is_empty()).await;

    // The worker's receive is never answered.
    proxy.silence(false);
    direct.enqueue(Any).await.unwrap();
    until(|| handle.stats().succeeded > 0).await;
}

#[tokio::test]
async fn a_queue_that_is_refused_does_not_stop_the_others() {
    let run = async |refused: &'static str, code: &'static str| {
        let url = MINISTACK.url(Kind::Standard);
        let (direct, proxy) = (client(&url).await, Proxy::before(&url).await);
        proxy.rewrite(move |action, request, reply| {
            if action == refused && request.to_string().contains("-locked") {
                *reply = json!({ "__type": code, "message": "no" });
            }
        });
        let worker = Worker::builder(&client(&proxy.through(&url)).await)
            .only_registered()
            .register::<Any>()
            .queue("locked", 1)
            .queue("q", 1)
            .build()
            .unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        for done in 1..=3 {
            until(|| proxy.polls() >= done).await;
            direct.enqueue(Any).await.unwrap();
            until(|| handle.stats().succeeded >= done as u64).await;
        }
    };
    tokio::join!(
        run("GetQueueUrl", "x#AccessDeniedException"),
        run("ReceiveMessage", "x#AccessDeniedException"),
        run("ReceiveMessage", "x#OverLimit")
    );
}
