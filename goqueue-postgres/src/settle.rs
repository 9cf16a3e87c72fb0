//! Extends and ends leases.

use std::{collections::HashSet, time::Duration};

use goqueue_core::{
    Result,
    driver::{Lease, LeaseOutcome, Settlement, Verdict},
};
use sqlx::postgres::PgRow;

use crate::{
    PostgresDriver,
    claim::{Delivery, keys},
    connections::column,
    groups,
    push::secs,
    sql,
};

impl PostgresDriver {
    pub(crate) async fn extend_leases(
        &self,
        leases: &[Lease],
        by: Duration,
    ) -> Result<Vec<LeaseOutcome>> {
        let (seqs, tokens) = keys(leases.iter());
        let extend = || {
            let leases = sqlx::query(sql::EXTEND)
                .bind(seqs.clone())
                .bind(tokens.clone());
            leases.bind(secs(by))
        };

        let rows = self.connections().rows("extend", extend).await?;
        outcomes(leases.iter(), &rows)
    }

    pub(crate) async fn restart_job(&self, lease: &Lease, body: &[u8]) -> Result<LeaseOutcome> {
        let (seqs, tokens) = keys([lease].into_iter());
        let restart = || {
            let lease = sqlx::query(sql::RESTART)
                .bind(seqs.clone())
                .bind(tokens.clone());
            lease.bind(body.to_vec())
        };

        let rows = self.connections().rows("restart", restart).await?;
        Ok(if rows.is_empty() {
            LeaseOutcome::Lost
        } else {
            LeaseOutcome::Done
        })
    }

    pub(crate) async fn settle_jobs(
        &self,
        settlements: &[Settlement],
    ) -> Result<Vec<LeaseOutcome>> {
        let leases = || settlements.iter().map(|one| &one.lease);
        let verdicts = || settlements.iter().map(|one| &one.verdict);
        let (seqs, tokens) = keys(leases());

        let left: Vec<_> = settlements.iter().map(groups::left_by).collect();
        let frees_places = left.iter().any(Option::is_some);
        let ack = if leases().filter_map(Delivery::of).any(|one| one.is_ordered) {
            sql::ACK_ORDERED
        } else {
            sql::ACK
        };

        let settle = || {
            if !frees_places && verdicts().all(|verdict| *verdict == Verdict::Ack) {
                return sqlx::query(ack).bind(seqs.clone()).bind(tokens.clone());
            }

            let delays: Vec<_> = verdicts().map(|verdict| delay(verdict).map(secs)).collect();
            let errors: Vec<_> = verdicts()
                .map(|verdict| error(verdict).map(storable))
                .collect();
            let reasons = verdicts().map(|verdict| match verdict {
                Verdict::Dead { reason, .. } => Some(reason.as_str()),
                _ => None,
            });
            let reasons: Vec<_> = reasons.collect();

            let statement = if frees_places {
                sql::SETTLE_GROUPS
            } else {
                sql::SETTLE
            };

            let leases = sqlx::query(statement)
                .bind(seqs.clone())
                .bind(tokens.clone());
            let settle = leases.bind(delays).bind(errors).bind(reasons);
            if frees_places {
                settle.bind(left.clone())
            } else {
                settle
            }
        };

        let rows = self.connections().rows("settle", settle).await?;

        for Settlement { lease, verdict } in settlements {
            let Some(&Delivery {
                is_ordered, place, ..
            }) = Delivery::of(lease).as_deref()
            else {
                continue;
            };

            if is_ordered || delay(verdict) == Some(Duration::ZERO) {
                // A job may be ready at its former place in the queue.
                self.scan_starts().rewind(&lease.queue, place);
            }

            if is_ordered || delay(verdict).is_some() {
                self.wake_soon([&lease.queue]);
            }
        }

        if frees_places {
            self.wake_soon(leases().map(|lease| &lease.queue));
        }

        outcomes(leases(), &rows)
    }
}

fn delay(verdict: &Verdict) -> Option<Duration> {
    match verdict {
        Verdict::Retry { delay, .. } | Verdict::Release { delay } => Some(*delay),
        Verdict::Ack | Verdict::Dead { .. } => None,
    }
}

fn error(verdict: &Verdict) -> Option<&str> {
    match verdict {
        Verdict::Retry { error, .. } | Verdict::Dead { error, .. } => Some(error),
        Verdict::Ack | Verdict::Release { .. } => None,
    }
}

/// Returns a text that the server accepts: without NUL.
pub(crate) fn storable(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// Returns which leases were valid, given the rows that were changed.
pub(crate) fn outcomes<'a>(
    leases: impl Iterator<Item = &'a Lease>,
    rows: &[PgRow],
) -> Result<Vec<LeaseOutcome>> {
    let key = |row| Ok((column::<i64>(row, "seq")?, column::<i64>(row, "token")?));
    let mut valid = rows.iter().map(key).collect::<Result<HashSet<_>>>()?;

    let outcome = |lease| {
        let delivery = Delivery::of(lease);
        if delivery.is_some_and(|one| valid.remove(&(one.seq, one.token))) {
            LeaseOutcome::Done
        } else {
            LeaseOutcome::Lost
        }
    };

    Ok(leases.map(outcome).collect())
}
