//! The command with and without the keys.

use goqueue::{
    codec::{Compression, Keys},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use super::{
    places::{Kind, Place, on_backends},
    program::{file, run},
};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "letter", register = false)]
struct Letter(String);

impl Handler for Letter {
    async fn handle(self, _: JobContext) -> JobResult {
        Err(JobError::permanent("no stamp"))
    }
}

on_backends!(payloads_are_shown_with_the_key_and_the_doctor_counts_its_uses: sqlite);
async fn payloads_are_shown_with_the_key_and_the_doctor_counts_its_uses(kind: Kind) {
    let place = Place::new(kind).await;
    // Runs the command with these keys, of which the first one encrypts. A key is its letter,
    // repeated.
    let with = |keys: &str, args: &[&str]| {
        let mut command = place.command(args);
        for name in keys.chars() {
            let path = file("key", &format!("{}A=\n", String::from(name).repeat(42)));
            command.env(
                format!("GOQUEUE_ENCRYPTION__KEYS__{}", name.to_ascii_uppercase()),
                path,
            );
        }
        run(command.envs(
            keys.get(..1)
                .map(|name| ("GOQUEUE_ENCRYPTION__WRITE", name)),
        ))
    };
    let enqueue = |keys| with(keys, &["enqueue", "letter", "\"marmalade\""]).out();
    let dead = enqueue("a");
    let key = Keys::read(file("key", &format!("{}A=", "a".repeat(42)))).unwrap();
    let queue = place.queue().await.with_codec(Keys::new("a", key));
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Letter>();
    worker.build().unwrap().drain().await.unwrap();
    let compressing = queue.with_codec(Compression::new());
    let waiting = compressing
        .enqueue(Letter("marmalade".repeat(200)))
        .await
        .unwrap()
        .id()
        .to_string();

    for (args, reason) in [
        (&["peek", "default"][..], "(encoded)"),
        (
            &["show", "default", &waiting],
            "missing key or codec `key.a.",
        ),
        (
            &["dead", "show", "default", dead.trim()],
            "missing key or codec `key.a.",
        ),
        (
            &["dead", "list", "default", "--json"],
            "missing key or codec `key.a.",
        ),
    ] {
        for json in [&[][..], &["--json"]]
            .into_iter()
            .take(if args.contains(&"--json") { 1 } else { 2 })
        {
            let args = [args, json].concat();
            assert!(with("ba", &args).out().contains("marmalade"), "{args:?}");
            assert!(!with("", &args).out().contains("marmalade"), "{args:?}");
        }
        assert!(with("", args).out().contains(reason), "{args:?}");
    }

    let dead_letters =
        |keys| with(keys, &["dead", "list", "default", "--error", "no stamp"]).stdout;
    assert!(dead_letters("ba").contains("no stamp") && !dead_letters("").contains("no stamp"));
    // The text that stands for an encrypted error is no error to select by.
    let unreadable = with("", &["dead", "list", "default", "--error", "missing"]);
    assert!(
        unreadable.stderr.contains("left out 1 job"),
        "{}",
        unreadable.stderr
    );

    enqueue("c");
    for args in [&["enqueue", "letter", "1"][..], &["signal", "key", "1"]] {
        let said = with("", args).refused(1);
        assert!(said.contains("this one has no keys"), "{said}");
    }
    assert!(with("", &["doctor"]).stdout.contains("cannot enqueue"));
    with("", &["encryption", "off"]).out();
    enqueue("");
    let doctor = with("ba", &["doctor"]).stdout;
    for line in [
        "key `a` only decrypts, and is in use: 1 job, 1 dead letter, 1 other value",
        "key `b` encrypts new values, and is not in use",
        "the missing key `c` is in use: 1 job",
        "not encrypted: 1 job",
    ] {
        assert!(doctor.contains(line), "{doctor}");
    }
    assert!(!with("", &["doctor"]).stdout.contains("cannot enqueue"));
    place.leave().await;
}

#[tokio::test]
async fn a_producer_with_keys_closes_the_backend_to_those_that_have_made_no_choice() {
    let place = Place::new(Kind::Sqlite).await;
    let key = file("key", &format!("{}A=", "a".repeat(42)));
    let with = |write: &str, args: &[&str]| {
        let mut command = place.command(args);
        command.env("GOQUEUE_ENCRYPTION__KEYS__A", &key);
        run(command.env("GOQUEUE_ENCRYPTION__WRITE", write))
    };
    let enqueue = ["enqueue", "letter", "1"];

    // Neither trying the settings nor the first of the two deploys stops a producer.
    with("none", &enqueue).out();
    with("a", &["queues"]).out();
    place.run(&enqueue).out();

    with("a", &enqueue).out();
    place.run(&enqueue).refused(1);
    with("none", &enqueue).out();
    run(place
        .command(&enqueue)
        .env("GOQUEUE_ENCRYPTION__WRITE", "none"))
    .out();
    assert_eq!(
        place.run(&["stats", "--json"]).json()["queues"][0]["ready"],
        5
    );
    place.leave().await;
}

#[cfg(unix)]
#[tokio::test]
async fn a_program_that_has_not_read_its_keys_cannot_enqueue() {
    if let Ok(url) = std::env::var("URL_OF_PRODUCER") {
        let queue = Queue::connect_url(&url).await.unwrap();
        let error = queue.enqueue(Letter(String::new())).await.unwrap_err();
        assert!(error.to_string().contains("`Config::load()?`"), "{error}");
        return;
    }

    let key = file("key", &format!("{}A=", "a".repeat(42)));
    let mut producer = super::program::without_settings(std::env::current_exe().unwrap());
    producer
        .args(super::program::this_test())
        .env("GOQUEUE_ENCRYPTION__KEYS__A", &key)
        .env("GOQUEUE_ENCRYPTION__WRITE", "a")
        .env(
            "URL_OF_PRODUCER",
            format!("sqlite://{}", file("unread.db", "").display()),
        );
    assert!(run(&mut producer).stdout.contains("1 passed"));
}
