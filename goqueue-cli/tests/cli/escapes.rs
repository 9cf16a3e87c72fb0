//! No command passes control characters of jobs or arguments to the terminal.

use std::time::Duration;

use goqueue::{
    dead_letter::DeadReason,
    driver::{ClaimRequest, QueueShare, Settlement, Verdict},
};

use super::{
    jobs::mail,
    places::{Kind, Place},
};

const TEXT: &str = "red\u{1b}[31m\u{9b}2J\u{202e}";

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn control_characters_are_escaped() {
    let place = Place::new(Kind::Redis).await;
    let queue = place.queue().await;
    let job = queue
        .enqueue_raw("n", serde_json::json!([TEXT]))
        .queue("mail");
    let id = job.await.unwrap().id().to_string();
    let request = ClaimRequest::new(vec![QueueShare::new(mail(), 1)], Duration::from_secs(600));
    let lease = queue
        .driver()
        .claim(request)
        .await
        .unwrap()
        .remove(0)
        .jobs
        .remove(0)
        .lease;
    let verdict = Verdict::Dead {
        reason: DeadReason::Permanent,
        error: TEXT.into(),
    };
    queue
        .driver()
        .settle(vec![Settlement { lease, verdict }])
        .await
        .unwrap();
    queue.pause("mail").reason(TEXT).await.unwrap();
    for args in [
        &["cancel", "mail", &id][..],
        &["show", "mail", &id],
        &["dead", "show", "mail", &id],
        &["dead", "list", "mail"],
        &["dead", "list", "mail", "--json"],
        &["queues"],
        &["stats", "--watch", "--count", "1", "--json"],
        &["schedule", "next", TEXT],
    ] {
        let answer = place.run(args);
        let shown = answer.stdout + &answer.stderr;
        assert!(
            shown.contains("red\\u") && !shown.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{args:?}: {shown:?}"
        );
    }
    let letter = place.run(&["dead", "show", "mail", &id, "--json"]).json();
    assert_eq!(letter["error"], TEXT);
    assert_eq!(letter["payload"][0], TEXT);
    place.leave().await;
}
