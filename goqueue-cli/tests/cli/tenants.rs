//! Budgets, and the repair of many workflows.

use std::{
    collections::BTreeMap,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    places::{Kind, Place, on_backends},
    schema::compare_fields,
};

/// The number of its invoice, and whether it is the job `total`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "tenants.stage", queue = "billing", register = false)]
struct Stage(u32, bool);

/// Counts the runs of `total` for each invoice.
#[derive(Clone, Default)]
struct Totals(Arc<Mutex<BTreeMap<u32, u32>>>);

impl Totals {
    /// Invoice 0 fails in its first run.
    async fn work(&self, queue: &Queue) {
        let totals = self.clone();
        let handle = async move |Stage(number, is_total), _: JobContext| {
            let mut totals = totals.0.lock().unwrap();
            let runs = totals.entry(number).or_default();
            *runs += u32::from(is_total);
            match (number, *runs) {
                (0, 1) => Err(JobError::permanent("no price")),
                _ => Ok(()),
            }
        };
        let worker = Worker::builder(queue).only_registered().handle(handle);
        worker.build().unwrap().drain().await.unwrap();
    }

    fn all(&self) -> Vec<u32> {
        self.0.lock().unwrap().values().copied().collect()
    }
}

async fn invoices(queue: &Queue, numbers: impl Iterator<Item = u32>) {
    let start = async |number| {
        let mut flow = queue.workflow("invoice").key(format!("invoice-{number}"));
        let usage = flow.add("usage", Stage(number, false)).id();
        flow.add("total", Stage(number, true)).after(usage);
        flow.enqueue().await.unwrap();
    };
    stream::iter(numbers).for_each_concurrent(8, start).await;
}

on_backends!(workflows_are_counted_rerun_continued_and_cancelled: sqlite);
async fn workflows_are_counted_rerun_continued_and_cancelled(kind: Kind) {
    let place = Place::new(kind).await;
    let (queue, totals) = (place.queue().await, Totals::default());
    let run = |line: &str| place.run(&Vec::from_iter(line.split(' ')));
    invoices(&queue, 0..3).await;
    totals.work(&queue).await;

    assert!(run("workflow list").out().contains("invoice-2"));
    assert!(
        run("workflow show --key invoice-0")
            .out()
            .contains("no price")
    );
    assert!(
        run("workflow show --key invoice-9")
            .refused(1)
            .contains("no workflow with the key")
    );

    run("workflow rerun --from total --yes").refused(2);
    assert!(
        run("workflow rerun --name invoice --from totl")
            .refused(1)
            .contains("totl")
    );
    let asked = run("workflow rerun --name-contains VOICE --from total").refused(2);
    assert!(
        asked.contains("`total` (3)") && asked.contains("this reruns 3 workflows"),
        "{asked}"
    );
    let dry = run("workflow rerun --state succeeded --from total --dry-run --json").json();
    let mixed = run("workflow continue --name invoice --dry-run --json").json();
    compare_fields("goqueue workflow rerun --dry-run --json", &mixed);
    assert_eq!(
        (
            &dry["left"],
            queue.jobs().queue("billing").count().await.unwrap()
        ),
        (&2.into(), 1)
    );

    assert_eq!(
        run("workflow continue --name invoice --yes").out(),
        "continued 1 workflow\n"
    );
    totals.work(&queue).await;
    assert_eq!(totals.all(), [2, 1, 1]);

    assert_eq!(
        run("workflow rerun --name invoice --from total --yes").out(),
        "reran 3 workflows\n"
    );
    assert_eq!(
        run("workflow cancel --state running --yes").out(),
        "cancelled 3 workflows\n"
    );
    totals.work(&queue).await;
    assert_eq!(totals.all(), [2, 1, 1]);
}

on_backends!(a_rerun_of_2000_workflows_that_is_killed_and_repeated_reruns_each_once: redis);
async fn a_rerun_of_2000_workflows_that_is_killed_and_repeated_reruns_each_once(kind: Kind) {
    let place = Place::new(kind).await;
    let (queue, totals) = (place.queue().await, Totals::default());
    invoices(&queue, 1..=2_000).await;
    totals.work(&queue).await;

    let rerun =
        Vec::from_iter("workflow rerun --name invoice --from total --yes --json".split(' '));
    let mut command = place.command(&rerun);
    let mut child = command.stdout(Stdio::null()).spawn().unwrap();
    while queue.backlog("billing").await.unwrap().startable < 100 {
        sleep(Duration::from_millis(5)).await;
    }
    child.kill().unwrap();
    child.wait().unwrap();

    // The first ones end, and meet the conditions again.
    totals.work(&queue).await;
    let second = place.run(&rerun).json();
    let [done, before] = ["done", "done_before"].map(|name| second[name].as_u64().unwrap());
    assert!(
        done > 0 && before >= 100 && done + before == 2_000,
        "{second}"
    );

    // A timer pushes the jobs of the reruns that the killed command had only begun.
    while totals.all().contains(&1) {
        totals.work(&queue).await;
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(totals.all(), [2; 2_000]);
    place.leave().await;
}

on_backends!(a_budget_is_set_spent_and_listed: sqlite);
async fn a_budget_is_set_spent_and_listed(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let run = |line: &str| place.run(&Vec::from_iter(line.split(' ')));

    assert!(
        run("limit set tokens --group acme --budget 5/1d")
            .refused(1)
            .contains("with a `budget`")
    );
    assert!(
        run("limit set tokens --queues billing --budget 5/32d")
            .refused(1)
            .contains("31 days")
    );
    run("limit set tokens --queues billing --budget 100/30d").out();
    assert!(
        run("limit list")
            .out()
            .contains("100/30days for each group")
    );

    let jobs = queue.enqueue_all([Stage(1, true), Stage(2, true)]);
    jobs.group("acme").await.unwrap();
    let spend = async |_: Stage, cx: JobContext| cx.spend("tokens", 60).await.map(drop);
    let worker = Worker::builder(&queue).only_registered().handle(spend);
    worker.build().unwrap().drain().await.unwrap();
    let waiting = queue.enqueue(Stage(3, true)).group("acme");
    waiting.await.unwrap();

    let list = run("group list").out();
    assert!(
        list.contains("60 of 100/30days  out of budget until 2"),
        "{list}"
    );
    compare_fields(
        "goqueue group list --json",
        &run("group list --json").json(),
    );

    assert!(
        run("limit set tokens --group acme --budget 500/7d")
            .out()
            .ends_with("it has used 60\n")
    );
    let shown = run("group show billing acme").out();
    assert!(
        shown.contains("60 of 500/7days in limit `tokens`, set for this group"),
        "{shown}"
    );
    run("limit reset tokens --group acme").out();
    run("limit reset tokens --group acme").refused(1);
}

on_backends!(a_schedule_with_a_cancelled_or_erased_tag_is_named: sqlite);
async fn a_schedule_with_a_cancelled_or_erased_tag_is_named(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let job = queue.enqueue(Stage(1, true)).tag("customer:7");
    let yearly = Schedule::cron("0 8 1 1 *");
    queue.set_schedule("digest", yearly, job).await.unwrap();

    for command in [&["erase"][..], &["cancel", "--all-queues"]] {
        for (tag, is_named) in [("customer:7", true), ("customer:8", false)] {
            let said = place
                .run(&[command, &["--tag", tag, "--yes"]].concat())
                .stderr;
            assert_eq!(
                said.contains("schedule `digest` goes on"),
                is_named,
                "{said}"
            );
        }
    }
}
