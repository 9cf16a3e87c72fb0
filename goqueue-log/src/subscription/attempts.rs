//! Stores that messages have reached the program, so that their attempts survive a crash.
//! `buffer/deliver.rs` decides when.

use std::{sync::Arc, time::Duration};

use goqueue_core::{error::Result, retry::TransientBackoff};
use tokio::{sync::Notify, time::sleep};

use super::{PARTITIONS_AT_ONCE, shared::Shared};
use crate::{
    observe::StoreKind,
    store::{OpenMessage, Settled},
};

/// How long a confirmation after the delivery waits. A delivery that is settled by then needs none.
const GRACE: Duration = Duration::from_millis(20);

/// Confirms messages before their delivery.
pub(super) async fn confirm_before(shared: Arc<Shared>) {
    let confirm_first = || async {
        let Some(open) = shared.buffer.lock().to_confirm_first() else {
            return Ok(());
        };

        let outcome = confirm(&shared, std::slice::from_ref(&open)).await?.pop();
        let outcome = outcome.unwrap_or(Settled::Lost);
        shared.buffer.lock().confirmed_first(&open, outcome);
        Ok(())
    };

    on_each(&shared, &shared.wakers.confirm_now, confirm_first).await;
}

/// Confirms messages after their delivery.
pub(super) async fn confirm_after(shared: Arc<Shared>) {
    let confirm_later = || async {
        sleep(GRACE).await;
        confirm_delivered(&shared).await?;

        // Deliveries on trial are not confirmed yet (see `buffer/last_attempts.rs`), so run again.
        if shared.buffer.lock().has_unconfirmed() {
            shared.wakers.confirm_soon.notify_one();
        }
        Ok(())
    };

    on_each(&shared, &shared.wakers.confirm_soon, confirm_later).await;
}

/// Confirms the deliveries that are not settled.
pub(super) async fn confirm_delivered(shared: &Shared) -> Result<()> {
    loop {
        let (open, numbers) = shared.buffer.lock().to_confirm(PARTITIONS_AT_ONCE);
        if !open.is_empty() {
            confirm(shared, &open).await?;
            shared.buffer.lock().confirmed(&numbers);
        }

        if open.len() < PARTITIONS_AT_ONCE {
            return Ok(());
        }
    }
}

/// Runs `work` after each notification, until it succeeds.
async fn on_each<F: Future<Output = Result<()>>>(
    shared: &Shared,
    notify: &Notify,
    work: impl Fn() -> F,
) {
    loop {
        notify.notified().await;

        let mut backoff = TransientBackoff::new();
        while let Err(error) = work().await {
            shared.warn("count attempts", &error);
            sleep(backoff.next_pause()).await;
        }
    }
}

async fn confirm(shared: &Shared, open: &[OpenMessage]) -> Result<Vec<Settled>> {
    let backend = &shared.backend;
    let checked = &shared.checked;

    let call = backend
        .inner
        .transactions()
        .confirm(&checked.topic, &checked.group, open);
    backend
        .timed(StoreKind::Transactions, "confirm", call)
        .await
}
