//! 200 invoices are corrected by a rerun, during which the worker is killed.

use std::{
    collections::HashSet,
    fs::{self, OpenOptions},
    future::pending,
    io::Write,
    path::PathBuf,
};

use goqueue::{QueueName, prelude::*, workflow::Input};
use serde::{Deserialize, Serialize};

use super::{
    SECOND, connect,
    processes::{Process, as_worker},
    until,
};
use crate::support::unique;

const INVOICES: u64 = 200;

/// Returns a file that the test shares with its workers.
fn file(queue: &str, name: &str) -> PathBuf {
    format!("{}/{queue}.{name}", env!("CARGO_TARGET_TMPDIR")).into()
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "invoice.total", output = u64, register = false)]
struct Total(u64);

impl OutputHandler for Total {
    async fn run(self, cx: JobContext) -> Result<u64, JobError> {
        let price: u64 = fs::read_to_string(file(cx.queue(), "price"))?.parse()?;
        Ok(price + self.0)
    }
}

/// Sends its id to the payment provider, which charges once for each such key.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "invoice.charge", output = u64, register = false)]
struct Charge(Input<u64>);

impl OutputHandler for Charge {
    async fn run(self, cx: JobContext) -> Result<u64, JobError> {
        let mut requests = OpenOptions::new()
            .append(true)
            .open(file(cx.queue(), "requests"))?;
        requests.write_all(format!("{}\n", cx.id()).as_bytes())?;

        let cents = self.0.get(&cx).await?;
        if cents % 2 == 0 && file(cx.queue(), "hang").exists() {
            pending::<()>().await;
        }
        Ok(cents)
    }
}

async fn each_invoice_is_charged_once(server: &str) {
    if let Some((queue, name)) = as_worker().await {
        let worker = Worker::builder(&queue).only_registered().queue(name, 1);
        let worker = worker.register::<Total>().register::<Charge>();
        worker.build().unwrap().run().await.unwrap();
        return;
    }

    let (queue, name) = (connect(server).await, unique());
    let start = || Process::start(server, &QueueName::new(&name).unwrap());
    let write = |what, text| fs::write(file(&name, what), text).unwrap();
    let requests = || fs::read_to_string(file(&name, "requests")).unwrap();
    let by_key = async |invoice| {
        let flow = queue.workflow_by_key(format!("{name}:{invoice}")).await;
        flow.unwrap().unwrap()
    };
    let have_price = async |price: u64| {
        for invoice in 0..INVOICES {
            let flow = by_key(invoice).await;
            let cents: u64 = flow.result("charge", SECOND * 900).await.unwrap();
            assert_eq!(cents, price + invoice);
        }
    };

    write("price", "900");
    write("requests", "");
    for invoice in 0..INVOICES {
        let mut flow = queue.workflow("invoice").key(format!("{name}:{invoice}"));
        let total = flow.wire("total", |w| {
            w.options().queue(&name);
            Total(invoice)
        });
        flow.wire("charge", |w| {
            w.options().queue(&name);
            Charge(w.output(&total))
        });
        flow.enqueue().await.unwrap();
    }
    let worker = start();
    have_price(900).await;

    write("price", "1000");
    write("hang", "");
    for invoice in 0..INVOICES {
        by_key(invoice).await.rerun_from("total").await.unwrap();
    }
    until(async || requests().lines().count() as u64 > INVOICES).await;
    drop(worker);

    fs::remove_file(file(&name, "hang")).unwrap();
    let _worker = start();
    have_price(1000).await;
    assert_eq!(
        HashSet::<&str>::from_iter(requests().lines()).len() as u64,
        INVOICES
    );
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn corrected_invoices_are_charged_once_on_postgres() {
    each_invoice_is_charged_once("GOQUEUE_TEST_POSTGRES_URL").await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn corrected_invoices_are_charged_once_on_redis() {
    each_invoice_is_charged_once("GOQUEUE_TEST_REDIS_URL").await;
}
