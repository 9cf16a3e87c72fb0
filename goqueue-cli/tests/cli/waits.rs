//! Steps in `goqueue show`, `goqueue signal`, and retrying from a step.

use std::time::Duration;

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    places::{Kind, Place, on_backends},
    schema::compare_fields,
};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "refund", register = false)]
struct Refund;

impl Handler for Refund {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.step("ask", || async { Ok::<_, JobError>("mail-1".to_owned()) })
            .await?;
        let cents: Option<i64> = cx.wait_for("approved:7", Duration::from_secs(3600)).await?;
        Err(JobError::permanent(format!("cannot pay {cents:?}")))
    }
}

on_backends!(an_operator_sends_a_signal_and_retries_from_a_step: sqlite);
async fn an_operator_sends_a_signal_and_retries_from_a_step(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let id = queue.enqueue(Refund).await.unwrap().id().to_string();
    let drain_and_show = async || {
        let worker = Worker::builder(&queue)
            .only_registered()
            .register::<Refund>();
        worker.build().unwrap().drain().await.unwrap();
        place.run(&["show", "default", &id]).out()
    };
    let shown = drain_and_show().await;
    for line in [
        "Z  step `ask`: done after ",
        "  \"mail-1\"\n",
        "Z  signal `approved:7`: waiting\n",
        "  until 20",
    ] {
        assert!(shown.contains(line), "{line}: {shown}");
    }
    let json = place.run(&["show", "default", &id, "--json"]).json();
    assert_eq!(
        (&json["steps"][0]["value"], &json["steps"][1]["signal"]),
        (&"mail-1".into(), &"approved:7".into())
    );

    let early = place.run(&["run-now", "default", &id]);
    assert!(
        early
            .stderr
            .contains("goes on waiting for signal `approved:7`"),
        "{}",
        early.stderr
    );

    let signal = |args: &[&str]| place.run(&[&["signal", "approved:7"], args].concat());
    assert!(
        signal(&["yes"])
            .refused(2)
            .contains("invalid value of signal `approved:7`")
    );
    assert_eq!(
        signal(&["-5"]).out(),
        "sent signal `approved:7` to 1 waiting job\n"
    );
    assert!(signal(&["5"]).refused(1).contains("has a value already"));
    assert!(drain_and_show().await.contains("dead: cannot pay Some(-5)"));

    assert_eq!(signal(&["--delete"]).out(), "deleted signal `approved:7`\n");
    compare_fields(
        "goqueue signal --json",
        &signal(&["5", "--keep", "1h", "--json"]).json(),
    );
    let retry = |step| {
        place.run(&[
            "dead",
            "retry",
            "default",
            &id,
            "--from-step",
            step,
            "--json",
        ])
    };
    let shown = place
        .run(&[
            "dead",
            "retry",
            "default",
            &id,
            "--from-step",
            "signal:approved:7",
            "--dry-run",
        ])
        .out();
    assert!(
        shown.contains("signal:approved:7  done       -5\nwould retry")
            && !shown.contains("mail-1"),
        "{shown}"
    );
    let refused = retry("approved:7").stderr;
    assert!(
        refused.contains("invalid step `approved:7`")
            && refused.contains("its steps are `ask`, `signal:approved:7`"),
        "{refused}"
    );
    compare_fields(
        "goqueue dead retry --json",
        &retry("signal:approved:7").json(),
    );
    assert!(drain_and_show().await.contains("dead: cannot pay Some(5)"));
    place.leave().await;
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "review", register = false)]
struct Review;

impl Handler for Review {
    async fn handle(self, cx: JobContext) -> JobResult {
        let next = || cx.receive::<i64>("review:7", Duration::from_secs(3600));
        Err(JobError::permanent(format!(
            "{:?}",
            [next().await?, next().await?]
        )))
    }
}

on_backends!(an_operator_sends_messages: sqlite);
async fn an_operator_sends_messages(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let id = queue.enqueue(Review).await.unwrap().id().to_string();
    let drain_and_show = async || {
        let worker = Worker::builder(&queue)
            .only_registered()
            .register::<Review>();
        worker.build().unwrap().drain().await.unwrap();
        place.run(&["show", "default", &id]).out()
    };
    let send = |args: &[&str]| place.run(&[&["send", "review:7"], args].concat());
    assert!(
        send(&["yes"])
            .refused(2)
            .contains("invalid value of message `review:7`")
    );
    assert_eq!(
        send(&["-1", "--id", "a"]).out(),
        "sent a message to `review:7`\n"
    );
    assert!(send(&["-1", "--id", "a"]).out().starts_with("sent nothing"));
    let shown = drain_and_show().await;
    assert!(shown.contains("message `review:7`: waiting"), "{shown}");
    compare_fields("goqueue send --json", &send(&["2", "--json"]).json());
    assert!(drain_and_show().await.contains("dead: [Some(-1), Some(2)]"));
    place.leave().await;
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "booking", register = false)]
struct Booking {
    releases: bool,
}

impl Handler for Booking {
    async fn handle(self, cx: JobContext) -> JobResult {
        let done = async || JobResult::Ok(());
        cx.step("hold", done).await?;
        let declined = async || JobResult::Err(JobError::permanent("declined"));
        // The failure of a step beside another is not final, so the operator is asked about it.
        let has_failed = tokio::sync::Notify::new();
        let mail = async || {
            has_failed.notified().await;
            done().await
        };
        let charge = async {
            let charged = cx.step("charge", declined).await;
            has_failed.notify_one();
            charged
        };
        let (_, charged) = tokio::join!(cx.step("mail", mail), charge);
        if self.releases {
            cx.step("release", done).await?;
        }
        charged
    }
}

/// Makes dead letters of two bookings, and returns the id of the one that has released its seat.
pub(super) async fn sagas_die(place: &Place) -> String {
    let queue = place.queue().await;
    queue.enqueue(Booking { releases: false }).await.unwrap();
    let saga = queue.enqueue(Booking { releases: true }).await.unwrap();
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.register::<Booking>().build().unwrap();
    worker.drain().await.unwrap();
    saga.id().to_string()
}

on_backends!(a_script_is_told_of_the_steps_after_a_failure_and_retries_all: listing);
async fn a_script_is_told_of_the_steps_after_a_failure_and_retries_all(kind: Kind) {
    let place = Place::new(kind).await;
    let saga = sagas_die(&place).await;
    let listed = format!(
        "  default {saga}: after `charge` had failed, it ran `release`\n    \
         to start over: goqueue dead retry default {saga} --from-step hold\n"
    );
    for (args, said) in [
        (&["--all", "--dry-run"][..], "would retry 2 dead letters"),
        (&[&saga, "--dry-run"], "would retry 1 dead letter"),
        (&["--all"], "retried 2 dead letters"),
    ] {
        let answer = place.run(&[&["dead", "retry", "default"], args].concat());
        let is_listed = answer
            .stderr
            .contains("warning: 1 dead letter ran further steps");
        assert!(is_listed && answer.stderr.contains(&listed), "{answer:?}");
        assert!(answer.out().starts_with(said), "{args:?}");
    }
    place.leave().await;
}

const TIMEOUT: Duration = Duration::from_millis(1);

/// Calls so many generations of children. The last one dies without an approval.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "approval", register = false)]
struct Approval(u32);

impl Handler for Approval {
    async fn handle(self, cx: JobContext) -> JobResult {
        if self.0 > 0 {
            return cx.call("approve", Approval(self.0 - 1)).await;
        }

        let answer: Option<bool> = cx.wait_for("approved:7", TIMEOUT).await?;
        answer
            .map(drop)
            .ok_or_else(|| JobError::permanent("not approved"))
    }
}

on_backends!(the_advice_on_a_dead_child_with_a_late_signal_completes_its_parent: sqlite);
async fn the_advice_on_a_dead_child_with_a_late_signal_completes_its_parent(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let work_until = async |dead: u64| {
        let name = goqueue::QueueName::new("default").unwrap();
        loop {
            let worker = Worker::builder(&queue).only_registered();
            let worker = worker.register::<Approval>().build().unwrap();
            worker.drain().await.unwrap();

            let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
            if stats.ready + stats.scheduled + stats.running == 0 {
                return assert_eq!(stats.dead, dead);
            }
        }
    };

    let parent = queue.enqueue(Approval(1)).await.unwrap().id().to_string();
    work_until(2).await;
    queue.signal("approved:7", true).await.unwrap();
    let shown = place.run(&["show", "default", &parent, "--json"]).json();
    let child = shown["advice"][0]["id"].as_str().unwrap();

    let from_step = format!("goqueue dead retry default {child} --from-step signal:approved:7\n");
    let of_parent = format!("goqueue dead retry default {parent}\n");
    let named = |text: &str| [text.contains(&from_step), text.contains(&of_parent)];
    for command in [&["show"][..], &["dead", "show"]] {
        let shown = place.run(&[command, &["default", child]].concat()).out();
        assert_eq!(named(&shown), [true, true], "{shown}");
    }

    let retry = |args: &[&str]| place.run(&[&["dead", "retry", "default"], args].concat());
    for (args, expected, dead) in [
        (&["--all", "--dry-run"][..], [true, false], 2),
        (&["--all"], [true, false], 2),
        (&[child], [true, true], 2),
        (
            &[child, "--from-step", "signal:approved:7"],
            [false, true],
            1,
        ),
        (&[&parent], [false, false], 0),
    ] {
        let answer = retry(args);
        assert_eq!(named(&answer.stderr), expected, "{args:?}: {answer:?}");
        answer.out();
        work_until(dead).await;
    }
    place.leave().await;
}
