//! The memory of a worker on SQS. An emulator says nothing about the speed of the service.

use goqueue::Queue;

use crate::{child, report::Figure, sample::Failure, servers, work::Noop};

const PAYLOAD: usize = 100;
/// How many jobs the emulator is given at once.
const AT_ONCE: usize = 500;

pub(crate) async fn run(jobs: usize) -> Result<Vec<Figure>, Failure> {
    let url = std::env::var(servers::SQS_URL)?;
    let queue = Queue::connect_url(&url).await?;
    for first in (0..jobs).step_by(AT_ONCE) {
        let some = first..jobs.min(first + AT_ONCE);
        queue.enqueue_all(some.map(|_| Noop::of(PAYLOAD))).await?;
    }
    child::resident("sqs", &url).await
}
