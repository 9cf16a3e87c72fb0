//! Tells under which encryption keys the payloads, outputs, steps, errors and logs of finished jobs are stored.
//!
//! A *label* names one key or codec that a value was encoded with. Each encoded value begins with
//! its labels (`codec/encoded.rs`).

use super::{
    query::{CHUNK, READ},
    run::Details,
};
use crate::{
    codec::{Encoded, labels_of_texts},
    driver::RunPosition,
    error::Result,
    queue::Queue,
};

impl Queue {
    /// Returns the labels of the encoded values of some runs before a position, and the position to
    /// continue at. Each string has the labels of one value, separated by commas. Pass `None` to
    /// begin at the newest run; a returned `None` means that no run is left.
    pub(crate) async fn labels_of_runs(
        &self,
        before: Option<RunPosition>,
    ) -> Result<(Vec<String>, Option<RunPosition>)> {
        let store = self.finished_store().await?;
        let before = before.unwrap_or(RunPosition::new(RunPosition::MAX, 0));
        let list = store.list_runs(None, before, CHUNK);
        let heads = self.within_deadline(READ, list).await?;

        let ids = Vec::from_iter(heads.iter().map(|run| run.id));
        let mut labels = Vec::new();
        for run in self.last_runs(&ids).await?.into_values().flatten() {
            // Runs are read by job, so some belong to other pages and would be counted twice.
            if !heads.contains(&run.head) {
                continue;
            }

            // `Runs::new` has the same fallback, so no reader decodes the values of a run with
            // unreadable details, or needs their keys.
            let details: Details = serde_json::from_str(&run.details).unwrap_or_default();
            let of_steps = details.steps.iter().filter_map(|step| step.encoded());
            labels.extend(of_steps.map(|encoded| encoded.labels().to_owned()));
            labels.extend(labels_of_texts(&run.details).map(String::from));

            let payload = run.payload.filter(|_| details.payload_is_encoded);
            let output = run.output.filter(|_| details.output_is_encoded);
            for bytes in payload.into_iter().chain(output) {
                let encoded = Encoded::from(String::from_utf8_lossy(&bytes).into_owned());
                labels.push(encoded.labels().to_owned());
            }
        }

        Ok((labels, heads.last().map(|run| run.position)))
    }
}
