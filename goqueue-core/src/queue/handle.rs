//! Gives `enqueue_in` a lower priority than the drivers' `EnqueueIn` traits.
//!
//! As a method of `Queue` it would hide them, and as a trait it would be ambiguous beside them. No
//! single signature can replace them: rusqlite's takes `&tx`, and a parameter that accepts this as
//! well as `&mut tx` would move the caller's reference instead of borrowing it.

use std::{ops::Deref, sync::Arc};

use super::{Inner, Queue};

/// The methods of a [`Queue`] for transactions. Call them on the queue.
#[derive(Clone, Debug)]
pub struct Transactional(pub(crate) Arc<Inner>);

impl Transactional {
    pub(crate) fn to_queue(&self) -> Queue {
        Queue::of(Arc::clone(&self.0))
    }
}

impl Queue {
    pub(crate) fn of(inner: Arc<Inner>) -> Self {
        Self {
            handle: Transactional(inner),
        }
    }
}

impl Deref for Queue {
    type Target = Transactional;

    fn deref(&self) -> &Transactional {
        &self.handle
    }
}
