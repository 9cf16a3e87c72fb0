//! Work that no worker can run, as after a rollback.

use tokio::time::sleep;

use super::prelude::*;
use crate::rows::Deploy;

columns![unreadable_payload];

/// The work fails after `unknown_job_timeout`, although no worker lives for that long. Later work
/// with its ordering key then runs.
async fn unreadable_payload(cell: &mut Cell) -> Check {
    const LIFE: Duration = Duration::from_secs(20);
    only_if(cell.row.deploy == Some(Deploy::Hourly) && cell.backend.has_paused_clock())?;

    // The workers of other cells would keep the clock of the name running.
    cell.use_own_backend().await;
    let plan = cell.plan("a").conduct(Conduct::IsUnreadable).tracked();
    let work = cell
        .enqueue(&plan.options(|job| job.ordering_key("key")))
        .await?;
    let next = cell.plain("b").options(|job| job.ordering_key("key"));
    let next = cell.enqueue(&next).await?;

    for replaced in 0.. {
        cell.start_with(cell.worker().unknown_job_timeout(3 * LIFE))?;
        sleep(LIFE).await;
        cell.stop().await;

        if cell.log.successes(&next.label, Stage::Middle) > 0 {
            ensure!(replaced >= 2, "the work is given up early");
            break;
        }
        ensure!(replaced < 20, "the work blocks its key for ever");
    }
    cell.reaches(&work, State::Failed).await
}
