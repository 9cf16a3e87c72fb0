//! What enqueue hooks learn, by every path.

use std::sync::{Arc, Mutex};

use goqueue::{
    BoxError, EnqueueHook, Enqueued,
    queue::{EnqueuedJob, IncomingJob},
};

use super::prelude::*;

columns![hook_sees_stored_jobs, hook_sees_a_duplicate, hook_refuses];

/// Notes the answer for each job.
#[derive(Clone, Default)]
struct Answers {
    all: Arc<Mutex<Vec<Enqueued>>>,
    refuses: bool,
}

impl Answers {
    fn count(&self, is_meant: impl Fn(&Enqueued) -> bool) -> usize {
        let all = self.all.lock().unwrap();
        all.iter().filter(|answer| is_meant(answer)).count()
    }
}

impl EnqueueHook for Answers {
    fn before(&self, _: &mut IncomingJob) -> Result<(), BoxError> {
        if self.refuses {
            return Err("the tenant is suspended".into());
        }
        Ok(())
    }

    fn after(&self, _: &EnqueuedJob, answer: &goqueue::Result<Enqueued>) {
        self.all.lock().unwrap().extend(answer.as_ref().ok());
    }
}

/// `after` is told once of each job that is stored, so a counter of enqueued jobs is right.
async fn hook_sees_stored_jobs(cell: &mut Cell) -> Check {
    let answers = Answers::default();
    cell.add_hook(answers.clone());
    let work = cell.enqueue(&cell.plan("a")).await?;
    cell.succeeds(&work).await?;
    cell.run_all().await?;

    let of_call = work.job.iter().map(|job| job.id());
    let of_runs = cell.log.all_runs().into_iter().map(|run| run.id);
    for job in of_call.chain(of_runs) {
        let told = answers.count(|answer| *answer == Enqueued::Stored(job));
        ensure!(
            cell.is_right_count(told as u64, 1),
            "the hook is told {told} times of a job"
        );
    }
    Ok(())
}

/// `after` is told of a duplicate as the caller is.
async fn hook_sees_a_duplicate(cell: &mut Cell) -> Check {
    only_if(cell.row.has_call() && cell.row.way != Way::Outbox)?;
    let answers = Answers::default();
    cell.add_hook(answers.clone());

    for label in ["a", "b"] {
        let plan = cell.plan(label).options(|job| job.unique_key("key"));
        cell.enqueue(&plan).await?;
    }
    let told = answers.count(|answer| answer.is_duplicate());
    ensure!(told == 1, "the hook is told of {told} duplicates");
    Ok(())
}

/// An error of `before` fails the call, which stores nothing.
async fn hook_refuses(cell: &mut Cell) -> Check {
    let answers = Answers {
        refuses: true,
        ..Answers::default()
    };
    cell.add_hook(answers);

    let answer = format!("{:?}", cell.enqueue(&cell.plan("a")).await.err());
    ensure!(answer.contains("suspended"), "the call returns {answer}");

    let stored = cell.live_jobs(&cell.queue).await? + cell.live_jobs(&cell.outbox).await?;
    ensure!(stored == 0, "{stored} jobs are stored");
    Ok(())
}
