//! Jobs of tenants that spend budgets and may die, under workers that are killed at random calls. They
//! run after all other jobs have ended.
//!
//! | rule | demands |
//! | --- | --- |
//! | follow-up missing | Each dead letter has had its follow-up, with its payload. |
//! | follow-up in vain | No other job has had one, although it may succeed in a second run. |
//! | budget exceeded | No group has used more than its budget in any window. |
//! | jobs stay | All jobs end. |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use fastrand::Rng;
use goqueue::{
    Dead, Job, JobContext, JobError, JobId, JobResult, Queue, QueueName, Result, RetryPolicy,
    Worker,
    driver::{Feature, PageRequest, Selection},
    job::FollowUp,
    limit::{Limit, Rate},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Client, World};

pub(super) const QUEUE: &str = "tenants";
const LIMITS: [&str; 2] = ["tenant", "provider"];
const SECOND: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(20);
/// The budget of a tenant, and that of tenant 0, which has its own.
const BUDGETS: [u32; 2] = [100, 60];

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Fate {
    Succeeds,
    Discards,
    UsesUpAttempts,
    /// Fails for good in its first run, and would succeed in any other.
    DiesOnce,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Request {
    tenant: u8,
    /// The estimate, and the real cost. `None` if the backend has no groups.
    units: Option<(u64, u64)>,
    fate: Fate,
}

impl Job for Request {
    const NAME: &'static str = "sim.request";
    const QUEUE: &'static str = QUEUE;

    fn on_dead() -> Option<FollowUp> {
        Some(FollowUp::of::<Apology>())
    }
}

#[derive(Serialize, Deserialize)]
struct Apology(Dead<Request>);

impl Job for Apology {
    const NAME: &'static str = "sim.apology";
    const QUEUE: &'static str = QUEUE;
}

#[derive(Debug, Default)]
struct Books {
    have_run: BTreeSet<JobId>,
    followed: BTreeMap<JobId, Request>,
    /// The real costs of each tenant.
    used: BTreeMap<u8, Vec<(Instant, u64)>>,
}

async fn request(job: Request, cx: JobContext) -> JobResult {
    let books = cx.state::<Arc<Mutex<Books>>>()?;
    if let Some((estimate, real)) = job.units {
        let spent = cx.spend_all(&LIMITS, estimate).await?;
        let used = (Instant::now(), real);
        books.lock().used.entry(job.tenant).or_default().push(used);
        sleep(SECOND / 10).await;
        spent.correct(real).await;
    }

    let is_first_run = books.lock().have_run.insert(cx.id());
    match job.fate {
        Fate::Discards => Err(JobError::discard("too late")),
        Fate::UsesUpAttempts => Err("refused".into()),
        Fate::DiesOnce if is_first_run => Err(JobError::permanent("refused")),
        Fate::Succeeds | Fate::DiesOnce => Ok(()),
    }
}

async fn apology(Apology(dead): Apology, cx: JobContext) -> JobResult {
    let books = cx.state::<Arc<Mutex<Books>>>()?;
    books.lock().followed.insert(dead.id, dead.job);
    Ok(())
}

fn worker(queue: &Queue, books: &Arc<Mutex<Books>>) -> Result<Worker> {
    let worker = Worker::builder(queue).only_registered().queue(QUEUE, 1);
    let worker = worker.handle(request).handle(apology);
    let worker = worker.state(Arc::clone(books)).concurrency(4);
    worker.lease(5 * SECOND).max_lost_workers(9).build()
}

/// Waits until the queue is empty, and returns whether it is.
async fn is_drained(queue: &Queue) -> Result<bool> {
    let name = QueueName::new(QUEUE)?;
    for _ in 0..600 {
        let stats = queue.inspect()?.stats(&name).await?;
        if stats.ready + stats.scheduled + stats.running == 0 {
            return Ok(true);
        }
        sleep(SECOND).await;
    }
    Ok(false)
}

impl World {
    /// Needs the fleet to be stopped.
    pub(super) async fn check_tenants(self: &Arc<Self>) {
        self.network.is_instant.store(true, Relaxed);
        self.observer().expect(Box::pin(self.serve_tenants()).await);
        self.network.is_instant.store(false, Relaxed);
    }

    async fn serve_tenants(self: &Arc<Self>) -> Result<()> {
        let queue = &self.observer().queue();
        let mut random = Rng::with_seed(self.program.seed);
        let books = Arc::new(Mutex::new(Books::default()));

        let budget = Limit::new([QUEUE]).budget(Rate::new(BUDGETS[0], WINDOW)?);
        queue.set_limit(LIMITS[0], budget).await?;
        let own = Rate::new(BUDGETS[1], WINDOW)?;
        queue.set_budget(LIMITS[0], "0", own).await?;
        // The provider never lets a job wait, so units are used as soon as the tenant has spent them.
        let provider = Limit::new([QUEUE]).concurrency(50);
        let provider = provider.units(Rate::new(100_000, WINDOW)?);
        queue.set_limit(LIMITS[1], provider).await?;

        let jobs = enqueue(queue, &mut random).await?;
        for _ in 0..random.usize(..4) {
            let doomed = self.process(Client::Producers, Some(random.u32(..200)));
            let worker = worker(&doomed.queue(), &books)?;
            let run = worker.run_until(sleep(10 * SECOND));
            doomed.live(Box::pin(run)).await.transpose()?;
        }

        let mut drained = Ok(false);
        let until = async { drained = is_drained(queue).await };
        Box::pin(worker(queue, &books)?.run_until(until)).await?;
        if !drained? {
            let text = "the jobs of tenants never end".into();
            self.observer().report("jobs stay", text);
        }

        let name = QueueName::new(QUEUE)?;
        let page = PageRequest::first(100);
        let letters = queue.inspect()?.dead_letters(&name, page).await?.items;
        let dead = BTreeSet::from_iter(letters.iter().map(|letter| letter.id));
        self.check_books(&books.lock(), &jobs, &dead);

        queue.inspect()?.delete_dead(&name, Selection::All).await?;
        queue.reset_budget(LIMITS[0], "0").await?;
        for limit in LIMITS {
            queue.reset_limit(limit).await?;
        }
        Ok(())
    }

    fn check_books(
        self: &Arc<Self>,
        books: &Books,
        jobs: &BTreeMap<JobId, Request>,
        dead: &BTreeSet<JobId>,
    ) {
        for (id, job) in jobs {
            let rule = match (dead.contains(id), books.followed.get(id)) {
                (true, followed) if followed != Some(job) => "follow-up missing",
                (false, Some(_)) => "follow-up in vain",
                _ => continue,
            };
            self.observer().report(rule, format!("{job:?}"));
        }

        for (tenant, used) in &books.used {
            let budget = BUDGETS[usize::from(*tenant == 0)];
            for (start, _) in used {
                let within = used
                    .iter()
                    .filter(|(at, _)| (*start..*start + WINDOW).contains(at));
                let sum: u64 = within.map(|(_, units)| units).sum();
                if sum > budget.into() {
                    let text = format!("tenant {tenant} has used {sum} of {budget}");
                    return self.observer().report("budget exceeded", text);
                }
            }
        }
    }
}

async fn enqueue(queue: &Queue, random: &mut Rng) -> Result<BTreeMap<JobId, Request>> {
    use Fate::{DiesOnce, Discards, Succeeds, UsesUpAttempts};

    let has_groups = queue.driver().routing_for(Feature::Groups).is_some();
    let mut jobs = BTreeMap::new();
    for _ in 0..random.usize(4..16) {
        let estimate = random.u64(10..=40);
        let job = Request {
            tenant: random.u8(..3),
            units: has_groups.then_some((estimate, random.u64(1..=estimate))),
            fate: [Succeeds, Discards, UsesUpAttempts, DiesOnce, DiesOnce][random.usize(..5)],
        };

        let mut call = queue.enqueue(job).max_attempts(2);
        call = call.retry(RetryPolicy::constant(SECOND));
        if has_groups {
            call = call.group(job.tenant);
        }
        jobs.insert(call.await?.id(), job);
    }
    Ok(jobs)
}
