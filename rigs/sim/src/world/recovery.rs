//! Shows that work goes on: keys are free in the end, and all workers run jobs during and after a
//! fault of the server.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{Client, OBSERVER, World};
use crate::{
    ServerFault,
    history::{Event, Line, Pid, Reply, Specs, Time},
    program::{Action, JobSpec, Label, Labelled, QUEUES, Route, Span},
};

/// The first label of the jobs that the world adds: a plain one for each queue, then one for each
/// key.
const PROBES: Label = 1_000_000;
/// How long workers may take to run jobs again, or to notice a pause.
const RESUMES: Duration = Duration::from_secs(120);
/// How long no job must start for a pause to count as noticed.
const QUIET: Duration = Duration::from_secs(6);

pub(super) fn probes(specs: &Specs) -> impl Iterator<Item = (Label, JobSpec)> + use<> {
    let of = |job: &JobSpec| {
        [
            (job.queue, job.order, None, None),
            (job.queue, None, job.unique, job.group),
        ]
    };
    let keys: BTreeSet<_> = specs.jobs.values().flat_map(of).collect();
    let keyed = keys
        .into_iter()
        .filter(|(_, order, unique, group)| order.or(*unique).or(*group).is_some());
    let keyed = keyed.map(|(queue, order, unique, group)| JobSpec {
        queue,
        order,
        unique,
        group,
        ..JobSpec::default()
    });
    let work = Span(Duration::from_millis(200));
    let plain = (0..QUEUES.len()).map(move |queue| JobSpec {
        queue,
        work,
        ..JobSpec::default()
    });
    (PROBES..).zip(plain.chain(keyed))
}

impl World {
    async fn probe(self: &Arc<Self>, labels: impl Iterator<Item = Label>, round: u64) {
        let job = |label| Labelled {
            label,
            spec: self.specs.jobs[&label].clone(),
        };
        let jobs: Vec<_> = labels.map(job).collect();
        self.process(Client::Producers, None)
            .enqueue(&jobs, round, &Route::default())
            .await;
    }

    /// Enqueues one more job for each key that was used.
    pub(super) async fn use_keys_again(self: &Arc<Self>) {
        let keyed = self.specs.jobs.range(PROBES + QUEUES.len() as Label..);
        self.probe(keyed.map(|(label, _)| *label), 0).await;
    }

    pub(super) async fn disturb(
        self: &Arc<Self>,
        fault: ServerFault,
        lasts: Duration,
        must_work: bool,
    ) {
        self.note(
            OBSERVER,
            Event::Hit {
                until: self.now() + lasts,
            },
        );
        self.host.set_fault(fault, true).await;
        sleep(lasts).await;
        if matches!(fault, ServerFault::Full | ServerFault::NewPassword) {
            self.host.set_fault(fault, false).await;
        }
        if must_work {
            self.show_work().await;
            self.show_pause().await;
        }
        self.host.set_fault(fault, false).await;
        self.note(OBSERVER, Event::Hit { until: self.now() });
    }

    /// Enqueues jobs for a second. Returns each worker with each queue from which it has started a
    /// job since then.
    async fn working_since(self: &Arc<Self>, since: Time) -> BTreeSet<(Pid, usize)> {
        let round = self.now().as_millis() as u64;
        let burst =
            (0..8).map(|more| self.probe(PROBES..PROBES + QUEUES.len() as Label, round + more));
        tokio::join!(join_all(burst), sleep(Duration::from_secs(1)));
        let known = self.known.lock();
        let recent = known.lines.iter().rev().take_while(|line| line.at > since);
        let started = recent.filter_map(|line| match line.event {
            Event::Started { job, .. } => Some((line.pid, self.spec(job).queue)),
            _ => None,
        });
        started.collect()
    }

    async fn show_work(self: &Arc<Self>) {
        let (since, setup) = (self.now(), &self.program.setup);
        let all = (0..setup.fleet())
            .map(|worker| setup.queues_of(worker).len())
            .sum();
        while self.working_since(since).await.len() < all {
            if self.now() - since > RESUMES {
                let text =
                    format!("not all workers ran jobs of all their queues within {RESUMES:?}");
                return self.observer().report("no recovery", text);
            }
        }
        self.note(
            OBSERVER,
            Event::Resumed {
                after: self.now() - since,
            },
        );
    }

    async fn show_pause(self: &Arc<Self>) {
        let since = self.now();
        self.insist(|queue| Action::Pause(queue, Span(RESUMES * 3)))
            .await;
        sleep(QUIET).await;
        while !self.working_since(self.now() - QUIET).await.is_empty() {
            if self.now() - since > RESUMES {
                self.observer().report(
                    "pause ignored",
                    format!("jobs still start {RESUMES:?} after a pause"),
                );
                break;
            }
        }
        self.insist(Action::Resume).await;
    }

    /// Makes a call for each queue, and repeats it until it succeeds.
    async fn insist(self: &Arc<Self>, action: impl Fn(usize) -> Action) {
        let since = self.now();
        for queue in 0..QUEUES.len() {
            let operator = self.process(Client::Producers, None);
            let is_done = |line: &Line| {
                line.pid == operator.pid && line.event == Event::Answered(Reply::Done)
            };
            while !self.known.lock().lines.iter().any(is_done) && self.now() - since < RESUMES {
                operator.operate(action(queue)).await;
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}
