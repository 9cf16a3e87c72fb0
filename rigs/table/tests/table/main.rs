//! The table of operations: each operation on a job has its meaning for each kind of work.
//!
//! The [rows](rows::Row) are the kinds of work, and the ways to enqueue them. Each of the
//! [`columns`] is an option or an operation, and has one expectation for all rows. A cell holds, is
//! one of the [`refusals`], or does not apply. The same cells run on servers, and [`seeded`] on
//! virtual time.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

/// Lists columns: functions that take a cell, each with its further argument if it has one.
macro_rules! columns {
    ($($(#[$only:meta])? $check:ident $(($argument:expr))?),+ $(,)?) => {
        pub(crate) const COLUMNS: &[$crate::table::Column] = &[$(
            $(#[$only])?
            $crate::table::Column {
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
            return Err($crate::table::Miss::Failed(format!($($problem)+)));
        }
    }};
}

/// Declares one test for each backend and each module of columns.
macro_rules! tests {
    ($($group:ident),+) => {
        tests!(memory, seeded(Memory): $($group),+);
        tests!(delayed, seeded(Delayed): $($group),+);
        tests!(like_sqs, seeded(LikeSqs): $($group),+);
        tests!(postgres, real(Postgres): $($group),+);
        tests!(sqlite, real(Sqlite): $($group),+);
        tests!(mysql, real(Mysql): $($group),+);
        tests!(redis, real(Redis): $($group),+);
        tests!(sqs, real(Sqs): $($group),+);
    };
    ($module:ident, seeded($driver:ident): $($group:ident),+) => {
        mod $module {
            use crate::{backend::Driver, columns, seeded};
            $(
                #[test]
                fn $group() {
                    seeded::run(Driver::$driver, columns::$group::COLUMNS);
                }
            )+
        }
    };
    ($module:ident, real($driver:ident): $($group:ident),+) => {
        mod $module {
            use crate::{backend::Driver, columns, table};
            $(
                #[tokio::test]
                #[ignore = "runs on real time: `cargo xtask test --pass table`"]
                async fn $group() {
                    table::run(Driver::$driver, columns::$group::COLUMNS).await;
                }
            )+
        }
    };
}

mod backend;
#[path = "../../../backends.rs"]
mod backends;
#[path = "../../../capture.rs"]
mod capture;
mod cell;
mod checks;
mod columns;
mod jobs;
mod log;
mod refusals;
mod report;
mod rows;
mod seeded;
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
