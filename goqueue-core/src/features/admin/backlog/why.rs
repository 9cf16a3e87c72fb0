//! Finds out why a job is not running.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;

use super::Reason;
use crate::{
    batch::end::workflow_job::WorkflowJob,
    control::PauseInfo,
    driver::{JobInfo, JobState, Standing},
    error::Result,
    job::{DEFAULT_GROUP_CONCURRENCY, Envelope, Group, JobId, QueueName},
    limit::LimitInfo,
    outcome::JobStatus,
    queue::Queue,
    registry::{choose, endpoint::EndpointState},
    remote::heartbeat_key,
    store::millis,
    system::unix_millis,
    wait::{StepInfo, StepKind, StepState},
    worker::{
        OVERLOADED,
        monitor::{info::WorkerInfo, runs::Fleet},
    },
};

const AT_ONCE: usize = 16;

/// The facts that apply to all jobs of a queue. Each is read on first use.
#[derive(Default)]
struct Surroundings {
    pause: OnceCell<Option<PauseInfo>>,
    fleet: OnceCell<Option<Fleet>>,
    limits: OnceCell<Vec<LimitInfo>>,
}

fn of_step(step: StepInfo) -> Option<Reason> {
    match step.kind {
        _ if !matches!(step.state, StepState::Waiting) => None,
        StepKind::Step => None,
        StepKind::Sleep { until } => Some(Reason::Sleep {
            until: unix_millis(until),
        }),
        StepKind::Signal { key, until } => Some(Reason::Signal {
            key,
            until: unix_millis(until),
        }),
        StepKind::Message { key, until } => Some(Reason::Message {
            key,
            until: unix_millis(until),
        }),
        StepKind::Call { id, queue, .. } => Some(Reason::Child { job: id, queue }),
    }
}

fn of_limit(info: LimitInfo) -> Option<Reason> {
    let limit = info.name;
    if let Some(until) = info.held_until {
        return Some(Reason::LimitHeld { limit, until });
    }
    if let Some(until) = info.next_start_at {
        return Some(Reason::LimitRate { limit, until });
    }

    let concurrency = (info.limit.concurrency).filter(|most| info.permits >= *most)?;
    Some(match info.units_waiters {
        0 => Reason::LimitFull { limit, concurrency },
        // A higher concurrency would only add waiters.
        waiters => Reason::LimitUnits { limit, waiters },
    })
}

fn is_busy(worker: &WorkerInfo) -> bool {
    worker.running >= worker.concurrency || worker.saturation >= OVERLOADED
}

/// Returns why workers have put off a job.
fn of_refusals(fleet: &Fleet, id: JobId, name: &str) -> Option<Reason> {
    if fleet.is_waiting_suspect(id) {
        Some(Reason::Suspect)
    } else if fleet.without_handler.contains(name) {
        Some(Reason::NoHandler)
    } else {
        let error = fleet.unreadable.get(name)?.clone();
        Some(Reason::Unreadable { error })
    }
}

/// Returns why the endpoint of a job does not take it, unless one of these workers would run it.
fn of_endpoint(workers: &[WorkerInfo], job: (&str, &QueueName)) -> Option<Reason> {
    let reason = |worker: &WorkerInfo| {
        let chosen = choose(&worker.endpoints, |one| (&one.jobs, &one.queues), job)?;
        let endpoint = chosen.name.clone();
        match chosen.state.clone() {
            EndpointState::Down { error } => Some(Reason::EndpointDown { endpoint, error }),
            EndpointState::Resting { until } => Some(Reason::EndpointResting { endpoint, until }),
            EndpointState::Full => Some(Reason::EndpointFull { endpoint }),
            EndpointState::Up => None,
        }
    };

    Option::<Vec<_>>::from_iter(workers.iter().map(reason))?.pop()
}

impl Queue {
    /// Returns all reasons why a job is not running: first its own, then those of its group, its
    /// queue and the workers. The list is empty if the job is running. Returns `None` if it has
    /// ended or does not exist.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`](crate::Error::Unsupported) on SQS, which
    /// cannot look up a job, or the error of the backend.
    pub async fn why_waiting(&self, queue: &str, id: JobId) -> Result<Option<Vec<Reason>>> {
        self.why(&QueueName::new(queue)?, id, &Surroundings::default())
            .await
    }

    /// Returns [`why_waiting`](Self::why_waiting) for each job, and reads what they have in common
    /// once.
    #[doc(hidden)]
    pub async fn why_each_waits(
        &self,
        jobs: &[(QueueName, JobId)],
    ) -> Result<Vec<Option<Vec<Reason>>>> {
        let all = BTreeMap::from_iter(jobs.iter().map(|(name, _)| (name, Surroundings::default())));
        let each = Vec::from_iter(
            jobs.iter()
                .map(|(name, id)| self.why(name, *id, &all[name])),
        );
        stream::iter(each)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await
    }

    async fn why(
        &self,
        name: &QueueName,
        id: JobId,
        around: &Surroundings,
    ) -> Result<Option<Vec<Reason>>> {
        let queue = name.as_str();
        let reference = self.job(name.as_str(), id);
        let found = reference.locate(name).await?;

        // `around` describes this queue, and says nothing about a job that has moved.
        let Some((_, info)) = found.filter(|(found_in, _)| found_in == name) else {
            // Any other job that is waiting by now has only just arrived.
            let is_waiting = WorkflowJob::find(self, name, id, false).await?.is_some()
                && reference.status().await? == JobStatus::Waiting;
            return Ok(is_waiting.then(|| vec![Reason::Dependencies]));
        };
        if info.state == JobState::Running || self.is_at_endpoint(id).await? {
            return Ok(Some(Vec::new()));
        }

        let job = Envelope::decode(&info.body).ok();
        let (job_name, key, group) = job.map_or_else(Default::default, |job| {
            (job.name, job.ordering_key, job.group)
        });
        let standing = match self.inspect()?.blocking() {
            Some(driver) if key.is_some() || group.is_some() => driver.standing(name, id).await?,
            _ => None,
        };

        let mut reasons = Vec::new();
        let is_scheduled = info.state == JobState::Scheduled;
        // A scheduled job with a place was due already, and is put off by its group.
        let is_put_off = is_scheduled && standing == Some(Standing::Placed);
        if is_scheduled && !is_put_off {
            reasons.extend(self.why_scheduled(&info).await?);
        }

        if let (Some(key), Some(Standing::BehindKey(job))) = (key, standing) {
            reasons.push(Reason::OrderingKey { key, job });
        }
        if let Some(group) = group {
            reasons.extend(
                self.why_in_group(name, *group, standing, is_put_off)
                    .await?,
            );
        }

        let pause = around.pause.get_or_try_init(|| super::pause(self, queue));
        if let Some(pause) = pause.await? {
            reasons.push(Reason::Paused { until: pause.until });
        }
        if is_scheduled && reasons.is_empty() {
            let due_in_ms = millis(info.due_in);
            reasons.push(Reason::Scheduled { due_in_ms });
        }

        let fleet = around.fleet.get_or_try_init(|| self.fleet_of(name));
        let fleet = fleet.await?.as_ref();
        if matches!(reasons.first(), Some(Reason::Scheduled { .. })) || is_put_off {
            reasons.extend(fleet.and_then(|fleet| of_refusals(fleet, id, &job_name)));
        }

        let workers = fleet.map(|fleet| fleet.workers.as_slice());
        let is_in_wait = matches!(reasons.first(), Some(Reason::Signal { .. }));
        if let Some(workers) = workers.filter(|_| !is_in_wait) {
            reasons.extend(of_endpoint(workers, (&job_name, name)));
        }

        if !is_scheduled {
            let limits = around.limits.get_or_try_init(|| super::limits(self));
            let own = limits.await?.iter().filter(|info| info.limit.covers(name));
            reasons.extend(own.cloned().filter_map(of_limit));
            reasons.extend(of_workers(workers, reasons.is_empty()));
        }

        Ok(Some(reasons))
    }

    async fn why_scheduled(&self, info: &JobInfo) -> Result<Vec<Reason>> {
        let steps = self.steps(info.id).await?.into_iter();
        let waits = Vec::from_iter(steps.filter_map(of_step));
        let due_in_ms = millis(info.due_in);

        Ok(match info.last_error {
            _ if !waits.is_empty() => waits,
            Some(_) => vec![Reason::Retry { due_in_ms }],
            None => vec![Reason::Scheduled { due_in_ms }],
        })
    }

    async fn why_in_group(
        &self,
        queue: &QueueName,
        of: Group,
        standing: Option<Standing>,
        is_put_off: bool,
    ) -> Result<Option<Reason>> {
        let hold = self.group_holds(queue).await?.remove(&of.key);
        let budgets = self.budgets_of(queue, &[&of.key]).await?.remove(0);
        let group = of.key;

        let used_up = budgets.into_iter().max_by_key(|budget| budget.held_until);
        if hold.is_none()
            && let Some(budget) = used_up
            && let Some(until) = budget.held_until
        {
            return Ok(Some(Reason::GroupBudget {
                group,
                limit: budget.limit,
                until,
            }));
        }

        Ok(match (hold, of.rate) {
            (Some(hold), _) => Some(Reason::GroupHeld {
                group,
                until: hold.until,
            }),
            (None, Some(rate)) if is_put_off => Some(Reason::GroupRate { group, rate }),
            _ if standing == Some(Standing::BehindGroup) => Some(Reason::GroupFull {
                group,
                concurrency: of.concurrency.unwrap_or(DEFAULT_GROUP_CONCURRENCY),
            }),
            _ => None,
        })
    }

    /// Returns whether a heartbeat says that an endpoint works on a job.
    async fn is_at_endpoint(&self, job: JobId) -> Result<bool> {
        match self.optional_store() {
            Some(store) => Ok(store.read_one(&heartbeat_key(job)).await?.is_some()),
            None => Ok(false),
        }
    }

    /// Returns the workers of a queue, or `None` if workers cannot report themselves.
    async fn fleet_of(&self, queue: &QueueName) -> Result<Option<Fleet>> {
        if self.optional_store().is_none() {
            return Ok(None);
        }

        let mut fleet = self.fleet().await?;
        fleet.workers.retain(|worker| worker.queues.contains(queue));
        Ok(Some(fleet))
    }
}

/// Returns what the workers have to do with the wait of a ready job. `is_free` says that nothing
/// else holds it back.
fn of_workers(workers: Option<&[WorkerInfo]>, is_free: bool) -> Option<Reason> {
    match workers {
        Some([]) => Some(Reason::NoWorker),
        _ if !is_free => None,
        Some(workers) if workers.iter().all(is_busy) => Some(Reason::WorkersBusy),
        _ => Some(Reason::Turn),
    }
}
