//! Changes some bytes of a record, with one round trip.

use std::fmt::Write;

use goqueue_core::driver::{Record, RecordPatch};

use crate::{
    clock::{self, NEVER},
    driver::Shared,
    error::Fault,
    row,
    sql::{BEGIN, COMMIT, Hex, Message, joined, sql},
};

impl Shared {
    pub(crate) async fn patch_record(&self, patch: &RecordPatch) -> Result<Option<Record>, Fault> {
        let expected = joined(&patch.expected, "", |text, (at, bytes)| {
            let from = at + 1;
            let length = bytes.len();
            write!(
                text,
                " AND SUBSTRING(value, {from}, {length}) = {}",
                Hex(bytes)
            )
        });

        // The new value alternates between unchanged parts and new bytes. `SUBSTRING` counts
        // from 1.
        let starts = patch.changes.iter().map(|(at, bytes)| at + bytes.len());
        let changes = [0].into_iter().chain(starts).zip(&patch.changes);
        let changes = joined(changes, "", |text, (start, (at, bytes))| {
            let from = start + 1;
            let length = at - start;
            write!(text, "SUBSTRING(value, {from}, {length}), {}, ", Hex(bytes))
        });

        let mut message = Message::new();
        message.add(BEGIN);
        let changed = message.add(sql!(
            "patch_record",
            self.settings.prefix,
            kind = Hex(patch.key.kind.as_bytes()),
            id = Hex(patch.key.id.as_bytes()),
            version = patch.record.version,
            value = Hex(&patch.record.value),
            never = NEVER,
            expires_in = clock::delay(patch.expires_in),
            is_expected = format!("LENGTH(value) >= {}{expected}", patch.end()),
            patched = format!("CONCAT({changes}SUBSTRING(value, {}))", patch.end() + 1)
        ));
        message.add(COMMIT);

        let answers = self.ask(|| message.clone()).await?;
        let value = |row| row::get::<&[u8]>(row, "value").map(|value| patch.result(value.to_vec()));
        answers[changed + 1].rows.first().map(value).transpose()
    }
}
