//! Runs the cells of some columns on one backend, and reports all of them.

use std::{collections::BTreeMap, fmt::Write, panic::AssertUnwindSafe, rc::Rc};

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream};
use goqueue::Error;
use tokio::time::timeout;

use super::{
    backend::{Backend, Driver},
    cell::Cell,
    refusals,
    rows::{Row, Rows},
};

/// How many cells run at a time, each with its own queues and its own worker. With many more, the
/// polls of idle workers take most of the time.
const CONCURRENT_CELLS: usize = 9;

pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) check: for<'a> fn(&'a mut Cell) -> LocalBoxFuture<'a, Check>,
}

/// Why a cell does not hold.
#[derive(Debug)]
pub(super) enum Miss {
    /// The column has no meaning for the row or the backend, or another table has the cell.
    NotApplicable,
    Refused(String),
    Failed(String),
}

pub(super) type Check<T = ()> = Result<T, Miss>;

impl From<Error> for Miss {
    fn from(error: Error) -> Self {
        match error {
            Error::Unsupported { .. } | Error::InvalidSetting { .. } => {
                Self::Refused(error.to_string())
            }
            _ => Self::Failed(format!("a call fails: {error}")),
        }
    }
}

/// Ends a cell as not applicable unless a condition holds.
pub(super) fn only_if(applies: bool) -> Check {
    applies.then_some(()).ok_or(Miss::NotApplicable)
}

/// Prints the refusals and the counts, and panics with all cells that fail.
pub(super) async fn run(driver: Driver, part: Rows, columns: &[Column]) {
    #[cfg(feature = "opentelemetry")]
    let _subscriber = super::columns::traces::record_spans();

    if driver == Driver::Memory {
        // Due times have to follow the paused clock, however long the test really takes.
        goqueue_core::system::simulate(1, std::time::SystemTime::now());
    }

    let backend = Backend::connect(driver).await;
    let mut rows = Row::all(backend.database.is_some());
    rows.retain(|row| part.contains(*row));

    let wanted = std::env::var("GOQUEUE_TEST_COLUMN").unwrap_or_default();
    let columns = columns
        .iter()
        .filter(|column| column.name.starts_with(&wanted));

    let cells = columns.flat_map(|column| {
        let (backend, of_column) = (&backend, Rc::default());
        let cell = move |row: &Row| Cell::new(backend.clone(), Rc::clone(&of_column), *row);
        rows.iter().map(cell).map(move |cell| (column, cell))
    });
    let results: Vec<_> = stream::iter(cells)
        .map(async |(column, cell)| (column.name, cell.row, check(column, cell).await))
        .buffer_unordered(CONCURRENT_CELLS)
        .collect()
        .await;

    let (mut held, mut not_applicable) = (0, 0);
    let (mut refused, mut failed) = (Listing::default(), Listing::default());
    for (column, row, result) in results {
        match compare(result, refusals::expected(driver, column, row)) {
            Ok(()) => held += 1,
            Err(Miss::NotApplicable) => not_applicable += 1,
            Err(Miss::Refused(error)) => refused.add(column, error, row),
            Err(Miss::Failed(problem)) => failed.add(column, problem, row),
        }
    }

    let (refusals, failures) = (refused.count(), failed.count());
    let total = held + refusals + failures;
    print!("{}", refused.lines("refused"));
    println!(
        "{driver:?}: of {total} cells, {held} hold, {refusals} are refused and {failures} fail; \
         {not_applicable} others do not apply"
    );
    assert!(failures == 0, "\n{}", failed.lines("failed"));
}

async fn check(column: &Column, mut cell: Cell) -> Check {
    // Each wait has its own limit. This one is for a call that hangs.
    let limit = if cell.backend.has_paused_clock() {
        20
    } else {
        3
    } * cell.backend.patience();
    let checked = AssertUnwindSafe((column.check)(&mut cell)).catch_unwind();
    let result = timeout(limit, checked).await;

    match result {
        // Without the name of the cell, the rows of a column share one line of the report.
        Ok(Ok(Err(Miss::Refused(error)))) => Err(Miss::Refused(error.replace(&cell.name, "NAME"))),
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(Miss::Failed("the cell panics".into())),
        Err(_) => Err(Miss::Failed("the cell hangs".into())),
    }
}

/// Turns a refusal that is not listed into a failure, and also a listed one that does not happen.
fn compare(result: Check, expected: Option<&str>) -> Check {
    match (result, expected) {
        (Err(Miss::Refused(error)), _) if !expected.is_some_and(|name| error.contains(name)) => {
            Err(Miss::Failed(format!("unexpected refusal: {error}")))
        }
        (Ok(()), Some(name)) => Err(Miss::Failed(format!("expected a refusal of `{name}`"))),
        (result, _) => result,
    }
}

/// The rows for each column and message.
#[derive(Default)]
struct Listing(BTreeMap<(&'static str, String), Vec<String>>);

impl Listing {
    fn add(&mut self, column: &'static str, message: String, row: Row) {
        let rows = self.0.entry((column, message)).or_default();
        rows.push(row.to_string());
        rows.sort();
    }

    fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    fn lines(&self, label: &str) -> String {
        let mut text = String::new();
        for ((column, message), rows) in &self.0 {
            writeln!(text, "{label}: {column}: {message} [{}]", rows.join(", ")).unwrap();
        }

        text
    }
}
