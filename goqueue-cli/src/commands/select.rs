//! Lists and changes the jobs that conditions select, step by step, so that an interrupt loses
//! nothing.

use goqueue::select::{Action, Change, SelectedJob, State, Summary};
use goqueue_report::select::{Outcome, Selector, noun};

use crate::{
    args::{Output, PageArgs, select::Queues},
    backend::{Backend, Guess},
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{count, counted},
    },
    progress::{Interrupt, Progress},
};

/// How many queues, names and tags a summary has.
const LISTED: usize = 8;

/// Returns the matching jobs up to the limit, and the cursor of the next page.
pub(super) async fn list(
    backend: &Backend,
    (queues, states): (&Queues, &[State]),
    selector: &Selector,
    page: &PageArgs,
) -> goqueue::Result<(Vec<SelectedJob>, Option<String>)> {
    let jobs = selector
        .select(backend.queue(), queues.queue.as_ref())
        .states(states.iter().copied());
    let mut listing = jobs.listing(page.after.as_deref()).await?;

    let mut progress = Progress::new("searching");
    let mut found = Vec::new();
    let mut unreadable = 0;
    let limit = page.limit as usize;
    while found.len() < limit
        && let Some(jobs) = listing.next(limit - found.len()).await?
    {
        found.extend(jobs);
        progress.at(listing.reader.checked, None);
        // A second pass counts the unreadable jobs again from 0, so the maximum is kept.
        unreadable = listing.reader.unreadable.max(unreadable);
    }
    drop(progress);

    note_unreadable(unreadable);
    Ok((found, listing.position()))
}

fn note_unreadable(jobs: u64) {
    if jobs > 0 {
        let jobs = counted(jobs, "job");
        say!("note: left out {jobs} whose payload or error cannot be decoded; is a key missing?");
    }
}

/// Prints what is selected, by name and tag.
fn describe(summary: &Summary, queues: &Queues) {
    let has_one_queue = queues.queue.is_some();
    for (what, values) in summary.lines().into_iter().skip(has_one_queue.into()) {
        let first = values.iter().take(LISTED);
        let first = first.map(|(text, jobs)| format!("`{text}` ({})", count(*jobs)));
        let more = if values.len() > LISTED {
            ", and rarer ones"
        } else {
            ""
        };
        if !values.is_empty() {
            say!("{what:>7}: {}{more}", Vec::from_iter(first).join(", "));
        }
    }
}

/// One run of a command that changes jobs.
pub(super) struct Run<'a> {
    pub(super) backend: &'a Backend,
    pub(super) action: Action,
    pub(super) queues: &'a Queues,
    pub(super) selector: Selector,
    pub(super) is_dry: bool,
    pub(super) is_confirmed: bool,
    pub(super) output: Output,
}

impl Run<'_> {
    /// Returns the forms of the verb: "would …", the past, "this …", and the label of the progress.
    pub(super) fn words(&self, jobs: u64) -> [String; 4] {
        let jobs = counted(jobs, noun(&self.action));
        let of = self.queues.label();
        let of_queue = format!("{jobs} of {of}");
        let from_queue = format!("{jobs} from {of}");

        let (verbs, what, doing) = match &self.action {
            Action::RunNow => {
                return [
                    format!("run {of_queue} early"),
                    format!("made {of_queue} due now"),
                    format!("runs {of_queue} early"),
                    "running".into(),
                ];
            }
            Action::Cancel => (["cancel", "cancelled", "cancels"], of_queue, "cancelling"),
            Action::MoveToQueue(to) => (
                ["move", "moved", "moves"],
                format!("{of_queue} to queue `{to}`"),
                "moving",
            ),
            Action::MoveToPriority(to) => (
                ["move", "moved", "moves"],
                format!("{of_queue} to priority {to}"),
                "moving",
            ),
            Action::Retry => (["retry", "retried", "retries"], from_queue, "retrying"),
            Action::Delete => (
                ["delete", "deleted", "permanently deletes"],
                from_queue,
                "deleting",
            ),
        };

        let [would, past, present] = verbs.map(|verb| format!("{verb} {what}"));
        [would, past, present, doing.into()]
    }

    /// Begins the change of the selected jobs in these states.
    pub(super) fn change(&self, states: &[State]) -> Change {
        let jobs = self
            .selector
            .select(self.backend.queue(), self.queues.queue.as_ref());
        let mut change = jobs
            .states(states.iter().copied())
            .change(self.action.clone());
        change.details.is_dry = self.is_dry;
        change
    }

    /// Finds as many selected jobs in these states as fit into memory, and changes none. A dry run
    /// counts all.
    pub(super) async fn find(&self, states: &[State]) -> Result<Change> {
        self.search(self.change(states)).await
    }

    /// Like [`find`](Self::find), for a change that the caller has begun.
    pub(super) async fn search(&self, mut change: Change) -> Result<Change> {
        let mut progress = Progress::new("searching");
        while (self.is_dry || change.is_choosing()) && change.step().await? {
            progress.at(change.checked(), None);
        }
        drop(progress);

        note_unreadable(change.details.summary.unreadable);
        Ok(change)
    }

    /// Says what is selected, and asks. Returns whether the change is to be made.
    pub(super) async fn ask(&self, change: &Change) -> Result<bool> {
        let matched = change.details.summary.matched;
        let reaches_workflows = change.tag_in_workflows().is_some();
        if let Some(queue) = self.queues.queue.as_ref().filter(|_| matched == 0) {
            let guess = match self.action {
                Action::Retry => Guess::Nearest,
                _ => Guess::Nothing,
            };
            self.backend.note_unknown(queue, guess).await;
        }

        if (self.is_dry && !self.output.json) || !(self.is_dry || self.is_confirmed) {
            describe(&change.details.summary, self.queues);
        }

        if !self.is_dry && (matched > 0 || reaches_workflows) {
            let [_, _, present, _] = self.words(matched);
            let more = if change.cancels_workflows() {
                ", and the batches and workflows with this tag"
            } else if reaches_workflows {
                ", and the matching jobs that wait in workflows"
            } else {
                ""
            };
            let rest = if change.is_searching() {
                ", and all further ones that match"
            } else {
                ""
            };
            confirm(&format!("this {present}{rest}{more}"), self.is_confirmed)?;
        }

        Ok(!self.is_dry)
    }

    /// Changes the chosen jobs. Returns whether it was interrupted.
    pub(super) async fn apply(&self, change: &mut Change) -> Result<bool> {
        let interrupt = Interrupt::listen();
        let [.., doing] = self.words(0);
        let mut progress = Progress::new(doing);

        while !change.is_done() && !interrupt.is_on() {
            let stepped = change.step().await;
            let counts = change.changed();
            if let Err(error) = stepped {
                let [_, past, ..] = self.words(counts.done);
                let advice = format!("{past} before the error; run the command again for the rest");
                return Err(match counts.done {
                    0 => error.into(),
                    _ => Failure::from(error).help(advice),
                });
            }

            let over = counts.done + counts.stopping + counts.unchanged;
            progress.at(over, (!change.is_searching()).then(|| over + change.left()));
        }

        Ok(!change.is_done())
    }

    /// Selects, asks, changes and reports. Returns how many jobs were selected and have stayed as
    /// they were.
    pub(super) async fn all(&self, states: &[State]) -> Result<u64> {
        let mut change = self.find(states).await?;
        let is_interrupted = self.ask(&change).await? && self.apply(&mut change).await?;
        self.report(&change, is_interrupted)?;

        if let (Action::Cancel, Some(tag)) = (&self.action, &self.selector.tag) {
            super::schedule::note_tagged(self.backend, tag).await;
        }
        Ok(change.changed().unchanged)
    }

    pub(super) fn report(&self, change: &Change, is_interrupted: bool) -> Result {
        let matched = change.details.summary.matched;
        let counts = change.changed();

        if self.output.json {
            let queue = self.queues.queue.as_ref();
            output::json(&Outcome::new(&change.details, queue, is_interrupted))?;
        } else if self.is_dry {
            output::text(&format!("would {}\n", self.words(matched)[0]))?;
        } else {
            output::text(&format!("{}\n", self.words(counts.done)[1]))?;
            if counts.stopping > 0 {
                let jobs = counted(counts.stopping, "running job");
                output::text(&format!("told {jobs} to stop\n"))?;
            }
            if counts.done + counts.stopping < matched {
                say!("note: {} matched", count(matched));
            }
        }

        if counts.workflows > 0 && !self.output.json {
            let verb = if self.is_dry {
                "to cancel"
            } else {
                "cancelled"
            };
            output::text(&format!(
                "batches and workflows {verb}: {}\n",
                count(counts.workflows)
            ))?;
        }

        if is_interrupted {
            return Err(Failure::new("interrupted")
                .help("the rest is unchanged; run the command again to continue"));
        }
        Ok(())
    }
}
