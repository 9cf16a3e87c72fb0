//! Admits the jobs of a batch, records their ends, and pushes what these release.

pub(crate) mod admission;
pub(crate) mod advance;
mod decision;
pub(crate) mod member;
pub(crate) mod push;
pub(crate) mod recorder;
