//! Maintains the records on a server that evicts keys with an expiry. `state.rs` explains *hidden*
//! expiries.
//!
//! A *pass* scans all records. It deletes those whose hidden expiry has passed, and hides the
//! expiries that the server still has. A pass consists of short *steps*. Workers take turns
//! running them, and a record stores the position of the pass. Passes take about a twentieth of the
//! time, or more while they find much to do.

use std::time::{Duration, UNIX_EPOCH};

use goqueue_core::{
    Result,
    driver::{Finding, Record, RecordKey, RecordWrite, StateStore, WriteCondition},
};
use tokio::time::Instant;

use crate::{
    RedisDriver, driver::Inner, eviction::CHECK_INTERVAL, scripts::STATE_SWEEP,
    state::UNTIL_DELETED,
};

/// The number of keys that one call scans.
const PAGE: usize = 1_000;
/// The time after which a step begins no further page.
const STEP: Duration = Duration::from_millis(250);
/// The pause after a step, as a multiple of its duration.
const REST: u32 = 20;
/// For how many seconds passes go on after a change to `noeviction`. These passes turn hidden
/// expiries back into expiries of the server.
const AFTER_CHANGE: u64 = 3_600;

/// Returns the key of the record with the position.
pub(crate) fn turn_key() -> RecordKey {
    RecordKey::new("turn", "expiries")
}

/// What to do with the expiries of records.
#[derive(Clone, Copy)]
enum Sweep {
    Hide,
    Reveal,
    Count,
}

/// The result of some pages.
#[derive(Default)]
struct Swept {
    records: usize,
    changed: usize,
    next: Option<String>,
}

impl RedisDriver {
    /// Takes a step if one is due. Returns whether to take the next one at once.
    pub(crate) async fn sweep(&self) -> bool {
        if Instant::now() < *self.0.next_sweep.lock() {
            return false;
        }

        let pause = self.take_turn().await.unwrap_or_else(|error| {
            if !error.is_transient() && self.0.eviction.hides_expiries() {
                tracing::warn!(%error, "failed to delete expired records; retrying");
            }
            CHECK_INTERVAL
        });

        *self.0.next_sweep.lock() = Instant::now() + pause.min(CHECK_INTERVAL);
        pause.is_zero()
    }

    /// Runs the next step if this worker gets the turn. Returns the time until the next step.
    async fn take_turn(&self) -> Result<Duration> {
        let hides = self.0.hides_expiries().await;
        let mut due = self.due(vec![turn_key()], CHECK_INTERVAL).await?;
        let turn = due.records.pop().flatten();
        let condition = match (&turn, due.next) {
            (Some(turn), _) => WriteCondition::Version(turn.version),
            (None, None) if hides => WriteCondition::Absent,
            (None, next) => return Ok(next.unwrap_or(CHECK_INTERVAL)),
        };

        // The record contains the time at which expiries were last hidden, in seconds, and the
        // cursor.
        let text = turn.map(|turn| String::from_utf8_lossy(&turn.value).into_owned());
        let fields = text.as_deref().and_then(|text| text.split_once(' '));
        let (hidden_at, cursor) = fields.unwrap_or_default();

        let now = due.now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let (sweep, hidden_at) = if hides {
            (Sweep::Hide, now.as_secs())
        } else {
            (Sweep::Reveal, hidden_at.parse().unwrap_or_default())
        };

        let began = Instant::now();
        let after = (!cursor.is_empty()).then(|| cursor.to_owned());
        let swept = self.0.sweep_pages(sweep, after, STEP).await?;

        let pause = match swept.next {
            None => CHECK_INTERVAL,
            Some(_) if swept.changed * 10 > swept.records => Duration::ZERO,
            Some(_) => began.elapsed() * REST,
        };

        let is_over = swept.next.is_none() && now.as_secs() > hidden_at + AFTER_CHANGE;
        let record = Record::new(format!("{hidden_at} {}", swept.next.unwrap_or_default()));
        let write = RecordWrite {
            expires_in: Some(UNTIL_DELETED),
            wakes_in: Some(pause),
            ..RecordWrite::new(turn_key(), condition, (!is_over).then_some(record))
        };

        self.write(vec![write]).await?;
        Ok(pause)
    }
}

impl Inner {
    /// Makes a whole pass, if the server needs one.
    pub(crate) async fn protect_records(&self) -> Result<()> {
        if self.eviction.hides_expiries() {
            self.sweep_pages(Sweep::Hide, None, Duration::MAX).await?;
        }
        Ok(())
    }

    /// Reports the records that the server may evict. Changes nothing.
    pub(crate) async fn diagnose_expiries(&self) -> Finding {
        const CHECK: &str = "evictable records";
        const FIX: &str = "run `goqueue migrate` or a worker, since this maxmemory-policy evicts \
                           records that have an expiry";

        match self.sweep_pages(Sweep::Count, None, STEP * 8).await {
            Err(error) => Finding::unknown(CHECK, error.to_string(), "allow the command `SCAN`"),
            Ok(swept) if swept.changed > 0 => {
                let found = format!("{} of {} that were checked", swept.changed, swept.records);
                Finding::warning(CHECK, found, FIX)
            }
            Ok(swept) if swept.next.is_some() => {
                let found = format!("none of the first {}; too many keys", swept.records);
                Finding::unknown(CHECK, found, "run `goqueue migrate`, which checks all")
            }
            Ok(_) => Finding::good(CHECK, "none"),
        }
    }

    async fn sweep_pages(
        &self,
        sweep: Sweep,
        after: Option<String>,
        limit: Duration,
    ) -> Result<Swept> {
        let word = match sweep {
            Sweep::Hide => "hide",
            Sweep::Reveal => "reveal",
            Sweep::Count => "count",
        };

        let began = Instant::now();
        let mut swept = Swept {
            next: after,
            ..Swept::default()
        };

        loop {
            let page = self.record_keys(swept.next.as_deref(), PAGE).await?;
            let changed: Vec<usize> = self
                .run_on_records(&STATE_SWEEP, &page.items, |key| key, word, |_, _| {})
                .await?;

            swept.records += page.items.len();
            swept.changed += changed.iter().sum::<usize>();
            swept.next = page.next;
            if swept.next.is_none() || began.elapsed() >= limit {
                return Ok(swept);
            }
        }
    }
}
