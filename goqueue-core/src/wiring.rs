//! Connects the features to the worker, and to the ends of jobs outside it. This is the only file that names all of them.
//!
//! To add a feature, implement the [hooks](crate::worker::hooks) that it needs in its folder, and list it here.

use std::sync::Arc;

use crate::{
    attempts::{AttemptWriter, EarlierErrors},
    batch::{
        end::removal::RemovedMembers,
        running::{
            member::{Batches, Starts},
            recorder::MemberEnds,
        },
    },
    bulk::Gatherer,
    control::{replaced::Replaced, watch::Controls},
    ending::OnEnd,
    error::Result,
    finished::{cancelled::CancelledJobs, recorder::FinishedJobs},
    group_hold::HeldGroups,
    group_rate::admission::GroupRates,
    history::reporter::Reporter,
    journal::Journals,
    limit::Limits,
    middleware::JobService,
    once::ReceiptKeeper,
    outcome::{
        cancelled::CancelledOutcomes,
        read_ahead::ReadAhead,
        recorder::{Outcomes, StoredOutcomes},
    },
    queue::Queue,
    registry::Registry,
    remote::Endpoints,
    schedule::scheduler::Scheduler,
    step::StepKeeper,
    unique::KeyStarts,
    wait::{
        Children, StoredEndings, Waits,
        family::{Parents, RemovedWaits},
    },
    worker::{Presence, Worker, WorkerBuilder, hooks::Hooks},
};

impl Queue {
    /// Returns those who are told when a job ends outside a worker. A job has its outcome before its batch or its parent goes on.
    pub(crate) fn end_listeners(&self) -> impl Iterator<Item = &'static dyn OnEnd> + use<> {
        const ALL: [&dyn OnEnd; 6] = [
            &CancelledJobs,
            &CancelledOutcomes,
            &RemovedMembers,
            &Parents,
            &RemovedWaits,
            &EarlierErrors,
        ];
        let has_store = self.optional_store().is_some();
        ALL.into_iter()
            .filter(move |one| has_store || one.is_optional())
    }
}

impl WorkerBuilder {
    /// Validates the settings and builds the worker. Logs a warning for each option that would have no effect.
    ///
    /// # Errors
    /// [`Error::DuplicateJob`](crate::Error::DuplicateJob), [`Error::EmptyRegistry`](crate::Error::EmptyRegistry),
    /// [`Error::Invalid`](crate::Error::Invalid) for a name, and [`Error::InvalidSetting`](crate::Error::InvalidSetting)
    /// for a value out of range.
    pub fn build(mut self) -> Result<Worker> {
        let registry = Arc::new(self.validate()?);
        let service = self.service(&registry);
        self.wire(registry, service)
    }

    /// Returns a function that builds the worker again and again, with the same state and layers. Their drains do not wait
    /// for limits. For `TestQueue`, which moves the clock between the drains; not part of the public API.
    #[doc(hidden)]
    pub fn into_factory(mut self) -> Result<impl FnMut() -> Result<Worker>> {
        self.settings.skips_time = true;
        let registry = Arc::new(self.validate()?);
        let service = self.service(&registry);
        Ok(move || self.wire(Arc::clone(&registry), service.clone()))
    }

    fn wire(&mut self, registry: Arc<Registry>, service: JobService) -> Result<Worker> {
        let scheduler = Arc::new(Scheduler::new(self, &registry)?);
        let limits = Arc::new(Limits::new(&self.queue, &self.settings)?);
        let history = Arc::new(Reporter::new(self, &registry));
        let batches = Arc::new(Batches::new(&self.queue));
        let attempts = Arc::new(AttemptWriter::new(&self.queue));
        let controls = Arc::new(Controls::default());
        let outcomes = Arc::new(Outcomes::default());
        let held_groups = Arc::new(HeldGroups::default());
        self.state.insert_unlisted(held_groups.clone());
        let key_starts = Arc::new(KeyStarts::new(&self.queue, &self.settings));
        let read_ahead = Arc::new(ReadAhead::default());
        let (replaced, journals) = (Arc::new(Replaced), Arc::new(Journals::default()));
        self.state.insert_unlisted(journals.clone());
        let children = Arc::new(Children(journals.clock.clone()));
        self.state.insert_unlisted(Gatherer::new(&self.settings));

        let mut hooks = Hooks {
            before_claim: vec![controls.clone(), limits.clone(), read_ahead.clone()],
            // Tracking is first, so that the outcome of a job that does not run is stored as well. Likewise a member joins
            // its batch before it can turn out to be cancelled.
            before_any_run: vec![
                outcomes.clone(),
                read_ahead,
                children.clone(),
                batches.clone(),
                controls.clone(),
                held_groups.clone(),
                key_starts.clone(),
                Arc::new(Starts(batches.clone())),
            ],
            before_own_run: vec![
                replaced.clone(),
                Arc::new(GroupRates),
                Arc::new(StoredOutcomes),
                Arc::new(StoredEndings),
            ],
            at_end: vec![
                controls.clone(),
                replaced,
                attempts.clone(),
                history.clone(),
                journals,
                Arc::new(Waits),
                held_groups.clone(),
                Arc::new(ReceiptKeeper),
                outcomes.clone(),
            ],
            // A job keeps to an outcome that another worker has stored, so its batch has to record that one.
            recorders: vec![outcomes, Arc::new(MemberEnds), children, key_starts],
            watches: vec![
                limits.clone(),
                controls.clone(),
                batches.clone(),
                held_groups.clone(),
            ],
            background: vec![
                scheduler,
                limits,
                controls,
                held_groups,
                Arc::new(StepKeeper),
                Arc::new(Waits),
                batches,
                attempts,
                Arc::new(Presence),
                history,
            ],
        };
        if let Some(endpoints) = Endpoints::of(&registry, &self.settings).map(Arc::new) {
            self.state.insert_unlisted(endpoints.clone());
            hooks.before_claim.push(endpoints.clone());
            hooks.watches.push(endpoints.clone());
            hooks.background.push(endpoints);
        }
        FinishedJobs::add_to(&mut hooks, &self.queue)?;
        Ok(self.assemble(registry, service, hooks))
    }
}
