//! Overviews receive no message, so their calls do not grow with the dead letters.

use super::{Account, page};
use crate::{
    jobs::many_die,
    places::{Kind, on_backends},
    web::Web,
};

/// Returns the calls of `doctor` and `queues`, and checks those of the first page.
async fn calls(account: &Account) -> [usize; 2] {
    let proxy = &account.proxy;
    let calls = ["doctor", "queues"].map(|line| {
        proxy.reset();
        account.run(line).out();
        assert!(proxy.requests("ReceiveMessage").is_empty());
        proxy.calls().values().sum()
    });

    proxy.reset();
    let web = Web::start(&account.place, &[]);
    assert!(page(&web, "").await.1.contains("jobs died"));
    drop(web);

    // The dashboard also reads on a timer, so only the kinds of its calls are certain.
    let of_page = proxy.calls();
    println!("doctor and queues: {calls:?}; first page: {of_page:?}");
    assert_eq!(
        Vec::from_iter(of_page.keys()),
        ["GetQueueAttributes", "GetQueueUrl", "ListQueues"]
    );
    calls
}

async fn compare(kind: Kind, few: usize, many: usize) {
    let account = Account::new(kind, few, None).await;
    let beside_few = calls(&account).await;

    many_die(&account.direct, many - few).await;
    assert_eq!(calls(&account).await, beside_few);
    account.place.leave().await;
}

on_backends!(overviews_only_count_dead_letters: sqs, sqs_fifo);
async fn overviews_only_count_dead_letters(kind: Kind) {
    compare(kind, 2, 20).await;
}

on_backends!(overviews_cost_the_same_beside_thousands: sqs);
async fn overviews_cost_the_same_beside_thousands(kind: Kind) {
    compare(kind, 400, 4_000).await;
}
