//! Faulty backends, each with the case that must detect it: [`log_mutants!`](crate::log_mutants)
//! runs the case on the original backend, which must pass, and on the mutant, which must fail.

use std::{collections::HashMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{LogBackend, Published, store::PublishRequest};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::{
    clause::LogClause,
    faulty::FaultyLog,
    harness::{Held, LogHarness},
    suite::{LogCase, log_verdict},
};
use crate::harness::{NoServer, Store, Timing};

/// A backend with one deliberate fault.
#[derive(Clone, Copy, Debug)]
pub struct LogMutant {
    /// The fault.
    pub name: &'static str,
    /// The clause it violates.
    pub clause: LogClause,
    /// The case that must detect it.
    pub case: &'static str,
    fault: Fault,
}

/// Calls a macro with every mutant: `name: Fault => clause case;`.
#[doc(hidden)]
#[macro_export]
macro_rules! for_each_log_mutant {
    ([$($then:tt)*] [$($with:tt)*]) => {
        $($then)*! {
            [$($with)*]

            loses_a_message: LosesAMessage => S1 all_of_many_partitions_are_read;
            forgets_visibility: ForgetsVisibility => S4 an_unsettled_message_is_redelivered_after_its_timeout;
            reports_duplicates_as_stored: CallsDuplicatesStored => S2 a_duplicate_is_reported;
            reverses_batches: ReversesBatches => S3 a_partition_is_delivered_in_order;
            ignores_serial: IgnoresSerial => S3 a_batch_of_one_is_strictly_serial;
            nacks_at_once: NacksAtOnce => S4 a_nack_hides_the_message_for_its_delay;
            postpones_as_nack: PostponesAsNack => S4 a_postponed_message_blocks_its_partition;
            forgets_attempts: ForgetsAttempts => S5 a_message_that_keeps_failing_becomes_a_dead_letter;
            forgets_the_reason: ForgetsTheReason => S5 a_rejected_message_is_dead_lettered_immediately;
            shares_state_between_groups: MovesDeadLetters => S6 the_state_of_groups_is_independent;
            collects_nothing: CollectsNothing => S7 what_every_group_has_acked_is_collected;
            sees_only_the_first: SeesOnlyTheFirst => S8 shares_settle_odd;
            keeps_leases: KeepsLeases => S9 a_closed_subscription_leaves_nothing_behind;
            resets_to_zero: ResetsToZero => S10 an_offset_can_be_reset;
            numbers_before_the_commit: NumbersBeforeTheCommit => L1 a_slow_transaction_loses_nothing;
            filters_after_the_limit: FiltersAfterTheLimit => L2 a_stuck_message_does_not_block_others;
            moves_dead_letters: MovesDeadLetters => L3 a_dead_letter_does_not_affect_other_groups;
            settles_by_offset: SettlesByOffset => L4 an_ack_after_a_redelivery_is_refused;
            fetches_without_room: FetchesWithoutRoom => L5 fetches_are_limited_to_the_free_buffer;
            never_extends_buffered_messages: NeverExtends => L5 buffered_messages_do_not_time_out;
            fetches_one_by_one: FetchesOneByOne => L6 calls_do_not_grow_with_the_messages;
            polls_every_partition: PollsEveryPartition => L6 an_idle_partition_causes_no_calls;
            registers_on_the_first_fetch: RegistersOnTheFirstFetch => L7 a_new_group_holds_back_collection;
            always_starts_at_the_beginning: AlwaysStartsAtTheBeginning => L7 a_new_group_starts_at_its_configured_position;
            never_removes_groups: KeepsForEver => L7 an_abandoned_group_does_not_prevent_collection;
            scans_messages: ScansMessages => L8 discovery_does_not_read_messages;
        }
    };
}

macro_rules! list_of_mutants {
    ([] $($name:ident: $fault:ident => $clause:ident $case:ident;)+) => {
        /// All mutants.
        pub const LOG_MUTANTS: &[LogMutant] = &[
            $(
                LogMutant {
                    name: stringify!($name),
                    clause: LogClause::$clause,
                    case: stringify!($case),
                    fault: Fault::$fault,
                },
            )+
        ];
    };
}

for_each_log_mutant! { [list_of_mutants] [] }

/// The fault of a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    LosesAMessage,
    ForgetsVisibility,
    CallsDuplicatesStored,
    ReversesBatches,
    IgnoresSerial,
    NacksAtOnce,
    PostponesAsNack,
    ForgetsAttempts,
    ForgetsTheReason,
    MovesDeadLetters,
    CollectsNothing,
    SeesOnlyTheFirst,
    KeepsLeases,
    ResetsToZero,
    NumbersBeforeTheCommit,
    FiltersAfterTheLimit,
    SettlesByOffset,
    FetchesWithoutRoom,
    NeverExtends,
    FetchesOneByOne,
    PollsEveryPartition,
    RegistersOnTheFirstFetch,
    AlwaysStartsAtTheBeginning,
    KeepsForEver,
    ScansMessages,
}

/// Requires that a case passes on a backend and fails on its mutant.
///
/// # Panics
/// If the case does not detect the mutant, or fails on the original backend.
pub fn check_log_mutant(harness: &dyn LogHarness, name: &str) {
    let Some(mutant) = LOG_MUTANTS.iter().find(|mutant| mutant.name == name) else {
        panic!("no such mutant: `{name}`")
    };
    let Some(case) = LogCase::named(mutant.clause, mutant.case) else {
        panic!("no case `{}` in {}", mutant.case, mutant.clause)
    };

    if let Err(broken) = log_verdict(harness, case) {
        panic!("expected: the original backend passes\nhappened: {broken}");
    }

    let mutated = Mutated {
        inner: harness,
        fault: mutant.fault,
        stores: Mutex::default(),
    };
    match log_verdict(&mutated, case) {
        Err(broken) => println!("{name} was detected:\n{broken}"),
        Ok(()) => panic!(
            "expected: mutant `{name}` fails case `{}` of {}\nhappened: it passes",
            case.name, mutant.clause
        ),
    }
}

/// Generates a test for every mutant.
#[macro_export]
macro_rules! log_mutants {
    ($harness:expr) => {
        $crate::for_each_log_mutant! { [$crate::tests_of_log_mutants] [$harness] }
    };
}

/// Part of [`log_mutants!`](crate::log_mutants).
#[doc(hidden)]
#[macro_export]
macro_rules! tests_of_log_mutants {
    ([$harness:expr] $($name:ident: $fault:ident => $clause:ident $case:ident;)+) => {
        $(
            #[test]
            fn $name() {
                $crate::log::check_log_mutant(&$harness, stringify!($name));
            }
        )+
    };
}

/// A backend whose handles are all mutants; the handles of one log share its state.
struct Mutated<'h> {
    inner: &'h dyn LogHarness,
    fault: Fault,
    stores: Mutex<HashMap<Store, Arc<FaultyLog>>>,
}

impl Mutated<'_> {
    async fn faulty(&self, store: &Store) -> Arc<FaultyLog> {
        let backend = self.inner.connect(store).await;
        let mut stores = self.stores.lock();
        let new = || Arc::new(FaultyLog::new(backend, self.fault));
        Arc::clone(stores.entry(store.clone()).or_insert_with(new))
    }
}

struct Hidden {
    faulty: Arc<FaultyLog>,
    published: Vec<Published>,
}

#[async_trait]
impl Held for Hidden {
    async fn commit(self: Box<Self>) -> Result<Vec<Published>> {
        self.faulty.show();
        Ok(self.published)
    }
}

#[async_trait]
impl LogHarness for Mutated<'_> {
    fn name(&self) -> &str {
        "a mutant"
    }

    fn runtime(&self) -> Runtime {
        self.inner.runtime()
    }

    fn timing(&self) -> Timing {
        self.inner.timing()
    }

    async fn store(&self) -> Store {
        self.inner.store().await
    }

    async fn connect(&self, store: &Store) -> Arc<dyn LogBackend> {
        self.faulty(store).await
    }

    async fn hold(&self, store: &Store, request: PublishRequest) -> Box<dyn Held> {
        if self.fault != Fault::NumbersBeforeTheCommit {
            return self.inner.hold(store, request).await;
        }

        let faulty = self.faulty(store).await;
        let published = faulty.hide(&request).await.expect("publish succeeds");
        Box::new(Hidden { faulty, published })
    }

    async fn elapse(&self, time: Duration) {
        self.inner.elapse(time).await;
    }

    async fn store_to_restart(&self) -> Store {
        self.inner.store_to_restart().await
    }

    async fn restart_server(&self, store: &Store) -> Result<(), NoServer> {
        self.inner.restart_server(store).await
    }

    async fn clean_up(&self) {
        self.inner.clean_up().await;
    }
}
