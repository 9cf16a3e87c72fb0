use std::collections::{BTreeMap, HashMap};

use goqueue::Envelope;

use super::pauses::Pause;
use crate::{
    ledger::{Answer, Event, Letter, Line, micros},
    task::Task,
};

/// The contents of the ledgers, grouped by job.
#[derive(Debug, Default)]
pub struct History {
    /// The jobs by their labels.
    pub jobs: BTreeMap<String, Story>,
    /// The labels of the jobs by their ids.
    pub labels: HashMap<String, String>,
    /// Dead letters of unknown jobs.
    pub strays: Vec<Letter>,
    /// The number of jobs left in each queue at the end.
    pub left: Vec<(String, u64)>,
    /// Unique keys that are taken although no job has them, with their queues.
    pub taken: Vec<(String, String)>,
    /// The heartbeats of each worker.
    pub beats: HashMap<String, Vec<u64>>,
    /// The times during which queues were paused.
    pub pauses: Vec<Pause>,
}

/// One job.
#[derive(Debug)]
pub struct Story {
    /// The job as it was enqueued.
    pub intent: Task,
    /// When its producer called `enqueue`.
    pub asked: u64,
    /// When `enqueue` returned, and its result.
    pub answer: Option<(u64, Answer)>,
    /// When a producer first tried to cancel it.
    pub cancelling: Option<u64>,
    /// Its runs, in the order in which they started.
    pub runs: Vec<Run>,
    /// Settlements that the backend accepted or refused: time, attempt and outcome.
    pub settled: Vec<(u64, u32, String)>,
    /// Its dead letters. There must be at most one.
    pub letters: Vec<Letter>,
}

/// One run of a handler.
#[derive(Debug)]
pub struct Run {
    /// The worker.
    pub who: String,
    /// The attempt.
    pub attempt: u32,
    /// When it started.
    pub start: u64,
    /// When the handler returned, and whether it succeeded.
    pub end: Option<(u64, bool)>,
    /// When the worker knew the outcome, and the outcome.
    pub settled: Option<(u64, String)>,
}

impl History {
    /// Builds the history from lines that are sorted by time.
    #[must_use]
    pub fn of(lines: &[Line]) -> Self {
        let mut history = Self::default();
        for line in lines {
            history.add(line);
        }
        history
    }

    fn add(&mut self, Line { at, who, event }: &Line) {
        match event {
            Event::Intent(intent) => {
                // Two workers can create the job of a schedule, of which one is stored.
                let story = self.jobs.entry(intent.label.clone());
                story.or_insert_with(|| Story::new(*at, intent.clone()));
            }
            Event::Answer { label, answer } => {
                if let Answer::Stored(id) = answer {
                    self.labels.insert(id.clone(), label.clone());
                }
                if let Some(story) = self.jobs.get_mut(label) {
                    story.answer = Some((*at, answer.clone()));
                }
            }
            Event::Start { label, id, attempt } => {
                self.labels.insert(id.clone(), label.clone());
                if let Some(story) = self.jobs.get_mut(label) {
                    story.runs.push(Run {
                        who: who.clone(),
                        attempt: *attempt,
                        start: *at,
                        end: None,
                        settled: None,
                    });
                }
            }
            Event::End {
                label,
                attempt,
                succeeded,
            } => {
                let story = self.jobs.get_mut(label);
                if let Some(run) =
                    story.and_then(|story| story.run(who, *attempt, |run| run.end.is_none()))
                {
                    run.end = Some((*at, *succeeded));
                }
            }
            Event::Settled {
                id,
                attempt,
                outcome,
            } => {
                let story = self
                    .labels
                    .get(id)
                    .and_then(|label| self.jobs.get_mut(label));
                if let Some(story) = story {
                    story.settled.push((*at, *attempt, outcome.clone()));
                    if let Some(run) = story.unsettled(who, *attempt) {
                        run.settled = Some((*at, outcome.clone()));
                    }
                }
            }
            Event::Cancelling { label } => {
                if let Some(story) = self.jobs.get_mut(label) {
                    story.cancelling.get_or_insert(*at);
                }
            }
            // The end of a job that was waiting, and therefore not in an attempt.
            Event::Cancelled { label } => {
                if let Some(story) = self.jobs.get_mut(label) {
                    story.settled.push((*at, 0, "cancelled".into()));
                }
            }
            Event::Pausing { queue, lasts } => {
                // It replaces the last one.
                for pause in self.pauses.iter_mut().filter(|pause| pause.queue == *queue) {
                    pause.until = pause.until.min(*at);
                }
                self.pauses.push(Pause {
                    queue: queue.clone(),
                    since: u64::MAX,
                    until: at + micros(*lasts),
                });
            }
            Event::Paused { queue } => {
                let mut pauses = self.pauses.iter_mut();
                if let Some(pause) = pauses.rfind(|pause| pause.queue == *queue) {
                    pause.since = *at;
                }
            }
            Event::Batch { .. }
            | Event::Piece { .. }
            | Event::LimitedStart
            | Event::LimitedEnd { .. } => {}
            Event::Beat => self.beats.entry(who.clone()).or_default().push(*at),
            Event::Dead(letter) => self.add_letter(letter),
            Event::Left { queue, live } => self.left.push((queue.clone(), *live)),
            Event::Taken { queue, key } => self.taken.push((queue.clone(), key.clone())),
            Event::Broken { .. } | Event::Restored { .. } => {}
        }
    }

    /// Assigns a dead letter to its job by id, or by its body if no result had the id.
    fn add_letter(&mut self, letter: &Letter) {
        let by_body = || {
            let envelope = Envelope::decode(letter.body.as_bytes()).ok()?;
            let payload: serde_json::Value = serde_json::from_str(envelope.payload.get()).ok()?;
            payload["label"].as_str().map(str::to_owned)
        };
        let label = self.labels.get(&letter.id).cloned().or_else(by_body);
        match label.and_then(|label| self.jobs.get_mut(&label)) {
            Some(story) => story.letters.push(letter.clone()),
            None => self.strays.push(letter.clone()),
        }
    }
}

impl Story {
    fn new(asked: u64, intent: Task) -> Self {
        Self {
            intent,
            asked,
            answer: None,
            cancelling: None,
            runs: Vec::new(),
            settled: Vec::new(),
            letters: Vec::new(),
        }
    }

    /// Returns the last matching run that is still open, because a process may get a job again.
    fn run(&mut self, who: &str, attempt: u32, is_open: fn(&Run) -> bool) -> Option<&mut Run> {
        let is_it = |run: &&mut Run| run.who == who && run.attempt == attempt && is_open(run);
        self.runs.iter_mut().rfind(is_it)
    }

    /// Returns the run that a settlement belongs to. The report can arrive when the next run of a released job has
    /// started, so a run that has ended comes first.
    fn unsettled(&mut self, who: &str, attempt: u32) -> Option<&mut Run> {
        let runs = self.runs.iter_mut().enumerate();
        let open = runs
            .filter(|(_, run)| run.who == who && run.attempt == attempt && run.settled.is_none());
        let (_, run) = open.max_by_key(|(at, run)| (run.end.is_some(), *at))?;
        Some(run)
    }

    /// Returns whether `enqueue` reported the job as stored.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        matches!(self.answer, Some((_, Answer::Stored(_))))
    }

    /// Returns whether a handler succeeded.
    #[must_use]
    pub fn succeeded(&self) -> bool {
        self.runs
            .iter()
            .any(|run| matches!(run.end, Some((_, true))))
    }

    /// Returns the run of the last delivery, or `None` if that delivery did not run a handler.
    #[must_use]
    pub fn last_run(&self) -> Option<&Run> {
        let last = self.last_attempt();
        self.runs.iter().rev().find(|run| run.attempt == last)
    }

    fn last_attempt(&self) -> u32 {
        let runs = self.runs.iter().map(|run| run.attempt);
        let settled = self.settled.iter().map(|(_, attempt, _)| *attempt);
        let letters = self.letters.iter().map(|letter| letter.attempts);
        runs.chain(settled).chain(letters).max().unwrap_or(0)
    }
}

impl Run {
    /// Returns whether the backend accepted the settlement, which requires a valid lease.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let refused = ["lease_lost", "released"];
        self.outcome()
            .is_some_and(|outcome| !refused.contains(&outcome))
    }

    /// Returns whether the worker released the job.
    #[must_use]
    pub fn is_released(&self) -> bool {
        self.outcome() == Some("released")
    }

    fn outcome(&self) -> Option<&str> {
        self.settled.as_ref().map(|(_, outcome)| outcome.as_str())
    }
}

/// Returns whether a job is finished after this outcome.
pub(super) fn is_final(outcome: &str) -> bool {
    ["succeeded", "dead", "discarded", "cancelled"].contains(&outcome)
}
