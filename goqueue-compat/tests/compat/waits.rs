//! Workflows that `7ee8061` has left, and would itself have ended wrongly weeks later.

use goqueue::{BatchState, Queue};
use goqueue_compat::{
    Backend, Store,
    scenario::{
        Result, config,
        task::{drain, find},
    },
};

const NONE: [&str; 0] = [];

/// Lets a worker drain a queue on each of these days. Returns its runs, and the state of the workflow with that name.
async fn on_days(name: &str, days: &[i64]) -> Result<Vec<(Vec<String>, Option<BatchState>)>> {
    let mut store = Store::restore(Backend::Redis, "7ee8061/waits").await?;
    let (mut today, mut results) = (1, Vec::new());
    for day in days {
        store = store.after_days(day - today).await?;
        today = *day;
        let queue = Queue::connect(&config(&store.settings())?).await?;
        let runs = drain(&queue, &[name], 0).await?;
        results.push((runs, find(&queue, name).await?.map(|status| status.state)));
        queue.close().await?;
    }
    Ok(results)
}

#[tokio::test]
async fn a_workflow_of_7ee8061_waits_for_a_delay_of_30_days_on_redis() -> Result {
    for days in [&[15, 28, 30][..], &[28, 30], &[40]] {
        let mut results = on_days("trial", days).await?;
        let (runs, state) = results.pop().ok_or("no day")?;
        for early in results {
            assert_eq!(early, (vec![], Some(BatchState::Running)), "{days:?}");
        }
        assert_eq!(runs, ["bill", "receipt", "ended"], "{days:?}");
        assert_eq!(state, Some(BatchState::Succeeded), "{days:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_half_made_workflow_of_7ee8061_never_starts_on_redis() -> Result {
    for name in ["stored", "released"] {
        for days in [&[7, 15, 30, 60][..], &[15]] {
            let results = on_days(name, days).await?;
            for (runs, _) in &results {
                assert_eq!(*runs, NONE, "`{name}` on {days:?}: {results:?}");
            }
        }
    }
    Ok(())
}
