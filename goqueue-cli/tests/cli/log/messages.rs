//! Publishing, watching and replaying messages.

use std::{io::Write, process::Stdio};

use serde_json::{Value, json};

use super::some_read;
use crate::places::{Kind, Place};

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn published_messages_are_tailed_unchanged() {
    let place = Place::new(Kind::Mysql).await;
    let run = |args: &[&str]| place.run(&[&["log"], args].concat());
    let publish = [
        "publish",
        "orders",
        "{\n\"cents\": 12}",
        "--partition",
        "order-1",
        "--id",
        "paid",
    ];
    let first = run(&publish);
    assert!(first.stderr.contains("has never been used"), "{first:?}");
    assert_eq!(
        first.out(),
        "published message `paid` at offset 1 of partition `order-1`\n"
    );
    assert_eq!(
        run(&[&publish[..], &["--json"]].concat()).json()["duplicate"],
        true
    );
    let reserved = run(&[&publish[..], &["--metadata", "goqueue.x=1"]].concat());
    assert!(reserved.stderr.contains("metadata name"), "{reserved:?}");

    let mut tail = place.command(&[
        "log", "tail", "orders", "--since", "1h", "--count", "2", "--json",
    ]);
    let tail = tail.stdout(Stdio::piped()).spawn().unwrap();
    let mut binary = place.command(&[
        "log",
        "publish",
        "orders",
        "-",
        "--partition",
        "order-1",
        "--metadata",
        "a=b=c",
    ]);
    let mut binary = binary
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    binary
        .stdin
        .take()
        .unwrap()
        .write_all(&[0xff, 0xfe, b'\n'])
        .unwrap();
    assert!(binary.wait().unwrap().success());
    let printed = String::from_utf8(tail.wait_with_output().unwrap().stdout).unwrap();
    let lines = Vec::from_iter(
        printed
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap()),
    );
    assert_eq!(lines[0]["payload"], json!({"cents": 12}));
    assert_eq!(lines[1]["hex"], "fffe0a");
    assert_eq!(lines[1]["metadata"], json!({"a": "b=c"}));
    assert_eq!(run(&["topics", "--json"]).json()["topics"][0]["groups"], 0);
    assert_eq!(run(&publish).stderr, "");
    let typo = run(&["publish", "ordres", "{}", "--partition", "order-1"]);
    assert!(typo.stderr.contains("did you mean `orders`?"), "{typo:?}");
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_replay_is_confirmed_and_warns_of_removed_messages() {
    let place = Place::new(Kind::Mysql).await;
    some_read(&place).await;
    let replay =
        |more: &[&str]| place.run(&[&["log", "replay", "orders", "--since", "1h"], more].concat());
    let lag = || {
        place
            .run(&["log", "groups", "list", "orders", "--json"])
            .json()["groups"][0]["lag"]
            .take()
    };
    let asked = replay(&["--group", "billing"]).refused(2);
    assert!(asked.contains("this delivers 3 messages of"), "{asked}");
    let unknown = replay(&["--group", "biling", "--yes"]);
    assert!(
        unknown.stderr.contains("group `biling` does not read"),
        "{unknown:?}"
    );
    assert_eq!(lag(), 2);

    let done = replay(&["--group", "billing", "--yes"]);
    assert_eq!(done.stdout, "group `billing` gets 3 messages again\n");
    assert_eq!(done.stderr, "");
    assert_eq!(lag(), 4);
    for (since, warning) in [
        ("1000y", "some may be gone"),
        ("2999-01-01T00:00:00Z", "is in the future"),
    ] {
        let done = place.run(&[
            "log", "replay", "orders", "--group", "billing", "--yes", "--since", since,
        ]);
        assert!(
            done.code == Some(0) && done.stderr.contains(warning),
            "{done:?}"
        );
    }
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn the_retries_of_a_group_are_made_due() {
    let place = Place::new(Kind::Mysql).await;
    some_read(&place).await;
    let run_now = |group| place.run(&["log", "run-now", "orders", "--group", group]);
    assert!(run_now("biling").refused(1).contains("does not read"));
    for messages in ["1 failed message", "0 failed messages"] {
        let expected = format!("made {messages} of group `billing` due now\n");
        assert_eq!(run_now("billing").out(), expected);
    }
    place.leave().await;
}
