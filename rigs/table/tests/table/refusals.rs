//! The cells whose call is refused by name. Any other refusal fails its cell.

use super::{
    backend::Driver,
    rows::{Row, Way},
};

/// Some columns, their refused cells, and a text of the error. The name of a function stands for
/// all its columns.
type Refusal = (
    &'static [&'static str],
    fn(Driver, Row) -> bool,
    &'static str,
);

/// The first entry that fits a cell applies.
const REFUSALS: &[Refusal] = &[
    (
        &["unique_until_started"],
        |_, row| row.is_packed(),
        "unique_until_started",
    ),
    (
        &["replace", "replace_while_running"],
        is_in_transaction,
        "replace",
    ),
    // What the README of the SQS driver lists as refused.
    (&["priority", "move_to_priority"], is_on_sqs, "priority"),
    (&["group"], is_on_sqs, "group_concurrency"),
    (&["group_rate"], is_on_sqs, "group_rate"),
    (
        &[
            "unique_key",
            "unique_by",
            "unique_for",
            "hook_sees_a_duplicate",
            "unique_key_in_a_busy_queue",
            "unique_key_with_a_rate",
            "rerun_with_unique_key",
        ],
        is_on_sqs,
        "unique",
    ),
    // A mover only sees the ordering key with which these options are stored.
    (
        &["unique_until_started", "replace", "replace_while_running"],
        |driver, row| is_on_sqs(driver, row) && row.way == Way::Outbox,
        "ordering_key",
    ),
    (&["unique_until_started"], is_on_sqs, "unique_until_started"),
    (&["run_now"], is_on_sqs, "running a job now"),
    (
        &["move_to_queue"],
        is_on_sqs,
        "moving jobs to another queue",
    ),
    (
        &[
            "cancel_by_tag",
            "cancel_by_tag_of_builder",
            "found_by_tag",
            "stop_runs_by_tag",
        ],
        is_on_sqs,
        "listing jobs",
    ),
    (&["replace", "replace_while_running"], is_on_sqs, "replace"),
    (
        &[
            "ordering_key",
            "ordering_key_after_cancel",
            "ordering_key_of_its_jobs_too",
            "unreadable_payload",
        ],
        is_on_sqs,
        "ordering",
    ),
];

fn is_on_sqs(driver: Driver, _: Row) -> bool {
    driver.is_sqs()
}

fn is_in_transaction(driver: Driver, row: Row) -> bool {
    row.way == Way::Transaction || (row.way == Way::Outbox && !driver.is_in_memory())
}

/// Returns the text that the error of a cell has to contain, if its call is to be refused.
pub(super) fn expected(driver: Driver, column: &str, row: Row) -> Option<&'static str> {
    let function = column.split('(').next()?;
    let fits = |(columns, applies, _): &&Refusal| {
        (columns.contains(&column) || columns.contains(&function)) && applies(driver, row)
    };

    REFUSALS.iter().find(fits).map(|(_, _, name)| *name)
}
