//! The integration tests of this crate, in one program so that they are linked once.

mod clients;
mod conformance;
mod diagnose;
mod direct_dispatch;
mod faults;
mod gap_locks;
mod given_up;
mod large_batches;
mod locked_keys;
mod log_chaos;
mod log_conformance;
mod log_limits;
mod log_many_partitions;
mod log_sql;
mod migrations;
mod odd_transactions;
mod records;
mod rows;
mod schema;
mod shared;
mod sink;
mod support;
mod tls;
mod transaction;
mod unique_keys;
mod wrapped;
