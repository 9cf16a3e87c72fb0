//! What is refused before it is stored.

use goqueue_core::mover::Mover;
use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn an_outbox_refuses_programs_without_keys_if_its_target_does() {
    let (outbox, target) = (App::succeeding(), App::succeeding());
    target.with(old()).enqueue(text("a")).await.unwrap();
    sleep(DAY).await;

    let mover = Mover::new(&outbox.plain, &target.plain);
    mover
        .forward_until(sleep(Duration::from_secs(1)))
        .await
        .unwrap();
    let error = outbox.plain.enqueue(text("b")).await.unwrap_err();
    assert!(
        error.to_string().contains("this one has no keys"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn huge_input_gets_a_short_error() {
    let queue = App::succeeding().plain;
    let huge = "\n".repeat(10 << 20);
    let errors = [
        queue.enqueue(text("a")).tag(&huge).await.unwrap_err(),
        queue.pause("default").reason(&huge).await.unwrap_err(),
    ];
    for error in errors.map(|error| error.to_string()) {
        assert!(error.len() < 1_000 && !error.contains('\n'), "{error}");
    }
}
