//! The list of all exceptions: what the checker accepts although it breaks one of its rules.
//!
//! Ask for an exception only once a rule is broken, so that its count says how often it was needed.

use std::{collections::BTreeMap, fmt};

use super::model::Model;
use Basis::{Stated, TimingOnly};

/// Why an exception is acceptable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    /// The right thing happens, but later.
    TimingOnly,
    /// `rigs/sim/exceptions.md` or `docs/src/guarantees.md` has these words.
    Stated(&'static str),
}

macro_rules! exceptions {
    ($($(#[$doc:meta])* $name:ident: $basis:expr,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Exception { $($(#[$doc])* $name,)* }

        const ALL: &[(Exception, Basis)] = &[$((Exception::$name, $basis),)*];
    };
}

exceptions! {
    /// A job or a time of a schedule is late, during a fault or in the 70 s after it.
    Recovery: TimingOnly,
    /// Work in the background is late, while workers have a fault or are restarted.
    WorkersAway: TimingOnly,
    /// A job that has ended is seen for longer, since a fault has hit the process that removes it.
    RemovalDelayed: TimingOnly,
    /// A batch whose creator was lost starts or ends up to a minute later.
    CreatorLost: TimingOnly,
    /// The delivery that finishes the work of a lost worker waits like any other job.
    RepairWaitsInQueue: TimingOnly,
    /// A delivery that reaches no handler takes a slot for a few calls.
    DroppedJobTakesSlot: TimingOnly,
    /// A job that may have crashed workers waits for the turns of other such jobs. No other job
    /// does.
    SuspectAwaitsTurn: TimingOnly,
    /// Workers take the starts of a rate one by one, with a few calls for each.
    StartsTakeCalls: TimingOnly,
    /// Workers put back the jobs of a group that is full or over its rate one by one.
    GroupsTakeCalls: TimingOnly,
    /// A job keeps its turn at the rate of its group if those before it are removed.
    TurnKept: TimingOnly,
    /// A fault comes between the check of a group's rate and the start.
    StartDelayed: TimingOnly,
    /// A packed job that cannot be woken learns of its cancellation or of the end of its batch when
    /// it polls.
    PackedJobPolls: TimingOnly,
    /// A call fails or is slow, and a fault has hit its process.
    CallHit: Stated("A call that fails because the backend is unreachable may still have taken effect."),
    /// There are many warnings, but few outside faults.
    WarningsOfFault: Stated("Processes log warnings for as long as a fault lasts."),
    /// A job runs again, since a fault has hit its worker or its batch.
    DeliveredAgain: Stated("A job may run again if its worker is lost or cut off before the job has left its queue."),
    /// A run of a worker that a fault has hit breaks an order or a limit, or reads old data.
    RunsWithoutLease: Stated("A worker that is cut off may briefly run a job after its lease has ended. Ordering keys, unique keys and limits ignore that run."),
    /// A forwarded job that a fault has touched is dead before it has failed in all its attempts.
    AttemptSpentInPlace: Stated("If a forwarded job fails in the run that collects its result, its deliveries to lost workers count as attempts. So it may become a dead letter early."),
    /// A worker that a fault has hit starts a job after a pause, a hold or a cancellation.
    StopUnnoticed: Stated("A worker that is cut off learns of pauses, held limits or groups, and cancellations only when it reaches the backend again."),
    /// A job comes back early, and a fault has hit the worker that delayed it.
    DelayUnconfirmed: Stated("If a retry or a snooze cannot be stored, the job comes back when its lease ends, without the delay."),
    /// The stored end of a job is not the one that workers have reported, since a fault has hit one
    /// of them.
    EndUnreported: Stated("A worker that is lost or cut off may have stored a job's outcome without reporting it in logs or metrics."),
    /// A finished job is missing or old, and a fault has hit the process that ended it.
    FinishedEntryLost: Stated("A job that ends while the store of finished jobs is unreachable may be missing there."),
    /// The finished job of a removal that a fault has hit has no payload.
    FinishedWithoutPayload: Stated("If a process crashes while it removes a job, that job is listed as finished without its payload."),
    /// A delivery that does not reach its handler uses a start.
    DroppedJobUsesRate: Stated("A job that a worker reserves and then does not run, for example because it has expired, may still count towards a rate limit."),
    /// Starts of a rate stay unused, since a fault has hit the worker that had them.
    StartsLost: Stated("The share of a rate limit that a lost worker had reserved counts as used."),
    /// A rate is exceeded across a move.
    RateMoved: Stated("A rate limit may count from zero again after a move."),
    /// A job from an outbox or a move was sent twice.
    MovedTwice: Stated("If a move is interrupted, a job may arrive twice. The copies are independent jobs."),
    /// The job of a schedule was sent twice.
    ScheduledTwice: Stated("If a worker is lost just after enqueueing the job, it may be enqueued twice."),
    /// A fault has touched the parent of a job, which may have called it twice.
    ChildCalledAgain: Stated("If the worker of a parent job is lost or cut off, the child job may be enqueued twice."),
    /// A job that a fault has touched is delivered after the `keep` of its batch.
    BackAfterKeep: Stated("After a fault, a job may be delivered again. If its batch has been deleted by then, it runs as an ordinary job."),
    /// A requeued job does not run, since another run of it has succeeded.
    CopyHasSucceeded: Stated("A retried dead letter does not run if a second copy of the job is recorded as succeeded."),
    /// Counts or reasons include a delivery that a fault has left.
    CountsIncludeCopies: Stated("Counts of jobs include second copies, and the jobs that a lost worker has reserved."),
    /// `status` or `cancel` does not find a job that runs later.
    StillInOutbox: Stated("While a job is still in an outbox, `status` and `cancel` on the target backend answer `Gone`."),
    /// A job from an outbox never runs, and another one may have had its key.
    DuplicateInOutbox: Stated("A job from an outbox is dropped if its unique key is taken in the target backend. Its caller is not told."),
    /// A caller is told that its job is a duplicate of itself.
    OwnDuplicate: Stated("If a driver stores a job again after a lost reply, `enqueue` may return `Duplicate` although the job is new and runs."),
    /// A requeued job keeps a key after its end.
    HoldInherited: Stated("If you retry a dead letter while another job's `unique_for` holds the same key, the key stays taken until that period ends."),
    /// A requeued job is not replaced, or is dropped as replaced.
    RequeuedWithoutKey: Stated("A job that was replaced while it ran, and then became a dead letter, is requeued without its unique key."),
    /// A replaced job runs, and a fault has hit a call for its key.
    ReplaceFailed: Stated("If `replace` fails, the unique key may be left free, and the job that was to be replaced may still run."),
    /// A replaced job runs again, and a job with its key has another ordering key.
    ReplacedWithOtherOrder: Stated("If jobs have the same unique key but different ordering keys, a job that is replaced while it runs may still be retried."),
    /// A member starts after `cancel` with the id of a call that was repeated.
    IdOfLostCall: Stated("If you had to repeat the call that creates a batch, cancel that batch by its `key`, or by the id from the call that succeeded."),
    /// A member runs after the jobs that waited for its end.
    DeadRunsAgain: Stated("If a worker is lost after its batch has counted a job as dead, that job may run again like a retried dead letter."),
    /// A job of a cancelled batch is dead without a permanent error of its own.
    DeadInCancelledBatch: Stated("A retried dead letter becomes a dead letter again if its batch is cancelled"),
    /// A call of a requeued job to its batch fails.
    RetriedAfterKeep: Stated("cannot use `cx.batch()` after its batch was deleted"),
    /// The payload of a job that a fault has touched stays after its success.
    PayloadStays: Stated("After a fault, the payload of a batch's callback may stay stored until the batch is deleted"),
    /// A batch expires although a member has had a short planned wait.
    ShortWaitUnnoted: Stated("Delays and retries may extend the deadline by up to a minute too little."),
    /// A batch expires, and no worker knows one of its members.
    ExpiresWithoutHandler: Stated("A batch can reach its deadline while no worker has a handler for one of its members"),
    /// A batch expires, and an unrelated job has had the unique key of one of its members.
    ExpiresAwaitingKey: Stated("while a member waits for its unique key"),
    /// A batch expires behind a rate, and a worker that a fault has hit had one of its members.
    ExpiresUnderLostLease: Stated("or while a lost worker holds a member's lease"),
    /// A batch is never created, and a fault has hit the caller that cancelled its packed job.
    CancelledUnpacked: Stated("A packed job that no worker has unpacked leaves no batch, and `on_end` does not run, if its canceller exits at once"),
    /// The record of a key stays after two cancellations have each created its batch.
    KeyRecordStays: Stated("a small record of its `key` may stay"),
    /// A step or wait is repeated by a job that had ended.
    StepsDeletedAtEnd: Stated("If a fault makes a finished job run again, it repeats its steps and waits, since their values were deleted."),
    /// A job that a fault or a move has touched leaves its steps.
    StepsStay: Stated("After a fault or a move, the steps of a removed job may stay for about a month, until a worker cleans them up."),
    /// A wait times out, and the sender of its signal had a fault.
    SignalLate: Stated("A signal with a short `keep` may expire before it is delivered, if a fault interrupts its sender."),
    /// A signal, a message or a cancellation does not arrive across a move.
    WaitMoved: Stated("During a move, a wait may miss its signal or message, and a child may keep running although its parent is cancelled."),
    /// An effect with `once_in` happens twice.
    ReceiptExpired: Stated("The record with which `once_in` prevents a second change expires a year after the job was due."),
    /// Two times of a schedule overlap after a fault.
    OverlapAfterFault: Stated("After a fault, two jobs of a schedule may overlap in spite of `Overlap::Skip`."),
    /// A schedule leaves out a time during a move.
    ScheduleMoved: Stated("A schedule may skip the runs that are due during a move."),
    /// A job that a fault has touched is delivered twice.
    CopyOnSqs: Stated("a standard queue may deliver twice; a late acknowledgement may go unnoticed"),
    /// A job is dead before it has failed in all its attempts.
    AttemptSpentOnSqs: Stated("lost workers spend attempts"),
    /// A job never runs, and another one may have had its key.
    DuplicateOnSqs: Stated("a duplicate from another process is reported as stored"),
    /// A step or wait is repeated by a job that has been due for two weeks.
    OverdueOnSqs: Stated("within the queue's retention, at most 14 days"),
    /// A member that is cancelled by name ends when a worker gets it: on SQS, or if it was stored
    /// during the call.
    NamedAwaitsWorker: Stated("A cancelled job that cannot be removed from its queue ends when a worker gets it."),
    /// A child starts before a worker has dropped its cancelled parent.
    ParentStaysOnSqs: Stated("If the job was cancelled by its name or with its batch, its children keep running until a worker gets it."),
    /// A deleted dead letter leaves its steps.
    StepsStayOnSqs: Stated("The steps of a deleted dead letter stay until they expire."),
    /// A purge ends the call of a child that it has not removed.
    PurgeOnSqs: Stated("After a purge, `cx.call` reports every child in that queue as cancelled, even a child that still runs."),
    /// A batch is never created, and the queue of its packed job was purged.
    PackedPurgedOnSqs: Stated("A purge may delete a packed job that no worker has unpacked. Its batch then gets no status, and `on_end` does not run."),
    /// A batch expires, and one of its members has an ordering key.
    ExpiresBlockedOnSqs: Stated("A batch can reach its deadline while a member waits for an unrelated job with the same ordering key."),
    /// A time of a schedule overlaps one that is a day old.
    OverlapOnSqs: Stated("`Overlap::Skip` waits at most a day for the previous job of a schedule."),
}

impl Model<'_> {
    /// Returns whether an exception applies, and counts it if so.
    pub(super) fn excuses(&self, exception: Exception, applies: bool) -> bool {
        self.excuses_any(applies.then_some(exception))
    }

    /// Returns whether there is an exception, and counts it.
    pub(super) fn excuses_any(&self, exception: Option<Exception>) -> bool {
        if let Some(exception) = exception {
            self.excused
                .borrow_mut()
                .0
                .entry(exception)
                .or_insert((1, 0))
                .1 += 1;
        }
        exception.is_some()
    }
}

/// For each exception, in how many runs and how often it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excused(BTreeMap<Exception, (u64, u64)>);

impl Excused {
    /// Adds the exceptions of other runs.
    pub fn add(&mut self, other: &Self) {
        for (exception, (runs, times)) in &other.0 {
            let sum = self.0.entry(*exception).or_default();
            *sum = (sum.0 + runs, sum.1 + times);
        }
    }
}

/// Prints a line for each exception that was made, and one for all others.
impl fmt::Display for Excused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut unused = Vec::new();
        writeln!(f, "   runs    times  exception")?;
        for (exception, basis) in ALL {
            let note = if *basis == TimingOnly {
                " (timing only)"
            } else {
                ""
            };
            match self.0.get(exception) {
                Some((runs, times)) => writeln!(f, "{runs:>7} {times:>8}  {exception:?}{note}")?,
                None => unused.push(exception),
            }
        }
        write!(
            f,
            "{} of {} exceptions were not needed: {unused:?}",
            unused.len(),
            ALL.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guarantees_state_each_exception_that_is_not_only_about_timing() {
        let page = concat!(
            include_str!("../../../../docs/src/guarantees.md"),
            include_str!("../../exceptions.md"),
        );
        let page = Vec::from_iter(page.split_whitespace()).join(" ");
        for (exception, basis) in ALL {
            if let Stated(words) = basis {
                assert!(page.contains(words), "{exception:?} needs: {words}");
            }
        }
    }
}
