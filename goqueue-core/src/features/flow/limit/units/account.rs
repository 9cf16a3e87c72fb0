//! Reads and writes the units of a limit. The requests of all handlers in a process share their
//! calls.

use std::{sync::Arc, time::Duration};

use futures_util::future::try_join;
use serde::Deserialize;

use super::record::{Units, period, units_key};
use crate::{
    error::{Error, Result},
    job::JobError,
    limit::{
        LIMITS, Limit, Rate,
        catalog::{Catalog, catalog_key},
        usage::usage_key,
    },
    queue::Queue,
    store::{Attempt, Entry, Reading, Store, decode, until_written},
    window::{MICROS_PER_MILLI, Refund},
};

/// How long a reading of the store's clock is used.
pub(in crate::features::flow::limit) const FRESH: Duration = Duration::from_secs(1);
/// How often waiters read the record, in microseconds, since a correction may free units early.
const POLL: u64 = 1_000_000;
/// The longest wait in a slot, in microseconds. It covers any wait in a window of five minutes.
const LONGEST_WAIT: u64 = 330_000_000;

/// The units of one limit, or the budget of one group.
#[derive(Clone, Debug)]
pub(in crate::features::flow::limit) struct Account {
    pub(in crate::features::flow::limit) queue: Queue,
    pub(in crate::features::flow::limit) name: Arc<str>,
    /// The group, if the limit is taken to be a budget.
    pub(super) group: Option<Arc<str>>,
}

#[derive(Clone)]
pub(in crate::features::flow::limit) enum Request {
    Spend(Claim),
    /// A waiter with this token no longer wants its units.
    Leave(u32),
    Refund(Arc<Refund>),
    /// Units that were used beyond an estimate.
    Excess(u64),
}

#[derive(Clone, Copy)]
pub(in crate::features::flow::limit) struct Claim {
    pub(super) token: u32,
    pub(in crate::features::flow::limit) units: u64,
    /// These units, and those that the job would spend again before or beside this call if it were
    /// snoozed.
    pub(in crate::features::flow::limit) needs: u64,
    /// Whether it takes a place among the waiters if its units are not free.
    pub(super) waits: bool,
}

/// The answer to a request. Only callers of [`Request::Spend`] look at it.
#[derive(Clone)]
pub(in crate::features::flow::limit) enum Answer {
    /// The units are in the entry with this time.
    Granted {
        until: u64,
        limit: Arc<Limit>,
    },
    Wait {
        /// The time until the units are expected to be free.
        turn: Duration,
        /// The time until the next read.
        pause: Duration,
    },
    /// The wait would be long, because the limit is held.
    HeldForLong,
    /// The wait would be long, because the units are used up.
    EmptyForLong,
    /// The group has no room, and the job is to ask again after this time.
    OutOfBudget(Duration),
    /// The limit is a budget and the account has no group, or the other way round.
    OtherKind,
    Refused(Refusal),
    Noted,
}

#[derive(Clone, Copy)]
pub(in crate::features::flow::limit) enum Refusal {
    NoLimit,
    NoUnits,
    NoGroup,
    TooMany { needs: u64, quota: Rate },
}

/// The one field of the record of permits that matters here.
#[derive(Deserialize)]
struct Hold {
    #[serde(default)]
    held_until: Option<u64>,
}

/// What the requests of one write are judged by. Times are in microseconds.
struct Terms {
    limit: Arc<Limit>,
    quota: Rate,
    held_until: Option<u64>,
    /// The store has reached this time.
    now: u64,
    /// Until when the units count that are spent now.
    until: u64,
}

impl Account {
    pub(super) async fn submit(&self, request: Request) -> Result<Answer> {
        if let Some(group) = &self.group {
            return self.submit_for(group, request).await;
        }

        let store = self.queue.store(LIMITS)?.patient();
        let serve = |requests| until_written(requests, |requests| self.attempt(store, requests));
        let combiner = store.combiner(&units_key(&self.name));
        combiner.submit(request, serve).await
    }

    /// Applies the requests with at most one conditional write.
    async fn attempt(
        &self,
        store: Store<'_>,
        requests: Vec<Request>,
    ) -> Result<Attempt<Vec<Answer>, Vec<Request>>> {
        // The limit and its hold come with the same call. So a limit that was just set is known, and
        // waiters follow each change.
        let keys = [catalog_key(), usage_key(&self.name), units_key(&self.name)];
        let (mut records, clock) =
            try_join(store.read(&keys), store.clock().read(store, FRESH)).await?;
        let mut entry = Entry::<Units>::of(keys[2].clone(), records[2].take())?;
        let catalog: Catalog = decode(&keys[0], records[0].as_ref())?.unwrap_or_default();
        let hold: Option<Hold> = decode(&keys[1], records[1].as_ref())?;

        let terms = match self.terms(&catalog, hold, clock) {
            Ok(terms) => terms,
            Err(answer) => return Ok(Attempt::Done(vec![answer; requests.len()])),
        };

        entry.value.expire(terms.now);
        let before = entry.value.clone();
        // After a change from a month to a minute, the old units would otherwise count for a month.
        let window = &mut entry.value.window;
        if window.end() > Some(terms.until + LONGEST_WAIT) {
            window.end_by(terms.until);
        }
        let answers = terms.apply(&mut entry.value, &requests);
        if entry.value == before {
            return Ok(Attempt::Done(answers));
        }

        let write = entry.write().expires_in(entry.value.lifetime(terms.now));
        Ok(if store.write_one(write).await? {
            Attempt::Done(answers)
        } else {
            Attempt::Conflict(requests)
        })
    }

    fn terms(
        &self,
        catalog: &Catalog,
        hold: Option<Hold>,
        clock: Reading,
    ) -> Result<Terms, Answer> {
        let mut limits = catalog.for_worker(&self.queue.config().limits);
        let limit = limits.remove(&*self.name);
        let limit = limit.ok_or(Answer::Refused(Refusal::NoLimit))?;
        if limit.budget.is_some() {
            return Err(Answer::OtherKind);
        }
        let quota = limit.units.ok_or(Answer::Refused(Refusal::NoUnits))?;

        let now = clock.earliest() * MICROS_PER_MILLI;
        let latest = clock.latest(tokio::time::Instant::now()) * MICROS_PER_MILLI;
        let held_until = hold.and_then(|hold| hold.held_until);
        let held_until = held_until.map(|until| until * MICROS_PER_MILLI);

        Ok(Terms {
            limit: Arc::new(limit),
            quota,
            held_until: held_until.filter(|until| *until > now),
            now,
            until: latest + period(quota),
        })
    }

    pub(super) fn error(&self, refusal: Refusal) -> JobError {
        let name = &self.name;
        let allowed = match refusal {
            Refusal::NoLimit => "the name of a limit that is configured or set",
            Refusal::NoUnits => r#"a limit with `units`, such as `units = "60000/1m"`"#,
            Refusal::NoGroup => "a limit with `units`, since a budget needs a job with a `group`",
            Refusal::TooMany { needs, quota } => {
                return JobError::from(format!(
                    "this job needs {needs} units for one step, but limit `{name}` allows only \
                     {quota}: raise that, or make several requests in steps, one after the other"
                ));
            }
        };

        JobError::from(Error::Invalid {
            what: "limit",
            given: name.to_string(),
            allowed,
        })
    }
}

impl Terms {
    /// Applies corrections first, since they decide what the other requests can have.
    fn apply(&self, record: &mut Units, requests: &[Request]) -> Vec<Answer> {
        let period = period(self.quota);
        let mut refunds = Vec::new();
        for request in requests {
            match request {
                Request::Leave(token) => record.leave(*token),
                Request::Refund(refund) => refunds.push(&**refund),
                Request::Excess(units) => _ = record.window.add(*units, self.until, period),
                Request::Spend(_) => {}
            }
        }
        record.window.refund(refunds.into_iter(), period);

        let answer = |request: &Request| match request {
            Request::Spend(claim) => self.spend(record, *claim),
            _ => Answer::Noted,
        };
        requests.iter().map(answer).collect()
    }

    fn spend(&self, record: &mut Units, claim: Claim) -> Answer {
        let Claim { token, units, .. } = claim;
        let Self { quota, now, .. } = *self;

        let Some(turn) = record.turn(token, units, quota, now).max(self.held_until) else {
            record.leave(token);
            return Answer::Granted {
                until: record.window.add(units, self.until, period(quota)),
                limit: Arc::clone(&self.limit),
            };
        };

        let is_long = |time: u64| time > now + LONGEST_WAIT;
        if is_long(turn) && claim.needs > claim.units.max(quota.count().into()) {
            let needs = claim.needs;
            return Answer::Refused(Refusal::TooMany { needs, quota });
        }

        if claim.waits {
            if self.held_until.is_some_and(is_long) {
                return Answer::HeldForLong;
            }
            // A hold would also delay the earlier waiters, whose turns are near.
            if is_long(turn) && record.is_first(token) {
                return Answer::EmptyForLong;
            }

            // The turn may come sooner than planned. The waiter of a killed worker would then block
            // units for long.
            let latest = now + period(quota).min(LONGEST_WAIT);
            record.enlist(token, units, turn.min(latest), now);
        }

        // All waiters read at whole seconds, so those of one process share a call.
        let next_read = turn.min((now / POLL + 1) * POLL);
        let time_until = |time: u64| Duration::from_millis((time - now).div_ceil(MICROS_PER_MILLI));
        Answer::Wait {
            turn: time_until(turn),
            pause: time_until(next_read),
        }
    }
}
