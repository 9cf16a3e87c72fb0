//! The integration tests of this crate, in one program so that they are linked once.

mod archives;
mod arrows;
mod crypto;
mod features;
mod files;
mod readme;
mod repeatable;
mod session;
