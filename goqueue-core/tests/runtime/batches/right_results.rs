//! Reruns, retries and shared keys with the default settings: a workflow ends right, or says why not.

use std::collections::HashSet;

use futures_util::TryStreamExt;
use goqueue_core::{BatchState::*, Error, JobError, JobStatus, Priority, Workflow};
use tokio::time::sleep;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Enqueues a workflow whose jobs run one after the other.
async fn chain(app: &App, names: &[&str]) -> Workflow {
    let mut flow = app.queue.workflow("w");
    let mut previous = None;
    for name in names {
        let job = flow.add(*name, tag(*name));
        previous = Some(
            previous
                .into_iter()
                .fold(job, |job, other| job.after(other))
                .id(),
        );
    }
    flow.enqueue().await.unwrap()
}

/// Fails for good in the first run of a job with this name.
fn dies_once(cx: &JobContext, name: &str) -> JobResult {
    match cx.state::<App>()?.count(name) {
        1 => Err(JobError::permanent("declined")),
        _ => Ok(()),
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_and_parts_keep_their_ids_in_a_rerun() {
    let app = App::new(|name, cx| async move {
        cx.state::<App>()?.note(&cx.id().to_string());
        if name == "split" {
            cx.batch()?.enqueue_all(["a", "b"].map(tag)).await?;
        }
        Ok(())
    });
    let flow = chain(&app, &["total", "split", "charge"]).await;
    app.drain().await;
    flow.rerun_from("total").await.unwrap();
    app.drain().await;

    let notes = app.notes.lock().clone();
    assert_eq!(notes.len(), 20);
    assert!(notes.iter().all(|note| app.count(note) == 2), "{notes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rerun_continues_dead_jobs_and_parts_with_their_steps() {
    for first in ["pay", "split"] {
        let app = App::new(|name, cx| async move {
            let app = cx.state::<App>()?;
            if name == "split" {
                cx.batch()?.enqueue_all(["other", "pay"].map(tag)).await?;
            } else if name == "pay" {
                let debit = async || {
                    app.note("debit");
                    Ok::<_, JobError>(())
                };
                cx.step("debit", debit).await?;
                dies_once(&cx, "pay")?;
            }
            Ok(())
        });
        let flow = chain(&app, &[first, "render"]).await;
        app.drain().await;
        flow.rerun_from("render").await.unwrap();
        app.drain().await;

        let others = usize::from(first == "split");
        let runs = ["pay", "debit", "render", "split", "other"].map(|name| app.count(name));
        assert_eq!(runs, [2, 1, 1, others, others]);
        assert_eq!(flow.status().await.unwrap().state, Succeeded);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_time_runs_at_that_time_in_a_rerun() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w");
    flow.add(
        "remind",
        app.queue.enqueue(tag("remind")).at(app.queue.now() + HOUR),
    );
    let flow = flow.enqueue().await.unwrap();
    flow.cancel().await.unwrap();

    flow.rerun_from("remind").await.unwrap();
    app.drain_after(HOUR - MINUTE).await;
    assert_eq!(app.notes(), "");
    // The time is rounded up.
    app.drain_after(MINUTE + SECOND).await;
    assert_eq!(app.notes(), "remind");
}

#[tokio::test(start_paused = true)]
async fn a_rerun_waits_for_its_ordering_key_and_holds_its_unique_key() {
    let app = App::succeeding();
    let start = || {
        let mut flow = app.queue.workflow("w");
        flow.add("bill", tag("bill"));
        let start = flow.into_job().unwrap();
        (start.id(), app.queue.enqueue(start).unique_key("u"))
    };
    let (id, job) = start();
    job.ordering_key("o").await.unwrap();
    app.drain().await;

    let holder = app.queue.enqueue(tag("holder")).ordering_key("o");
    holder.delay(HOUR).await.unwrap();
    let flow = app.queue.workflow_by_id(id);
    flow.rerun_from("bill").await.unwrap();
    app.drain().await;
    assert!(start().1.await.unwrap().is_duplicate());

    app.drain_after(HOUR).await;
    app.drain_after(HOUR).await;
    assert_eq!(app.notes(), "bill holder bill");
    assert!(!start().1.await.unwrap().is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_a_member_whose_key_is_taken() {
    let app = App::succeeding();
    let page = |name| app.queue.enqueue(tag(name)).unique_key(name);
    page("c").delay(MINUTE).await.unwrap();
    let batch = app.queue.batch("b").on_success(tag("publish"));
    let batch = batch.enqueue_all(["a", "b", "c"].map(page)).await.unwrap();

    app.drain().await;
    assert_eq!(counts(batch.status().await), (Running, [2, 0, 0, 1]));
    app.test
        .run_for_with(HOUR, app.worker(&app.queue))
        .await
        .unwrap();
    assert_eq!(counts(batch.status().await), (Succeeded, [3, 0, 0, 0]));
    assert!(app.notes().ends_with("c c publish"), "{}", app.notes());
}

#[tokio::test(start_paused = true)]
async fn a_batch_fails_and_names_the_dead_job_that_keeps_the_key_of_a_member() {
    let app = App::new(|name, cx| async move {
        match &*name {
            "b" => dies_once(&cx, "b"),
            _ => Ok(()),
        }
    });
    let submit = async || {
        let page = |name| {
            app.queue
                .enqueue(tag(name))
                .unique_key(name)
                .unique_for(DAY)
        };
        let batch = app.queue.batch("b").on_success(tag("publish"));
        let batch = batch.enqueue_all(["a", "b"].map(page)).await.unwrap();
        app.drain().await;
        batch.status().await
    };
    submit().await.unwrap();
    let holder = app.test.dead_letters()[0].id.to_string();

    assert_eq!(counts(submit().await), (Failed, [1, 1, 0, 0]));
    let mut letters = app.test.dead_letters().into_iter();
    assert!(letters.any(|letter| letter.error.contains(&holder)));
    assert_eq!(["a", "b", "publish"].map(|name| app.count(name)), [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn workflows_and_parents_that_share_a_unique_job_all_succeed_and_never_run_it_at_once() {
    fn rates(queue: &Queue) -> goqueue_core::queue::Enqueue {
        queue.enqueue(tag("rates")).unique_key("rates")
    }
    let app = App::new(|name, cx| async move {
        let app = cx.state::<App>()?;
        if name == "rates" {
            assert_eq!(app.count("rates"), app.count("fetched") + 1);
            sleep(SECOND).await;
            app.note("fetched");
        } else if name == "parent" {
            cx.call::<()>("rates", rates(cx.queue_handle())).await?;
            app.note("bill");
        }
        Ok(())
    });
    for _ in 0..5 {
        let mut flow = app.queue.workflow("w");
        let first = flow.add("rates", rates(&app.queue)).id();
        flow.add("bill", tag("bill")).after(first);
        flow.enqueue().await.unwrap();
        app.queue.enqueue(tag("parent")).await.unwrap();
    }

    app.test
        .run_for_with(HOUR, app.worker(&app.queue))
        .await
        .unwrap();
    assert_eq!(["rates", "bill"].map(|name| app.count(name)), [10, 10]);
}

#[tokio::test(start_paused = true)]
async fn parts_that_a_step_adds_again_in_another_form_count_once() {
    let app = App::new(|name, cx| async move {
        if name == "sum" {
            let rows: Vec<u64> = cx.outputs_of::<u64>("split").try_collect().await?;
            cx.state::<App>()?.note(&format!("={}", rows.len()));
        } else if name == "split" {
            let (batch, attempt) = (cx.batch()?, cx.attempt());
            for page in 0..3 {
                let add = async || {
                    let links = (0..10).map(|row| tag(format!("{page}/{row}?signed={attempt}")));
                    batch.enqueue_all(Vec::from_iter(links)).await?;
                    match (page, attempt) {
                        (1, 1) => Err(JobError::from("the connection is lost")),
                        _ => Ok(()),
                    }
                };
                cx.step(&format!("page {page}"), add).await?;
            }
        } else {
            cx.output(&1)?;
        }
        Ok(())
    });
    chain(&app, &["split", "sum"]).await;
    app.test
        .run_for_with(HOUR, app.worker(&app.queue))
        .await
        .unwrap();
    assert_eq!(app.count("=30"), 1, "{}", app.notes());
}

#[test]
fn equal_sets_give_equal_unique_keys() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Notify(HashSet<u32>);

    impl Job for Notify {
        const NAME: &'static str = "notify";
    }

    let key = |ids| goqueue_core::job::key_of_payload(&Notify(HashSet::from_iter(ids)));
    assert!((0..20).all(|_| key(0..20) == key(0..20)));
    assert_ne!(key(0..20), key(0..21));
}

#[tokio::test(start_paused = true)]
async fn the_outputs_of_a_packed_batch_are_an_error() {
    let app = App::new(|name, cx| async move {
        if name == "sum" {
            let _: Vec<u64> = cx.outputs_of::<u64>("rows").try_collect().await?;
        }
        cx.output(&1)
    });
    let mut flow = app.queue.workflow("w");
    let rows = app.queue.batch("b").into_job([tag("row")]).unwrap();
    let rows = flow.add("rows", rows).id();
    flow.add("sum", tag("sum")).after(rows);
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;

    let error = flow.status().await.unwrap().error.unwrap();
    assert!(
        error.contains("cannot read the outputs of `rows`"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_packed_job_frees_its_key_while_its_queue_has_no_slot_or_is_paused() {
    for is_paused in [false, true] {
        let app = App::new(|name, _| async move {
            sleep(if name == "long" { DAY } else { MINUTE }).await;
            Ok(())
        });
        let submit = async || {
            let mut flow = app.queue.workflow("w");
            let first = flow.add("first", tag("first")).id();
            flow.add("last", tag("last")).queue("other").after(first);
            let job = app.queue.enqueue(flow.into_job().unwrap());
            job.unique_key("k").await.unwrap().is_duplicate()
        };
        for name in ["default", "other"] {
            let worker = app.worker(&app.queue).queue(name, 1).concurrency(1);
            tokio::spawn(worker.build().unwrap().run());
        }

        assert!(!submit().await);
        sleep(MINUTE + 20 * SECOND).await;
        if is_paused {
            app.queue.pause("default").await.unwrap();
        } else {
            app.queue.enqueue(tag("long")).await.unwrap();
        }
        assert!(submit().await);
        sleep(MINUTE).await;
        assert!(!submit().await, "{is_paused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_packed_job_has_the_priority_of_its_first_jobs() {
    let app = App::succeeding();
    let backlog = (0..150).map(|_| tag("normal"));
    app.queue.enqueue_all(backlog).await.unwrap();
    let urgent = app.queue.enqueue(tag("urgent")).priority(Priority::High);
    let start = app.queue.batch("b").into_job([urgent]).unwrap();
    app.queue.enqueue(start).await.unwrap();

    let worker = app.worker(&app.queue).concurrency(1);
    app.test.drain_with(worker).await.unwrap();
    let position = app.notes.lock().iter().position(|note| note == "urgent");
    assert!(position.unwrap() < 3, "{position:?}");
}

#[tokio::test(start_paused = true)]
async fn a_workflow_is_running_while_its_dead_letter_is_retried_and_is_kept_for_it() {
    let app = App::new(|name, cx| async move {
        match (&*name, cx.state::<App>()?.count("charge")) {
            ("charge", 1 | 2) => Err(JobError::permanent("declined")),
            _ => cx.output(&7),
        }
    });
    let flow = chain(&app, &["charge", "ship"]).await;

    for _ in 0..2 {
        for _ in 0..=10 {
            app.drain_after(DAY).await;
        }
        assert_eq!(flow.status().await.unwrap().state, Failed);

        let dead = app.test.dead_letters()[0].id;
        let dead = app
            .queue
            .jobs()
            .state(goqueue_core::select::State::Dead)
            .ids([dead]);
        dead.retry().await.unwrap();
        assert_eq!(flow.status().await.unwrap().state, Running);
        let early = flow.result::<u64>("ship", Duration::ZERO).await;
        assert!(matches!(early, Err(Error::BatchNotEnded(_))), "{early:?}");
    }

    app.drain().await;
    assert_eq!(flow.result::<u64>("ship", Duration::ZERO).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_dies_after_its_output_is_dead() {
    let app = App::new(|_, cx| async move {
        cx.output(&7)?;
        Err(JobError::permanent("the commit has failed"))
    });
    let id = app.queue.enqueue(tag("a")).await.unwrap().id();
    app.drain().await;

    let status = app.queue.job("default", id).status().await.unwrap();
    assert!(matches!(status, JobStatus::Dead { .. }), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn children_and_their_children_keep_their_ids_in_a_rerun() {
    let app = App::new(|name, cx| async move {
        cx.state::<App>()?.note(&cx.id().to_string());
        match &*name {
            "checkout" => cx.call("pay", tag("pay")).await,
            "pay" => cx.call("debit", tag("debit")).await,
            _ => Ok(()),
        }
    });
    let flow = chain(&app, &["total", "checkout"]).await;
    app.drain().await;
    flow.rerun_from("total").await.unwrap();
    app.drain().await;

    assert_eq!(flow.status().await.unwrap().state, Succeeded);
    assert_eq!(app.count("debit"), 2);
    let notes = app.notes.lock().clone();
    let ids = HashSet::<_>::from_iter(notes.iter().filter(|note| note.contains('-')));
    assert_eq!(ids.len(), 4, "{notes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_goes_on_with_fewer_parts_loses_none_and_gives_no_total() {
    let app = App::new(|name, cx| async move {
        if name == "split" {
            let batch = cx.batch()?;
            let rows = if cx.attempt() == 1 {
                &["a", "b"][..]
            } else {
                &["c"]
            };
            let add = async || {
                let part = |row: &&str| cx.queue_handle().enqueue(tag(*row)).delay(HOUR);
                batch
                    .enqueue_all(Vec::from_iter(rows.iter().map(part)))
                    .await?;
                (cx.attempt() > 1)
                    .then_some(())
                    .ok_or(JobError::retry_in(SECOND, "cut"))
            };
            cx.step("add", add).await?;
        } else if name == "total" {
            cx.outputs_of::<()>("split").try_collect::<Vec<_>>().await?;
        }
        Ok(())
    });
    let flow = chain(&app, &["split", "total"]).await;
    app.drain().await;
    app.drain_after(MINUTE).await;
    app.drain_after(HOUR).await;

    assert_eq!(["a", "b", "c"].map(|row| app.count(row)), [1, 1, 1]);
    assert_eq!(flow.status().await.unwrap().state, Failed);
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_wait_for_a_unique_key_whose_holder_waits_for_its_packed_job() {
    let app = App::succeeding();
    let sync = |name| {
        app.queue
            .enqueue(tag(name))
            .unique_key("sync")
            .ordering_key("customer")
    };
    let mut flow = app.queue.workflow("w");
    let first = flow
        .add("first", app.queue.enqueue(tag("first")).delay(MINUTE))
        .id();
    flow.add("inner", sync("inner")).after(first);
    app.queue
        .enqueue(flow.into_job().unwrap())
        .ordering_key("customer")
        .await
        .unwrap();
    app.drain().await;

    sync("outer").await.unwrap();
    app.drain_after(MINUTE * 2).await;
    app.drain_after(MINUTE).await;
    assert_eq!(app.notes(), "first inner outer");
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_output_is_needed_does_not_count_as_done_by_another() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Discount;

    impl goqueue_core::Job for Discount {
        const NAME: &'static str = "discount";
        const DERIVES_OUTPUT: bool = true;
    }

    let app = App::succeeding();
    let mut states = Vec::new();
    for _ in 0..2 {
        let mut flow = app.queue.workflow("w");
        flow.add(
            "discount",
            app.queue.enqueue(Discount).unique_key("k").unique_for(DAY),
        );
        let flow = flow.enqueue().await.unwrap();

        let discount = async |_: Discount, cx: JobContext| cx.output(&100);
        app.test
            .drain_with(app.worker(&app.queue).handle(discount))
            .await
            .unwrap();
        states.push(flow.status().await.unwrap().state);
    }
    assert_eq!(states, [Succeeded, Failed]);
    assert!(
        app.test.dead_letters()[0]
            .error
            .contains("its output is gone")
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_names_the_step_that_its_retries_have_not_repeated() {
    let app = App::new(|_, cx| async move {
        let first = cx
            .step("mail 1", async || {
                Err::<(), _>(JobError::retry_in(SECOND, "busy"))
            })
            .await;
        cx.step("mail 2", async || Ok::<_, JobError>(())).await?;
        first.map_err(|_| "one was not sent".into())
    });
    app.queue
        .enqueue(tag("mails"))
        .max_attempts(2)
        .await
        .unwrap();
    app.drain().await;
    app.drain_after(MINUTE).await;

    let error = &app.test.dead_letters()[0].error;
    assert!(
        error.contains("step `mail 1` was not tried again"),
        "{error}"
    );
}
