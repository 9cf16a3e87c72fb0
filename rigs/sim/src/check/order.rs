//! Jobs of an ordering key run one at a time and in order, and a unique key has one job.

use std::collections::BTreeMap;

use goqueue::driver::UniqueCapability;

use super::{
    Found, at,
    exceptions::Exception::*,
    model::{Life, Model, Pass, Place},
};
use crate::history::Told;

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for life in model
        .lives
        .iter()
        .filter(|life| life.runs().next().is_some())
    {
        model
            .order_key(life)
            .inspect(|key| keys.entry(*key).or_default().push(life));
    }
    for lives in keys.values() {
        for (number, one) in lives.iter().enumerate() {
            for other in lives[number + 1..]
                .iter()
                .filter(|other| other.key != one.key && !model.may_be_parted(one, other))
            {
                check_pair(model, one, other, found);
            }
        }
    }
    if model.history.can.unique == UniqueCapability::Exact {
        model
            .lives
            .iter()
            .for_each(|life| check_unique(model, life, found));
    }
}

/// Returns whether one job was certainly enqueued before another, which was offered after it.
pub(super) fn is_before(model: &Model<'_>, one: &Life<'_>, other: &Life<'_>) -> bool {
    let is_stored = matches!(one.told, Some((_, Told::Stored)))
        || one.pushes.iter().any(|(_, told)| *told == Told::Stored);
    let is_same_call = (one.creator, one.place, other.place)
        == (other.creator, Place::Alone, Place::Alone)
        && !one.is_requeued
        && model.parent_of(one).is_none();
    let is_earlier = one.stored_by().is_some_and(|at| at < other.offered.0);
    // A job that goes directly may overtake one in the outbox. One that waits for its unique key
    // takes its place when it gets the key.
    let keeps_place = (!one.outbox || other.outbox) && !model.may_await_key(one);
    is_stored && (is_same_call || is_earlier) && keeps_place
}

/// `one` was offered first.
fn check_pair(model: &Model<'_>, one: &Life<'_>, other: &Life<'_>, found: &mut Found) {
    let is_hit = |run: &Pass| model.is_disturbed(run.pid, run.period());
    for (run, next) in one
        .runs()
        .flat_map(|run| other.runs().map(move |next| (run, next)))
    {
        let overlaps = run.start < next.end && next.start < run.end;
        let is_reversed = next.start < run.start && is_before(model, one, other);
        if (overlaps || (is_reversed && !model.excuses_copy(one)))
            && !model.excuses(RunsWithoutLease, is_hit(run) || is_hit(next))
        {
            let rule = if overlaps {
                "key runs twice at once"
            } else {
                "out of order"
            };
            let text = format!(
                "{:?} started at {}, and {:?} at {}",
                one.key,
                at(run.start),
                other.key,
                at(next.start)
            );
            return found.add(rule, text);
        }
    }
}

fn check_unique(model: &Model<'_>, life: &Life<'_>, found: &mut Found) {
    let Some((stored, Told::Stored)) = life.told.as_ref().filter(|_| life.place == Place::Alone)
    else {
        return;
    };
    if life.outbox || model.rivals(life).chain([life]).any(|one| one.spec.replace) {
        return;
    }
    // Its first start has freed the key for good.
    if life.is_requeued && life.spec.until_started {
        return;
    }
    for other in model
        .rivals(life)
        .filter(|other| !other.outbox && other.batch.is_none() && is_before(model, other, life))
    {
        let is_later = |run: &&Pass| {
            run.start > *stored
                && !model.excuses(RunsWithoutLease, model.is_disturbed(run.pid, run.period()))
        };
        // Such a job frees its key when a worker is about to start it.
        let may_have_started = other.spec.until_started
            && (model.history.is_real || model.was_reserved(other, *stored));
        if other.offered.0 < life.offered.0
            && !may_have_started
            && other.runs().any(|run| is_later(&run))
            && !model.excuses_copy(other)
        {
            let text = format!(
                "{:?} was stored at {}, while {:?} had its key",
                life.key,
                at(*stored),
                other.key
            );
            found.add("unique key twice", text);
        }
    }
}
