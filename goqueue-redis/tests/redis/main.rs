//! The integration tests of this crate, in one program so that they are linked once.

mod admin;
mod backlog;
mod bounded;
mod cluster;
mod conformance;
mod connect;
mod diagnose;
mod faults;
mod footprint;
mod foreign;
mod hand_over;
mod idle;
mod keys;
mod newer;
mod old_layout;
mod runtimes;
mod silent;
mod sink;
mod support;
mod together;
