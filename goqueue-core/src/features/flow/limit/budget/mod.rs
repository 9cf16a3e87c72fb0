//! Budgets: the units that each group may spend, in one record for each group.
//!
//! 1. `spend` adds units to the record. If they do not fit, it notes the refusal there, and its job is
//!    snoozed (`spending.rs`).
//! 2. While the refused units do not fit, workers *park* the jobs of the group before their handlers:
//!    they release them with a delay, and the jobs keep their places. So the backlog behind them stays
//!    blocked (`admission.rs`).
//!
//! This is how a [held group](crate::group_hold) waits, but the record itself is the hold. So any
//! number of groups can be out of budget, and whatever makes room ends the hold: time, a correction,
//! or a higher budget.
//!
//! `record.rs` makes the decisions, and `admin.rs` reads and changes the budget of a group.

mod admin;
mod admission;
mod record;
mod spending;

pub use admin::BudgetInfo;
pub(crate) use admission::Budgets;
pub(crate) use record::BUDGET;
