//! Interleaved rounds of goqueue, the baseline and the peers, so that other load on the machine affects all
//! of them.

#[path = "../../peers/harness.rs"]
pub(crate) mod harness;
pub(crate) mod open_transaction;
mod ours;
mod place;
pub(crate) mod programs;

use std::{collections::BTreeMap, path::Path};

use self::{
    harness::{Measure, Task},
    programs::Running,
};
pub(crate) use self::{ours::contend, place::Place};
use crate::{
    backend::{Amount, Backend, Baseline},
    report::{self, Figure, Target},
    sample::{Failure, percentile},
};

const BASELINE: &str = "baseline";
const CALLERS: usize = 64;
/// The number of jobs per round of a pick-up measurement.
const PICK_UPS: usize = 21;

const ONE_CALLER: &str = "enqueue, one caller";
const MANY_CALLERS: &str = "enqueue, 64 callers";
const BULK: &str = "enqueue, 1,000 per call";
const DRAIN: &str = "drain";
const PICK_UP: &str = "pick-up";
const IN_TRANSACTION: &str = "pick-up from a transaction";

/// The targets for one caller, many callers, bulk calls and the drain.
pub(crate) type Targets = [&'static [Target]; 4];

struct Contest<'a, B> {
    backend: &'a Backend<B>,
    amount: Amount,
    /// The results of the rounds, by contender and row.
    results: BTreeMap<(&'static str, &'static str), Vec<f64>>,
}

/// Runs the contest of a backend. A contender that fails is reported, and takes no further turn.
pub(crate) async fn run(
    backend: &Backend<impl Baseline>,
    amount: Amount,
    targets: Targets,
) -> Result<Vec<Figure>, Failure> {
    if amount.jobs < 100 || amount.rounds == 0 {
        return Err("expected at least 100 jobs and 1 round".into());
    }
    let place = backend.place;
    let peers = place.peers().iter().filter(|_| backend.with_peers);
    let mut turns = vec![(BASELINE, None)];
    for &name in ours::ALL.iter().chain(peers) {
        turns.push((name, Some(programs::program(name).await?)));
    }
    let mut contest = Contest {
        backend,
        amount,
        results: BTreeMap::new(),
    };
    report::note(&format!(
        "{}. Jobs per round: {} by one caller, {} by 64 callers, {} in bulk and drained, {PICK_UPS} picked up.",
        place.version(&backend.url).await?,
        report::count(contest.each(1)),
        report::count(contest.each(CALLERS) * CALLERS),
        report::count(amount.jobs),
    ));
    let mut failed = Vec::new();
    for round in 1..=amount.rounds {
        for (name, program) in &turns {
            if failed.contains(name) {
                continue;
            }
            let start = tokio::time::Instant::now();
            let url = place.empty(&backend.url).await?;
            let turn = match program {
                Some(program) => contest.turn(name, program, &url).await,
                None => contest.baseline().await,
            };
            println!("round {round}, {name}: {:.1?}", start.elapsed());
            if let Err(error) = turn {
                report::failure(&format!("{name} failed in round {round}: {error}."));
                failed.push(*name);
            }
        }
        // Each round starts with another contender, because each turn affects the next one.
        turns.rotate_left(1);
    }
    place.empty(&backend.url).await?;
    Ok(contest.figures(targets))
}

impl<B: Baseline> Contest<'_, B> {
    /// Returns the number of jobs per caller. Single calls are slow, so they get fewer jobs than bulk calls.
    fn each(&self, callers: usize) -> usize {
        let share = if callers == 1 { 25 } else { 6 };
        self.amount.jobs.div_ceil(share * callers)
    }

    async fn turn(&mut self, name: &'static str, program: &Path, url: &str) -> Result<(), Failure> {
        let (place, Amount { jobs, payload, .. }) = (self.backend.place, self.amount);
        let mut steps = Vec::new();
        let mut backlog = jobs + 1;
        for (row, callers) in [(ONE_CALLER, 1), (MANY_CALLERS, CALLERS)] {
            let each = self.each(callers);
            steps.push((Measure::Enqueue { callers, each }, vec![row]));
            backlog += callers * (each + 1);
        }
        steps.push((Measure::Bulk { jobs }, vec![BULK]));
        let mut rows = vec![DRAIN];
        if matches!(name, ours::PREFETCH | ours::TRACKED) {
            // Only their drains are reported.
            steps = vec![(Measure::Bulk { jobs: backlog - 1 }, vec![BULK])];
        } else {
            rows.push(PICK_UP);
            rows.extend((place == Place::Postgres).then_some(IN_TRANSACTION));
        }
        let samples = |row| if rows.contains(&row) { PICK_UPS } else { 0 };
        let work = Measure::Work {
            backlog,
            jobs,
            pick_ups: samples(PICK_UP),
            transactions: samples(IN_TRANSACTION),
        };
        steps.push((work, rows));

        for (measure, rows) in steps {
            let _apart = rows.contains(&ONE_CALLER).then(|| place.apart());
            if rows.contains(&DRAIN) {
                place.analyze(url).await?;
            }
            let task = Task {
                queue: name.into(),
                url: url.into(),
                payload,
                measure,
            };
            let mut running = Running::start(program, &task)?;
            for row in rows {
                let value = running.answer().await;
                self.add(name, row, value.map_err(|error| format!("{row}: {error}"))?);
            }
            running.child.kill().await?;
        }
        Ok(())
    }

    async fn baseline(&mut self) -> Result<(), Failure> {
        let (backend, Amount { jobs, payload, .. }) = (self.backend, self.amount);
        let bare = &backend.baseline;
        for (row, callers) in [(ONE_CALLER, 1), (MANY_CALLERS, CALLERS)] {
            let _apart = (callers == 1).then(|| backend.place.apart());
            bare.enqueue(callers, callers, payload).await?;
            let jobs = callers * self.each(callers);
            self.add(
                BASELINE,
                row,
                bare.enqueue(callers, jobs, payload).await?.rate(),
            );
        }
        bare.empty().await?;
        self.add(BASELINE, BULK, bare.bulk(jobs, payload).await?.rate());
        backend.place.analyze(&backend.url).await?;
        self.add(BASELINE, DRAIN, bare.drain().await?.rate());
        bare.empty().await
    }

    fn add(&mut self, name: &'static str, row: &'static str, value: f64) {
        self.results.entry((name, row)).or_default().push(value);
    }

    /// Returns and prints the results.
    fn figures(&self, [one_caller, many_callers, bulk, drain]: Targets) -> Vec<Figure> {
        let rows: [(_, _, _, _, &[Target]); 8] = [
            (ONE_CALLER, ours::PLAIN, ONE_CALLER, "jobs/s", one_caller),
            (
                MANY_CALLERS,
                ours::PLAIN,
                MANY_CALLERS,
                "jobs/s",
                many_callers,
            ),
            (BULK, ours::PLAIN, BULK, "jobs/s", bulk),
            (DRAIN, ours::PLAIN, DRAIN, "jobs/s", drain),
            (
                "drain with prefetch",
                ours::PREFETCH,
                DRAIN,
                "jobs/s",
                &[Target::TimesPeer("graphile_worker", 1.2)],
            ),
            (
                "drain, outcomes kept",
                ours::TRACKED,
                DRAIN,
                "jobs/s",
                &[Target::TimesPeer("River", 1.0)],
            ),
            (PICK_UP, ours::PLAIN, PICK_UP, "ms", &[]),
            (
                IN_TRANSACTION,
                ours::PLAIN,
                IN_TRANSACTION,
                "ms",
                &[Target::TimesPeer("River", 1.0)],
            ),
        ];
        let mut figures = Vec::new();
        for (title, ours, row, unit, targets) in rows {
            let Some(rounds) = self.results.get(&(ours, row)) else {
                continue;
            };
            let median = |name| Some(percentile(self.results.get(&(name, row))?, 0.5));
            let mut figure = Figure::plain(title, unit, percentile(rounds, 0.5));
            (figure.low, figure.high) = (percentile(rounds, 0.0), percentile(rounds, 1.0));
            figure.baseline = median(BASELINE).filter(|_| ours == ours::PLAIN);
            let peers = self.backend.place.peers().iter();
            figure.peers = peers
                .filter(|peer| ours != ours::TRACKED || place::keeps_finished_jobs(peer))
                .filter_map(|&peer| Some((peer.to_owned(), median(peer)?)))
                .collect();
            figure.judge(targets);
            report::print(&figure);
            figures.push(figure);
        }
        figures
    }
}
