//! Changes some bytes of a record, with one statement.

use bytes::Bytes;
use goqueue_core::{
    Result,
    driver::{Record, RecordPatch},
};

use crate::{PostgresDriver, connections::column, push::secs};

impl PostgresDriver {
    pub(crate) async fn patch_record(&self, patch: &RecordPatch) -> Result<Option<Record>> {
        let statement = || {
            let ends = patch.changes.iter().map(|(at, new)| place(at + new.len()));
            let starts = [0].into_iter().chain(ends).take(patch.changes.len());
            let (expected_at, expected) = split(&patch.expected);
            let (changed_at, changes) = split(&patch.changes);

            sqlx::query(sql!("patch_record"))
                .bind(patch.key.kind)
                .bind(&*patch.key.id)
                .bind(patch.record.version.cast_signed())
                .bind(&patch.record.value[..])
                .bind(secs(patch.expires_in))
                .bind(expected_at)
                .bind(expected)
                .bind(Vec::from_iter(starts))
                .bind(changed_at)
                .bind(changes)
                .bind(place(patch.end()))
        };

        let rows = self.connections().rows("write records", statement).await?;
        let value = |row| column::<Vec<u8>>(row, "value").map(|value| patch.result(value));
        rows.first().map(value).transpose()
    }
}

fn place(at: usize) -> i32 {
    i32::try_from(at).unwrap_or(i32::MAX)
}

fn split(parts: &[(usize, Bytes)]) -> (Vec<i32>, Vec<&[u8]>) {
    parts
        .iter()
        .map(|(at, bytes)| (place(*at), &bytes[..]))
        .unzip()
}
