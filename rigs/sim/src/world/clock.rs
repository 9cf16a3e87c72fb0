//! Lets time pass. On virtual time, the clock jumps while nothing happens.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use goqueue::{
    JobOutcome, QueueName,
    driver::{JobState, PageRequest},
};
use tokio::time::{advance, sleep};

use super::{OBSERVER, Site, World, fleet::SCHEDULE};
use crate::{
    check,
    history::{Call, Event, Time},
    program::QUEUES,
};

/// How long a job may wait without a reason, on virtual and on real time.
pub(crate) const PATIENCE: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(90)];
/// How long the effects of a fault may last.
pub(crate) const RECOVERY: Duration = Duration::from_secs(70);
/// How long workers may take to remove the waiting jobs that are cancelled by name, or with their
/// batch.
pub(crate) const REMOVAL: Duration = Duration::from_secs(20);

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The first of several jumps in a row, and the longest one while jobs wait.
const JUMPS: (Duration, Duration) = (Duration::from_secs(900), DAY.saturating_mul(10));
/// The jumps after the last job, which pass all retention times.
const RETENTION: [u32; 7] = [1, 14, 15, 31, 100, 400, 400];
/// How many jumps without a report the last jobs may take, and how long on real time.
const LAST_JOBS: (u32, Duration) = (400, Duration::from_secs(150));
/// How many jumps they may take in all. A job that polls for ever is reported each time.
const MOST_JUMPS: u32 = 5_000;
/// The most times of a schedule that a run waits for.
const MOST_SLOTS: u32 = 30;

/// Returns the time until which an event keeps the clock from jumping: long enough for the checker
/// to notice a job that does not start.
pub(super) fn busy_after(at: Time, event: &Event) -> Time {
    let noticed = PATIENCE[0] + Duration::from_secs(2);
    match event {
        Event::Hit { until } => *until + RECOVERY + noticed,
        Event::Asked(Call::CancelNamed(..) | Call::CancelBatch(_) | Call::CancelTagged(_)) => {
            at + REMOVAL + noticed
        }
        Event::Jumped { to } => *to + noticed,
        Event::Settled {
            outcome: JobOutcome::Released,
            ..
        }
        | Event::BatchSeen { .. }
        | Event::PackedSeen { .. }
        | Event::LetterSeen(_)
        | Event::PayloadSeen(_)
        | Event::StepsSeen(_)
        | Event::Schedule(super::schedules::Event::Tick { .. })
        | Event::Logged(_) => Time::ZERO,
        _ => at + noticed,
    }
}

/// What the clock needs of the history, which may be too long to read before each jump.
#[derive(Default)]
pub(super) struct Marks {
    /// When the pauses of queues and the holds of limits end.
    ends_of_holds: Vec<Time>,
    /// The number of deliveries that workers have reported, and the time of the last one.
    reports: usize,
    last_report: Option<Time>,
}

impl Marks {
    pub(super) fn note(&mut self, at: Time, event: &Event) {
        match event {
            Event::Asked(Call::Pause(_, time) | Call::HoldLimit(time)) => {
                self.ends_of_holds.push(at + *time);
            }
            Event::Settled { outcome, .. } if *outcome != JobOutcome::Released => {
                (self.reports, self.last_report) = (self.reports + 1, Some(at));
            }
            _ => {}
        }
    }
}

impl World {
    /// Waits until this time of the run.
    pub(super) async fn pass_time(self: &Arc<Self>, until: Time) {
        if let Some(schedule) = self
            .program
            .setup
            .schedule()
            .filter(|_| self.fleet_has_schedule())
        {
            // Each time is a job, so a schedule of seconds cannot last for months.
            let last = schedule.every.0 * MOST_SLOTS;
            if until > last {
                self.pass_time_in_jumps(last).await;
                self.end_schedule().await;
            }
        }
        self.pass_time_in_jumps(until).await;
    }

    async fn pass_time_in_jumps(self: &Arc<Self>, until: Time) {
        let mut longest = JUMPS.0;
        while self.now() < until && !self.network.is_spent() {
            if self.host.is_real() {
                return sleep(until.saturating_sub(self.now())).await;
            }
            if self.until_quiet(until).await {
                self.jump_to_next(until, &mut longest).await;
            }
        }
    }

    /// Waits until nothing has happened for a while, and returns false if `until` comes first.
    async fn until_quiet(&self, until: Time) -> bool {
        loop {
            let now = self.now();
            let (busy_until, is_running) = {
                let known = self.known.lock();
                (known.busy_until, !known.running.is_empty())
            };
            if now >= until || self.network.is_spent() {
                return false;
            }
            if now >= busy_until
                && !is_running
                && self.steps.is_empty()
                && self.remote_work.is_empty()
                && self.network.is_calm(now)
            {
                return true;
            }
            sleep(
                busy_until
                    .saturating_sub(now)
                    .max(Duration::from_secs(1))
                    .min(until - now),
            )
            .await;
        }
    }

    /// Jumps to the next time at which something is known to be due. The library's own timers are
    /// not known, so jumps start short and grow.
    async fn jump_to_next(self: &Arc<Self>, until: Time, longest: &mut Duration) {
        let mut by = (*longest).min(until.saturating_sub(self.now()));
        if let Some(schedule) = self
            .program
            .setup
            .schedule()
            .filter(|_| self.fleet_has_schedule())
        {
            by = by.min(schedule.every.0);
        }
        let (now, mut waits) = (self.now(), Vec::new());
        let rate = self.program.setup.limit().and_then(|limit| limit.rate);
        {
            let marks = &self.known.lock().marks;
            let rate_is_free =
                (marks.last_report.zip(rate)).map(|(at, rate)| at + rate.window.0 * 2);
            let ends = marks.ends_of_holds.iter().chain(&rate_is_free);
            waits.extend(ends.map(|time| time.saturating_sub(now)));
        }
        for site in self.sites.values().filter_map(|driver| driver.inspect()) {
            for name in QUEUES.iter().flat_map(QueueName::new) {
                let page = site
                    .peek(&name, JobState::Scheduled, PageRequest::first(1_000))
                    .await;
                // A packed job that waits for its batch is due again and again, like a timer. So is
                // a job that waits for its unique key.
                let unpacked = &self.known.lock().unpacked;
                waits.extend(
                    page.iter()
                        .flat_map(|page| &page.items)
                        .filter(|job| !unpacked.contains(&job.id) && !awaits_key(&job.body))
                        .map(|job| job.due_in),
                );
            }
        }
        // Ends a little earlier, so that the timers which the jump has passed fire before the wait
        // is over.
        let early = |wait: Duration| {
            if wait > PATIENCE[0] * 3 {
                wait - PATIENCE[0]
            } else {
                wait
            }
        };
        by = waits
            .into_iter()
            .filter(|wait| !wait.is_zero())
            .map(early)
            .fold(by, Duration::min);
        *longest = (by * 12).clamp(JUMPS.0, JUMPS.1);
        self.jump(by).await;
    }

    pub(super) async fn jump(self: &Arc<Self>, by: Duration) {
        let (to, busy_until) = (self.now() + by, self.known.lock().busy_until);
        if by <= PATIENCE[0] {
            return sleep(by.max(Duration::from_millis(1))).await;
        }
        self.network.is_instant.store(true, Relaxed);
        sleep(self.program.setup.round_trip.0 * 2).await;
        let is_quiet = || self.known.lock().busy_until == busy_until;
        if is_quiet() {
            self.audit().await;
            // A worker may have reserved a job during the audit, and has to show that.
            sleep(Duration::from_millis(1)).await;
        }
        if is_quiet() {
            self.note(OBSERVER, Event::Jumped { to });
            self.network.allow_jump(self.program.workers());
            advance(to - self.now()).await;
        }
        self.network.is_instant.store(false, Relaxed);
    }

    pub(super) async fn wait_for_steps(&self) {
        self.steps.close();
        self.steps.wait().await;
    }

    pub(super) fn fleet_has_schedule(&self) -> bool {
        !self.known.lock().seen.has_schedule_ended
    }

    /// Deploys workers without the schedule, and deletes it.
    async fn end_schedule(self: &Arc<Self>) {
        self.known.lock().seen.has_schedule_ended = true;
        self.stop_fleet().await;
        let _ = self.observer().queue().delete_schedule(SCHEDULE).await;
        self.start_fleet(self.program.workers());
    }

    /// Returns the number of jobs in the queues of a site.
    pub(super) async fn live_jobs(&self, site: Site) -> u64 {
        let mut jobs = 0;
        for (name, inspect) in QUEUES
            .iter()
            .flat_map(QueueName::new)
            .zip([self.sites[&site].inspect(); 2])
        {
            let Some(inspect) = inspect else { continue };
            jobs += inspect
                .stats(&name)
                .await
                .map_or(1, |stats| stats.ready + stats.scheduled + stats.running);
        }
        jobs
    }

    async fn all_live_jobs(&self) -> u64 {
        let layout = *self.layout.lock();
        self.live_jobs(layout.jobs).await + self.live_jobs(layout.outbox).await
    }

    /// Describes the first live jobs of each queue, if its backend can list them.
    async fn some_live_jobs(&self) -> Vec<String> {
        let (layout, mut jobs) = (*self.layout.lock(), Vec::new());
        for site in [layout.jobs, layout.outbox] {
            let Some(inspect) = self.sites[&site].inspect() else {
                continue;
            };
            for name in QUEUES.iter().flat_map(QueueName::new) {
                for state in [JobState::Ready, JobState::Scheduled, JobState::Running] {
                    let page = inspect.peek(&name, state, PageRequest::first(3)).await;
                    jobs.extend(page.iter().flat_map(|page| &page.items).map(|job| {
                        format!("{} is {state:?} for {:?} on {site:?}", job.id, job.due_in)
                    }));
                }
            }
        }
        jobs
    }

    /// Lets all jobs end, uses each key again, and passes the retention times.
    pub(super) async fn finish(self: &Arc<Self>) {
        self.wait_for_steps().await;
        self.finish_deploys().await;
        self.end_set_schedules().await;
        if let Some(schedule) = self
            .program
            .setup
            .schedule()
            .filter(|_| self.fleet_has_schedule())
        {
            self.pass_time(self.now() + schedule.every.0 * 3).await;
        }
        if self.program.setup.schedule().is_some() && self.fleet_has_schedule() {
            self.end_schedule().await;
        }
        self.run_empty().await;
        self.network.traps.lock().clear();
        self.use_keys_again().await;
        self.run_empty().await;
        self.audit_finished().await;
        Box::pin(self.check_results()).await;
        if !self.host.is_real() {
            let setup = &self.program.setup;
            if self.program.workers() > 1 || setup.owed || setup.hangs || setup.tenants {
                self.stop_fleet().await;
                if self.program.setup.owed && !self.network.is_spent() {
                    Box::pin(self.check_owed_runs()).await;
                }
                if self.program.setup.hangs && !self.network.is_spent() {
                    Box::pin(self.check_hanging_runs()).await;
                }
                if self.program.setup.tenants && !self.network.is_spent() {
                    Box::pin(self.check_tenants()).await;
                }
                self.start_fleet(1);
            }
            for days in RETENTION {
                self.until_quiet(Time::MAX).await;
                self.jump(DAY * days).await;
                self.run_empty().await;
            }
            self.find_leftovers().await;
            self.find_finished_leftovers().await;
        }
        if self.network.is_spent() {
            self.observer()
                .report("spins", "the run has made too many calls".into());
        }
        self.audit().await;
    }

    /// Returns how many deliveries workers have reported.
    fn reported(&self) -> usize {
        self.known.lock().marks.reports
    }

    async fn run_empty(self: &Arc<Self>) {
        let (mut last_report, mut longest, mut idle_jumps) = (self.now(), JUMPS.0, 0);
        for jumps in 0.. {
            let reported = self.reported();
            if self.host.is_real() {
                sleep(Duration::from_secs(1)).await;
            } else if !self.until_quiet(Time::MAX).await {
                return;
            }
            if self.reported() > reported {
                (last_report, longest, idle_jumps) = (self.now(), JUMPS.0, 0);
            }
            let jobs = self.all_live_jobs().await;
            if jobs == 0 && (!self.host.is_real() || self.has_all_ended().await) {
                return;
            }
            let is_stuck = self.host.is_real() && self.now() - last_report > LAST_JOBS.1;
            if idle_jumps > LAST_JOBS.0 || jumps > MOST_JUMPS || is_stuck {
                if jobs > 0 {
                    let some = self.some_live_jobs().await.join(", ");
                    let text = format!("{jobs} jobs never leave their queue: {some}");
                    self.observer().report("jobs stay", text);
                }
                return;
            }
            if !self.host.is_real() {
                idle_jumps += 1;
                self.jump_to_next(Time::MAX, &mut longest).await;
            }
        }
    }

    /// On real time, a job may still wait in the state store while the queues are empty.
    async fn has_all_ended(self: &Arc<Self>) -> bool {
        self.audit().await;
        let is_idle = self.known.lock().running.is_empty();
        is_idle
            && !check(&self.program, &self.history())
                .0
                .iter()
                .any(|one| one.may_pass)
    }
}

fn awaits_key(body: &[u8]) -> bool {
    goqueue::Envelope::decode(body).is_ok_and(|job| job.requires.contains(&"awaits_key".into()))
}
