//! Which processes, jobs and times a fault has touched.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{JobErrorKind, JobId};

use super::{
    exceptions::Exception::{self, *},
    fates::{KEPT, TICK},
    model::{Life, Model, Pass, Place},
    spans::{Period, gap},
};
use crate::{
    history::{Call, Ending, Event, Key, Pid, Time},
    world::{LEASE, OBSERVER, RECOVERY, traffic::Handling},
};

/// How long a process is taken to deal with a job after it has sent or removed it.
const FOLLOW_UP: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Faults {
    /// The processes that have handled each job, and for how long.
    contacts: BTreeMap<Key, Vec<(Pid, Period, Handling)>>,
    /// When workers were restarted or the jobs moved.
    pub(super) absences: Vec<Period>,
    pub(super) jumps: Vec<Period>,
}

impl Faults {
    pub(super) fn of(model: &Model<'_>) -> Self {
        let (mut all, mut stopping) = (Self::default(), BTreeMap::new());
        let mut reports = BTreeMap::<(Pid, JobId), Vec<Time>>::new();
        for line in &model.history.lines {
            match line.event {
                Event::Jumped { to } => all.jumps.push((line.at, to)),
                Event::Settled { id, .. } => {
                    reports.entry((line.pid, id)).or_default().push(line.at);
                }
                Event::WorkerStopping => drop(stopping.insert(model.workers[&line.pid], line.at)),
                Event::WorkerStarted { number } => {
                    all.absences
                        .extend(stopping.remove(&number).map(|from| (from, line.at)));
                }
                _ => {}
            }
        }
        let moves = model.ops.iter().filter(|op| op.call == Call::Move);
        all.absences.extend(moves.map(|op| (op.from, op.to)));
        let mut later_deliveries = BTreeMap::<_, Vec<(Pid, Time)>>::new();
        for contact in model.history.traffic.contacts.iter().rev() {
            let Some(key) = model.keys.get(&contact.id) else {
                continue;
            };
            let mut until = contact.at;
            if contact.handling == Handling::Reserves {
                let mut reports = reports
                    .get(&(contact.pid, contact.id))
                    .into_iter()
                    .flatten();
                let report = reports.find(|at| **at >= contact.at).copied();
                // A delivery to the same worker may be that of a second copy, so it may hold both.
                let later = later_deliveries.entry(contact.id).or_default();
                let to_other = later.iter().rfind(|(pid, _)| *pid != contact.pid);
                until = report.or(to_other.map(|(_, at)| *at)).unwrap_or(model.end);
                later.push((contact.pid, contact.at));
            }
            let period = (contact.at, until + FOLLOW_UP);
            all.contacts
                .entry(*key)
                .or_default()
                .push((contact.pid, period, contact.handling));
        }
        all
    }
}

impl Model<'_> {
    /// Returns whether a fault has affected a process in a period, or so shortly before that a
    /// lease was at risk.
    pub(super) fn is_disturbed(&self, pid: Pid, period: Period) -> bool {
        let margin = self.by_clock(LEASE) + Duration::from_secs(10);
        self.is_hit(period, margin, |hit| hit == pid || hit == OBSERVER)
    }

    /// Returns whether no fault has affected any process in a period, or shortly before.
    pub(super) fn is_calm(&self, period: Period) -> bool {
        !self.is_hit(period, RECOVERY, |_| true)
    }

    fn is_hit(&self, (from, to): Period, margin: Duration, applies: impl Fn(Pid) -> bool) -> bool {
        // A real fault is recorded when the call that it has delayed returns.
        let to = to.saturating_add(self.by_clock([Duration::ZERO, margin]));
        self.hits
            .iter()
            .any(|(pid, (start, end))| applies(*pid) && *start <= to && *end + margin >= from)
    }

    /// Returns whether a fault may be why a call of one of these processes has failed.
    pub(super) fn has_hit_caller(&self, callers: &[Pid], period: Period) -> bool {
        self.is_hit(period, RECOVERY, |pid| {
            self.history.is_real || callers.contains(&pid)
        })
    }

    fn contacts(&self, job: Key) -> impl Iterator<Item = &(Pid, Period, Handling)> + Clone {
        self.faults.contacts.get(&job).into_iter().flatten()
    }

    /// Returns whether a fault in a period, or shortly before, has hit a process while that sent,
    /// held or removed a job. On real time that is unknown, and any fault counts.
    pub(super) fn is_touched(&self, life: &Life<'_>, period: Period) -> bool {
        if self.is_calm(period) {
            return false;
        }
        let handled = self.contacts(life.key).map(|(pid, time, _)| (*pid, *time));
        let removals = self.removals(life).map(|op| (op.pid, (op.from, op.to)));
        self.history.is_real
            || handled.chain(removals).any(|(pid, (from, to))| {
                from <= period.1
                    && to.saturating_add(RECOVERY) >= period.0
                    && self.is_disturbed(pid, (from, to.min(period.1)))
            })
    }

    /// Returns whether the success of a run was certainly stored before another delivery, which
    /// then has to find it.
    pub(super) fn has_stored_success(&self, life: &Life<'_>, run: &Pass, next: &Pass) -> bool {
        let reserved = self.contacts(life.key).filter(|(pid, (at, _), how)| {
            (*pid, *how) == (next.pid, Handling::Reserves) && *at <= next.start
        });
        let reserved = reserved
            .map(|(_, (at, _), _)| *at)
            .max()
            .unwrap_or_default();
        let own = |handling| {
            let all = self.contacts(life.key);
            let own = all.filter(move |(pid, _, how)| (*pid, *how) == (run.pid, handling));
            own.map(|(_, period, _)| *period)
        };
        // The worker may also have held a surplus copy, which it acknowledges at once.
        let held = own(Handling::Reserves)
            .filter(|(from, to)| *from < reserved && *to + TICK >= run.start + FOLLOW_UP);
        let acknowledged = own(Handling::Acknowledges)
            .filter(|(at, _)| (run.end.saturating_sub(TICK)..reserved).contains(at));
        let is_stored = acknowledged.count() >= held.count().max(1);
        // The end of a child is deleted with the steps of its parent.
        let goes_on = |parent: &Life<'_>| {
            let is_over = |run: &Pass| {
                let goes_on = matches!(
                    run.ending,
                    None | Some(Ending::Failed(JobErrorKind::Snooze(_), _))
                );
                run.end <= next.start && !goes_on
            };
            !self.may_be_removed(parent) && !parent.runs().any(is_over)
        };
        let is_in_batch = life.batch.is_some_and(|batch| {
            self.batches[&batch].spec.keep.is_none() && next.start < run.end + KEPT
        });
        is_stored
            && run.has_succeeded()
            && !life.is_requeued
            && (is_in_batch || self.parent_of(life).is_some_and(goes_on))
    }

    /// Returns whether a process has tried to store a job.
    pub(super) fn is_sent_by(&self, life: &Life<'_>, pid: Pid) -> bool {
        let mut contacts = self.contacts(life.key);
        contacts.any(|(sender, _, how)| *sender == pid && matches!(how, Handling::Sends(_)))
    }

    /// Returns whether any process may have tried to store a job by a time.
    pub(super) fn may_be_sent_by(&self, life: &Life<'_>, time: Time) -> bool {
        let mut contacts = self.contacts(life.key);
        self.history.is_real
            || contacts.any(|(_, (at, _), how)| *at <= time && matches!(how, Handling::Sends(_)))
    }

    /// Returns whether a fault in a period has hit a process that has tried to store a job.
    pub(super) fn has_hit_sender(&self, life: &Life<'_>, period: Period) -> bool {
        let mut contacts = self.contacts(life.key);
        contacts.any(|(pid, _, how)| {
            matches!(how, Handling::Sends(_)) && self.is_disturbed(*pid, period)
        })
    }

    /// Returns whether a worker that a fault has hit had a job reserved during a period.
    pub(super) fn has_lost_lease(&self, life: &Life<'_>, period: Period) -> bool {
        self.contacts(life.key).any(|(pid, (from, to), how)| {
            *how == Handling::Reserves
                && *from <= period.1
                && *to >= period.0
                && self.is_disturbed(*pid, (*from, period.1))
        })
    }

    /// Returns which processes have reserved a job in one of its lives, and when.
    pub(super) fn reservations(&self, life: &Life<'_>) -> impl Iterator<Item = (Pid, Time)> {
        let whole = life.offered.0..life.until;
        let reserved = self
            .contacts(life.key)
            .filter(|(.., how)| *how == Handling::Reserves);
        reserved
            .map(|(pid, (at, _), _)| (*pid, *at))
            .filter(move |(_, at)| whole.contains(at))
    }

    /// Returns whether a worker has reserved a job by a time, or a mover has sent it on.
    pub(super) fn was_reserved(&self, life: &Life<'_>, by: Time) -> bool {
        let mut contacts = self.contacts(life.key);
        contacts.any(|(_, (at, _), how)| *how == Handling::Reserves && *at <= by)
            || self.has_moved((life.offered.0, by))
    }

    /// Returns the time from the first attempt to store a job to the last, as far as it is known.
    pub(super) fn sending(&self, life: &Life<'_>) -> Period {
        let sends = self
            .contacts(life.key)
            .filter(|(.., how)| matches!(how, Handling::Sends(_)));
        let periods = sends.map(|(_, period, _)| *period);
        let whole = periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        whole.unwrap_or((life.offered.0, self.end))
    }

    /// Returns whether a job may have been sent to one backend twice.
    fn may_be_sent_twice(&self, life: &Life<'_>) -> bool {
        let all = self.contacts(life.key).map(|(.., how)| how);
        let sends = all.filter(|how| matches!(how, Handling::Sends(_)));
        let is_repeated = |one| sends.clone().filter(|other| *other == one).nth(1).is_some();
        self.history.is_real || sends.clone().any(is_repeated)
    }

    /// Returns why the backend may have a second copy of a job that workers do not recognize.
    pub(super) fn copies(&self, life: &Life<'_>) -> Option<Exception> {
        if self.hits.is_empty() {
            return None;
        }
        let first = self.first(life.key).unwrap_or(life);
        let whole = (first.offered.0, life.until.min(self.end));
        let is_repeated = || self.may_be_sent_twice(life) && !self.is_calm(whole);
        let outlives = |batch: Key| {
            let batch = &self.batches[&batch];
            let is_later = |keep| {
                life.passes
                    .iter()
                    .any(|pass| pass.start > batch.offered + keep)
            };
            batch
                .spec
                .keep
                .is_some_and(|keep| self.history.is_real || is_later(keep.0))
        };
        if self.may_be_called_again(life) && self.may_be_sent_twice(life) {
            Some(ChildCalledAgain)
        } else if (first.outbox || self.has_moved((life.offered.0, whole.1))) && is_repeated() {
            Some(MovedTwice)
        } else if life.place == Place::Scheduled && is_repeated() {
            Some(ScheduledTwice)
        } else if life.batch.is_some_and(outlives)
            && (is_repeated() || self.is_touched(life, whole))
        {
            Some(BackAfterKeep)
        } else {
            (!self.history.can.stale_settle && (is_repeated() || self.is_touched(life, whole)))
                .then_some(CopyOnSqs)
        }
    }

    pub(super) fn may_have_copies(&self, life: &Life<'_>) -> bool {
        self.copies(life).is_some()
    }

    /// Like [`excuses`](Self::excuses), if a job may have copies.
    pub(super) fn excuses_copy(&self, life: &Life<'_>) -> bool {
        self.excuses_any(self.copies(life))
    }

    /// Returns the periods in which the faults of some processes may still have effects.
    pub(super) fn recoveries(&self, applies: impl Fn(Pid) -> bool) -> impl Iterator<Item = Period> {
        let hits = self.hits.iter().filter(move |(pid, _)| applies(*pid));
        hits.map(|(_, (from, to))| (*from, *to + RECOVERY))
    }

    /// Returns whether a process is a worker, or stands for all of them.
    pub(super) fn is_of_fleet(&self, pid: Pid) -> bool {
        self.history.is_real || pid == OBSERVER || self.workers.contains_key(&pid)
    }

    /// Returns when workers have first had so much time without a fault or a restart.
    pub(super) fn after_work(&self, since: Time, time: Duration) -> Time {
        let away = self
            .faults
            .absences
            .iter()
            .chain(&self.faults.jumps)
            .copied();
        let upsets = self.recoveries(|pid| self.is_of_fleet(pid)).chain(away);
        gap((since, Time::MAX), upsets.collect(), time).map_or(Time::MAX, |(from, _)| from + time)
    }

    /// Returns whether workers should have done by `now` what takes them so much time.
    pub(super) fn is_overdue(&self, since: Time, time: Duration, now: Time) -> bool {
        now > since + time && !self.excuses(WorkersAway, now <= self.after_work(since, time))
    }
}
