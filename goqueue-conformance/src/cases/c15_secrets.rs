//! No password, key or token ever appears in `Debug`, `Display`, logs or errors.

use std::fmt::{Debug, Display};

use goqueue_core::{Config, Queue, driver::DriverUrl};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe, logged},
};

/// A password that does not occur anywhere else, with characters that are special in URLs.
const PASSWORD: &str = "hunter2-Zx9@/?#%";

fn shows_none(what: &str, text: &str, secrets: &[String]) {
    let shown = secrets
        .iter()
        .filter(|secret| text.contains(secret.as_str()))
        .count();

    // Printing the text here would leak the secret.
    promise!(shown == 0, "{what} contains no secret"; "it contains {shown} of {}", secrets.len());
}

fn both(value: &(impl Debug + Display)) -> String {
    format!("{value} {value:?} {value:#?}")
}

/// Returns the password and the parts of it that a wrong parser would leave.
fn planted() -> Vec<String> {
    vec![
        PASSWORD.to_owned(),
        "hunter2".to_owned(),
        "Zx9".to_owned(),
        "tok-44".to_owned(),
    ]
}

pub(crate) async fn urls_contain_no_secret(_: &dyn Harness) {
    let urls = [
        format!("redis://user:{PASSWORD}@localhost:6379/0"),
        format!("rediss://:{PASSWORD}@localhost"),
        format!("mysql://root:{PASSWORD}@localhost/db?ssl-key=tok-44"),
        "sqs://eu-west-1/prefix-?secret_access_key=tok-44".to_owned(),
        format!("{PASSWORD} without a scheme"),
        format!("unheard-of://user:{PASSWORD}@host"),
    ];

    for url in urls {
        let scheme = url.split(':').next().unwrap_or_default().to_owned();
        let parsed = DriverUrl::new(&url);
        shows_none("a driver URL", &both(&parsed), &planted());

        let config = Config::default().with_driver(parsed);
        shows_none(
            "a configuration",
            &format!("{config:?} {config:#?}"),
            &planted(),
        );

        // No driver has these schemes.
        if scheme.starts_with("unheard-of") || scheme.contains("without") {
            let error = Queue::connect(&config).await.err();
            let Some(error) = error else {
                panic!(
                    "expected: connecting to a URL with an unknown scheme returns an error\nhappened: it connected"
                )
            };
            shows_none(
                "the error for a URL with an unknown scheme",
                &both(&error),
                &planted(),
            );
        }
    }
}

pub(crate) async fn debug_output_contains_no_secret(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let secrets = h.secrets();
    let queue = b.queue();
    let worker = b.worker(|w| w);

    shows_none(
        "a driver",
        &format!("{:?} {:#?}", b.driver, b.driver),
        &secrets,
    );
    shows_none("a queue", &format!("{queue:?} {queue:#?}"), &secrets);
    shows_none("a worker", &format!("{:?}", worker.handle), &secrets);

    worker.stop(b.patience()).await;
}

pub(crate) async fn errors_and_logs_contain_no_secret(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let secrets = h.secrets();
    let (line, faults) = h.faulty(&b.store).await;
    let worker = b.worker_on(std::sync::Arc::clone(&line), |w| w);
    b.enqueue(Probe::succeeding("job")).await;
    b.records.ended(1, b.patience()).await;

    faults.cut().await;
    let queue = b.impatient(line, b.lease());
    let failed = [
        queue.enqueue(Probe::succeeding("job")).await.err(),
        queue.ping().await.err(),
    ];

    for error in failed {
        let Some(error) = error else {
            panic!("expected: a call without a connection returns an error\nhappened: it succeeded")
        };
        shows_none(
            "the error of a call without a connection",
            &both(&error),
            &secrets,
        );
    }

    b.elapse(b.lease()).await;
    worker.stop(b.patience()).await;

    for secret in secrets.iter().chain(&planted()) {
        let lines = logged(secret).len();
        promise!(lines == 0, "the log contains no secret"; "{lines} lines contain one");
    }
}
