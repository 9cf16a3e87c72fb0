//! Continues a workflow by retrying its dead letters.

use super::Workflow;
use crate::{
    batch::records::{
        head::{CALLBACKS, Head},
        ledger::Ledger,
        marks::Mark,
    },
    error::Result,
    job::{JobId, QueueName, membership::Role},
};

impl Workflow {
    /// Continues this workflow: retries the dead letters of its jobs, and of the parts that they have
    /// added. Returns how many are back in their queues. The jobs that wait for them follow, and those
    /// that have succeeded do not run again.
    ///
    /// A dead letter stays if the workflow is cancelled, if a live job has its unique key, or if its
    /// deadline has passed.
    ///
    /// # Errors
    /// As for [`status`](Self::status), or the error of the backend.
    #[doc(alias("continue", "resume"))]
    pub async fn retry(&self) -> Result<u64> {
        let (ledger, head) = self.0.read().await?;
        let letters = ledger.letters_by_job(&head).await?;
        let letters = letters.into_iter().flat_map(|(_, letters)| letters);
        ledger.requeue(&Vec::from_iter(letters)).await
    }
}

impl Ledger {
    /// Returns the jobs of a workflow that have dead letters, of their own or of their parts. Each has
    /// its position in the graph.
    pub(super) async fn letters_by_job(
        &self,
        head: &Head,
    ) -> Result<Vec<(usize, Vec<(QueueName, JobId)>)>> {
        let mut all = Vec::new();
        if head.cancelled_at.is_some() {
            return Ok(all);
        }

        for at in CALLBACKS..head.dependents.0.len() {
            let mark = head.dependents.get(at);
            let mut letters = Vec::new();

            if mark == Mark::Dead {
                letters = self.letters_of(head, vec![Role::Dependent(at)]).await?;
            } else if mark.has_fanned_out() {
                let fan = self.fan(at);
                if let Some(own) = fan.head().await?.filter(|own| head.has_fan(own)) {
                    letters = fan.all_dead_letters(&own).await?;
                }
            }

            if !letters.is_empty() {
                all.push((at - CALLBACKS, letters));
            }
        }
        Ok(all)
    }
}
