//! Defines a batch or workflow, stores it, and adds members to it.

// The files:
//
// - `builder.rs` is the public builder, and `definition.rs` a batch before it is stored.
// - `create.rs` stores and seals it, and `keys.rs` claims its key.
// - `start.rs` packs it into one job, and unpacks it. `defaults.rs` passes the options of that job
//   on.
// - `add.rs` lets members add members, and `recognition.rs` tells which they have added before.
//   `parts.rs` decides which parts of a fan-out count, if they are added again.

pub(crate) mod add;
pub(crate) mod builder;
pub(crate) mod create;
pub(crate) mod defaults;
pub(crate) mod definition;
pub(crate) mod keys;
pub(crate) mod parts;
pub(crate) mod recognition;
pub(crate) mod start;
