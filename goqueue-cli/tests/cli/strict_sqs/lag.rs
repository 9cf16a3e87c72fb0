//! Counts that are a minute old fail no command.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use serde_json::Value;
use tokio::time::Instant;

use super::{Account, page};
use crate::{
    jobs::counts,
    places::{Kind, Place, on_backends},
    web::Web,
};

const VISIBLE: &str = "ApproximateNumberOfMessages";
const HIDDEN: &str = "ApproximateNumberOfMessagesNotVisible";

/// Answers with the oldest counts of the last minute. They show all messages as hidden, as if they
/// were taken during a listing.
fn lag(account: &Account) {
    let mut history = HashMap::<Value, VecDeque<(Instant, Value)>>::new();
    account.proxy.rewrite(move |_, call, reply| {
        let mut current = reply["Attributes"].clone();
        let number = |name: &str| current[name].as_str()?.parse::<u64>().ok();
        let (Some(visible), Some(hidden)) = (number(VISIBLE), number(HIDDEN)) else {
            return;
        };
        current[VISIBLE] = "0".into();
        current[HIDDEN] = (visible + hidden).to_string().into();

        let past = history.entry(call["QueueUrl"].clone()).or_default();
        past.retain(|(at, _)| at.elapsed() < Duration::from_secs(60));
        past.push_back((Instant::now(), current));
        reply["Attributes"] = past[0].1.clone();
    });
}

fn listed(account: &Account) -> Vec<Value> {
    let list = account.run("dead list mail --json").json();
    list["dead_letters"].as_array().unwrap().clone()
}

async fn retry_one_and_then(kind: Kind, delete: &str) {
    let account = Account::new(kind, 4, None).await;
    lag(&account);

    let letters = listed(&account);
    let id = letters[0]["id"].as_str().unwrap();
    account.run(&format!("dead retry mail {id}")).out();

    assert_eq!(listed(&account).len(), 3);
    account
        .run("dead retry mail --reason exhausted --dry-run")
        .out();
    let (status, text) = page(&Web::start(&account.place, &[]), "view=failures").await;
    assert!(status == 200 && text.contains("post office"), "{text}");

    account.run(delete).out();
    assert_eq!(counts(&account.direct).await, (1, 0));
    account.place.leave().await;
}

on_backends!(the_rest_is_deleted_by_a_condition: sqs);
async fn the_rest_is_deleted_by_a_condition(kind: Kind) {
    retry_one_and_then(kind, "dead delete mail --reason exhausted --yes").await;
}

on_backends!(the_rest_is_purged: sqs_fifo);
async fn the_rest_is_purged(kind: Kind) {
    retry_one_and_then(kind, "dead purge mail --yes").await;
}

on_backends!(a_move_succeeds: sqs);
async fn a_move_succeeds(kind: Kind) {
    let account = Account::new(kind, 3, None).await;
    account.run("enqueue n 1 --queue mail").out();
    lag(&account);

    let target = Place::new(Kind::Sqlite).await;
    let args = ["move", "mail", "--yes", "--to", &target.url];
    let said = account.place.run(&args).out();
    assert_eq!(said, "moved 1 job and 3 dead letters\n");
    assert_eq!(counts(&target.queue().await).await, (1, 3));

    target.leave().await;
    account.place.leave().await;
}

on_backends!(two_listings_beside_each_other_succeed: sqs);
async fn two_listings_beside_each_other_succeed(kind: Kind) {
    let account = Account::new(kind, 12, None).await;
    let held = account.proxy.hold("ReceiveMessage", 1);
    let mut first = account.place.command(&["dead", "list", "mail"]);
    let first = tokio::task::spawn_blocking(move || first.output().unwrap());

    let release = held.await.unwrap();
    account.run("dead list mail").out();

    // On a slow machine, the call may have timed out and been repeated.
    let _ = release.send(());
    assert!(first.await.unwrap().status.success());
    account.place.leave().await;
}
