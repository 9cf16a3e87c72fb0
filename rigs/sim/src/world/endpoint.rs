//! Long forwarded jobs. The handler makes the calls that `goqueue-serve` makes after a 202, and the
//! endpoint those of its callbacks.

use std::{
    future::{pending, ready},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use goqueue::{Handler, JobContext, JobError, JobId, JobResult, Queue, QueueName, Result};
use goqueue_core::{
    registry::RawHandler,
    remote::{Answer, Remote, Ticket},
    state::EndpointState,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Client, Process, WaitEvent, Waited, World, handlers::Plain};
use crate::{
    history::{Event, Time},
    program::{JobSpec, Span, WaitSpec},
};

const STEP: &str = "request";
/// How often the endpoint repeats a callback that fails, and the pause between.
const REPEATS: (u32, Duration) = (40, Duration::from_secs(1));

/// What the endpoint does with a job that it has accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Work {
    /// The number of heartbeats before the result.
    pub(crate) beats: u8,
    /// The time before each callback.
    pub(crate) pause: Span,
    /// The `callback_timeout`.
    pub(crate) timeout: Span,
}

impl JobSpec {
    pub(crate) fn is_forwarded(&self) -> bool {
        matches!(self.waits[..], [WaitSpec::Callback(_)])
    }
}

/// The handler of forwarded jobs, whose endpoint is always up.
pub(super) struct Forwarder;

#[async_trait]
impl RawHandler for Forwarder {
    async fn handle(&self, cx: JobContext) -> JobResult {
        let job: Plain = serde_json::from_str(cx.payload().get())?;
        job.handle(cx).await
    }

    fn remote(&self) -> Option<&dyn Remote> {
        Some(self)
    }
}

#[async_trait]
impl Remote for Forwarder {
    fn name(&self) -> &'static str {
        "endpoint"
    }

    fn queues(&self) -> &[QueueName] {
        &[]
    }

    fn state(&self) -> EndpointState {
        EndpointState::Up
    }

    fn takes_jobs(&self) -> bool {
        true
    }

    async fn follow(&self, _: &Queue, _: &(dyn Fn() + Sync)) {
        pending::<()>().await;
    }
}

impl Process {
    /// Sends the job once, and waits for its result.
    pub(super) async fn forward(&self, work: Work, cx: &JobContext) -> Result<Waited, JobError> {
        let mut new = JobId::new();
        let is_stored = cx.is_step_stored(STEP).await?;
        if !is_stored && let Some(lost) = cx.lost_request(STEP).await? {
            new = lost;
        } else if !is_stored {
            cx.start()?;
            let (id, ticket) = (cx.id(), cx.ticket((STEP, new), work.timeout.0, None));
            if self
                .note(Event::Wait(WaitEvent::Requested { id }))
                .is_some()
            {
                let serve = Arc::clone(&self.world).serve(id, ticket, work);
                self.world.remote_work.spawn(serve);
            }
        }
        let request = cx.step(STEP, || ready(Ok::<_, JobError>(new))).await?;
        let key = Ticket::signal(request);
        let mut result = cx.wait_for::<Option<Time>>(&key, work.timeout.0).await?;
        if result.is_none() {
            if let Some(left) = cx.time_for(request).await? {
                return Err(cx.put_back(left));
            }
            Ticket::send(cx.queue_handle(), request, None::<Time>).await?;
            result = cx.wait_for(&key, Duration::ZERO).await?;
        }
        cx.release_result(request).await;
        Ok(result.flatten().map_or(Waited::TimedOut, Waited::Received))
    }
}

impl World {
    /// Posts the heartbeats and the result of one request, until a callback is refused.
    async fn serve(self: Arc<Self>, id: JobId, ticket: Ticket, work: Work) -> Option<()> {
        for _ in 0..work.beats {
            sleep(work.pause.0).await;
            let beat = |queue| {
                let ticket = ticket.clone();
                async move { ticket.beat(&queue, None).await }
            };
            self.call_back(beat).await?;
        }
        sleep(work.pause.0).await;
        let value = self.now();
        let end = |queue| {
            let ticket = ticket.clone();
            async move { ticket.end(&queue, value, false).await }
        };
        let process = self.call_back(end).await?;
        process.note(Event::Wait(WaitEvent::ResultStored { id, value }))?;
        Some(())
    }

    /// Repeats a callback until it is answered. Returns the process that has stored it.
    async fn call_back<F: Future<Output = Result<Answer>>>(
        self: &Arc<Self>,
        call: impl Fn(Queue) -> F,
    ) -> Option<Process> {
        for _ in 0..REPEATS.0 {
            let process = self.process(Client::Producers, None);
            match process.live(call(process.queue())).await {
                Some(Ok(answer)) => return (answer == Answer::Stored).then_some(process),
                _ => sleep(REPEATS.1).await,
            }
        }
        None
    }
}
