//! The integration tests of this crate, in one program so that they are linked once.

#[macro_use]
#[path = "../../src/sql.rs"]
#[allow(dead_code, reason = "not every statement is run by itself")]
mod sql;

mod claims;
mod clients;
mod commits;
mod conformance;
mod copies;
mod credentials;
mod errors;
mod groups;
mod growth;
mod id_index;
mod key_contention;
mod migrations;
mod notifications;
mod open_transactions;
mod plans;
mod pooled_transactions;
mod privileges;
mod records;
mod schemas;
mod set_ups;
mod shared;
mod skipped_jobs;
mod support;
mod tags;
mod tls;
mod transactions;
mod unique_keys;
mod urls;
