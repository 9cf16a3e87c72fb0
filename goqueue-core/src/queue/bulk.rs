//! Enqueues many jobs, in chunks that fit the limits of the backend.

use std::{
    future::IntoFuture,
    sync::Arc,
    time::{Duration, SystemTime},
    vec,
};

use futures_util::future::{BoxFuture, join};

use super::{
    Enqueue, Enqueued, EnqueuedJob, IntoEnqueue, Queue, RawPayload, answer,
    enqueue::setters,
    request::{Draft, Due, Overrides, Prepared, prepare},
};
use crate::{
    driver::{BatchLimits, NewJob},
    error::{Error, Result, bulk::BulkError},
    job::JobId,
    retry::RetryPolicy,
};

/// A builder for enqueuing many jobs. Awaiting it stores them in order, in as few calls as the
/// limits of the backend allow. Its options apply to every job that does not set them itself.
/// All jobs go to the backend of the `Queue` with this call, whichever handle they were built on.
///
/// # Errors
/// [`Error::PartialBatch`] unless every job is stored or a duplicate. It contains the result of
/// each job, so the caller knows which ones to retry; there are no automatic retries. After a call
/// that failed as a whole, the remaining jobs are not sent.
#[must_use = "the jobs are enqueued when this is awaited"]
#[derive(Debug)]
pub struct EnqueueAll {
    pub(super) queue: Queue,
    drafts: Vec<Item>,
    over: Overrides,
}

/// One of the jobs.
#[derive(Debug)]
struct Item {
    draft: Draft,
    /// Boxed, since most jobs have no options of their own.
    own: Option<Box<Overrides>>,
}

impl Item {
    fn of(job: Enqueue) -> Self {
        Self {
            own: job.over.is_any_set().then(|| Box::new(job.over)),
            draft: job.draft,
        }
    }

    fn prepare(self, queue: &Queue, shared: &Overrides) -> Result<Prepared> {
        match self.own {
            None => prepare(queue, self.draft, shared),
            Some(own) if own.replaces => Err(queue.unsupported("replace in `enqueue_all`")),
            Some(own) => prepare(queue, self.draft, &own.or(shared)),
        }
    }
}

setters!(EnqueueAll);

impl Queue {
    /// Enqueues any number of jobs of one name, as [`enqueue_raw`](Self::enqueue_raw) does for one.
    /// See [`EnqueueAll`] for the result.
    #[must_use = "the jobs are enqueued when this is awaited"]
    pub fn enqueue_all_raw(
        &self,
        name: &str,
        payloads: impl IntoIterator<Item: Into<RawPayload>>,
    ) -> EnqueueAll {
        let jobs = payloads
            .into_iter()
            .map(|json| self.enqueue_raw(name, json));
        EnqueueAll::new(self.clone(), jobs)
    }
}

impl EnqueueAll {
    pub(super) fn new(queue: Queue, jobs: impl IntoIterator<Item: IntoEnqueue>) -> Self {
        let jobs = jobs.into_iter().map(|job| job.into_enqueue(&queue));
        Self {
            drafts: jobs.map(Item::of).collect(),
            queue,
            over: Overrides::default(),
        }
    }

    /// Validates and encodes all jobs without storing them.
    pub(crate) fn prepare(self) -> Result<(Queue, Vec<Prepared>)> {
        let encode = |job: Item| job.prepare(&self.queue, &self.over);
        let jobs = self.drafts.into_iter().map(encode).collect::<Result<_>>()?;
        Ok((self.queue, jobs))
    }

    async fn run(self) -> Result<Vec<Enqueued>> {
        let queue = self.queue;
        let mut line = Line::new(&queue, self.drafts, self.over);
        let mut next = line.chunk();
        let mut failed: Option<Arc<Error>> = None;

        while let Some(Chunk { places, jobs }) = next.take() {
            if let Some(error) = &failed {
                line.fail(places, error);
                next = line.chunk();
                continue;
            }

            if let Some(note) = queue.note_before_push(&jobs) {
                note.await;
            }

            let push = queue.push_chunk(jobs);
            let push = queue.within_deadline("enqueue", push);
            // The next chunk is prepared while the backend stores this one.
            let (pushed, following) = join(push, async { line.chunk() }).await;
            next = following;

            match pushed {
                Ok(outcomes) => {
                    for ((place, id), outcome) in places.into_iter().zip(outcomes) {
                        line.answers[place] = Some(answer(id, outcome));
                    }
                }
                Err(error) => {
                    let error = Arc::new(error);
                    line.fail(places, &error);
                    failed = Some(error);
                }
            }
        }

        let Line { answers, noted, .. } = line;
        let answers: Vec<_> = answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(|| Err(queue.driver().unanswered())))
            .collect();

        for (place, job) in &noted {
            queue.hooks().after(Some(job), &answers[*place]);
        }

        if answers.iter().all(Result::is_ok) {
            answers.into_iter().collect()
        } else {
            Err(Error::PartialBatch(BulkError { outcomes: answers }))
        }
    }
}

/// A prepared job and its index in the result.
type Ready = (usize, NewJob);

/// The jobs of one driver call, with their indexes in the result.
#[derive(Default)]
struct Chunk {
    places: Vec<(usize, JobId)>,
    jobs: Vec<NewJob>,
}

/// The jobs to enqueue, prepared one chunk at a time.
struct Line<'a> {
    queue: &'a Queue,
    limits: BatchLimits,
    over: Overrides,
    drafts: vec::IntoIter<Item>,
    /// A prepared job that did not fit into the previous chunk.
    left_over: Option<Ready>,
    answers: Vec<Option<Result<Enqueued>>>,
    /// The jobs to pass to the hooks at the end.
    noted: Vec<(usize, EnqueuedJob)>,
}

impl<'a> Line<'a> {
    fn new(queue: &'a Queue, drafts: Vec<Item>, over: Overrides) -> Self {
        Self {
            queue,
            limits: queue.capabilities().batch,
            over,
            answers: Vec::with_capacity(drafts.len()),
            drafts: drafts.into_iter(),
            left_over: None,
            noted: Vec::new(),
        }
    }

    fn chunk(&mut self) -> Option<Chunk> {
        let mut left_over = self.left_over.take();
        let chunk = cut(self.limits, &mut left_over, || self.prepare());
        self.left_over = left_over;
        chunk
    }

    /// Prepares the next valid job. Invalid jobs get their error at once.
    fn prepare(&mut self) -> Option<Ready> {
        for draft in self.drafts.by_ref() {
            let place = self.answers.len();
            match draft.prepare(self.queue, &self.over) {
                Ok(Prepared { job, noted, .. }) => {
                    self.noted.extend(noted.map(|note| (place, note)));
                    self.answers.push(None);
                    return Some((place, job));
                }
                Err(error) => self.answers.push(Some(Err(error))),
            }
        }

        None
    }

    fn fail(&mut self, places: Vec<(usize, JobId)>, error: &Arc<Error>) {
        for (place, _) in places {
            self.answers[place] = Some(Err(Error::Batch(Arc::clone(error))));
        }
    }
}

impl IntoFuture for EnqueueAll {
    type Output = Result<Vec<Enqueued>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// Returns the next chunk of jobs in order, within the limits of one call but with at least one
/// job. `None` if there are no jobs left.
fn cut(
    limits: BatchLimits,
    left_over: &mut Option<Ready>,
    mut next: impl FnMut() -> Option<Ready>,
) -> Option<Chunk> {
    let mut chunk = Chunk::default();
    let mut fits = limits.fitting();

    while let Some((place, job)) = left_over.take().or_else(&mut next) {
        if !fits(job.body.len()) {
            *left_over = Some((place, job));
            break;
        }

        chunk.places.push((place, job.id));
        chunk.jobs.push(job);
    }

    (!chunk.jobs.is_empty()).then_some(chunk)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::job::QueueName;

    fn jobs(sizes: &[usize]) -> Vec<Ready> {
        let job = |size: usize| NewJob {
            id: JobId::new(),
            queue: QueueName::new("q").unwrap(),
            body: Bytes::from(vec![0; size]),
            delay: Duration::ZERO,
            ordering_key: None,
            unique: None,
        };

        sizes.iter().map(|size| job(*size)).enumerate().collect()
    }

    fn pieces(sizes: &[usize], limits: BatchLimits) -> Vec<Vec<usize>> {
        let mut left_over = None;
        let mut jobs = jobs(sizes).into_iter();
        let chunks = std::iter::from_fn(|| cut(limits, &mut left_over, || jobs.next()));

        chunks
            .map(|chunk| chunk.places.iter().map(|(place, _)| *place).collect())
            .collect()
    }

    #[test]
    fn splits_by_count_and_by_bytes_in_order() {
        let limits = BatchLimits {
            jobs: 3,
            bytes: 100,
            full_call: 1,
            single_pushes: usize::MAX,
        };

        assert_eq!(pieces(&[1, 1, 1, 1], limits), [vec![0, 1, 2], vec![3]]);
        assert_eq!(pieces(&[60, 40, 1, 99], limits), [vec![0, 1], vec![2, 3]]);
        assert!(pieces(&[], limits).is_empty());
    }

    #[test]
    fn a_job_that_fills_a_call_alone_is_sent_alone() {
        let limits = BatchLimits {
            jobs: 10,
            bytes: 100,
            full_call: 1,
            single_pushes: usize::MAX,
        };

        assert_eq!(pieces(&[100, 1, 100], limits), [vec![0], vec![1], vec![2]]);
    }
}
