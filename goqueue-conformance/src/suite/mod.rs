//! The list of cases, and the functions that run them.

mod all;
mod cases;
mod run;
mod table;

use std::fmt;

use futures_util::future::LocalBoxFuture;

use crate::{clause::Clause, harness::Harness};

pub use all::run_all;
pub use cases::CASES;
pub(crate) use run::{be_quiet, is_quiet};
#[cfg(feature = "log")]
pub(crate) use run::{quietly, run_to_the_end};
pub use run::{run, verdict};
pub use table::{MARKS, check_table, table};
#[cfg(feature = "log")]
pub(crate) use table::{check_table_between, table_of};

/// One case of the suite.
#[derive(Clone, Copy)]
pub struct Case {
    /// The clause of the contract that the case checks.
    pub clause: Clause,
    /// The name of the case, which is the promise that it checks.
    pub name: &'static str,
    /// Whether the case needs several threads and the real clock, whatever the harness uses.
    pub is_real_time: bool,
    pub(crate) run: for<'h> fn(&'h dyn Harness) -> LocalBoxFuture<'h, ()>,
}

impl Case {
    /// Finds a case by its name.
    #[must_use]
    pub fn named(clause: Clause, name: &str) -> Option<&'static Self> {
        CASES
            .iter()
            .find(|case| case.clause == clause && case.name == name)
    }
}

impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}::{}", self.clause, self.name)
    }
}

/// Generates a `#[test]` for every case on the backend of a harness, in a module per clause.
///
/// The expression creates a harness and is evaluated in every test. Call the macro at the root of
/// an integration test, or in a separate module for each harness.
///
/// ```no_run
/// use std::sync::Arc;
/// use goqueue_conformance::{InProcess, MemoryDriver};
///
/// goqueue_conformance::suite!(InProcess::new("memory", || Arc::new(MemoryDriver::new())));
/// # fn main() {}
/// ```
///
/// `suite!(harness, only_the_driver)` leaves out the cases of the features that the core builds on
/// a driver's calls, such as batches and waits. Use it for a further set-up of a driver that has
/// passed the whole suite.
#[macro_export]
macro_rules! suite {
    ($harness:expr $(, $selection:ident)?) => {
        $crate::for_each_case! { [$crate::suite_of_tests] [$harness, [$($selection)?]] }

        #[test]
        fn child_entry() {
            $crate::child_entry(&$harness);
        }
    };
}

/// Part of [`suite!`].
#[doc(hidden)]
#[macro_export]
macro_rules! suite_of_tests {
    (
        [$harness:expr, $selection:tt]
        $($clause:ident $module:ident { $($name:ident $(: $clock:ident)?,)+ })+
    ) => {
        $($crate::if_selected! { $selection $module
            mod $module {
                #[allow(unused_imports, reason = "the harness may be named by a path")]
                use super::*;

                $(
                    #[test]
                    fn $name() {
                        $crate::run(&$harness, $crate::Clause::$clause, stringify!($name));
                    }
                )+
            }
        })+
    };
}

/// Part of [`suite!`]. Expands to the item, unless the selection leaves out its module.
#[doc(hidden)]
#[macro_export]
macro_rules! if_selected {
    ([] $module:ident $item:item) => {
        $item
    };
    ([only_the_driver] c04_retry_schedule $item:item) => {};
    ([only_the_driver] c07_answers $item:item) => {};
    ([only_the_driver] c07_bulk_handlers $item:item) => {};
    ([only_the_driver] c08_long_jobs $item:item) => {};
    ([only_the_driver] c09_shutdown $item:item) => {};
    ([only_the_driver] c13_weights $item:item) => {};
    ([only_the_driver] c17_schedules $item:item) => {};
    ([only_the_driver] c17_set_at_run_time $item:item) => {};
    ([only_the_driver] c18_pause_and_cancel $item:item) => {};
    ([only_the_driver] c18_cancel_races $item:item) => {};
    ([only_the_driver] c18_copies $item:item) => {};
    ([only_the_driver] c19_one_outcome $item:item) => {};
    ([only_the_driver] c20_batches $item:item) => {};
    ([only_the_driver] c20_repeated $item:item) => {};
    ([only_the_driver] c21_workflows $item:item) => {};
    ([only_the_driver] c22_limits $item:item) => {};
    ([only_the_driver] c26_generated $item:item) => {};
    ([only_the_driver] c26_attempts $item:item) => {};
    ([only_the_driver] c26_restarts $item:item) => {};
    ([only_the_driver] c26_waits $item:item) => {};
    ([only_the_driver] c27_endings $item:item) => {};
    ([only_the_driver] c28_selections $item:item) => {};
    ([only_the_driver] $module:ident $item:item) => {
        $item
    };
}
