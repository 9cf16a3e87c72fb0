//! A program: a set-up, and what producers, operators and faults do, step by step.
//!
//! Any element of a list and any field can be removed, and the rest is still a program. Shrinking
//! relies on that.

use std::{collections::BTreeSet, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::Feature;

/// The names of the queues, by their number.
pub const QUEUES: [&str; 2] = ["a", "b"];

/// The number of a job or a batch in its program.
pub(crate) type Label = u32;

/// A duration, written as in `30days`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Span(pub(crate) Duration);

impl From<Span> for String {
    fn from(span: Span) -> Self {
        humantime::format_duration(span.0).to_string()
    }
}

impl TryFrom<String> for Span {
    type Error = humantime::DurationError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        humantime::parse_duration(&text).map(Self)
    }
}

/// Declares a struct whose fields all have a default.
macro_rules! spec {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct $name { $($(#[$about])* pub(crate) $field: $type,)* }
    )*};
}

/// A program, as [`generate`](crate::generate) makes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Program {
    pub(crate) seed: u64,
    pub(crate) setup: Setup,
    pub(crate) steps: Vec<Step>,
    #[serde(skip)]
    pub(crate) jobs: usize,
    /// The features that it uses.
    #[serde(skip)]
    pub features: BTreeSet<Feature>,
}

spec! {
    Setup {
        /// Gives the memory driver the capabilities of SQS.
        imitates: Option<Imitation>,
        separate_store: bool,
        outbox: bool,
        round_trip: Span,
        /// Makes some kinds of calls of each process, and some single calls, much slower than others.
        is_uneven: bool,
        /// Keeps finished jobs, tags all jobs and batches, and erases one tag in the end.
        finished: bool,
        workers: Vec<WorkerSpec>,
        /// Adds the included layers that snooze jobs.
        layers: bool,
        /// Gives each process one of two keys to write with.
        encrypts: bool,
        limit: Option<LimitSpec>,
        group_concurrency: Option<u32>,
        group_rate: Option<RateSpec>,
        unknown_job_timeout: Span,
        schedule: Option<ScheduleSpec>,
        /// Runs a billing run with known results in the end.
        results: bool,
        /// Runs a schedule with known times in the end.
        owed: bool,
        /// Lets the runs of some queues hang in the end, beside other queues.
        hangs: bool,
        /// Runs jobs with budgets and follow-ups in the end, under workers that are killed.
        tenants: bool,
        traps: Vec<Trap>,
    }

    WorkerSpec {
        /// The concurrency, less one.
        extra_slots: usize,
        /// The concurrency of the first queue.
        queue_slots: Option<usize>,
        prefetch: u16,
        /// Whether `reserve_ahead` is off.
        is_on_demand: bool,
        strict: bool,
        only_queue: Option<usize>,
    }

    LimitSpec {
        /// Whether it has the second queue as well as the first.
        is_shared: bool,
        concurrency: Option<u32>,
        rate: Option<RateSpec>,
        /// Needs `concurrency`.
        units: Option<RateSpec>,
        /// Whether an operator sets it, instead of the configuration.
        at_run_time: bool,
    }

    ScheduleSpec {
        overlap: Overlap,
        /// Whether each missed time runs.
        catches_up: bool,
        every: Span,
        job: JobSpec,
        /// Takes the place of the job.
        batch: Option<BatchSpec>,
    }

    JobSpec {
        kind: Kind,
        /// Only for a plain job.
        form: Form,
        queue: usize,
        delay: Span,
        order: Option<u8>,
        unique: Option<u8>,
        unique_for: Option<Span>,
        replace: bool,
        until_started: bool,
        group: Option<u8>,
        priority: i8,
        tracked: Option<Span>,
        expires: Option<Span>,
        /// `max_attempts`, less one.
        retries: u32,
        /// Takes the place of `retries` in the new build, and is at least as many.
        new_retries: Option<u32>,
        retry_delay: Span,
        timeout: Option<Span>,
        journal: Option<crate::world::journal::JournalSpec>,
        steps: u8,
        waits: Vec<WaitSpec>,
        /// Whether its waits are joined, instead of following each other.
        joins: bool,
        /// Whether it has an effect with `once_in`.
        once: bool,
        /// The estimate that it spends before its work, and the real cost.
        spends: Option<(u8, u8)>,
        work: Span,
        /// Whether the handler returns an error as soon as it is cancelled.
        listens: bool,
        /// The answers of its first runs. Later ones succeed.
        script: Vec<Answer>,
        /// The jobs that it adds to its batch.
        adds: Vec<Labelled<JobSpec>>,
        creates: Option<Box<Labelled<BatchSpec>>>,
        after: Vec<Label>,
        after_end: Vec<Label>,
    }

    BatchSpec {
        is_workflow: bool,
        jobs: Vec<Labelled<JobSpec>>,
        on_success: Option<Labelled<JobSpec>>,
        on_end: Option<Labelled<JobSpec>>,
        on_first_failure: Option<Labelled<JobSpec>>,
        deadline: Option<Span>,
        keep: Option<Span>,
        into_job: bool,
        /// Only for `into_job`.
        packed: PackedSpec,
        has_key: bool,
    }

    /// The options of the call that enqueues a packed job.
    PackedSpec {
        queue: Option<usize>,
        delay: Span,
        order: Option<u8>,
        unique: Option<u8>,
        group: Option<u8>,
        priority: i8,
        tracked: Option<Span>,
        /// Whether it has a tag that no other batch has.
        has_tag: bool,
        replace: bool,
        /// Takes the place of the `retries` of its jobs.
        retries: Option<u32>,
        /// Whether it has a header, and a timeout and an expiry that no job reaches.
        has_extras: bool,
        caller: Option<Caller>,
    }

    /// How jobs reach their queue.
    Route {
        outbox: bool,
        /// Enqueues in a transaction, which stays open for this long.
        transaction: Option<Span>,
        rolls_back: bool,
        /// Passes jobs with different options to one `enqueue_all`.
        in_one_call: bool,
    }

    /// A time in which calls go wrong.
    Outage {
        effect: Effect,
        only_store: bool,
        only_worker: Option<usize>,
        lasts: Span,
    }

    /// A fault that hits one call.
    Trap {
        /// The name of the call, or the kind of a record that it changes.
        call: String,
        /// How many such calls pass before.
        skips: u32,
        /// Whether the call takes effect first.
        is_after: bool,
        blow: Blow,
    }
}

/// A job or a batch with its label.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Labelled<T> {
    pub(crate) label: Label,
    #[serde(flatten)]
    pub(crate) spec: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateSpec {
    pub(crate) count: u32,
    pub(crate) window: Span,
}

/// Prints it as the option `group_rate`.
impl fmt::Display for RateSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}ms", self.count, self.window.0.as_millis())
    }
}

/// A backend whose capabilities the memory driver takes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Imitation {
    /// Standard queues of SQS.
    Sqs,
    /// FIFO queues of SQS.
    SqsFifo,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Overlap {
    #[default]
    Allow,
    Skip,
    Queue,
}

/// The type of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    #[default]
    #[serde(rename = "")]
    Plain,
    Bulk,
    /// No worker has its handler.
    Unknown,
    /// Its handler passes it to an endpoint.
    Forwarded,
}

/// How a plain job is stored. Only workers of the new build can run the new forms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Form {
    #[default]
    #[serde(rename = "")]
    Old,
    NewName,
    NewPayload,
}

/// What enqueues a packed job, and waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Caller {
    Parent,
    Workflow,
}

/// What a handler waits for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum WaitSpec {
    Sleep(Span),
    /// The key and the timeout.
    Signal(u8, Span),
    Message(u8, Span),
    Call(Box<Labelled<JobSpec>>),
    Callback(crate::world::endpoint::Work),
}

/// How a handler ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Fail,
    RetryIn(Span),
    Permanent,
    Snooze(Span),
    Discard,
    Panic,
    /// Kills its worker.
    Crash,
    /// Runs into its timeout.
    Hang,
    /// Holds the limit, and snoozes for as long.
    HoldLimit(Span),
    /// Likewise for the job's group.
    HoldGroup(Span),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    #[default]
    Fail,
    Hang,
    /// One of so many calls fails, before or after it took effect.
    Lose(u32),
}

/// What a trap does to the process that makes the call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Blow {
    #[default]
    Kill,
    Fail,
    Stall(Span),
}

/// An action, which runs in a process of its own while later steps begin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Step {
    /// The time since the step before.
    #[serde(default)]
    pub(crate) wait: Span,
    pub(crate) action: Action,
    /// Kills the process after so many requests and replies.
    #[serde(default)]
    pub(crate) dies_after: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Action {
    Enqueue {
        jobs: Vec<Labelled<JobSpec>>,
        #[serde(default)]
        route: Route,
    },
    Create {
        batch: Box<Labelled<BatchSpec>>,
        /// Only for `into_job`.
        #[serde(default)]
        route: Route,
        /// Whether the call is repeated until it succeeds.
        #[serde(default)]
        repeats: bool,
    },
    Signal {
        #[serde(default)]
        key: u8,
        keep: Option<Span>,
    },
    /// Here and in the next three, the label of a batch stands for its packed job.
    Status(Label),
    /// The job, and the longest wait.
    Result(Label, Span),
    Watch(Label, Span),
    Cancel(Label),
    /// Cancels a job or a packed job in a transaction.
    CancelIn {
        job: Label,
        #[serde(default)]
        open_for: Span,
        #[serde(default)]
        rolls_back: bool,
        /// Whether the process ends right after the transaction.
        #[serde(default)]
        exits: bool,
    },
    CancelNamed(usize, Kind),
    CancelBatch(Label),
    /// Cancels all that has the tag of this packed job.
    CancelTagged(Label),
    /// Moves a packed job to the other queue.
    MovePacked(Label),
    Pause(usize, Span),
    Resume(usize),
    Purge(usize),
    Select(crate::world::selections::Selected),
    RetryDead(usize),
    DeleteDead(usize),
    RunNow(Label),
    StopRun,
    SetConcurrency(u32),
    /// Changes the run-time schedule with this number.
    Schedule(u8, crate::world::schedules::Change),
    HoldLimit(Span),
    /// The queue, the group and the time.
    HoldGroup(usize, u8, Span),
    ResumeGroup(usize, u8),
    Backlog(usize),
    Why(Label),
    Move {
        keeps_store: bool,
    },
    /// Restarts a worker, after a shutdown or after dropping its future.
    Restart {
        worker: usize,
        #[serde(default)]
        is_dropped: bool,
    },
    /// Replaces one worker after the other with one of the new or the old build.
    Deploy {
        #[serde(default)]
        is_new: bool,
        #[serde(default)]
        pause: Span,
    },
    /// Kills a worker, or else the mover, after so many requests and replies.
    Kill {
        worker: Option<usize>,
        after: u32,
    },
    Outage(Outage),
    /// A fault that only real servers and connections can have.
    Server {
        fault: ServerFault,
        lasts: Span,
        /// Whether all workers have to run jobs during the fault, or after one that allows no work.
        must_work: bool,
    },
}

/// A fault of a real server, or of the connections of one worker or, with `None`, of the producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerFault {
    /// Kills the server, and restarts it with its data.
    Kill,
    /// Freezes the server.
    Freeze,
    /// Makes the primary silent, so that a replica takes over.
    FailOver,
    /// Delays all replies by 1.1 s.
    SlowForAll,
    /// Lowers the server's memory limit below what it uses.
    Full,
    /// Changes the password and closes all connections. The password file changes when the fault
    /// ends.
    NewPassword,
    /// Blocks the thread of a worker.
    FreezeWorker(usize),
    /// Closes the connections and refuses new ones.
    Cut(Option<usize>),
    /// Closes the connection before a call reaches the server, for some calls.
    LoseCalls(Option<usize>),
    /// Closes the connection before the reply, for some calls.
    LoseReplies(Option<usize>),
    /// Closes the connection in the middle of a call, for some calls.
    Tear(Option<usize>),
    /// Delays every reply a little.
    Slow(Option<usize>),
}

/// The label of the schedule's job or batch.
pub(crate) const SCHEDULED: Label = 0;

impl Setup {
    /// Returns the number of workers, at least one.
    pub(crate) fn fleet(&self) -> usize {
        self.workers.len().max(1)
    }

    pub(crate) fn worker(&self, number: usize) -> WorkerSpec {
        self.workers.get(number).cloned().unwrap_or_default()
    }

    /// Returns the queues of a worker. It serves both if no other worker would serve the second.
    pub(crate) fn queues_of(&self, number: usize) -> Vec<usize> {
        let only = self.worker(number).only_queue;
        let has_partner = self.workers.iter().any(|other| other.only_queue != only);
        match only {
            Some(queue) if has_partner => vec![queue],
            _ => vec![0, 1],
        }
    }

    /// Returns the limit, if it limits anything.
    pub(crate) fn limit(&self) -> Option<&LimitSpec> {
        let limit = self.limit.as_ref();
        limit.filter(|limit| limit.concurrency.is_some() || limit.rate.is_some())
    }

    pub(crate) fn units(&self) -> Option<RateSpec> {
        let limit = self.limit()?;
        limit.concurrency.and(limit.units)
    }

    pub(crate) fn is_limited(&self, queue: usize) -> bool {
        self.limit()
            .is_some_and(|limit| queue == 0 || limit.is_shared)
    }

    pub(crate) fn schedule(&self) -> Option<&ScheduleSpec> {
        self.schedule.as_ref().filter(|one| !one.every.0.is_zero())
    }
}

impl JobSpec {
    /// Returns whether some workers, or all, cannot run it.
    pub(crate) fn may_be_left(&self) -> bool {
        self.kind == Kind::Unknown || self.form != Form::Old
    }
}

impl BatchSpec {
    pub(crate) fn callbacks(&self) -> impl Iterator<Item = &Labelled<JobSpec>> {
        [&self.on_success, &self.on_end, &self.on_first_failure]
            .into_iter()
            .flatten()
    }
}

impl Program {
    /// Returns the seed that it was made from.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the number of jobs and batches that the generator has made.
    #[must_use]
    pub fn jobs(&self) -> usize {
        self.jobs
    }

    /// Returns the number of workers.
    #[must_use]
    pub fn workers(&self) -> usize {
        self.setup.fleet()
    }
}
