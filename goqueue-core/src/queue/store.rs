//! How the features of a queue get its [`Store`].

use std::sync::Arc;

use super::Queue;
use crate::{
    driver::{Driver, RecordKey},
    error::Result,
    store::{HANGING, Pauses, Store},
};

impl Queue {
    /// Returns the records of the backend, or those of the one that is configured as `state.url`.
    pub(crate) fn optional_store(&self) -> Option<Store<'_>> {
        let deadline = self.0.config.enqueue_timeout;
        Store::of(&**self.store_driver(), &self.0.combiners, deadline)
    }

    /// Returns whether the records are on another backend than the jobs.
    pub(crate) fn has_separate_store(&self) -> bool {
        let config = &self.0.config;
        let is_same_url = config
            .state
            .as_ref()
            .is_some_and(|url| url.expose() == config.driver.expose());

        self.0.state.is_some() && !is_same_url
    }

    fn store_driver(&self) -> &Arc<dyn Driver> {
        self.0.state.as_ref().unwrap_or(&self.0.driver)
    }

    /// Returns the pauses for a caller that polls a record. A pause ends early if the record is
    /// [announced](Self::announce).
    pub(crate) fn polling(&self, key: &RecordKey) -> Pauses<'_> {
        self.0.combiners.changes.polling(self.store_driver(), key)
    }

    /// Wakes the callers that poll this record, in all processes.
    pub(crate) fn announce(&self, key: &RecordKey) {
        self.0.combiners.changes.announce(self.store_driver(), key);
    }

    /// Like [`optional_store`](Self::optional_store), with an error that names the feature which
    /// needs records.
    pub(crate) fn store(&self, feature: &'static str) -> Result<Store<'_>> {
        self.optional_store()
            .ok_or_else(|| self.unsupported(feature))
    }

    /// Returns the records of the backend itself, whatever `state.url` is. Its callers must not
    /// share calls.
    pub(crate) fn backend_store(&self) -> Option<Store<'_>> {
        Store::of(
            &*self.0.driver,
            &self.0.combiners,
            self.0.config.enqueue_timeout,
        )
    }

    /// Returns a handle whose calls have a deadline of at least [`HANGING`], for work that no
    /// caller waits for.
    pub(crate) fn patient(&self) -> Self {
        let deadline = self.0.config.enqueue_timeout.max(HANGING);
        self.changed(|inner| inner.config.enqueue_timeout = deadline)
    }
}
