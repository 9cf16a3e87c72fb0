//! The key with which an incomplete batch has hashed its payloads.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_batch_with_a_key_needs_its_encryption_key_until_it_is_complete() {
    let app = App::succeeding();
    let queue = app.with(old());
    let uses = async || {
        let usage = app.plain.key_usage(DAY).await.unwrap();
        usage.labels.values().map(|uses| uses.values).sum::<u64>()
    };
    let create = |name: &str| {
        let row = queue.enqueue(text("row")).queue(name);
        queue.batch("b").key("k").enqueue_all([row])
    };
    create("no name").await.unwrap_err();
    assert_eq!(uses().await, 1);
    create("default").await.unwrap();
    assert_eq!(uses().await, 0);
}
