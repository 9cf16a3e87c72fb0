//! The integration tests of this crate, in one program so that they are linked once.

mod admin;
mod backlog;
mod batches;
mod bounded;
mod cluster;
mod conformance;
mod connect;
mod diagnose;
mod faults;
mod footprint;
mod foreign;
mod hand_over;
mod id_index;
mod idle;
mod keys;
mod newer;
mod old_layout;
mod permissions;
mod provider;
mod resp2;
mod runtimes;
mod sentinel;
mod silent;
mod sink;
mod support;
mod together;
