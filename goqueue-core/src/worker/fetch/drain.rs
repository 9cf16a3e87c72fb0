//! Decides when a drain ends.

use super::{queue_slots::FullQueues, rationing};
use crate::{error::Result, worker::Shared};

/// After an empty claim, waits until there may be jobs again. Returns false if there are none left
/// or the worker stops. `was_idle` says that no job was running when the claim began.
pub(super) async fn may_have_more(
    shared: &Shared,
    full_queues: &FullQueues<'_>,
    was_idle: bool,
) -> Result<bool> {
    let has_more = async {
        // Waits for jobs that a limit or the rate of a group holds back, if there are any.
        let withheld = async {
            if shared.settings.skips_time() {
                return Ok(false);
            }

            if let Some(rationing) = rationing(shared)
                && rationing.withholds_jobs(shared, was_idle).await?
            {
                return Ok(true);
            }

            let hooks = &shared.hooks.before_own_run;
            let Some(turn) = hooks.iter().find_map(|hook| hook.next_turn()) else {
                return Ok(false);
            };
            turn.await;
            Result::<bool>::Ok(true)
        };

        if was_idle {
            return withheld.await;
        }
        tokio::select! {
            biased;
            () = shared.running.changed() => Ok(true),
            () = full_queues.any_has_room() => Ok(true),
            // An error shows again when the worker is idle.
            Ok(true) = withheld => Ok(true),
        }
    };

    let has_more = shared.stop.run_until_cancelled(has_more).await;
    has_more.unwrap_or(Ok(false))
}

/// Lets the features use a drain that has found no job at all.
pub(super) async fn do_rare_work(shared: &Shared) {
    for hook in &shared.hooks.background {
        let work = hook.after_empty_drain(shared);
        shared.stop.run_until_cancelled(work).await;
    }
}
