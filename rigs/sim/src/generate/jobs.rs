//! Makes jobs, batches and workflows.

use std::time::Duration;

use super::{DAY, Generator, HOUR, SECOND};
use crate::{
    Feature::*,
    program::{Answer, BatchSpec, JobSpec, Kind, Labelled, WaitSpec},
};

/// How a job is enqueued, which decides the options that it can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Alone,
    Transaction,
    Schedule,
    Member,
    /// A callback, or any job of a batch that a handler has created or added.
    Leaf,
}

impl Generator {
    pub(super) fn has_batches(&self) -> bool {
        [
            Batches, Workflows, IntoJob, Packed, Repeats, Adding, Deadlines,
        ]
        .iter()
        .any(|one| self.on.contains(one))
    }

    /// Returns whether to use an option. One that is refused is used rarely.
    fn allows(&mut self, is_supported: bool) -> bool {
        is_supported || (self.chance(6) && self.may_refuse)
    }

    pub(super) fn job(&mut self, place: Place) -> Labelled<JobSpec> {
        let label = self.label();
        self.jobs.push(label);
        let mut job = JobSpec {
            retries: self.rng.u32(..4),
            ..JobSpec::default()
        };
        if place != Place::Schedule {
            self.choose_enqueue_options(&mut job);
        }
        self.choose_keys(&mut job, place);
        self.tracked.extend(job.tracked.map(|_| label));
        self.choose_behaviour(&mut job);
        self.choose_waits(&mut job, place);
        // A result may be taken without a turn, which the checker would count against limits.
        let is_free = job.group.is_none() && !self.setup.is_limited(job.queue);
        if is_free && place != Place::Schedule && job.waits.is_empty() && self.uses(Forwarded, 50) {
            self.forward(&mut job);
            return Labelled { label, spec: job };
        }
        if self.setup.units().is_some() && self.setup.is_limited(job.queue) && self.chance(60) {
            let costs = [1, 10, 30, 60, 100, 120];
            job.spends = Some((self.one_of(&costs), self.one_of(&costs)));
        }
        self.choose_journal(&mut job);
        self.choose_build(&mut job, place == Place::Schedule);
        if job.kind == Kind::Plain && place != Place::Schedule && self.uses(Crashes, 12) {
            // Once, or until it is a dead letter.
            let crashes = self.one_of(&[1, 30]);
            job.script.splice(..0, vec![Answer::Crash; crashes]);
        }
        if job.kind != Kind::Unknown && place == Place::Member && self.uses(Adding, 30) {
            job.adds = (0..self.rng.usize(1..4))
                .map(|_| self.job(Place::Leaf))
                .collect();
        }
        if job.kind == Kind::Plain && place == Place::Alone && self.uses(Repeats, 15) {
            let mut batch = self.batch(true);
            batch.spec.has_key = true;
            batch.spec.keep = None;
            job.creates = Some(Box::new(batch));
        }
        Labelled { label, spec: job }
    }

    /// Chooses what only a call of `enqueue` can set.
    fn choose_enqueue_options(&mut self, job: &mut JobSpec) {
        job.queue = self.rng.usize(..self.queues);
        if self.uses(UnknownJobs, 12) {
            job.kind = Kind::Unknown;
        } else if self.uses(Bulk, 60) {
            job.kind = Kind::Bulk;
        }
        if self.uses(Delays, 40) || self.uses(Months, 15) || self.uses(RunNow, 20) {
            job.delay = self.wait();
        }
        job.expires = self.uses(Expiry, 40).then(|| self.wait());

        // A batch is refused if its creation takes so long that a member would be due after its deadline.
        if let Some(time) = job.expires.as_mut().filter(|_| !job.delay.0.is_zero()) {
            time.0 = time.0.max(Duration::from_secs(1));
        }
    }

    fn choose_keys(&mut self, job: &mut JobSpec, place: Place) {
        let (can, is_in_batch) = (self.can, matches!(place, Place::Member | Place::Leaf));
        // A refusal would fail a schedule at each of its times.
        let allows =
            |this: &mut Self, can: bool| can || (place != Place::Schedule && this.allows(false));
        if allows(self, can.ordering) && self.uses(OrderingKeys, 55) {
            job.order = Some(self.rng.u8(..self.keys));
        }
        if allows(self, can.all && place == Place::Alone) && self.uses(Replace, 55) {
            (job.unique, job.replace) = (Some(100 + self.rng.u8(..self.keys)), true);
        } else if allows(self, can.all && !is_in_batch) && self.uses(UntilStarted, 55) {
            (job.unique, job.until_started) = (Some(80 + self.rng.u8(..self.keys)), true);
        } else if allows(self, can.all || (can.unique && !is_in_batch)) && self.uses(UniqueKeys, 50)
        {
            job.unique = Some(self.rng.u8(..self.keys * 2));
            job.unique_for = (can.all && self.chance(20)).then(|| self.wait());
        }
        let has_limits = self.setup.group_concurrency.is_some() || self.setup.group_rate.is_some();
        let is_free = job.order.is_none() && !job.replace && !job.until_started;
        if allows(self, is_free && (can.all || !(can.ordering || has_limits)))
            && (self.uses(Groups, 60) | self.uses(GroupRates, 60) | self.uses(HoldGroups, 60))
        {
            job.group = Some(self.rng.u8(..self.keys));
        }
        if allows(self, can.all) && self.uses(Priorities, 60) {
            job.priority = self.one_of(&[-1, 1]);
        }
        if self.uses(Tracking, 60) {
            job.tracked = Some(self.span(&[SECOND, HOUR, 20 * DAY]));
        }
    }

    fn choose_behaviour(&mut self, job: &mut JobSpec) {
        job.work = self.span(&[0, 0, 5, 20, 50, 300]);
        job.listens = self.chance(50);
        if self.uses(LongJobs, 15) || self.uses(StopRuns, 30) {
            job.work = if self.is_real {
                self.span(&[SECOND])
            } else {
                self.span(&[2 * SECOND, 25 * SECOND])
            };
        }
        if self.uses(Steps, 60) {
            job.steps = self.rng.u8(1..3);
        }
        job.once = self.uses(Once, 60);
        job.retry_delay = if self.chance(60) {
            self.span(&[10, 200])
        } else {
            self.wait()
        };
        for _ in 0..self.one_of(&[1, 1, 1, 2, 4]) {
            if self.uses(Failures, 45) || self.uses(RetryDead, 35) {
                let wait = self.wait();
                job.script.push(self.one_of(&[
                    Answer::Fail,
                    Answer::Fail,
                    Answer::Fail,
                    Answer::RetryIn(wait),
                    Answer::Permanent,
                    Answer::Discard,
                    Answer::Panic,
                ]));
            } else if self.uses(Snoozes, 45) {
                job.script.push(Answer::Snooze(self.wait()));
            } else if self.uses(ChangeLimits, 8) {
                job.script.push(Answer::HoldLimit(self.pause()));
            } else if self.uses(HoldGroups, 12) {
                job.script.push(Answer::HoldGroup(self.hold()));
            } else if self.uses(LongJobs, 10) {
                job.timeout = Some(self.span(&[400, SECOND]));
                job.script.push(Answer::Hang);
            }
        }
    }

    /// Makes a batch or a workflow. Only the jobs of those that are not `nested` add further jobs.
    pub(super) fn batch(&mut self, is_nested: bool) -> Labelled<BatchSpec> {
        let label = self.label();
        self.batches.push(label);
        let percent = if self.on.contains(&Batches) { 50 } else { 100 };
        let is_workflow = self.uses(Workflows, percent);
        self.used.extend((!is_workflow).then_some(Batches));
        let place = if is_nested {
            Place::Leaf
        } else {
            Place::Member
        };
        let mut jobs = match !is_workflow && !is_nested && self.uses(Bursts, 30) {
            true => self.burst(Place::Leaf),
            false => (0..self.one_of(&[0, 1, 2, 2, 3, 3, 4, 6]))
                .map(|_| self.job(place))
                .collect(),
        };
        for later in (1..jobs.len()).filter(|_| is_workflow) {
            for _ in 0..self.one_of(&[0, 1, 1, 1, 2]) {
                let earlier = jobs[self.rng.usize(later.saturating_sub(2)..later)].label;
                let job = &mut jobs[later].spec;
                if !job.after.contains(&earlier) && !job.after_end.contains(&earlier) {
                    let list = if self.chance(75) {
                        &mut job.after
                    } else {
                        &mut job.after_end
                    };
                    list.push(earlier);
                }
            }
        }
        let [on_success, on_end, on_first_failure] =
            [50, 40, 20].map(|percent| self.chance(percent).then(|| self.job(Place::Leaf)));
        let spec = BatchSpec {
            is_workflow,
            jobs,
            on_success,
            on_end,
            on_first_failure,
            deadline: self
                .uses(Deadlines, 70)
                .then(|| self.span(&[5 * SECOND, 5 * SECOND, HOUR / 2, DAY])),
            keep: self.chance(30).then(|| self.span(&[SECOND, HOUR])),
            ..BatchSpec::default()
        };
        Labelled { label, spec }
    }

    /// Makes many jobs like one.
    pub(super) fn burst(&mut self, place: Place) -> Vec<Labelled<JobSpec>> {
        let mut first = self.job(place);
        (first.spec.creates, first.spec.work) = (None, self.span(&[0, 5, 50]));
        first
            .spec
            .waits
            .retain(|wait| !matches!(wait, WaitSpec::Call(_)));
        let mut count = self.one_of(&[8, 8, 20, 20, 45, 130]);
        first.spec.script.retain(|answer| *answer != Answer::Crash);
        if self.is_real || first.spec.may_be_left() {
            count = count.min(20);
        }
        let holds = |answer: &Answer| matches!(answer, Answer::HoldLimit(_) | Answer::HoldGroup(_));
        if first.spec.order.is_some() || first.spec.script.iter().any(holds) {
            // Their waits add up, and the records of a batch last for ten years.
            let most = 1_000 / planned_days(&first.spec).max(1);
            count = count.min(most.clamp(2, 130) as u8);
        }
        if self.is_real && first.spec.order.is_some() {
            // They would wait one after the other.
            first.spec.script.clear();
        }
        // Either all fail alike, as in an outage, or a few do.
        let (percent, has_own_key) = (self.one_of(&[100, 10]), self.chance(70));
        let mut jobs = vec![first.clone()];
        for number in 0..count {
            let mut spec = first.spec.clone();
            if !self.chance(percent) {
                spec.script.clear();
            }
            if has_own_key && !spec.replace && !spec.until_started {
                spec.unique = spec.unique.map(|_| 120 + number);
            }
            let label = self.label();
            if self.chance(15) {
                self.jobs.push(label);
            }
            jobs.push(Labelled { label, spec });
        }
        jobs
    }
}

/// Returns for how many days the script and the waits of a job may delay its end, without those of
/// its children.
fn planned_days(job: &JobSpec) -> u64 {
    let answers = job.script.iter().map(|answer| match answer {
        Answer::RetryIn(span)
        | Answer::Snooze(span)
        | Answer::HoldLimit(span)
        | Answer::HoldGroup(span) => span.0,
        _ => job.retry_delay.0,
    });
    let waits = job.waits.iter().filter_map(|wait| match wait {
        WaitSpec::Sleep(span) | WaitSpec::Signal(_, span) | WaitSpec::Message(_, span) => {
            Some(span.0)
        }
        WaitSpec::Call(_) | WaitSpec::Callback(_) => None,
    });
    answers.chain(waits).map(|time| time.as_secs()).sum::<u64>() / (24 * 3_600)
}
