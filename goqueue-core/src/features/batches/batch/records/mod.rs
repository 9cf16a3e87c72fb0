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
//! - A *node* is a job in the graph of a workflow. The callbacks are the first dependents, so node
//!   `n` is dependent `CALLBACKS + n`.
//! - A caller *repairs* when it also pushes the dependents that others have released.
//! - A *mark* is the state of one job, as one character. The marks of members are in *pages*, and
//!   those of dependents are in the head.
//! - A job of a workflow *fans out* when it adds members to a batch of its own.
//! - A *packed* batch is enqueued as one `BatchStart`, its *packed job*. A worker *unpacks* that job,
//!   which then waits in its queue until the batch has ended.
//! - A packed batch *joins* the batch that already has its key. It keeps no head of its own, only a
//!   record with the other's id.
//! - A repeated push stores another *copy* of a job. All copies have the same *copy key*, and a
//!   record called the *choice* says which one runs.
//! - A *run* of a workflow is its first one, with the number 0, or a rerun.
//! - An *old* batch or record has a stored form that is still read, but no longer written.

// The files:
//
// - `ledger.rs` gives access to the records, `kinds.rs` declares them, and `head.rs` is the main
//   one.
// - `marks.rs` defines the marks. `pages.rs` reads and counts those of members, and `marking.rs`
//   sets them.
// - `graph.rs` has the jobs of a workflow, and `shape.rs` their dependencies.
// - `documents.rs` stores the graph and the waiting jobs, and `labels.rs` has the codec labels of
//   those jobs.
// - `copies.rs` chooses the copy that runs.
// - `outputs.rs` has the outputs of a fan-out, and `failure.rs` the error of a packed job.
// - `additions.rs` notes which attempt has added which parts, and `runs.rs` which rerun a job
//   belongs to.
// - `ids.rs` derives the ids of jobs from that of their batch.

pub(crate) mod additions;
pub(crate) mod copies;
pub(crate) mod documents;
pub(crate) mod failure;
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
pub(crate) mod runs;
pub(crate) mod shape;
