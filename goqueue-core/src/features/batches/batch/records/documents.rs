//! Values that never change and may be larger than a record: waiting jobs, and the graph of a
//! workflow.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    kinds,
    ledger::{CHUNK, Ledger},
};
use crate::{
    driver::RecordKey,
    error::{Error, Result},
    store::Write,
};

/// The bytes of JSON per record. Escaping at most doubles them.
pub(crate) const PART: usize = 30 * 1024;

#[derive(Serialize, Deserialize)]
struct Part {
    parts: usize,
    text: String,
}

fn part_key(key: &RecordKey, part: usize) -> RecordKey {
    match part {
        0 => key.clone(),
        _ => kinds::DOCUMENT.key(format!("{}/{part}", key.id)),
    }
}

/// Returns the writes of a document. The types of documents have nothing that cannot be encoded.
pub(crate) fn document(key: &RecordKey, value: &impl Serialize) -> Vec<Write> {
    let json = serde_json::to_string(value).unwrap_or_default();
    let parts = json.len().div_ceil(PART);
    let start = |part| json.floor_char_boundary(part * PART);

    let write = |part| {
        let text = json[start(part)..start(part + 1)].into();
        Write::insert(part_key(key, part), &Part { parts, text })
    };
    (0..parts).map(write).collect()
}

impl Ledger {
    /// Returns `None` for a document that is deleted, or partly so.
    pub(crate) async fn read_documents<T: DeserializeOwned>(
        &self,
        keys: &[RecordKey],
    ) -> Result<Vec<Option<T>>> {
        let mut documents = Vec::with_capacity(keys.len());
        let firsts = self.store()?.get_all::<Part>(keys).await?;
        for (key, first) in keys.iter().zip(firsts) {
            let damaged = |source| Error::Record {
                record: format!("{} {}", key.kind, key.id),
                source,
            };
            let Some(Part { parts, text }) = first else {
                documents.push(None);
                continue;
            };

            let rest: Vec<_> = (1..parts).map(|part| part_key(key, part)).collect();
            let mut rest = self.store()?.get_all::<Part>(&rest).await?.into_iter();
            let text = rest.try_fold(text, |text, part| Some(text + &part?.text));

            let document = text.map(|text| serde_json::from_str(&text)).transpose();
            documents.push(document.map_err(damaged)?);
        }

        Ok(documents)
    }

    pub(crate) async fn delete_documents(&self, keys: &[RecordKey]) -> Result<()> {
        for keys in keys.chunks(CHUNK) {
            let firsts = self.store()?.get_all::<Part>(keys).await?;
            let mut all = Vec::new();
            for (key, first) in keys.iter().zip(firsts) {
                // The first part goes last, since it tells how many parts there are.
                let parts = first.map_or(0, |first| first.parts);
                all.extend((0..parts).rev().map(|part| part_key(key, part)));
            }

            self.store()?.forget(&all).await?;
        }
        Ok(())
    }
}
