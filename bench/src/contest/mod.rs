//! Interleaved rounds of goqueue and its peers, so that other load on the machine affects all of
//! them.

pub(crate) mod finished;
#[path = "../../peers/harness.rs"]
pub(crate) mod harness;
pub(crate) mod network;
pub(crate) mod open_transaction;
mod ours;
mod place;
pub(crate) mod programs;
mod rows;
pub(crate) mod steps;
mod turn;

use std::{collections::BTreeMap, path::PathBuf};

pub(crate) use self::{ours::contend, place::Place, rows::Timed};
use self::{
    rows::{Row, Terms},
    turn::Contender,
};
use crate::{
    backend::{Amount, Backend, is_in},
    report::{self, Figure},
    sample::{Failure, ROUND, percentile},
};

pub(crate) const OTHER_BUILD: &str = "the other build";

/// Who takes part in a contest, and what is timed.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Field {
    /// Skip the other queues
    #[arg(long)]
    no_peers: bool,
    /// Compare only with these queues
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// Also compare with another build of this program, to see what a change has cost
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// What to time; all by default
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Timed>,
}

/// A cell of a row: the column, and the name that the contender's program knows.
type Entry = (&'static str, &'static str);

impl Field {
    /// Returns the contenders of a row, beginning with goqueue.
    fn entries(&self, place: Place, row: Row) -> Vec<Entry> {
        let is_chosen = |name: &str| self.peers.is_empty() || self.peers.iter().any(|p| p == name);
        let mut entries = vec![(ours::PLAIN, row.ours())];
        // An older build does not know those settings.
        if self.beside.is_some() && row.terms != Terms::FrequentPolls {
            entries.push((OTHER_BUILD, row.ours()));
        }
        let peers = place.peers().iter();
        let peers = peers.filter(|peer| !self.no_peers && is_chosen(peer) && row.admits(peer));
        entries.extend(peers.map(|&peer| (peer, peer)));
        entries
    }
}

/// Runs the contest of a backend. A contender that fails is reported, and takes no further turn.
pub(crate) async fn run(backend: &Backend, field: &Field, amount: Amount) -> Result<(), Failure> {
    if amount.jobs < 100 || amount.rounds == 0 {
        return Err("expected at least 100 jobs and 1 round".into());
    }
    let place = backend.place;
    let rows = Vec::from_iter(Row::all(place).filter(|row| is_in(row.timed, &field.rows)));
    let mut contenders = BTreeMap::<Entry, Contender>::new();
    for row in &rows {
        for (column, queue) in field.entries(place, *row) {
            let contender = contenders.entry((column, queue)).or_default();
            if contender.measures.is_empty() {
                contender.program = match &field.beside {
                    Some(program) if column == OTHER_BUILD => program.clone(),
                    _ => programs::program(column).await?,
                };
                contender.queue = queue.into();
            }
            contender.measures.insert(row.timed);
        }
    }
    if rows.iter().any(|row| row.timed < Timed::PickUp) {
        let version = place.version(&backend.url).await?;
        report::note(&format!("{version}. Each round lasts at least {ROUND:?}."));
    }
    let mut turns = Vec::from_iter(contenders.iter_mut());
    for round in 1..=amount.rounds {
        for ((column, name), contender) in turns.iter_mut().filter(|(_, one)| !one.has_failed) {
            let start = tokio::time::Instant::now();
            let turn = contender.turn(backend, amount).await;
            println!("round {round}, {column} as {name}: {:.1?}", start.elapsed());
            if let Err(error) = turn {
                report::failure(&format!("{name} failed in round {round}: {error}."));
                contender.has_failed = true;
            }
        }
        // Each round starts with another contender, because each turn affects the next one.
        let by = turns.len().min(1);
        turns.rotate_left(by);
    }
    place.empty(&backend.url).await?;
    for row in rows {
        if let Some(figure) = figure(row, &field.entries(place, row), &contenders) {
            report::print(&figure);
        }
    }
    Ok(())
}

/// Returns the result of a row, unless goqueue has none.
fn figure(row: Row, entries: &[Entry], contenders: &BTreeMap<Entry, Contender>) -> Option<Figure> {
    let rounds = |entry| contenders.get(entry)?.results.get(&row.timed);
    let (ours, others) = entries.split_first()?;
    let own = rounds(ours)?;
    let mut figure = Figure::plain(row.title, row.unit(), percentile(own, 0.5));
    (figure.low, figure.high) = (percentile(own, 0.0), percentile(own, 1.0));
    for entry in others {
        if let Some(rounds) = rounds(entry) {
            figure.add_peer(entry.0, rounds);
        }
    }
    Some(figure)
}
