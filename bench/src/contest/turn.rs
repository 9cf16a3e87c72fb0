//! One turn of a contender: each of its measurements once, in a process of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use tokio::time::sleep;

use super::{
    Timed,
    harness::{Measure, REST, Task},
    programs::Running,
};
use crate::{
    backend::{Amount, Backend},
    sample::{Failure, ROUND, RoundSize},
};

const CALLERS: usize = 64;
/// The number of pick-ups over all rounds. Each takes a rest of a second.
const PICK_UPS: usize = 15;

/// A queue with certain settings.
#[derive(Debug, Default)]
pub(super) struct Contender {
    /// The name that its program knows it by.
    pub(super) queue: String,
    pub(super) program: PathBuf,
    pub(super) measures: BTreeSet<Timed>,
    /// The result of each round.
    pub(super) results: BTreeMap<Timed, Vec<f64>>,
    pub(super) has_failed: bool,
    sizes: BTreeMap<Timed, RoundSize>,
}

/// Returns the number of jobs per round of a pick-up measurement.
fn pick_ups(amount: Amount) -> usize {
    PICK_UPS.div_ceil(amount.rounds)
}

fn callers(timed: Timed) -> usize {
    if timed == Timed::OneCaller {
        1
    } else {
        CALLERS
    }
}

impl Contender {
    pub(super) async fn turn(&mut self, backend: &Backend, amount: Amount) -> Result<(), Failure> {
        let enqueues = Vec::from_iter(self.measures.range(..Timed::Drain).copied());
        if !enqueues.is_empty() {
            let url = backend.place.empty(&backend.url).await?;
            for timed in enqueues {
                let _apart = (timed == Timed::OneCaller).then(|| backend.place.apart());
                loop {
                    let (jobs, callers) = (self.size(timed, amount), callers(timed));
                    let each = jobs.div_ceil(callers);
                    let measure = match timed {
                        Timed::Bulk => Measure::Bulk { jobs },
                        _ => Measure::Enqueue { callers, each },
                    };
                    let rate = self.start(&url, amount, measure)?.only_answer().await?;
                    if self.accept(timed, rate) {
                        break;
                    }
                }
            }
        }
        if self.measures.range(Timed::Drain..Timed::Idle).count() > 0 {
            while !self.work(backend, amount).await? {}
        }
        if self.measures.contains(&Timed::Idle) {
            let rate = self.idle(backend, amount).await?;
            self.results.entry(Timed::Idle).or_default().push(rate);
        }
        Ok(())
    }

    /// Returns the requests per second of a worker that has rested as long as before a pick-up.
    async fn idle(&self, backend: &Backend, amount: Amount) -> Result<f64, Failure> {
        let url = backend.place.empty(&backend.url).await?;
        let (relay, url) = backend.place.relay(&url, Duration::ZERO)?;
        let mut running = self.start(&url, amount, Measure::Idle)?;
        running.answer().await?;
        sleep(REST).await;
        let before = relay.requests();
        sleep(ROUND).await;
        let requests = relay.requests() - before;
        running.child.kill().await?;
        Ok(requests as f64 / ROUND.as_secs_f64())
    }

    /// Times a drain and then the pick-ups. Returns false if the drain was too short.
    async fn work(&mut self, backend: &Backend, amount: Amount) -> Result<bool, Failure> {
        let drains = self.measures.contains(&Timed::Drain);
        let jobs = match drains {
            true => self.size(Timed::Drain, amount),
            false => 1_000,
        };
        let (url, backlog) = (backend.place.empty(&backend.url).await?, jobs + jobs / 5);
        let fill = Measure::Bulk { jobs: backlog - 1 };
        self.start(&url, amount, fill)?.only_answer().await?;
        backend.place.analyze(&url).await?;
        let samples = |timed| usize::from(self.measures.contains(&timed)) * pick_ups(amount);
        let work = Measure::Work {
            backlog,
            jobs,
            pick_ups: samples(Timed::PickUp),
            transactions: samples(Timed::InTransaction),
        };
        let mut running = self.start(&url, amount, work)?;
        let rate = running.answer().await?;
        let is_long = !drains || self.accept(Timed::Drain, rate);
        for timed in self
            .measures
            .range(Timed::PickUp..Timed::Idle)
            .filter(|_| is_long)
        {
            let millis = running.answer().await?;
            self.results.entry(*timed).or_default().push(millis);
        }
        running.child.kill().await?;
        Ok(is_long)
    }

    fn size(&mut self, timed: Timed, amount: Amount) -> usize {
        // Single calls are slow, so they begin with fewer jobs.
        let first = match timed {
            Timed::OneCaller => amount.jobs / 25,
            Timed::ManyCallers => amount.jobs / 6,
            _ => amount.jobs,
        };
        let size = self.sizes.entry(timed);
        size.or_insert_with(|| RoundSize::new(first)).jobs()
    }

    /// Keeps the rate of a round, unless the round was too short.
    fn accept(&mut self, timed: Timed, rate: f64) -> bool {
        let size = self.sizes.get_mut(&timed);
        let is_long = size.is_some_and(|size| size.was_enough(rate));
        if is_long {
            self.results.entry(timed).or_default().push(rate);
        }
        is_long
    }

    fn start(&self, url: &str, amount: Amount, measure: Measure) -> Result<Running, Failure> {
        let task = Task {
            queue: self.queue.clone(),
            url: url.into(),
            payload: amount.payload,
            measure,
        };
        Running::start(&self.program, &task)
    }
}
