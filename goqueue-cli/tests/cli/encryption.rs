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

    enqueue("c");
    enqueue("");
    let doctor = with("ba", &["doctor"]).stdout;
    for line in [
        "key `a` only decrypts, and is in use: 1 job, 1 dead letter",
        "key `b` encrypts new values, and is not in use",
        "the missing key `c` is in use: 1 job",
        "not encrypted: 1 job",
    ] {
        assert!(doctor.contains(line), "{doctor}");
    }
    assert!(!with("", &["doctor"]).stdout.contains("encrypt"));
    place.leave().await;
}
