//! The table of operations: each operation on a job has its meaning for each kind of work.
//!
//! The [rows](rows::Row) are the kinds of work, and the ways to enqueue them. Each of the
//! [`columns`] is an option or an operation, and has one expectation for all rows. A cell holds, is
//! one of the [`refusals`], or does not apply.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

/// Lists columns: functions that take a cell, each with its further argument if it has one.
macro_rules! columns {
    ($($(#[$only:meta])? $check:ident $(($argument:expr))?),+ $(,)?) => {
        pub(in crate::operations) const COLUMNS: &[$crate::operations::table::Column] = &[$(
            $(#[$only])?
            $crate::operations::table::Column {
                name: concat!(stringify!($check) $(, "(", stringify!($argument), ")")?),
                check: |cell| Box::pin($check(cell $(, $argument)?)),
            }
        ),+];
    };
}

/// Ends a cell as failed unless a condition holds.
macro_rules! ensure {
    ($holds:expr, $($problem:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            return Err($crate::operations::table::Miss::Failed(format!($($problem)+)));
        }
    }};
}

/// Declares one test for each part of the table and each module of columns.
macro_rules! tests {
    ($($group:ident),+) => {
        tests!(memory, Memory, All, #[tokio::test(start_paused = true)]: $($group),+);
        // Memory has no transactions, so these rows run in more checks than the other backends.
        tests!(transactions, Postgres, Transactions, server: $($group),+);
        tests!(postgres, Postgres, Others, server: $($group),+);
        tests!(sqlite, Sqlite, All, #[tokio::test]: $($group),+);
        tests!(mysql, Mysql, All, server: $($group),+);
        tests!(redis, Redis, All, server: $($group),+);
        tests!(sqs, Sqs, All, server: $($group),+);
    };
    ($module:ident, $driver:ident, $rows:ident, server: $($group:ident),+) => {
        mod $module {
            $(tests!(
                @ $driver, $rows, $group,
                #[tokio::test] #[ignore = "needs a server: `cargo xtask test`"]
            );)+
        }
    };
    ($module:ident, $driver:ident, $rows:ident, #[$test:meta]: $($group:ident),+) => {
        mod $module {
            $(tests!(@ $driver, $rows, $group, #[$test]);)+
        }
    };
    (@ $driver:ident, $rows:ident, $group:ident, $(#[$attribute:meta])+) => {
        $(#[$attribute])+
        async fn $group() {
            use super::{backend::Driver, columns, rows::Rows, table};
            table::run(Driver::$driver, Rows::$rows, columns::$group::COLUMNS).await;
        }
    };
}

mod backend;
mod cell;
mod checks;
mod columns;
mod jobs;
mod log;
mod refusals;
mod rows;
mod table;
mod work;

tests!(
    administration,
    deploys,
    encryption,
    endings,
    fan_in,
    hooks,
    keys,
    options,
    pipelines,
    records,
    reruns,
    retries,
    starting,
    status,
    tenants
);
