//! The integration tests of this crate, in one program so that they are linked once.

mod account;
mod attempts;
mod conformance;
mod connect;
mod consistency;
mod cost;
mod dead_letters;
mod diagnose;
mod ends;
mod faults;
mod formats;
mod hops;
mod messages;
mod sink;
mod strict;
mod support;
mod sweeps;
