//! `goqueue move`.

use super::{
    jobs::three_die,
    places::{Kind, Place},
    program::closed,
    schema::compare_fields,
};

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_backlog_moves_after_confirmation() {
    let (old, new) = (
        Place::new(Kind::Sqlite).await,
        Place::new(Kind::Redis).await,
    );
    let queue = old.queue().await;
    three_die(&queue).await;
    queue.enqueue_raw("n", "1").queue("images").await.unwrap();
    queue.pause("images").await.unwrap();
    let to = new.config.to_str().unwrap();

    let asked = old.run(&["move", "--to-config", to]).refused(2);
    assert!(
        asked.contains("this moves 1 job and 3 dead letters to `redis://"),
        "{asked}"
    );
    assert!(
        asked.contains("`images` is paused only in the source"),
        "{asked}"
    );
    let moved = old.run(&["move", "mail", "--to-config", to, "--yes"]).out();
    assert_eq!(moved, "moved 0 jobs and 3 dead letters\n");
    let moved = old.run(&["move", "--to-config", to, "--yes"]).out();
    assert_eq!(moved, "moved 1 job and 0 dead letters\n");
    let moved = new.run(&["move", "--to", &old.url, "--yes"]).out();
    assert_eq!(moved, "moved 1 job and 3 dead letters\n");
    tokio::join!(old.leave(), new.leave());
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn unfit_targets_leave_the_jobs_in_the_source() {
    let (old, sqs) = (Place::new(Kind::Sqlite).await, Place::new(Kind::Sqs).await);
    old.queue()
        .await
        .enqueue_raw("n", "1")
        .unique_key("u")
        .await
        .unwrap();
    for (url, expected) in [
        (old.url.replace("jobs.db", "./jobs.db"), "the same backend"),
        ("memory://".into(), "would lose the jobs"),
        (closed("redis://:hunter2@CLOSED"), "target: "),
    ] {
        let said = old.run(&["move", "--to", &url, "--yes"]).refused(1);
        assert!(
            said.contains(expected) && !said.contains("hunter2"),
            "{said}"
        );
    }
    let answer = old.run(&["move", "--to", &sqs.url, "--yes", "--json"]);
    assert_eq!(answer.code, Some(1), "{answer:?}");
    let report = serde_json::from_str(&answer.stdout).unwrap();
    compare_fields("goqueue move --json", &report);
    assert_eq!(
        report["left"][0]["reason"],
        "driver `sqs` does not support unique_key"
    );
    tokio::join!(old.leave(), sqs.leave());
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_limit_is_carried_or_reported() {
    let (old, new, sqs) = tokio::join!(
        Place::new(Kind::Sqlite),
        Place::new(Kind::Redis),
        Place::new(Kind::Sqs)
    );
    let limit = goqueue::limit::Limit::new(["mail"]).concurrency(1);
    old.queue()
        .await
        .set_limit("api", limit.clone())
        .await
        .unwrap();

    let said = old.run(&["move", "--to", &sqs.url, "--yes"]).stderr;
    assert!(
        said.contains("warning: did not carry limit `api`: the target has no state store"),
        "{said}"
    );
    let to = new.config.to_str().unwrap();
    let said = old.run(&["move", "--to-config", to, "--yes"]).stderr;
    assert!(said.contains("note: carried limit `api`"), "{said}");
    assert_eq!(new.queue().await.limits().await.unwrap()[0].limit, limit);
    tokio::join!(old.leave(), new.leave(), sqs.leave());
}
