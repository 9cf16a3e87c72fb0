//! Uses of the expiry of records.

use std::{iter, time::Duration};

use crate::{
    driver::{Record, RecordKey, RecordWrite, StateStore, WriteCondition, WriteOutcome},
    error::Result,
};

/// The number of records per call.
const CHUNK: usize = 100;
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Lets those of these records that exist expire after `keep`. Leaves one alone that is changed at the same time.
pub(crate) async fn renew(
    store: &dyn StateStore,
    keys: Vec<RecordKey>,
    keep: Duration,
) -> Result<()> {
    let again = |(key, stored): (&RecordKey, Option<Record>)| {
        let Record { version, value } = stored?;
        Some(RecordWrite {
            expires_in: Some(keep),
            ..RecordWrite::new(
                key.clone(),
                WriteCondition::Version(version),
                Some(Record::new(value)),
            )
        })
    };
    for keys in keys.chunks(CHUNK) {
        let records = store.read(keys.to_vec()).await?;
        let writes = Vec::from_iter(iter::zip(keys, records).filter_map(again));
        if !writes.is_empty() {
            store.write(writes).await?;
        }
    }
    Ok(())
}

/// Returns true to one caller a day, for work that is too large for every worker to do.
pub(crate) async fn take_daily_turn(store: &dyn StateStore, work: String) -> Result<bool> {
    let record = Some(Record::new(b"{}".to_vec()));
    let write = RecordWrite {
        expires_in: Some(DAY),
        ..RecordWrite::new(RecordKey::new("turn", work), WriteCondition::Absent, record)
    };
    Ok(store.write(vec![write]).await? == [WriteOutcome::Done])
}

/// Gives no caller a turn for this long, after the work of one was completed.
pub(crate) async fn end_turn(store: &dyn StateStore, work: String, pause: Duration) -> Result<()> {
    renew(store, vec![RecordKey::new("turn", work)], pause).await
}
