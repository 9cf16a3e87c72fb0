//! Finds the jobs of a batch in the queues by their ids, so that other jobs cost nothing.
//!
//! A member's id usually follows from that of its batch (`records/ids.rs`). It is random in a
//! stored batch with an old form of id, and beyond the first four million. Then the queues are
//! read.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use crate::{
    batch::{
        BatchStart, BatchState,
        records::{
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
            pages::{FAN_PARENT, FIRST_ADDED, PAGE},
        },
        running::retry::by_queue,
    },
    driver::{JobInfo, JobState},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    store::Pages,
};

/// The longest search of a timer, which has to end while the timer belongs to its worker.
pub(crate) const LONG_SEARCH: Duration = Duration::from_secs(8);
/// The longest search for which a caller waits.
pub(crate) const SHORT_SEARCH: Duration = Duration::from_secs(2);
/// How long a worker usually needs at most for a delivery of a packed job.
pub(crate) const SETTLED_WITHIN: Duration = Duration::from_secs(1);
/// The most jobs that one step of a search looks for.
pub(crate) const STEP: usize = 100;
const AT_ONCE: usize = 16;
/// The number of jobs per call of a listing.
const LISTED: usize = 500;

/// The size of the largest batch whose jobs are looked up one by one. For a larger batch, it is
/// cheaper to read all reserved jobs.
const MOST_LOOKUPS: u64 = 1_000;

/// A job in a queue.
pub(crate) struct Found {
    pub(crate) queue: QueueName,
    pub(crate) info: JobInfo,
    pub(crate) envelope: Envelope,
}

impl Found {
    fn new(queue: &QueueName, info: JobInfo) -> Option<Self> {
        let envelope = Envelope::decode(&info.body).ok()?;
        let queue = queue.clone();
        Some(Self {
            queue,
            info,
            envelope,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    /// The jobs without an end.
    Pending,
    /// Also the jobs that have ended, of which a copy or a lost delivery may be left.
    All,
    Dead,
}

/// How far a search has come.
pub(crate) struct Search {
    /// Counts the dependents, the members of the creator, and the added ones. A later search may
    /// begin here.
    pub(crate) position: u64,
    /// Whether the time was over before the end. What was not found may then still be there.
    pub(crate) is_cut: bool,
    until: Instant,
    has_begun: bool,
    /// Whether it only reads the jobs that workers have, instead of looking for each.
    is_of_reserved: bool,
    /// What is left to read, for a search without ids.
    listing: Option<(VecDeque<(JobState, QueueName)>, Pages)>,
}

impl Search {
    pub(crate) fn from(position: u64, limit: Duration) -> Self {
        Self {
            position,
            is_cut: false,
            until: Instant::now() + limit,
            has_begun: false,
            is_of_reserved: false,
            listing: None,
        }
    }

    /// Returns a search that goes on to its end.
    pub(crate) fn whole() -> Self {
        Self::from(0, Duration::from_secs(365 * 24 * 3600))
    }

    /// Returns the cheapest search that finds at least the jobs of a batch that workers have.
    pub(crate) fn for_reserved(head: &Head, limit: Duration) -> Self {
        Self {
            is_of_reserved: head.size() > MOST_LOOKUPS,
            ..Self::from(0, limit)
        }
    }

    /// Returns where a later search can go on, if this one was cut.
    pub(crate) fn rest(&self) -> Option<u64> {
        (self.is_cut && self.listing.is_none()).then_some(self.position)
    }

    /// Returns whether there is time for another step. There is always time for one.
    fn goes_on(&mut self) -> bool {
        self.is_cut = std::mem::replace(&mut self.has_begun, true) && Instant::now() > self.until;
        !self.is_cut
    }
}

impl Head {
    pub(crate) fn size(&self) -> u64 {
        self.dependents.0.len() as u64 + self.initial + self.added
    }
}

impl Ledger {
    /// Returns the waiting or running job with this id, if the backend can tell.
    pub(crate) async fn look_up(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        if self.queue.can_look_up() {
            Ok(self.queue.follow(queue, id).await?.map(|(_, job)| job))
        } else {
            Ok(None)
        }
    }

    /// Like [`look_up`](Self::look_up), but gives the worker of a running packed job the time that
    /// it usually needs to settle it.
    pub(crate) async fn look_up_settled(
        &self,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Option<JobInfo>> {
        let began = Instant::now();
        let mut pause = Duration::from_millis(2);

        loop {
            // Before the call, since a slow reply shows the job as it was long ago.
            let is_last = began.elapsed() >= SETTLED_WITHIN;
            let found = self.look_up(queue, id).await?;
            let is_running = found
                .as_ref()
                .is_some_and(|job| job.state == JobState::Running);
            if !is_running || is_last {
                return Ok(found);
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    /// Returns some more jobs of the batch, or `None` at the end of the search. The search of a
    /// fan-out includes the workflow's job that has fanned out.
    pub(crate) async fn next_jobs(
        &self,
        head: &Head,
        which: Which,
        search: &mut Search,
    ) -> Result<Option<Vec<Found>>> {
        let is_own = |job: &Found| {
            let of = job.envelope.batch.as_deref();
            of.is_some_and(|of| {
                (of.id == self.id && of.role != Role::Start)
                    || head
                        .parent
                        .is_some_and(|(id, at)| (id, Role::Dependent(at)) == (of.id, of.role))
            })
        };

        let mut jobs = if search.is_of_reserved || !self.has_known_ids(head) {
            self.next_listed(Some(head), search).await?
        } else if self.queue.can_look_up() && search.position < head.size() && search.goes_on() {
            let roles = self.next_roles(head, which, &mut search.position).await?;
            Some(self.look_up_all(head, roles).await?)
        } else {
            None
        };

        jobs.iter_mut().for_each(|jobs| jobs.retain(is_own));
        Ok(jobs)
    }

    /// Returns whether the batch is running, and a worker has one of its jobs or parts.
    pub(crate) async fn has_running_job(&self) -> Result<bool> {
        let Some(head) = self.head().await? else {
            return Ok(false);
        };
        if head.state != BatchState::Running {
            return Ok(false);
        }

        let fans = self.fans(&head);
        for ledger in [self].into_iter().chain(&fans) {
            let Some(head) = ledger.recent_head().await? else {
                continue;
            };
            let mut search = Search::for_reserved(&head, SHORT_SEARCH);
            while let Some(jobs) = ledger.next_jobs(&head, Which::Pending, &mut search).await? {
                if jobs.iter().any(|job| job.info.state == JobState::Running) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(crate) fn has_known_ids(&self, head: &Head) -> bool {
        let last = [head.initial, FIRST_ADDED + head.added]
            .map(|number| self.id.job(Role::Member(number)));

        // A stored head may not name the job that unpacks the batch.
        let has_unknown_start =
            head.parent.is_none() && self.id.is_packed(head.kind) && head.unpacked_by.is_none();

        !has_unknown_start
            && head
                .parent
                .map_or(self.id, |(workflow, _)| workflow)
                .names_its_jobs()
            && last.iter().all(Option::is_some)
    }

    /// Returns the next roles to look for, from at most one record of marks. Moves `position` past
    /// the marks that it has checked.
    async fn next_roles(&self, head: &Head, which: Which, position: &mut u64) -> Result<Vec<Role>> {
        let dependents = head.dependents.0.len() as u64;
        let marks = match position.checked_sub(dependents) {
            None => Vec::from_iter(
                (*position as usize..dependents as usize)
                    .map(|at| (Role::Dependent(at), head.dependents.get(at))),
            ),
            Some(nth) => {
                let (first, end) = match nth.checked_sub(head.initial) {
                    None => (nth, head.initial),
                    Some(nth) => (FIRST_ADDED + nth, FIRST_ADDED + head.added),
                };
                let members = first..end.min((first / PAGE + 1) * PAGE);
                Vec::from_iter(
                    members
                        .clone()
                        .map(Role::Member)
                        .zip(self.marks_of(members).await?),
                )
            }
        };

        let mut roles = Vec::new();
        for (role, mark) in marks {
            if roles.len() == STEP {
                break;
            }
            *position += 1;

            let is_wanted = match (role, mark) {
                _ if which == Which::Dead => mark == Mark::Dead,
                (Role::Dependent(..CALLBACKS), Mark::Void) => false,
                // The first jobs of a workflow whose creator was lost may have been pushed.
                (Role::Dependent(_), Mark::Unset) => !head.is_sealed && head.has_copies,
                _ => which == Which::All || !mark.has_ended(),
            };
            roles.extend(is_wanted.then_some(role));
        }

        Ok(roles)
    }

    /// Returns up to `most` of the jobs that have died and are still stored, as a dead letter or
    /// back in their queue.
    pub(crate) async fn dead_letters(
        &self,
        head: &Head,
        most: usize,
    ) -> Result<Vec<(QueueName, JobId)>> {
        let mut search = Search::from(0, SHORT_SEARCH);
        let mut roles = Vec::new();
        let can_find = head.has_failure && self.queue.can_look_up() && self.has_known_ids(head);
        while can_find && roles.len() < most && search.position < head.size() && search.goes_on() {
            roles.extend(
                self.next_roles(head, Which::Dead, &mut search.position)
                    .await?,
            );
        }
        roles.truncate(most);

        let mut found = Vec::new();
        for (id, queues) in self.places(head, roles).await? {
            for queue in queues {
                let exists = self.queue.has_job_in(&queue, id);
                if self.queue.within_deadline("look up a job", exists).await? {
                    found.push((queue, id));
                    break;
                }
            }
        }

        Ok(found)
    }

    /// Returns all dead letters of the jobs that count as dead, on any backend.
    pub(crate) async fn all_dead_letters(&self, head: &Head) -> Result<Vec<(QueueName, JobId)>> {
        let mut roles = Vec::new();
        let mut position = 0;
        while position < head.size() {
            roles.extend(self.next_roles(head, Which::Dead, &mut position).await?);
        }
        self.letters_of(head, roles).await
    }

    /// Returns the dead letters of the jobs with these roles.
    pub(crate) async fn letters_of(
        &self,
        head: &Head,
        roles: Vec<Role>,
    ) -> Result<Vec<(QueueName, JobId)>> {
        let places = self.places(head, roles).await?.into_iter();
        let places =
            places.flat_map(|(id, queues)| queues.into_iter().map(move |queue| (queue, id)));
        let places = Vec::from_iter(places);

        let mut found = Vec::new();
        for (queue, ids) in by_queue(&places) {
            let ids = self.queue.letters_among(queue, ids).await?;
            found.extend(ids.into_iter().map(|id| (queue.clone(), id)));
        }
        Ok(found)
    }

    /// Returns the id of the job with each role, and the queues that it may be in.
    pub(crate) async fn places(
        &self,
        head: &Head,
        roles: Vec<Role>,
    ) -> Result<Vec<(JobId, Vec<QueueName>)>> {
        let mut places = Vec::new();
        let mut queues = None;
        let mut targets = BTreeMap::new();

        for role in roles {
            let node = match (role, head.parent) {
                (Role::Member(FAN_PARENT), Some((workflow, at))) => Some((workflow, at)),
                (Role::Dependent(at @ CALLBACKS..), _) => Some((self.id, at)),
                _ => None,
            };
            let id = match node {
                // The ids of such jobs may not follow from that of their workflow.
                Some((workflow, at))
                    if workflow == self.id && (head.run > 0 || !workflow.names_its_jobs()) =>
                {
                    self.graph()
                        .await?
                        .0
                        .get(at - CALLBACKS)
                        .map(|node| node.id)
                }
                Some((workflow, at)) => workflow.job(Role::Dependent(at)),
                None => self.id.job(role),
            };

            if queues.is_none() {
                queues = Some(self.queues(Some(head)).await?);
            }
            let all = queues.as_deref().unwrap_or_default();
            let own = match node.filter(|(workflow, _)| *workflow == self.id && all.len() > 1) {
                Some((_, at)) => self
                    .graph()
                    .await?
                    .0
                    .get(at - CALLBACKS)
                    .map(|node| vec![node.queue.clone()]),
                None => None,
            };

            let own = match own {
                Some(own) => {
                    if !targets.contains_key(&own) {
                        targets.insert(own.clone(), self.queue.move_targets(&own).await?);
                    }
                    Some([&own[..], &targets[&own]].concat())
                }
                None => None,
            };

            places.extend(id.map(|id| (id, own.unwrap_or_else(|| all.to_vec()))));
        }

        Ok(places)
    }

    pub(crate) async fn look_up_all(&self, head: &Head, roles: Vec<Role>) -> Result<Vec<Found>> {
        let places = self.places(head, roles).await?;
        let find = async |(id, queues): (JobId, Vec<QueueName>)| {
            for queue in queues {
                if let Some(info) = self.queue.look_up(&queue, id).await? {
                    return Ok(Found::new(&queue, info));
                }
            }
            Result::<_>::Ok(None)
        };

        let lookups = Vec::from_iter(places.into_iter().map(find));
        let found = stream::iter(lookups)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;
        Ok(Vec::from_iter(found.into_iter().flatten()))
    }

    /// Returns the packed job that will create the batch, if it is in a queue.
    pub(crate) async fn find_start(&self, kind: Kind) -> Result<Option<BatchStart>> {
        let found = self.find_packed_job(kind).await?;
        let start = found.and_then(|job| BatchStart::of(&job.envelope, &job.queue).ok());
        Ok(start.filter(|start| start.kind() == kind))
    }

    async fn find_packed_job(&self, kind: Kind) -> Result<Option<Found>> {
        let is_start = |job: &Found| {
            (job.envelope.batch.as_ref())
                .is_some_and(|of| (of.id, of.role) == (self.id, Role::Start))
        };

        if self.id.is_packed(kind) && self.queue.can_look_up() {
            for queue in self.queues(None).await? {
                if let Some(info) = self.queue.look_up(&queue, self.id.start()).await? {
                    return Ok(Found::new(&queue, info).filter(is_start));
                }
            }
        }

        // The old form of id tells neither whether the batch was packed, nor into which job.
        let mut search = Search::from(0, SHORT_SEARCH);
        while !self.id.names_its_jobs()
            && let Some(jobs) = self.next_listed(None, &mut search).await?
        {
            if let Some(job) = jobs.into_iter().find(is_start) {
                return Ok(Some(job));
            }
        }

        Ok(None)
    }

    /// Returns the queues that `head` names and those to which their jobs may have moved, or else
    /// all.
    async fn queues(&self, head: Option<&Head>) -> Result<Vec<QueueName>> {
        match head.and_then(|head| head.queues.as_ref()) {
            Some(queues) => {
                let own = Vec::from_iter(queues.iter().cloned());
                let targets = self.queue.move_targets(&own).await?;
                Ok([own, targets].concat())
            }
            None => {
                self.queue
                    .within_deadline("list queues", self.queue.inspect()?.queues())
                    .await
            }
        }
    }

    /// Returns the next page of all jobs in the queues of the batch. A job may be seen more than
    /// once.
    pub(crate) async fn next_listed(
        &self,
        head: Option<&Head>,
        search: &mut Search,
    ) -> Result<Option<Vec<Found>>> {
        use JobState::{Ready, Running, Scheduled};

        if !self.queue.can_look_up() {
            return Ok(None);
        }

        if search.listing.is_none() {
            let queues = self.queues(head).await?;
            // In the order in which jobs move, and back to the first, so that few are missed.
            let states = [Scheduled, Ready, Running, Scheduled].into_iter();
            let states = states.filter(|state| !search.is_of_reserved || *state == Running);
            let left =
                states.flat_map(|state| queues.iter().map(move |queue| (state, queue.clone())));
            search.listing = Some((left.collect(), Pages::of(LISTED)));
        }

        let has_more = search
            .listing
            .as_ref()
            .is_some_and(|(left, _)| !left.is_empty())
            && search.goes_on();
        let Some((left, pages)) = search.listing.as_mut().filter(|_| has_more) else {
            return Ok(None);
        };

        let (state, queue) = left[0].clone();
        let inspect = self.queue.inspect()?;
        let peek = |page| {
            self.queue
                .within_deadline("list jobs", inspect.peek(&queue, state, page))
        };
        let listed = pages.next(peek).await?.unwrap_or_default();

        if pages.is_done() {
            left.pop_front();
            *pages = Pages::of(LISTED);
        }

        Ok(Some(Vec::from_iter(
            listed
                .into_iter()
                .filter_map(|info| Found::new(&queue, info)),
        )))
    }
}
