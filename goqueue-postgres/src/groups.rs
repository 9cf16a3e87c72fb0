//! Limits the concurrency of groups. A group has as many *places* as its concurrency, and only a
//! job with a place may run. `0006_routes.sql` has the storage and the rules.
//!
//! A job joins its group when it is due: at its push, or when a claim finds it without a place. So
//! any code may make a job ready, and the limit of the group still holds.

use goqueue_core::{
    QueueName, Result,
    driver::{NewJob, Settlement},
    job::Route,
};

use crate::{PostgresDriver, claim::Delivery, claimed::Claimed, sql};

/// Returns the group in which a settlement frees a place.
pub(crate) fn left_by(Settlement { lease, verdict }: &Settlement) -> Option<String> {
    let delivery = Delivery::of(lease).filter(|one| !one.is_ordered)?;
    let group = delivery
        .group
        .filter(|group| !group.keeps_place_under(lease, verdict))?;
    Some(format!("{} {}", lease.queue, group.id))
}

impl PostgresDriver {
    /// Blocks the new jobs that get no place, so that claims do not have to scan past them.
    pub(crate) async fn join_pushed(&self, jobs: &[NewJob]) {
        let joins = |job: &&NewJob| job.delay.is_zero() && Route::of(&job.body).group.is_some();
        let ids: Vec<_> = jobs
            .iter()
            .filter(joins)
            .map(|job| job.id.to_string())
            .collect();

        let join = || sqlx::query(sql!("join_pushed")).bind(ids.clone());
        if !ids.is_empty()
            && let Err(error) = self.connections().rows("push", join).await
        {
            tracing::debug!(%error, "failed to add jobs to their groups; claims will");
        }
    }

    /// Takes back the claimed jobs that have no place in their groups, and returns their row
    /// numbers.
    pub(crate) async fn join_claimed(
        &self,
        queue: &QueueName,
        jobs: &[Claimed],
        token: i64,
    ) -> Result<Vec<i64>> {
        let mut seqs = Vec::new();
        let mut first = f64::INFINITY;
        for job in jobs {
            if job.group.is_some() && !(job.has_key || job.is_ordered) {
                seqs.push(job.seq);
                first = first.min(job.due);
            }
        }
        if seqs.is_empty() {
            return Ok(seqs);
        }

        let join = || {
            sqlx::query(sql::JOIN_CLAIMED)
                .bind(seqs.clone())
                .bind(token)
                .bind(queue.as_str())
                .bind(first)
        };

        match self.connections().rows("claim", join).await {
            Ok(_) => self.scan_starts().reset([queue]),
            Err(error) if seqs.len() == jobs.len() => return Err(error),
            // The other jobs of the claim are leased, so they have to be delivered despite the
            // error.
            Err(error) => {
                tracing::warn!(%error, "failed to add jobs to their groups; they run when their leases expire");
            }
        }

        Ok(seqs)
    }
}
