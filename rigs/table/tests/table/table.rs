//! Runs the cells of some columns on one backend.

use std::{panic::AssertUnwindSafe, rc::Rc};

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream};
use goqueue::Error;
use tokio::time::timeout;

use super::{
    backend::{Backend, Driver},
    cell::Cell,
    refusals,
    report::Report,
    rows::Row,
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

/// Runs columns on a server. Prints the refusals and the counts, and panics with all cells that fail.
pub(super) async fn run(driver: Driver, columns: &[Column]) {
    let mut report = Report::new(driver);
    for (column, row, result) in check_all(driver, &selected(columns)).await {
        report.add(column, row, result);
    }
    report.finish();
}

/// Returns the columns whose names begin with `GOQUEUE_TEST_COLUMN`.
pub(super) fn selected(columns: &[Column]) -> Vec<&Column> {
    let wanted = std::env::var("GOQUEUE_TEST_COLUMN").unwrap_or_default();
    columns
        .iter()
        .filter(|column| column.name.starts_with(&wanted))
        .collect()
}

/// Runs the cells of some columns on one new backend. Returns the column, row and result of each.
pub(super) async fn check_all(
    driver: Driver,
    columns: &[&Column],
) -> Vec<(&'static str, Row, Check)> {
    // Spans take much of a cell's time, and only one column reads them.
    let reads_spans = columns.iter().any(|column| column.name == "trace_context");
    let _subscriber = reads_spans.then(super::columns::traces::record_spans);

    let backend = Backend::connect(driver).await;
    let rows = Row::all(backend.database.is_some());

    let cells = columns.iter().flat_map(|column| {
        let (backend, of_column) = (&backend, Rc::default());
        let cell = move |row: &Row| Cell::new(backend.for_cell(), Rc::clone(&of_column), *row);
        rows.iter().map(cell).map(move |cell| (column, cell))
    });
    stream::iter(cells)
        .map(async |(column, cell)| {
            let row = cell.row;
            let refusal = refusals::expected(driver, column.name, row);
            (
                column.name,
                row,
                compare(check(column, cell).await, refusal),
            )
        })
        .buffer_unordered(CONCURRENT_CELLS)
        .collect()
        .await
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
