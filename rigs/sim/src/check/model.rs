//! Sorts the events of a history by job, batch and call.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue::{JobErrorKind, JobId, JobOutcome};

pub(super) use super::life::{Life, Pass, Place};
use super::{Excused, faults::Faults, spans::Period, waits::Waits};
use crate::{
    History, Program,
    history::{Call, Ending, Event, Key, Line, Pid, Progress, Reply, Time, Told},
    program::{Action, BatchSpec, JobSpec, SCHEDULED, Setup},
    world::RECOVERY,
};

#[derive(Debug)]
pub(super) struct Batch<'a> {
    pub(super) spec: &'a BatchSpec,
    pub(super) offered: Time,
    /// The processes that have offered it.
    pub(super) creators: Vec<Pid>,
    /// As for a job. A caller that was killed has none.
    pub(super) told: Option<(Time, Told)>,
    pub(super) seen: Vec<(Time, Option<&'a Progress>)>,
    /// The ids of its packed jobs, and whether they go through the outbox.
    pub(super) packed: BTreeSet<JobId>,
    pub(super) outbox: bool,
}

/// A call of an operator.
#[derive(Debug)]
pub(super) struct Op {
    pub(super) call: Call,
    pub(super) pid: Pid,
    pub(super) from: Time,
    /// If the call has failed or its process was killed, the time until which it may take effect.
    pub(super) to: Time,
    pub(super) reply: Option<Reply>,
}

pub(super) struct Model<'a> {
    pub(super) setup: &'a Setup,
    pub(super) history: &'a History,
    pub(super) lives: Vec<Life<'a>>,
    by_key: BTreeMap<Key, Vec<usize>>,
    pub(super) keys: BTreeMap<JobId, Key>,
    pub(super) batches: BTreeMap<Key, Batch<'a>>,
    pub(super) ops: Vec<Op>,
    pub(super) hits: Vec<(Pid, Period)>,
    pub(super) kills: BTreeMap<Pid, Time>,
    /// The number of the worker that each process is.
    pub(super) workers: BTreeMap<Pid, usize>,
    pub(super) end: Time,
    pub(super) waits: Waits,
    pub(super) faults: Faults,
    /// The warnings that a batch has expired.
    pub(super) expiries: Vec<(Time, &'a str)>,
    pub(super) excused: RefCell<Excused>,
}

impl<'a> Model<'a> {
    pub(super) fn new(program: &'a Program, history: &'a History) -> Self {
        let mut model = Self {
            setup: &program.setup,
            history,
            lives: Vec::new(),
            by_key: BTreeMap::new(),
            keys: BTreeMap::new(),
            batches: BTreeMap::new(),
            ops: Vec::new(),
            hits: Vec::new(),
            kills: BTreeMap::new(),
            workers: BTreeMap::new(),
            end: history.lines.last().map_or(Time::ZERO, |line| line.at),
            waits: Waits::of(history),
            faults: Faults::default(),
            expiries: Vec::new(),
            excused: RefCell::default(),
        };
        model.read_calls_and_faults();
        let mut open = BTreeMap::new();
        for line in &history.lines {
            model.read_offers(line);
            model.read_runs(line, &mut open);
        }
        for step in program.steps.iter().filter(|_| program.setup.outbox) {
            if let Action::Create { batch, route, .. } = &step.action {
                let rounds = model.batches.iter_mut();
                for (_, round) in rounds.filter(|(key, _)| key.label == batch.label) {
                    round.outbox = route.outbox && batch.spec.into_job;
                }
            }
        }
        model.faults = Faults::of(&model);
        model
    }

    fn read_calls_and_faults(&mut self) {
        let mut asking = BTreeMap::new();
        for &Line { at, pid, ref event } in &self.history.lines {
            match event {
                Event::Asked(call) => {
                    asking.insert(pid, self.ops.len());
                    self.ops.push(Op {
                        call: *call,
                        pid,
                        from: at,
                        to: at + RECOVERY,
                        reply: None,
                    });
                }
                Event::Answered(reply) => {
                    let op = &mut self.ops[asking[&pid]];
                    op.to = at
                        + if matches!(reply, Reply::Failed(_)) {
                            RECOVERY
                        } else {
                            Duration::ZERO
                        };
                    op.reply = Some(reply.clone());
                }
                Event::Hit { until } => self.hits.push((pid, (at.min(*until), at.max(*until)))),
                Event::Logged(text) if text.contains("until its deadline") => {
                    self.expiries.push((at, text));
                }
                Event::Killed => drop(self.kills.insert(pid, at)),
                Event::WorkerStarted { number } => drop(self.workers.insert(pid, *number)),
                Event::Identified { job, id } | Event::Started { job, id } => {
                    self.keys.insert(*id, *job);
                }
                _ => {}
            }
        }
    }

    fn read_offers(&mut self, &Line { at, pid, ref event }: &'a Line) {
        let remember = |known: &mut Option<(Time, Told)>, told: &Told| {
            if !matches!(known, Some((_, Told::Stored))) {
                *known = Some((at, told.clone()));
            }
        };
        match event {
            Event::Offered {
                job,
                outbox,
                transaction,
            } => {
                let (place, batch) = self.place_of(*job);
                let life = self.offer(*job, place, batch, at, pid);
                (life.outbox, life.transaction) = (*outbox, *transaction);
            }
            Event::Told { job, told } => remember(&mut self.lives[self.by_key[job][0]].told, told),
            Event::BatchOffered { batch } => {
                let spec = &self.history.specs.batches[&batch.label];
                let new = Batch {
                    spec,
                    offered: at,
                    creators: Vec::new(),
                    told: None,
                    seen: Vec::new(),
                    packed: BTreeSet::new(),
                    outbox: false,
                };
                self.batches.entry(*batch).or_insert(new).creators.push(pid);
                let place = if spec.is_workflow {
                    Place::Node
                } else {
                    Place::Member
                };
                let callbacks = [
                    (&spec.on_success, Place::OnSuccess),
                    (&spec.on_end, Place::OnEnd),
                    (&spec.on_first_failure, Place::OnFirstFailure),
                ];
                let callbacks = callbacks
                    .into_iter()
                    .filter_map(|(job, place)| Some((job.as_ref()?, place)));
                for (job, place) in spec.jobs.iter().map(|job| (job, place)).chain(callbacks) {
                    self.offer(batch.with(job.label), place, Some(*batch), at, pid);
                }
            }
            Event::BatchTold { batch, told } => self
                .batches
                .get_mut(batch)
                .into_iter()
                .for_each(|one| remember(&mut one.told, told)),
            Event::Packed { batch, id } => {
                if let Some(batch) = self.batches.get_mut(batch) {
                    batch.packed.insert(*id);
                }
            }
            Event::BatchSeen { batch, progress } => {
                self.batches
                    .get_mut(batch)
                    .into_iter()
                    .for_each(|one| one.seen.push((at, progress.as_ref())));
            }
            Event::Pushed { id, told } => {
                let first = self
                    .keys
                    .get(id)
                    .and_then(|key| self.by_key.get(key))
                    .map(|lives| lives[0]);
                first.inspect(|life| self.lives[*life].pushes.push((at, told.clone())));
            }
            Event::Asked(Call::RetryDead(key) | Call::RetryChild(key)) => {
                self.requeue(*key, at, pid);
            }
            _ => {}
        }
    }

    fn place_of(&self, job: Key) -> (Place, Option<Key>) {
        let adds = |spec: &JobSpec| spec.adds.iter().any(|added| added.label == job.label);
        match self.history.specs.jobs.iter().find(|(_, spec)| adds(spec)) {
            Some((parent, _)) => (
                Place::Added(*parent),
                self.first(job.with(*parent)).and_then(|one| one.batch),
            ),
            None if job.label == SCHEDULED => (Place::Scheduled, None),
            None => (Place::Alone, None),
        }
    }

    fn offer(
        &mut self,
        key: Key,
        place: Place,
        batch: Option<Key>,
        at: Time,
        creator: Pid,
    ) -> &mut Life<'a> {
        if !self.by_key.contains_key(&key) {
            self.begin_life(key, place, batch, at, creator);
        }
        let life = &mut self.lives[self.by_key[&key][0]];
        life.offered.1 = at;
        life
    }

    fn begin_life(
        &mut self,
        key: Key,
        place: Place,
        batch: Option<Key>,
        at: Time,
        creator: Pid,
    ) -> &mut Life<'a> {
        let lives = self.by_key.entry(key).or_default();
        let number = self.lives.len();
        lives.push(number);
        let spec = &self.history.specs.jobs[&key.label];
        self.lives.push(Life {
            is_requeued: lives.len() > 1,
            ..Life::new(key, spec, place, batch, at, creator)
        });
        &mut self.lives[number]
    }

    fn requeue(&mut self, key: Key, at: Time, pid: Pid) {
        let op = self.ops.iter().find(|op| op.from == at);
        let told = match op.map(|op| (op.to, &op.reply)) {
            Some((to, Some(Reply::Done))) => (to, Told::Stored),
            Some((_, Some(Reply::Nothing))) | None => return,
            Some(_) => (at, Told::Failed(String::new())),
        };
        let Some(before) = self.current(key) else {
            return;
        };
        self.lives[before].until = at;
        let Life { place, batch, .. } = self.lives[before];
        self.begin_life(key, place, batch, at, pid).told = Some(told);
    }

    fn current(&self, key: Key) -> Option<usize> {
        self.by_key.get(&key)?.last().copied()
    }

    /// `open` has the life and the number of each pass that was not reported yet.
    fn read_runs(
        &mut self,
        &Line { at, pid, ref event }: &Line,
        open: &mut BTreeMap<(Pid, JobId), Vec<(usize, usize)>>,
    ) {
        let current = |id: &JobId| self.current(*self.keys.get(id)?);
        match *event {
            Event::Started { id, .. } => {
                let Some(life) = current(&id) else { return };
                let end = self.kills.get(&pid).copied().unwrap_or(Time::MAX);
                let passes = &mut self.lives[life].passes;
                open.entry((pid, id))
                    .or_default()
                    .push((life, passes.len()));
                passes.push(Pass {
                    pid,
                    id,
                    start: at,
                    end,
                    ending: Some(Ending::Dropped),
                    settled: None,
                });
            }
            Event::Ended { id, ref ending } => {
                let mut passes = open.get(&(pid, id)).into_iter().flatten();
                if let Some(&(life, pass)) =
                    passes.find(|(life, pass)| self.lives[*life].passes[*pass].end > at)
                {
                    let pass = &mut self.lives[life].passes[pass];
                    (pass.end, pass.ending) = (at, Some(ending.clone()));
                }
            }
            Event::Settled { id, outcome } => {
                let passes = open.entry((pid, id)).or_default();
                // The stand-in of a job that has waited for its key has the job's id. Its release
                // may be reported after the run of the job.
                let is_of_stand_in = outcome == JobOutcome::Released
                    && current(&id).is_some_and(|life| {
                        let mut pushes = self.lives[life].pushes.iter();
                        pushes.any(|(_, told)| matches!(told, Told::Duplicate(_)))
                    });
                // A surplus copy with the same id is discarded without a run.
                let fits = |pass: &Pass| {
                    let is_discard =
                        matches!(pass.ending, Some(Ending::Failed(JobErrorKind::Discard, _)));
                    let is_over =
                        matches!(pass.ending, Some(Ending::Succeeded | Ending::Failed(..)));
                    pass.end < at
                        && (is_discard || outcome != JobOutcome::Discarded)
                        && !(is_of_stand_in && is_over)
                };
                // The report of a run may come after that of the next.
                let is_snooze = matches!(outcome, JobOutcome::Snoozed(_));
                let snoozes = |pass: &Pass| {
                    matches!(
                        pass.ending,
                        Some(Ending::Failed(JobErrorKind::Snooze(_), _))
                    )
                };
                let all = passes
                    .iter()
                    .map(|(life, pass)| &self.lives[*life].passes[*pass]);
                let ended = all.enumerate().filter(|(_, pass)| fits(pass));
                let ended = ended
                    .min_by_key(|(_, pass)| snoozes(pass) != is_snooze)
                    .map(|(number, _)| number);
                let settled = Some((at, outcome));
                if let Some((life, pass)) = ended.map(|number| passes.remove(number)) {
                    self.lives[life].passes[pass].settled = settled;
                } else if let Some(life) = current(&id) {
                    // The report of a dead letter may come after it was requeued.
                    let before = self.lives_of(self.lives[life].key).nth_back(1);
                    let is_late = before.is_some_and(|before| before.reported_end().is_none())
                        && matches!(outcome, JobOutcome::Dead(_))
                        && at < self.lives[life].offered.0 + Duration::from_secs(1);
                    self.lives[life].passes.extend((!is_late).then_some(Pass {
                        pid,
                        id,
                        start: at,
                        end: at,
                        ending: None,
                        settled,
                    }));
                }
            }
            Event::WorkerStopped => {
                for &(life, pass) in open
                    .iter()
                    .filter(|((of, _), _)| *of == pid)
                    .flat_map(|(_, passes)| passes)
                {
                    let pass = &mut self.lives[life].passes[pass];
                    pass.end = pass.end.min(at);
                }
            }
            Event::LetterSeen(ref letter) => {
                if let Some(life) = current(&letter.id) {
                    self.lives[life].letter = Some((at, letter.clone()));
                }
            }
            _ => {}
        }
    }

    /// Returns the lives of a job, in order.
    pub(super) fn lives_of(&self, key: Key) -> impl DoubleEndedIterator<Item = &Life<'a>> {
        self.by_key
            .get(&key)
            .into_iter()
            .flatten()
            .map(|life| &self.lives[*life])
    }

    pub(super) fn first(&self, key: Key) -> Option<&Life<'a>> {
        self.lives_of(key).next()
    }

    /// Returns the life that a job with this id has at a time.
    pub(super) fn life_at(&self, id: JobId, at: Time) -> Option<&Life<'a>> {
        self.lives_of(*self.keys.get(&id)?)
            .rfind(|life| life.offered.0 <= at)
    }

    /// Returns all lives of the members and jobs of a batch, without its callbacks.
    pub(super) fn members(&self, batch: Key) -> impl Iterator<Item = &Life<'a>> {
        self.lives
            .iter()
            .filter(move |life| life.batch == Some(batch) && !life.is_callback())
    }

    /// Returns one of two values: for virtual time or for real time.
    pub(super) fn by_clock<T: Copy>(&self, values: [T; 2]) -> T {
        values[usize::from(self.history.is_real)]
    }

    /// Returns how long workers may take to notice a pause, a hold or a cancellation.
    pub(super) fn notice(&self) -> Duration {
        Duration::from_secs(self.by_clock([2, 4])) + self.setup.round_trip.0 * 5 + self.layer_wait()
    }

    /// Returns how long a job that has started for the worker may wait in a layer.
    pub(super) fn layer_wait(&self) -> Duration {
        let longest = self
            .history
            .can
            .delay
            .granularity
            .max(Duration::from_millis(100));
        longest * u32::from(self.setup.layers)
    }

    /// Returns whether jobs have moved to another backend in a period.
    pub(super) fn has_moved(&self, (from, to): Period) -> bool {
        self.ops
            .iter()
            .any(|op| op.call == Call::Move && op.from <= to && op.to >= from)
    }
}
