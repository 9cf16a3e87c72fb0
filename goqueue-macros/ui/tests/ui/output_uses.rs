use goqueue::{JobRef, OutputHandler, OutputOf, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Receipt {
    cents: u64,
}

#[derive(Serialize, Deserialize, Job)]
#[job(output = Receipt)]
struct Charge;

impl OutputHandler for Charge {
    async fn run(self, cx: JobContext) -> Result<Receipt, JobError> {
        if cx.attempt() > 1 {
            return JobResult::Ok(());
        }
        Ok(Receipt { cents: 1 })
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(register = false)]
struct Split;

async fn child(cx: JobContext) -> JobResult {
    let _: String = cx.child("pay", Charge).await?;
    Ok(())
}

fn undeclared(cx: JobContext) {
    let _ = cx.child("split", Split);
}

async fn workflow(cx: JobContext) -> JobResult {
    let _ = cx.output_of::<OutputOf<Charge>>("charge").await?.euros;
    Ok(())
}

fn function(queue: Queue) {
    let _ = Worker::builder(&queue).handle_with_output(|_: Charge, _| async { Ok::<_, JobError>("paid") });
}

async fn result(job: JobRef, wait: std::time::Duration) -> JobResult {
    let _: u64 = job.result::<OutputOf<Charge>>(wait).await?;
    Ok(())
}

fn main() {}
