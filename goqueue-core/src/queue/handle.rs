//! Gives `enqueue_in` a lower priority than the drivers' `EnqueueIn` traits.
//!
//! `Queue` reaches the method through `Deref`. An inherent method would hide those traits, and a
//! trait method would be ambiguous beside them. No single signature can replace the traits:
//! rusqlite's takes `&tx`, and a parameter that accepts this as well as `&mut tx` would move the
//! caller's reference instead of borrowing it.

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
