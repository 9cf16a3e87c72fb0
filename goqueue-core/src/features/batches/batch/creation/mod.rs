//! Defines a batch or workflow, stores it, and adds members to it.

pub(crate) mod add;
pub(crate) mod builder;
pub(crate) mod create;
pub(crate) mod definition;
pub(crate) mod keys;
pub(crate) mod start;
