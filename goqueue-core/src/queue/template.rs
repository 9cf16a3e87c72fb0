//! Jobs that are stored in order to be enqueued again and again.

use std::{sync::Arc, time::Duration};

use uuid::Uuid;

use super::{
    Enqueue, Hooks, JobScope, Queue,
    request::{Due, Origin, prepare},
};
use crate::{
    error::{Error, Result},
    job::Envelope,
};

impl Enqueue {
    /// Validates the job, and returns it without an id and a time. No hook sees it, since hooks add
    /// what only holds for one job, such as an expiry.
    pub(crate) fn into_template(self) -> Result<Envelope> {
        let mut inner = (*self.handle().0).clone();
        inner.hooks = Hooks::default();

        let name = self.draft.name.clone();
        // A handler that sets a schedule does not enqueue its own successor.
        let prepare = || prepare(&Queue(Arc::new(inner)), self.draft, &self.over);
        let job = JobScope::default().enter(prepare)?.job;

        let mut template: Envelope =
            serde_json::from_slice(&job.body).map_err(|source| Error::Encode { name, source })?;
        (template.id, template.enqueued_at) = (Uuid::nil().into(), 0);
        Ok(template)
    }
}

impl Queue {
    /// Returns a new job with the payload and the options of a template.
    pub(crate) fn enqueue_like(&self, template: &Envelope) -> Enqueue {
        // If this handle can decode the payload, hooks see it and it is encoded again with the
        // current encryption key. Otherwise it stays in its encoded form.
        let plain = self.payload_of(template);
        let origin = plain.as_ref().map_or(Origin::Encoded, |_| Origin::Decoded);
        let payload = plain.unwrap_or_else(|_| template.payload.clone());

        let mut job = self.enqueue_raw(template.name.clone(), payload);
        job.over.origin = origin;
        job.draft.options = template.options_by_origin().0;
        job.with_options_of(template)
    }
}

impl Enqueue {
    /// Sets the options that the call of a template has set.
    pub(crate) fn with_options_of(self, template: &Envelope) -> Self {
        let (_, of_call) = template.options_by_origin();
        let until_started = template.is_unique_until_started();
        let mut job = self;
        let template = template.clone();

        job.over.options = of_call;
        job.over.queue = Some(template.queue.into());
        job.over.headers = template.headers;
        job.over.due = Due::In(Duration::from_millis(
            template.delayed_for.unwrap_or_default(),
        ));

        let options = &mut job.over.options;
        options.ordering_key = template.ordering_key;
        options.unique_key = template.unique_key;
        options.unique_for = template.unique_for;
        options.unique_until_started = until_started;
        options.tracked_for = template.tracked_for;
        options.tags = template.tags;
        options.on_dead = template.on_dead;
        options.priority = (!template.from_type.priority).then_some(template.priority);
        if let Some(group) = template.group {
            options.group = Some(group.key);
            options.group_concurrency = group.concurrency;
            options.group_rate = group.rate;
        }

        job
    }
}
