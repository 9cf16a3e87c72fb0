//! Jobs that replace others.

use super::{End, HOUR, guarded, label};

on_pairs!(the_last_call_wins);

async fn the_last_call_wins(source: End, target: End) {
    let replace = |end: &End, label| end.job(label).unique_key("u").replace();
    // An outbox forwards the first call before the second is made.
    let calls = async {
        replace(&source, "first").delay(HOUR).await.unwrap();
        source.job("forwarded").await.unwrap();
        assert_eq!(target.work(1).await, ["forwarded"]);
        replace(&source, "second").await.unwrap();
        assert_eq!(target.work(1).await, ["second"]);
    };
    guarded(source.mover(&target).forward_until(calls))
        .await
        .unwrap();
    assert_eq!(target.live().await, 0);

    for (earlier, later) in [(&source, &target), (&target, &source)] {
        replace(earlier, "earlier").await.unwrap();
        replace(later, "later").await.unwrap();
        source.move_to(&target).await;
        assert_eq!((source.live().await, target.live().await), (0, 1));
        let job = target.next().await;
        assert_eq!(label(&job), "later");
        target.settle(job, goqueue::driver::Verdict::Ack).await;
    }
}
