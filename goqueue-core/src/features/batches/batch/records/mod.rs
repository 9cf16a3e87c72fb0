//! What is stored of a batch, and the access to it.
//!
//! The code of batches and workflows uses these terms:
//!
//! - The *head* is the main record of a batch. A *ledger* reads and writes the records of one
//!   batch.
//! - The *creator* is the caller that creates the batch. It *seals* the head when it has stored all
//!   its jobs.
//! - A *dependent* is a callback or a job of a workflow. It waits in the state store until a write
//!   of the head *releases* it.
//! - A *mark* is the state of one job, as one character. The marks of members are in *pages*, and
//!   those of dependents are in the head.
//! - A job of a workflow *fans out* when it adds members to a batch of its own.
//! - A *packed* batch is enqueued as one `BatchStart` job, which a worker *unpacks*.
//! - A repeated push stores another *copy* of a job. All copies have the same *copy key*, and a
//!   record called the *choice* says which one runs.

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
