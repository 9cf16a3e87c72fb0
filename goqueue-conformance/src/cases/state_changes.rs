//! Patches of records, and announcements of changes.

use bytes::Bytes;
use futures_util::future::join_all;
use goqueue_core::driver::{
    Record, RecordKey, RecordPatch, RecordWrite, StateStore, WriteCondition,
};
use tokio::time::{Instant, timeout};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, FAR},
};

const NO_STORE: &str = "the backend has no state store";

type Parts<'a> = &'a [(usize, &'static [u8])];

fn key() -> RecordKey {
    RecordKey::new("test", "a")
}

fn patch(new: &'static [u8], expected: Parts<'_>, changes: Parts<'_>) -> RecordPatch {
    let owned = |parts: Parts<'_>| {
        Vec::from_iter(
            parts
                .iter()
                .map(|(at, bytes)| (*at, Bytes::from_static(bytes))),
        )
    };

    let mut patch = RecordPatch::new(key(), Record::new(new), FAR);
    (patch.expected, patch.changes) = (owned(expected), owned(changes));
    patch
}

async fn read(store: &dyn StateStore) -> Option<Record> {
    store.read(vec![key()]).await.expect("read").remove(0)
}

/// Applies a patch, and checks that the record then has `value`. If `value` is `None`, the patch
/// must change nothing.
async fn check(store: &dyn StateStore, what: &str, patch: RecordPatch, value: Option<&[u8]>) {
    let before = read(store).await;
    let expected = value.map(|value| patch.result(value.to_vec()));
    let returned = store.patch(patch).await.expect("patch");
    promise!(returned == expected, "{what} returns {expected:?}"; "{returned:?}");

    let stored = read(store).await;
    let expected = expected.or(before);
    promise!(stored == expected, "{what} leaves {expected:?}"; "{stored:?}");
}

pub(crate) async fn a_patch_changes_a_record_that_is_as_expected(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let Some(store) = client.driver.state() else {
        return not_applicable(NO_STORE);
    };

    let first = || patch(b"ab\xffd\0 f", &[(0, b"x")], &[(0, b"y")]);
    check(store, "a patch of no record", first(), Some(b"ab\xffd\0 f")).await;

    let refused: [(&str, Parts<'_>, Parts<'_>); 5] = [
        (
            "one of two wrong parts",
            &[(0, b"a"), (3, b"x")],
            &[(0, b"y")],
        ),
        ("another case", &[(0, b"A")], &[(0, b"y")]),
        ("a space after the end", &[(6, b"f ")], &[(0, b"y")]),
        ("a part after the end", &[(9, b"f")], &[(0, b"y")]),
        ("a change after the end", &[], &[(0, b"y"), (6, b"yy")]),
    ];
    for (what, expected, changes) in refused {
        check(store, what, patch(b"", expected, changes), None).await;
    }

    let some = patch(
        b"",
        &[(0, b"a"), (2, b"\xffd")],
        &[(1, b"\xfe"), (3, b"12")],
    );
    check(store, "a patch", some, Some(b"a\xfe\xff12 f")).await;
    let ends = patch(b"", &[], &[(0, b"<"), (1, b"<"), (6, b">")]);
    check(store, "a patch of both ends", ends, Some(b"<<\xff12 >")).await;

    let mut brief = patch(b"", &[], &[]);
    brief.expires_in = b.lease();
    let since = Instant::now();
    store.patch(brief).await.expect("patch");
    let is_gone = async || read(store).await.is_none();
    b.until_after(since, b.lease(), "the record expires", is_gone)
        .await;
    check(
        store,
        "a patch after the expiry",
        first(),
        Some(b"ab\xffd\0 f"),
    )
    .await;

    let deletion = RecordWrite::new(key(), WriteCondition::Always, None);
    store.write(vec![deletion]).await.expect("write");
    check(
        store,
        "a patch after a deletion",
        first(),
        Some(b"ab\xffd\0 f"),
    )
    .await;
}

pub(crate) async fn concurrent_patches_are_not_lost(h: &dyn Harness) {
    const CALLERS: usize = 24;

    let b = Bench::new(h).await;
    let clients = [b.client(), b.another().await];
    let stores = Vec::from_iter(clients.iter().filter_map(|client| client.driver.state()));
    if stores.is_empty() {
        return not_applicable(NO_STORE);
    }

    let set = async |at: usize| {
        let mut own = [b'-'; CALLERS];
        own[at] = b's';

        // Only the default implementation of `patch` needs retries. Each failure means that another
        // caller has succeeded, so `CALLERS` tries are enough.
        for _ in 0..CALLERS {
            let mut patch = patch(b"", &[(at, b"-")], &[(at, b"s")]);
            patch.record = Record::new(own.to_vec());
            if let Some(record) = stores[at % 2].patch(patch).await.expect("patch") {
                return String::from_utf8_lossy(&record.value).matches('s').count();
            }
        }
        0
    };

    let mut seen = join_all((0..CALLERS).map(set)).await;
    seen.sort_unstable();
    promise!(seen == Vec::from_iter(1..=CALLERS), "each caller sees the changes of all earlier ones"; "{seen:?}");
}

pub(crate) async fn an_announcement_reaches_all_subscribers(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let other = b.another().await;
    let (Some(store), Some(other)) = (client.driver.state(), other.driver.state()) else {
        return not_applicable(NO_STORE);
    };

    let mut subscriptions = Vec::new();
    for store in [store, other] {
        subscriptions.extend(store.announcements().await.expect("subscribe"));
    }

    let text = format!("{:04000x}", Record::new("").version);
    store
        .announce_changes(text.clone())
        .await
        .expect("announce");

    if subscriptions.is_empty() {
        return not_applicable("the state store has no announcements");
    }
    for mut texts in subscriptions {
        // Other users of the server may announce too.
        let find = async { while texts.next().await.expect("the subscription lasts") != text {} };
        let found = timeout(b.patience(), find).await;
        promise!(found.is_ok(), "the longest text arrives whole"; "it did not");
    }
}
