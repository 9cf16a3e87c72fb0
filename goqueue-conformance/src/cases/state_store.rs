//! The records that processes share: conditional writes, expiry, and times to wake.

use std::time::Duration;

use goqueue_core::driver::{
    MAX_RECORD, PageRequest, Record, RecordKey, RecordWrite, StateStore, WriteCondition,
    WriteOutcome,
};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Client, FAR},
};

/// Returns the store of the driver, or ends the case if there is none. The cases about pauses,
/// cancellations, schedules and results check that these are then refused.
macro_rules! store {
    ($client:expr) => {
        match $client.driver.state() {
            Some(store) => store,
            None => return not_applicable("the backend has no state store"),
        }
    };
}

fn key(id: &str) -> RecordKey {
    RecordKey::new("test", id)
}

fn put(id: &str, value: &str, condition: WriteCondition) -> RecordWrite {
    let record = Record::new(value.as_bytes().to_vec());
    RecordWrite::new(key(id), condition, Some(record))
}

async fn write(store: &dyn StateStore, write: RecordWrite) -> WriteOutcome {
    let outcomes = store.write(vec![write]).await;
    let outcomes = outcomes.unwrap_or_else(|error| panic!("write failed: {error}"));
    promise!(outcomes.len() == 1, "one write has one outcome"; "{outcomes:?}");
    outcomes[0]
}

async fn read(store: &dyn StateStore, id: &str) -> Option<Record> {
    let records = store.read(vec![key(id)]).await;
    let mut records = records.unwrap_or_else(|error| panic!("read failed: {error}"));
    promise!(records.len() == 1, "one key has one record"; "{records:?}");
    records.remove(0)
}

async fn value(store: &dyn StateStore, id: &str) -> Option<String> {
    let record = read(store, id).await?;
    Some(String::from_utf8_lossy(&record.value).into_owned())
}

pub(crate) async fn records_are_read_as_written(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let other = b.another().await;
    let (store, other) = (store!(client), store!(other));

    let long = "x".repeat(200);
    let ids = ["a", "A", "a ", "á", "a/b:{c}%_*?", long.as_str()];
    let body = |n: usize| match n {
        0 => Vec::new(),
        1 => (0..=255).collect(),
        2 => vec![0xff; MAX_RECORD],
        n => vec![n as u8],
    };

    let written: Vec<_> = (0..ids.len()).map(|n| Record::new(body(n))).collect();
    let writes = ids.iter().zip(&written).map(|(id, record)| {
        let record = Some(record.clone());
        RecordWrite::new(key(id), WriteCondition::Absent, record)
    });
    let outcomes = store.write(writes.collect()).await;
    promise!(
        matches!(&outcomes, Ok(outcomes) if *outcomes == [WriteOutcome::Done; 6]),
        "six records with different ids are stored"; "{outcomes:?}"
    );

    let mut keys: Vec<_> = ids.iter().map(|id| key(id)).collect();
    keys.push(key("missing"));
    keys.push(RecordKey::new("other", "a"));
    let read = other.read(keys).await.expect("the backend is reachable");
    let expected: Vec<_> = written.into_iter().map(Some).chain([None, None]).collect();
    promise!(
        read == expected,
        "another client reads the six records, and none for two other keys"; "{read:?}"
    );
}

pub(crate) async fn a_write_depends_on_its_condition(h: &dyn Harness) {
    use WriteCondition::{Absent, Always, Version};

    let b = Bench::new(h).await;
    let client = b.client();
    let store = store!(client);
    let expect = async |what: &str, condition, expected: WriteOutcome| {
        let outcome = write(store, put("a", what, condition)).await;
        promise!(outcome == expected, "{what} is {expected:?}"; "{outcome:?}");
    };

    expect(
        "changing a missing record",
        Version(7),
        WriteOutcome::Conflict,
    )
    .await;
    expect("creating a record", Absent, WriteOutcome::Done).await;
    expect("creating it again", Absent, WriteOutcome::Conflict).await;

    let first = read(store, "a").await.expect("the record exists").version;
    expect("changing its version", Version(first), WriteOutcome::Done).await;
    expect(
        "changing a former version",
        Version(first),
        WriteOutcome::Conflict,
    )
    .await;
    expect("changing any version", Always, WriteOutcome::Done).await;

    let found = value(store, "a").await;
    promise!(
        found.as_deref() == Some("changing any version"),
        "the record has the value of the last write that took effect"; "{found:?}"
    );

    let delete = |condition| RecordWrite::new(key("a"), condition, None);
    let outcome = write(store, delete(Version(first))).await;
    promise!(outcome == WriteOutcome::Conflict, "deleting a former version is refused"; "{outcome:?}");
    for time in ["first", "second"] {
        let outcome = write(store, delete(Always)).await;
        promise!(outcome == WriteOutcome::Done, "the {time} deletion is done"; "{outcome:?}");
    }
    promise!(read(store, "a").await.is_none(), "the record is gone"; "it exists");
}

pub(crate) async fn a_repeated_write_is_done(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let store = store!(client);

    let create = put("a", "one", WriteCondition::Absent);
    for time in ["first", "repeated"] {
        let outcome = write(store, create.clone()).await;
        promise!(outcome == WriteOutcome::Done, "the {time} write is done"; "{outcome:?}");
    }

    let version = read(store, "a").await.expect("the record exists").version;
    let change = put("a", "two", WriteCondition::Version(version));
    for time in ["first", "repeated"] {
        let outcome = write(store, change.clone()).await;
        promise!(outcome == WriteOutcome::Done, "the {time} change is done"; "{outcome:?}");
    }
}

/// Clients add one to the same record, each with the version that it has read.
pub(crate) async fn concurrent_changes_are_not_lost(h: &dyn Harness) {
    const WRITERS: usize = 8;
    const CHANGES: usize = 10;

    let b = Bench::new(h).await;
    let client = b.client();
    let other = b.another().await;
    store!(client);

    let mut writers = JoinSet::new();
    for n in 0..WRITERS {
        let client = if n % 2 == 0 {
            client.clone()
        } else {
            other.clone()
        };
        writers.spawn(async move {
            for _ in 0..CHANGES {
                while !add_one(&client).await {}
            }
        });
    }
    writers.join_all().await;

    let sum = value(store!(client), "sum").await;
    promise!(
        sum.as_deref() == Some("80"),
        "{WRITERS} clients that each add one {CHANGES} times get 80"; "{sum:?}"
    );
}

async fn add_one(client: &Client) -> bool {
    let store = client.driver.state().expect("the driver has a store");
    let found = read(store, "sum").await;
    let (sum, condition) = match &found {
        None => (0, WriteCondition::Absent),
        Some(record) => {
            let text = std::str::from_utf8(&record.value).expect("a number");
            let sum: usize = text.parse().expect("a number");
            (sum, WriteCondition::Version(record.version))
        }
    };

    let next = (sum + 1).to_string();
    write(store, put("sum", &next, condition)).await == WriteOutcome::Done
}

pub(crate) async fn a_record_expires(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let store = store!(client);

    for round in ["first", "second"] {
        let record = RecordWrite {
            expires_in: Some(b.lease()),
            ..put("a", round, WriteCondition::Absent)
        };
        let since = Instant::now();
        let outcome = write(store, record).await;
        promise!(
            outcome == WriteOutcome::Done,
            "the {round} record can be created, since there is none"; "{outcome:?}"
        );

        b.until_after(since, b.lease(), "the record expires", async || {
            read(store, "a").await.is_none()
        })
        .await;
    }

    client.upkeep().await;
    let lasting = write(store, put("a", "lasting", WriteCondition::Absent)).await;
    promise!(lasting == WriteOutcome::Done, "a record can follow an expired one"; "{lasting:?}");

    b.elapse(b.lease() * 2).await;
    client.upkeep().await;
    promise!(read(store, "a").await.is_some(), "a record without an expiry stays"; "it is gone");
}

pub(crate) async fn a_due_record_goes_to_one_caller(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let other = b.another().await;
    let (store, other) = (store!(client), store!(other));

    let hold = FAR;
    let wakes = |id, after| RecordWrite {
        wakes_in: Some(after),
        ..put(id, id, WriteCondition::Always)
    };
    write(store, wakes("now", Duration::ZERO)).await;
    write(store, wakes("later", FAR * 2)).await;
    write(store, put("never", "never", WriteCondition::Always)).await;

    let keys = || ["now", "later", "never", "missing"].map(key).to_vec();
    let due = async |store: &dyn StateStore, when: &str, expected: [bool; 4]| {
        let due = store.due(keys(), hold).await;
        let due = due.unwrap_or_else(|error| panic!("due failed: {error}"));
        let found: Vec<_> = due.records.iter().map(Option::is_some).collect();
        promise!(found == expected, "{when}, the records that are due are {expected:?}"; "{found:?}");
        due
    };

    let first = due(store, "at first", [true, false, false, false]).await;
    promise!(
        first.next.is_some_and(|next| next <= hold),
        "the next record is due when the held one returns, within {hold:?}"; "{:?}", first.next
    );
    due(other, "while a caller has it", [false; 4]).await;

    let mut since = Instant::now();
    write(store, wakes("now", b.lease())).await;
    for what in [
        "a record with a new time is due",
        "a held record is due again",
    ] {
        b.until_after(since, b.lease(), what, async || {
            since = Instant::now();
            let due = other.due(keys(), b.lease()).await;
            due.expect("the backend is reachable").records[0].is_some()
        })
        .await;
    }
}

/// Several clients ask for the same due records at the same time.
pub(crate) async fn concurrent_callers_share_the_due_records(h: &dyn Harness) {
    const RECORDS: usize = 20;

    let b = Bench::new(h).await;
    let client = b.client();
    let other = b.another().await;
    let store = store!(client);

    let ids: Vec<_> = (0..RECORDS).map(|n| n.to_string()).collect();
    for id in &ids {
        let due = RecordWrite {
            wakes_in: Some(Duration::ZERO),
            ..put(id, "due", WriteCondition::Always)
        };
        write(store, due).await;
    }

    let mut callers = JoinSet::new();
    for n in 0..8 {
        let client = if n % 2 == 0 {
            client.clone()
        } else {
            other.clone()
        };
        let mut keys: Vec<_> = ids.iter().map(|id| key(id)).collect();
        keys.rotate_left(n);

        callers.spawn(async move {
            let store = client.driver.state().expect("the driver has a store");
            let due = store.due(keys, FAR).await;
            let due = due.unwrap_or_else(|error| panic!("due failed: {error}"));
            due.records.iter().flatten().count()
        });
    }

    let counts = callers.join_all().await;
    promise!(
        counts.iter().sum::<usize>() == RECORDS,
        "each of {RECORDS} due records goes to one of 8 callers"; "they got {counts:?}"
    );
}

pub(crate) async fn records_are_listed_in_pages(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let store = store!(client);

    for id in ["c", "a", "e", "b", "d"] {
        write(store, put(id, id, WriteCondition::Always)).await;
    }
    let expiring = RecordWrite {
        expires_in: Some(FAR),
        ..put("bb", "expiring", WriteCondition::Always)
    };
    write(store, expiring).await;
    write(
        store,
        RecordWrite::new(key("d"), WriteCondition::Always, None),
    )
    .await;

    let mut ids = Vec::new();
    let mut page = PageRequest::first(2);
    loop {
        let found = store.list("test", page).await;
        let found = found.unwrap_or_else(|error| panic!("list failed: {error}"));
        promise!(found.items.len() <= 2, "a page has at most two records"; "{found:?}");
        ids.extend(found.items.into_iter().map(|(id, _)| id));

        let Some(next) = found.next else { break };
        page = PageRequest {
            limit: 2,
            after: Some(next),
        };
    }

    promise!(
        ids == ["a", "b", "c", "e"],
        "the pages list the records that never expire, by id"; "{ids:?}"
    );

    let others = store.list("other", PageRequest::first(2)).await;
    promise!(
        matches!(&others, Ok(page) if page.items.is_empty() && page.next.is_none()),
        "there are no records of another kind"; "{others:?}"
    );
}
