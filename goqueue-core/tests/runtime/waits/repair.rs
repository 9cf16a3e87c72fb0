//! Retrying a parent whose child is dead.

use futures_util::future::{join_all, try_join_all};
use goqueue_core::{
    JobId, QueueName,
    driver::{InspectCapability, Selection},
};

use super::*;
use crate::{
    meddling::{Moment, meddled},
    rig::pass,
};

/// Jobs with a number are payouts, of which those in `broken` die until the note `fixed` exists.
async fn payouts(run: Run, broken: &[&str]) -> JobResult {
    let call = |name: String| run.cx.call::<()>(name.clone(), Role(name));
    let all = || (0..20).map(|at| call(at.to_string()));
    match &*run.role {
        "one" => call("2".into()).await,
        "nested" => run.cx.step("outer", || call("one".into())).await,
        "try_join" => try_join_all(all()).await.map(drop),
        "join" => match join_all(all())
            .await
            .iter()
            .filter(|one| one.is_err())
            .count()
        {
            0 => Ok(()),
            failed => Err(JobError::permanent(format!("{failed} payouts failed"))),
        },
        "fallback" => {
            if call("2".into()).await.is_err() {
                run.step("invoice").await?;
            }
            match run.notes.lock().contains(&"fixed".into()) {
                true => Ok(()),
                false => Err(JobError::permanent("another bug")),
            }
        }
        own if broken.contains(&own) && !run.notes.lock().contains(&"fixed".into()) => {
            Err(JobError::permanent("bad deploy"))
        }
        own => run.step(own).await,
    }
}

impl Stage {
    async fn retry(&self, which: Selection) {
        let (inspect, queue) = (
            self.queue.inspect().unwrap(),
            QueueName::new("default").unwrap(),
        );
        inspect.requeue_dead(&queue, which).await.unwrap();
        self.after(Duration::ZERO).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_repeats_only_the_dead_children_in_any_order() {
    for (parent, paid) in [("one", 1), ("nested", 1), ("try_join", 20), ("join", 20)] {
        for order in ["parent", "children first", "all"] {
            let stage = Stage::new(|run| payouts(run, &["2", "7"]));
            let id = stage.start(parent).await;
            // Without a fix, it dies again.
            stage.retry(Selection::Ids(vec![id])).await;
            let dead = Vec::from_iter(stage.test.dead_letters().iter().map(|letter| letter.id));
            assert_eq!(dead[0], id);
            stage.notes.lock().push("fixed".into());
            if order == "children first" {
                stage.retry(Selection::Ids(dead[1..].to_vec())).await;
            }
            stage
                .retry(if order == "all" {
                    Selection::All
                } else {
                    Selection::Ids(vec![id])
                })
                .await;
            assert_eq!(stage.notes().len(), paid + 1, "{parent} {order}");
            stage.after(HOUR).await;
            assert_eq!(
                (stage.live(), stage.errors(), stage.records().await),
                (0, vec![], vec![]),
                "{parent} {order}"
            );
        }
    }
}

/// A parent whose child dies with the last note as its error, until that is `fixed`.
async fn with_dead_child(can_look_up: bool) -> (Stage, JobId, JobId) {
    let mut stage = Stage::new(async |run: Run| {
        let last = run.notes.lock().last().cloned();
        match last.filter(|note| run.role == "2" && note != "fixed") {
            Some(error) => Err(JobError::permanent(error)),
            None => payouts(run, &["2"]).await,
        }
    });
    if !can_look_up {
        stage.limit(|can| can.inspect = InspectCapability::CountsAndDeadLetters);
    }

    let parent = stage.start("one").await;
    stage.after(HOUR).await;
    let dead = stage.test.dead_letters();
    let child = dead.iter().find(|letter| letter.id != parent).unwrap().id;
    (stage, parent, child)
}

#[tokio::test(start_paused = true)]
async fn a_parent_gets_the_new_error_of_a_child_that_dies_again_during_its_requeue() {
    for can_look_up in [true, false] {
        let (mut stage, parent, child) = with_dead_child(can_look_up).await;
        stage.notes.lock().push("no account".into());

        // The parent writes this record after it has requeued the child.
        stage.queue = meddled(&stage.queue, Moment::BeforeWrite("caller", ""), pass(5));
        stage.serve(|worker| worker.concurrency(4));
        stage.queue.jobs().ids([parent]).retry().await.unwrap();
        pass(600).await;

        let mut errors = stage.errors();
        errors.sort();
        let of_parent = format!("child `2` ({child}) is dead: no account");
        assert_eq!(errors, [of_parent, "no account".into()], "{can_look_up}");
        assert_eq!(stage.live(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_parent_waits_for_a_child_that_has_died_twice() {
    for can_look_up in [true, false] {
        let (stage, parent, child) = with_dead_child(can_look_up).await;
        let step_records = async || {
            let kinds = stage.records().await.into_iter();
            kinds.filter(|kind| *kind == "step").count()
        };
        let before = step_records().await;
        stage.notes.lock().push("no account".into());
        stage.retry(Selection::Ids(vec![child])).await;
        // The retried parent would take a further record for the result of the call.
        assert_eq!(step_records().await, before);

        stage.notes.lock().push("fixed".into());
        stage.retry(Selection::Ids(vec![parent])).await;
        stage.after(HOUR).await;
        assert_eq!(
            (stage.live(), stage.errors(), stage.records().await),
            (0, vec![], vec![]),
            "{can_look_up}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_parent_learns_that_its_retried_child_has_discarded_itself() {
    for can_look_up in [true, false] {
        let mut stage = Stage::new(async |run: Run| {
            if run.role == "2" && run.notes.lock().contains(&"refunded".into()) {
                return Err(JobError::discard("nothing to pay"));
            }
            payouts(run, &["2"]).await
        });
        if !can_look_up {
            stage.limit(|can| can.inspect = InspectCapability::CountsAndDeadLetters);
        }
        let parent = stage.start("one").await;
        stage.after(HOUR).await;
        let dead = stage.test.dead_letters();
        let child = dead.iter().find(|letter| letter.id != parent).unwrap().id;

        stage.notes.lock().push("refunded".into());
        stage.retry(Selection::Ids(vec![child])).await;
        stage.retry(Selection::Ids(vec![parent])).await;
        stage.after(HOUR).await;

        let error = format!("child `2` ({child}) was discarded: nothing to pay");
        assert_eq!((stage.live(), stage.errors()), (0, vec![error]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_whose_death_was_handled_is_left_alone() {
    let stage = Stage::new(|run| payouts(run, &["2"]));
    let id = stage.start("fallback").await;
    stage.notes.lock().push("fixed".into());
    stage.retry(Selection::Ids(vec![id])).await;
    assert_eq!(
        (stage.notes(), stage.errors()),
        (
            vec!["invoice".into(), "fixed".into()],
            vec!["bad deploy".into()]
        )
    );
}

#[tokio::test(start_paused = true)]
async fn a_child_whose_dead_letter_was_deleted_does_not_come_back() {
    let stage = Stage::new(|run| payouts(run, &["2"]));
    let id = stage.start("one").await;
    let (child, queue) = (
        stage.test.dead_letters()[1].id,
        QueueName::new("default").unwrap(),
    );
    let inspect = stage.queue.inspect().unwrap();
    inspect
        .delete_dead(&queue, Selection::Ids(vec![child]))
        .await
        .unwrap();
    stage.notes.lock().push("fixed".into());
    stage.retry(Selection::Ids(vec![id])).await;
    assert_eq!(
        stage.errors(),
        [format!("child `2` ({child}) is dead: bad deploy")]
    );
    assert_eq!(stage.notes(), ["fixed"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_from_a_handled_failure_runs_that_step_again() {
    let stage = Stage::new(async |run: Run| {
        run.step("order").await?;
        if run.fails("card", 1).await.is_err() {
            run.cx.sleep("nap", HOUR).await?;
            return Err(JobError::permanent("unpaid"));
        }
        Ok(())
    });
    let id = stage.start("").await;
    stage.after(HOUR).await;
    let repeated = stage.queue.steps_from(id, "card").await.unwrap();
    assert_eq!(
        Vec::from_iter(repeated.iter().map(|step| &step.name)),
        ["card", "nap"]
    );
    assert!(stage.queue.retry_from("default", id, "card").await.unwrap());
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["order", "card", "card"]);
    assert_eq!(
        (stage.live(), stage.errors(), stage.records().await),
        (0, vec![], vec![])
    );
}
