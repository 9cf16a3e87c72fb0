//! The jobs, on a queue in memory. The clock is paused, so the simulated services take no time.

use std::time::Duration;

use goqueue::{QueueName, Result, driver::Selection, testing::TestQueue};
use goqueue_shop::{
    jobs::{import, order, refund, webhook::Webhook},
    services::Services,
};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

struct Shop {
    test: TestQueue,
    services: Services,
}

impl Shop {
    fn new() -> Self {
        fastrand::seed(1); // the same latencies in each run
        Self {
            test: TestQueue::new(),
            services: Services::default(),
        }
    }

    /// Runs the jobs that are due, one at a time.
    async fn drain(&self) -> Result<()> {
        let worker = self.test.worker().state(self.services.clone());
        self.test.drain_with(worker.concurrency(1)).await?;
        Ok(())
    }

    fn count(&self, prefix: &str) -> usize {
        self.services
            .calls()
            .iter()
            .filter(|call| call.starts_with(prefix))
            .count()
    }
}

#[tokio::test(start_paused = true)]
async fn an_import_reports_once_and_keeps_bad_rows_as_dead_letters() -> Result<()> {
    let shop = Shop::new();
    import::start(
        shop.test.queue(),
        "acme",
        "tea,450\n\ncup,free\r\npot, large,1900",
    )
    .await?;
    shop.drain().await?;

    assert_eq!(shop.count("catalog: acme sells pot, large for 1900"), 1);
    assert_eq!(shop.count("acme: imported 2 of 3 rows"), 1);
    let errors: Vec<_> = shop
        .test
        .dead_letters()
        .into_iter()
        .map(|dead| dead.error)
        .collect();
    assert_eq!(
        errors,
        [r#"line 3: expected PRODUCT,CENTS, got "cup,free""#]
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_order_ships_only_after_it_is_paid() -> Result<()> {
    let shop = Shop::new();
    shop.services.set_down(&["bank"]);
    order::place(shop.test.queue(), "acme", 7).await?;
    shop.drain().await?;
    assert_eq!((shop.count("warehouse"), shop.count("carrier")), (1, 0));

    shop.services.set_down(&[]);
    shop.test.advance(MINUTE);
    shop.drain().await?;
    assert_eq!(shop.count("ledger: book order 7, paid with bank-"), 1);
    assert_eq!(shop.count("acme: order 7 shipped"), 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_failed_order_continues_without_a_second_charge_or_invoice() -> Result<()> {
    let shop = Shop::new();
    let queue = shop.test.queue();
    shop.services.set_down(&["carrier", "mailer"]);
    order::place(queue, "acme", 7).await?;
    shop.drain().await?;
    shop.test.advance(MINUTE);
    shop.drain().await?;
    assert_eq!((shop.test.dead_letters().len(), shop.count("acme")), (1, 0));

    shop.services.set_down(&[]);
    queue
        .inspect()?
        .requeue_dead(&QueueName::new("orders")?, Selection::All)
        .await?;
    shop.test.advance(MINUTE);
    shop.drain().await?;
    for service in ["bank", "warehouse", "ledger", "mailer", "carrier", "acme"] {
        assert_eq!(shop.count(service), 1, "{service}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_webhooks_does_not_delay_another_tenant() -> Result<()> {
    let shop = Shop::new();
    let tenants = ["acme"; 20].into_iter().chain(["globex"]);
    let webhooks = tenants.map(|tenant| Webhook {
        tenant: tenant.into(),
        event: "sale".into(),
    });
    shop.test.queue().enqueue_all(webhooks).await?;
    shop.drain().await?;

    let mut calls = shop.services.calls();
    calls.retain(|call| call.ends_with("sale"));
    assert!(calls[..3].contains(&"globex: sale".into()), "{calls:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_tenant_is_told_of_a_webhook_that_has_used_up_its_attempts() -> Result<()> {
    let shop = Shop::new();
    shop.services.set_down(&["acme"]);
    let (tenant, event) = ("acme".into(), "sale".into());
    shop.test.queue().enqueue(Webhook { tenant, event }).await?;

    let worker = shop.test.worker().state(shop.services.clone());
    shop.test.run_for_with(60 * MINUTE, worker).await?;
    assert_eq!(shop.count("mailer: acme has missed \"sale\""), 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn rates_are_refreshed_within_a_minute() -> Result<()> {
    let shop = Shop::new();
    shop.drain().await?; // declares the schedule
    let before = shop.count("exchange");
    shop.test.advance(MINUTE);
    shop.drain().await?;
    assert!(shop.count("exchange") > before);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_refund_is_paid_when_it_is_approved_after_the_reminder() -> Result<()> {
    let shop = Shop::new();
    let id = refund::request(shop.test.queue(), "acme", 7).await?;
    shop.drain().await?;
    assert_eq!(
        (
            shop.count("mailer: please approve"),
            shop.count("mailer: reminder")
        ),
        (1, 0)
    );

    shop.test.advance(DAY);
    shop.drain().await?;
    assert_eq!((shop.count("mailer: reminder"), shop.count("bank")), (1, 0));

    refund::answer(shop.test.queue(), id, true).await?;
    shop.drain().await?;
    assert_eq!(shop.count("mailer: refund 7 was paid with bank-"), 1);
    assert_eq!((shop.count("mailer"), shop.count("bank")), (3, 1));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_refund_without_an_answer_ends_after_three_days() -> Result<()> {
    let shop = Shop::new();
    refund::request(shop.test.queue(), "acme", 7).await?;
    for _ in 0..3 {
        shop.drain().await?;
        assert_eq!(shop.count("mailer: refund 7"), 0);
        shop.test.advance(DAY);
    }
    shop.drain().await?;
    assert_eq!(shop.count("mailer: refund 7 was not answered in time"), 1);
    assert_eq!(shop.count("bank"), 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn each_refund_of_an_order_needs_its_own_answer_and_all_have_one_receipt() -> Result<()> {
    let shop = Shop::new();
    let queue = shop.test.queue();
    for (earlier, is_approved) in [false, true, true].into_iter().enumerate() {
        let id = refund::request(queue, "acme", 7).await?;
        shop.drain().await?;
        assert_eq!(shop.count("mailer: refund 7 was"), earlier);

        assert!(refund::answer(queue, id, is_approved).await?);
        shop.drain().await?;
    }

    assert_eq!(shop.count("mailer: refund 7 was rejected"), 1);
    let paid = "mailer: refund 7 was paid with bank-refund-acme-7";
    assert_eq!(shop.count(paid), 2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_first_answer_counts_even_before_the_refund_runs() -> Result<()> {
    let shop = Shop::new();
    let queue = shop.test.queue();
    let id = refund::request(queue, "acme", 7).await?;
    assert!(refund::answer(queue, id, false).await?);
    assert!(!refund::answer(queue, id, true).await?);
    shop.drain().await?;
    assert_eq!(
        (
            shop.count("mailer: refund 7 was rejected"),
            shop.count("bank")
        ),
        (1, 0)
    );
    Ok(())
}
