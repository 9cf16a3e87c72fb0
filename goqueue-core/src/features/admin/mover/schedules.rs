//! Moves the schedules that were set at run time.
//!
//! They leave the source, since each worker that stays there would go on to enqueue their jobs.

use futures_util::future::join_all;

use super::{
    Mover,
    records::{Scope, json},
};
use crate::{
    driver::RecordWrite,
    error::{Error, Result},
};

impl Mover {
    pub(super) async fn move_schedules(
        &self,
        mut schedules: Vec<RecordWrite>,
        scope: &Scope,
    ) -> Result<()> {
        schedules.retain(|one| scope.has(json(one)["template"]["queue"].as_str().unwrap_or("")));
        let what = "schedules that were set at run time";
        if schedules.is_empty() || self.target_store(what).is_none() {
            return Ok(());
        }

        let moves = Vec::from_iter(schedules.iter().map(|one| self.move_schedule(one)));
        join_all(moves).await.into_iter().collect()
    }

    async fn move_schedule(&self, schedule: &RecordWrite) -> Result<()> {
        let (name, Some(record)) = (&schedule.key.id, &schedule.record) else {
            return Ok(());
        };

        let reason = match self.target.take_schedule(&self.source, name, record).await {
            Ok(true) => {
                self.report.lock().records += 1;
                return Ok(());
            }
            Ok(false) => "the target has another one with this name".into(),
            Err(error @ (Error::Record { .. } | Error::InvalidSetting { .. })) => error.to_string(),
            Err(error) => return Err(error),
        };

        self.not_carried(format!("schedule `{name}`: {reason}"));
        Ok(())
    }
}
