//! What is stored of a batch, and the access to it.

pub(crate) mod copies;
pub(crate) mod documents;
pub(crate) mod graph;
pub(crate) mod head;
pub(crate) mod ids;
pub(crate) mod kinds;
pub(crate) mod labels;
pub(crate) mod ledger;
mod marking;
pub(crate) mod marks;
pub(crate) mod outputs;
pub(crate) mod pages;
pub(crate) mod shape;
