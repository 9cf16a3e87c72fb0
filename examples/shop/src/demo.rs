//! Simulates customers and outages, so that the dashboard has something to show.

use std::time::Duration;

use goqueue::Queue;

use crate::{
    http::TENANTS,
    jobs::{import, order, webhook::Webhook},
    services::Services,
};

/// Makes traffic until it is dropped.
pub async fn run(queue: Queue, services: Services) {
    for second in 0..=u64::MAX {
        services.set_down(match second % 180 {
            0..10 => &["carrier"],
            40..70 => &["initech"],
            110..120 => &["mailer"],
            _ => &[],
        });

        if let Err(error) = traffic(&queue, second).await {
            tracing::warn!(%error, "failed to enqueue demo jobs");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn traffic(queue: &Queue, second: u64) -> goqueue::Result<()> {
    let tenant = TENANTS[fastrand::usize(..TENANTS.len())];
    if second.is_multiple_of(2) {
        order::place(queue, tenant, 1000 + second / 2).await?;
    }

    if second.is_multiple_of(45) {
        // Every third list has a row without a price.
        let mut prices = String::from(if second.is_multiple_of(135) {
            "SKU-0,\n"
        } else {
            ""
        });
        prices.extend((1..fastrand::u32(100..250)).map(|n| format!("SKU-{n},{n}99\n")));
        import::start(queue, tenant, &prices).await?;
    }

    if second.is_multiple_of(100) {
        // One tenant's sale. The webhooks of the others do not wait for it.
        let sale = |n| Webhook {
            tenant: "acme".into(),
            event: format!("SKU-{n} is on sale"),
        };
        queue.enqueue_all((1..=150).map(sale)).await?;
    }

    Ok(())
}
