//! Connects the features to the worker, to pushes, and to the ends of jobs outside a worker. This is
//! the only file that names all of them.
//!
//! To add a feature, implement the [hooks](crate::worker::hooks) that it needs in its folder, and
//! list it here with its kinds of records.

use std::sync::Arc;

use crate::{
    attempts::{AttemptWriter, EarlierErrors},
    batch::{
        end::removal::RemovedMembers,
        running::{
            last_callbacks::LastCallbacks,
            member::Batches,
            packed::{IfPacked, PackedJobs},
            packed_retry::InnerJobs,
            recorder::MemberEnds,
        },
    },
    bulk::Gatherer,
    control::{keys::CancelledHolders, replaced::Replaced, watch::Controls},
    ending::OnEnd,
    error::Result,
    finished::{cancelled::CancelledJobs, recorder::FinishedJobs},
    follow_up::FollowUps,
    group_hold::HeldGroups,
    group_rate::admission::GroupRates,
    history::reporter::Reporter,
    journal::Journals,
    limit::{Budgets, Limits},
    middleware::JobService,
    once::ReceiptKeeper,
    outcome::ReturnedOutputs,
    outcome::{
        cancelled::CancelledOutcomes,
        recorder::{Outcomes, StoredOutcomes},
    },
    queue::{PushHooks, Queue},
    registry::Registry,
    remote::Endpoints,
    schedule::scheduler::Scheduler,
    step::StepKeeper,
    store::RecordKind,
    unique::{KeyStarts, StandIns},
    wait::{
        Children, Deadlines, StoredEndings, Waits,
        family::{Parents, RemovedWaits},
    },
    worker::{
        EncryptionMark, Presence, TestMode, UnservedQueues, Worker, WorkerBuilder, hooks::Hooks,
    },
};

impl RecordKind {
    /// All kinds of records. A move, `erase` and `key_usage` treat any other as one of a newer
    /// release.
    pub(crate) const ALL: &[Self] = &[
        crate::attempts::KIND,
        crate::batch::records::kinds::COPY,
        crate::batch::records::kinds::DOCUMENT,
        crate::batch::records::kinds::EARLY_CANCEL,
        crate::batch::records::kinds::FAILURE,
        crate::batch::records::kinds::HEAD,
        crate::batch::records::kinds::JOINED,
        crate::batch::records::kinds::KEY,
        crate::batch::records::kinds::LISTED_BATCH,
        crate::batch::records::kinds::LISTED_WORKFLOW,
        crate::batch::records::kinds::OUTPUT,
        crate::batch::records::kinds::PACKED_KEY,
        crate::batch::records::kinds::PAGE,
        crate::batch::records::kinds::SCHEDULE_TURN,
        crate::batch::records::kinds::TIMER,
        crate::control::CANCELLATIONS,
        crate::control::PAUSE,
        crate::control::REQUEUED,
        crate::queue::ENCRYPTED,
        crate::queue::TARGETS,
        crate::ending::KIND,
        crate::group_hold::GROUP_HOLDS,
        crate::group_rate::KIND,
        crate::history::KIND,
        crate::history::requeued::RETRIED,
        crate::limit::BUDGET,
        crate::limit::CATALOG,
        crate::limit::UNITS,
        crate::limit::USAGE,
        crate::mover::LOCK,
        crate::mover::MOVED,
        crate::mover::PROBE,
        crate::once::RECEIPT,
        crate::outcome::KIND,
        crate::remote::kinds::CALLBACK_KEY,
        crate::remote::kinds::HEARD,
        crate::remote::kinds::HEARTBEAT,
        crate::remote::kinds::NEW_NOTES,
        crate::remote::kinds::NOTE,
        crate::remote::kinds::PLACE,
        crate::remote::kinds::REFUSAL,
        crate::queue::hurry::FAILED,
        crate::schedule::DECLARED,
        crate::schedule::DISPUTE,
        crate::schedule::run_time::SCHEDULE,
        crate::schedule::run_time::TIMER,
        crate::step::STEP,
        crate::step::index::KIND,
        crate::store::DIAGNOSIS,
        crate::store::SQS_NOTE,
        crate::store::TURN,
        crate::store::WORKER,
        crate::wait::backlog::ROOM,
        crate::wait::inbox::ENTRY,
        crate::wait::inbox::MESSAGE,
        crate::wait::purges::PURGED,
        crate::wait::purges::PURGING,
        crate::wait::copies::CHOICE,
        crate::wait::record::CALLER,
        crate::wait::record::WAITER,
        crate::wait::signal::SIGNAL,
        crate::wait::wake::TIMER,
        crate::worker::SUSPECT,
        crate::worker::UNRUN,
        crate::workflow::REPAIR,
    ];
}

impl PushHooks {
    pub(crate) const ALL: Self = Self {
        note: Queue::note_packed_keys,
        holders: &CancelledHolders,
        replace: |queue, job| Box::pin(queue.push_replacing(job)),
    };
}

impl Queue {
    /// Returns those who are told when a job ends outside a worker. A job has its outcome before
    /// its batch or its parent goes on.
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
    /// Validates the settings and builds the worker. Logs a warning for each option that would have
    /// no effect.
    ///
    /// # Errors
    /// [`Error::DuplicateJob`](crate::Error::DuplicateJob),
    /// [`Error::EmptyRegistry`](crate::Error::EmptyRegistry),
    /// [`Error::Invalid`](crate::Error::Invalid) for a name, and
    /// [`Error::InvalidSetting`](crate::Error::InvalidSetting) for a value out of range.
    pub fn build(mut self) -> Result<Worker> {
        let registry = Arc::new(self.validate()?);
        let service = self.service(&registry);
        self.wire(registry, service)
    }

    /// Builds a worker whose drain leaves the jobs that the rate of their group holds back, so that
    /// a test can move the clock for them. For `goqueue::testing`; not part of the public API.
    #[doc(hidden)]
    pub fn build_for_test(mut self) -> Result<Worker> {
        self.settings.test_mode = TestMode::LeavesGroups;
        self.build()
    }

    /// Returns a function that builds the worker again and again, with the same state and layers.
    /// Their drains do not wait for limits. For `TestQueue`, which moves the clock between the
    /// drains; not part of the public API.
    #[doc(hidden)]
    pub fn into_factory(mut self) -> Result<impl FnMut() -> Result<Worker>> {
        self.settings.test_mode = TestMode::SkipsTime;
        // What a test sees must not depend on the speed of the machine.
        self.settings.reserve_ahead = false;

        let registry = Arc::new(self.validate()?);
        let service = self.service(&registry);
        Ok(move || self.wire(Arc::clone(&registry), service.clone()))
    }

    /// Creates the features of one worker, and lists their hooks in the order in which they are
    /// called.
    fn wire(&mut self, registry: Arc<Registry>, service: JobService) -> Result<Worker> {
        let scheduler = Arc::new(Scheduler::new(self, &registry)?);
        let presence = Arc::new(Presence::new(scheduler.names()));
        let limits = Arc::new(Limits::new(&self.queue, &self.settings)?);
        let history = Arc::new(Reporter::new(self, &registry));
        let batches = Arc::new(Batches::new(&self.queue));
        let packed = Arc::new(PackedJobs(batches.clone()));
        let attempts = Arc::new(AttemptWriter::new(&self.queue));
        let controls = Arc::new(Controls::default());
        let outcomes = Arc::new(Outcomes::default());
        let follow_ups = Arc::new(FollowUps::new(&self.queue, &registry, &outcomes));
        let held_groups = Arc::new(HeldGroups::default());
        let group_rates = Arc::new(GroupRates::default());
        let key_starts = Arc::new(KeyStarts::new(&self.queue, &self.settings));
        let replaced = Arc::new(Replaced);
        let journals = Arc::new(Journals::default());
        let children = Arc::new(Children(journals.clock.clone()));

        // A running job finds these in the worker's state.
        self.state.insert_unlisted(held_groups.clone());
        self.state.insert_unlisted(journals.clone());
        self.state.insert_unlisted(Gatherer::new(&self.settings));

        let mut hooks = Hooks {
            before_claim: vec![controls.clone(), limits.clone()],
            // The history refuses no job, and counts a lost run whatever the others decide. Tracking
            // is next, so that the outcome of a job that does not run is stored as well. Likewise a
            // member joins its batch before it can turn out to be cancelled.
            before_any_run: vec![
                history.clone(),
                outcomes.clone(),
                follow_ups.clone(),
                children.clone(),
                batches.clone(),
                controls.clone(),
                Arc::new(StandIns),
                Arc::new(InnerJobs),
                held_groups.clone(),
                key_starts.clone(),
                Arc::new(IfPacked(Replaced)),
                Arc::new(IfPacked(StoredEndings)),
                packed.clone(),
            ],
            // A job whose group is out of budget takes no start from the group's rate.
            before_own_run: vec![
                Arc::new(LastCallbacks),
                replaced.clone(),
                Arc::new(Budgets(limits.clone())),
                group_rates.clone(),
                Arc::new(StoredOutcomes),
                Arc::new(StoredEndings),
                Arc::new(Deadlines),
                journals.clone(),
            ],
            at_end: vec![
                controls.clone(),
                replaced,
                attempts.clone(),
                history.clone(),
                journals,
                Arc::new(Waits),
                held_groups.clone(),
                group_rates,
                Arc::new(ReceiptKeeper),
                Arc::new(ReturnedOutputs),
                packed.clone(),
                outcomes.clone(),
                follow_ups.clone(),
            ],
            // A job keeps to an outcome that another worker has stored, so its follow-up and its
            // batch have to go by that one.
            recorders: vec![
                outcomes,
                follow_ups,
                packed,
                Arc::new(MemberEnds),
                children,
                key_starts,
            ],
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
                presence,
                Arc::new(UnservedQueues),
                Arc::new(EncryptionMark),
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

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    /// Returns the code of each file below a folder, without comments and white space.
    fn sources(path: &Path) -> Vec<(String, String)> {
        if path.is_dir() {
            let entries = fs::read_dir(path).unwrap();
            return Vec::from_iter(entries.flat_map(|entry| sources(&entry.unwrap().path())));
        }
        let text = fs::read_to_string(path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        let name = path.to_str().unwrap().replace('\\', "/");
        vec![(name, lines.flat_map(str::split_whitespace).collect())]
    }

    fn core() -> Vec<(String, String)> {
        sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"))
    }

    #[test]
    fn each_kind_of_record_is_declared_once_and_listed() {
        let mut declared = Vec::new();
        for (_, code) in core() {
            let declarations = code.split("=RecordKind{name:\"").skip(1);
            declared.extend(declarations.map(|rest| rest.split('"').next().unwrap().to_owned()));
        }
        declared.sort();
        let mut listed = Vec::from_iter(RecordKind::ALL.iter().map(|kind| kind.name));
        listed.sort_unstable();
        listed.dedup();
        assert_eq!(declared, listed);
    }

    /// `RecordKey` is public for drivers, so the compiler cannot check this.
    #[test]
    fn only_a_kind_creates_keys() {
        for (file, code) in core() {
            let creates_keys = [
                "RecordKey::new",
                "RecordKey::stored",
                "RecordKey{kind:",
                "RecordKey{kind,",
            ]
            .iter()
            .any(|call| code.contains(call));
            assert_eq!(creates_keys, file.ends_with("/store/kind.rs"), "{file}");
        }
    }
}
