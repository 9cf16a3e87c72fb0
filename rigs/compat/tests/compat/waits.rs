//! Workflows that a release has left. `7ee8061` would itself have ended them wrongly weeks later.

use goqueue::{BatchState, Queue};
use goqueue_compat::{
    Backend, Store,
    scenario::{
        Result, config,
        task::{drain, find},
    },
};

const NONE: [&str; 0] = [];

/// Lets a worker drain a queue on each of these days. Returns its runs, and the state of the
/// workflow with that name.
async fn on_days(
    release: &str,
    name: &str,
    days: &[i64],
) -> Result<Vec<(Vec<String>, Option<BatchState>)>> {
    let mut store = Store::restore(Backend::Redis, &format!("{release}/waits")).await?;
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

async fn waits_for_its_delay(release: &str) -> Result {
    for days in [&[15, 28, 30][..], &[28, 30], &[40]] {
        let mut results = on_days(release, "trial", days).await?;
        let (runs, state) = results.pop().ok_or("no day")?;
        for early in results {
            assert_eq!(early, (vec![], Some(BatchState::Running)), "{days:?}");
        }
        assert_eq!(runs, ["bill", "receipt", "ended"], "{days:?}");
        assert_eq!(state, Some(BatchState::Succeeded), "{days:?}");
    }
    Ok(())
}

async fn never_starts(release: &str, names: &[&str]) -> Result {
    for name in names {
        for days in [&[7, 15, 30, 60][..], &[15]] {
            let results = on_days(release, name, days).await?;
            for (runs, _) in &results {
                assert_eq!(*runs, NONE, "`{name}` on {days:?}: {results:?}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_workflow_of_7ee8061_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("7ee8061").await
}

#[tokio::test]
async fn a_half_made_workflow_of_7ee8061_never_starts_on_redis() -> Result {
    never_starts("7ee8061", &["stored", "released"]).await
}

#[tokio::test]
async fn a_workflow_of_5a0aad8_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("5a0aad8").await
}

#[tokio::test]
async fn a_half_made_workflow_of_5a0aad8_never_starts_on_redis() -> Result {
    never_starts("5a0aad8", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_f315806_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("f315806").await
}

#[tokio::test]
async fn a_half_made_workflow_of_f315806_never_starts_on_redis() -> Result {
    never_starts("f315806", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_41cc11cd_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("41cc11cd").await
}

#[tokio::test]
async fn a_half_made_workflow_of_41cc11cd_never_starts_on_redis() -> Result {
    never_starts("41cc11cd", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_78cbc5f9_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("78cbc5f9").await
}

#[tokio::test]
async fn a_half_made_workflow_of_78cbc5f9_never_starts_on_redis() -> Result {
    never_starts("78cbc5f9", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_8ae1635b_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("8ae1635b").await
}

#[tokio::test]
async fn a_half_made_workflow_of_8ae1635b_never_starts_on_redis() -> Result {
    never_starts("8ae1635b", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_f667c7e4_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("f667c7e4").await
}

#[tokio::test]
async fn a_half_made_workflow_of_f667c7e4_never_starts_on_redis() -> Result {
    never_starts("f667c7e4", &["stored"]).await
}

#[tokio::test]
async fn a_workflow_of_5d815bab_waits_for_a_delay_of_30_days_on_redis() -> Result {
    waits_for_its_delay("5d815bab").await
}

#[tokio::test]
async fn a_half_made_workflow_of_5d815bab_never_starts_on_redis() -> Result {
    never_starts("5d815bab", &["stored"]).await
}
