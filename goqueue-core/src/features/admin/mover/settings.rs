//! Carries what an operator has set: limits, holds, pauses, cancelled job names, and the state of
//! schedules.
//!
//! The source keeps them, for the jobs that stay. The target notes each one that it has got, so
//! that a repeated move does not bring back what was undone there.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;

use super::{
    Mover,
    records::{Scope, json},
};
use crate::{
    driver::{Record, RecordWrite, WriteCondition},
    error::{Error, Result, capability},
    job::{QueueName, hash_key},
    limit::LimitInfo,
    remote::kinds::CALLBACK_KEY,
    store::{Labels, OnMove, Owner, RecordKind, Setting, Write},
};

/// How long the target knows that it has got a setting.
const NOTED_FOR: Duration = Duration::from_secs(30 * 86_400);

/// The note of a target that it has got a setting.
pub(crate) const MOVED: RecordKind = RecordKind {
    name: "moved",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// What has become of a setting.
enum Carried {
    Yes,
    /// It is of no interest to the operator.
    Silently,
    No(String),
}

/// Turns an error that a repeat would not fix into a reason.
fn or_reason(done: Result<()>) -> Result<Carried> {
    match done {
        Ok(()) => Ok(Carried::Yes),
        Err(
            error @ (Error::Config(_)
            | Error::Invalid { .. }
            | Error::InvalidSetting { .. }
            | Error::Record { .. }),
        ) => Ok(Carried::No(error.to_string())),
        Err(error) => Err(error),
    }
}

impl Mover {
    /// Awaits `carry`, unless the target has got this version of a setting before.
    async fn once(
        &self,
        what: String,
        version: &str,
        carry: impl Future<Output = Result<Carried>>,
    ) -> Result<()> {
        let Some(target) = self.target_store(&what) else {
            return Ok(());
        };

        let key = MOVED.key(format!("{:032x}", hash_key(&format!("{what} {version}"))));
        if target.read_one(&key).await?.is_some() {
            return Ok(());
        }

        match carry.await? {
            Carried::Yes => self.report.lock().carried.push(what),
            Carried::Silently => {}
            Carried::No(reason) => {
                self.not_carried(format!("{what}: {reason}"));
                return Ok(());
            }
        }

        let note = Write::raw(key, WriteCondition::Always, Some(Record::new("{}")));
        target.write_one(note.expires_in(NOTED_FOR)).await.map(drop)
    }

    /// Carries the limits that were set at run time. Returns the names of all limits of the queues
    /// that move.
    pub(super) async fn carry_limits(&self, scope: &Scope) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let limits = match self.source.limits().await {
            Err(error @ Error::Record { .. }) => {
                self.not_carried(format!("limits: {error}"));
                Vec::new()
            }
            limits => limits?,
        };

        for info in limits {
            let name = &info.name;
            let queues = &info.limit.queues;
            if !queues.iter().any(|queue| scope.has(queue)) {
                continue;
            }

            if !queues.iter().all(|queue| scope.has(queue)) {
                self.not_carried(format!(
                    "the shared count of limit `{name}`: some of its queues stay, and each backend counts by itself"
                ));
            }
            if info.is_set_at_run_time {
                let version = serde_json::to_string(&info.limit).unwrap_or_default();
                self.once(format!("limit `{name}`"), &version, self.carry_limit(&info))
                    .await?;
            }
            names.insert(info.name);
        }

        Ok(names)
    }

    async fn carry_limit(&self, info: &LimitInfo) -> Result<Carried> {
        let differs = |own: &LimitInfo| {
            own.name == info.name && own.is_set_at_run_time && own.limit != info.limit
        };
        if self.target.limits().await?.iter().any(differs) {
            return Ok(Carried::No(
                "the target has another limit with this name".into(),
            ));
        }

        or_reason(self.target.set_limit(&info.name, info.limit.clone()).await)
    }

    /// Carries one setting, if it belongs to a queue that moves. `limits` has the names of the
    /// limits of the queues that move.
    pub(super) async fn carry_setting(
        &self,
        setting: Setting,
        write: RecordWrite,
        scope: &Scope,
        limits: &BTreeSet<String>,
    ) -> Result<()> {
        let name = write.key.id.clone();
        let value = json(&write);
        let version = write
            .record
            .as_ref()
            .map_or(0, |record| record.version)
            .to_string();

        match setting {
            Setting::Pause if scope.has(&name) => {
                let pause = async {
                    Ok(if self.copy(vec![write]).await? {
                        Carried::Yes
                    } else {
                        Carried::No("the target has its own pause".into())
                    })
                };
                self.once(format!("the pause of queue `{name}`"), &version, pause)
                    .await
            }
            Setting::GroupHolds if scope.has(&name) => {
                let holds = async {
                    let can_hold = self.target.with_groups("holding a group").is_ok();
                    Ok(if can_hold && self.copy(vec![write]).await? {
                        Carried::Yes
                    } else {
                        Carried::No("the target has its own, or cannot hold groups".into())
                    })
                };
                let what = format!("the held groups of queue `{name}`");
                self.once(what, &version, holds).await
            }
            // The mover drops the jobs that are cancelled by their id.
            Setting::Cancellations
                if scope.has(&name)
                    && value["names"]
                        .as_object()
                        .is_some_and(|names| !names.is_empty()) =>
            {
                let what = format!("the cancelled job names of queue `{name}`");
                self.once(
                    what,
                    &value["names"].to_string(),
                    self.carry_cancellations(write),
                )
                .await
            }
            Setting::LimitUsage if scope.is_whole || limits.contains(&name) => {
                self.carry_usage(write, &value).await
            }
            Setting::DeclaredSchedule => {
                let what = format!("the state of schedule `{name}`");
                match value["job"]["queue"].as_str() {
                    Some(queue) if !scope.has(queue) => Ok(()),
                    None if !scope.is_whole => {
                        self.not_carried(format!(
                            "{what}: it has not run yet, so it only moves together with all queues"
                        ));
                        Ok(())
                    }
                    _ => {
                        self.once(what, &version, self.carry_schedule(write, &value))
                            .await
                    }
                }
            }
            Setting::CallbackKey => {
                // A target with a key of its own accepts this one as its second.
                if !self.copy(vec![write.clone()]).await? && name == "key" {
                    let key = CALLBACK_KEY.key("moved key");
                    let second = Write::raw(key, WriteCondition::Always, write.record);
                    self.copy(vec![second.into()]).await?;
                }
                Ok(())
            }
            // The setting of a queue that stays.
            Setting::Pause | Setting::GroupHolds | Setting::Cancellations | Setting::LimitUsage => {
                Ok(())
            }
        }
    }

    /// Carries the cancelled job names. The target needs them for the jobs of workflows that are in
    /// no queue yet.
    async fn carry_cancellations(&self, write: RecordWrite) -> Result<Carried> {
        let own = self
            .target
            .inspect()?
            .stats(&QueueName::new(&write.key.id)?)
            .await?;

        if own.ready + own.scheduled + own.running == 0 && self.copy(vec![write]).await? {
            return Ok(Carried::Yes);
        }

        Ok(Carried::No(
            "the target has its own jobs or cancellations there; cancelled jobs in the queue are dropped all the same".into(),
        ))
    }

    /// Carries the hold of a limit, and the starts that count towards its rate.
    async fn carry_usage(&self, write: RecordWrite, usage: &Value) -> Result<()> {
        let name = write.key.id.clone();
        let now = self.source.store(capability::LIMITS)?.now().await?;

        let Some(until) = usage["held_until"].as_u64().filter(|until| *until > now) else {
            if self.target.optional_store().is_some() {
                self.copy(vec![write]).await?;
            }
            return Ok(());
        };

        let hold = async {
            if self.copy(vec![write]).await? {
                return Ok(Carried::Yes);
            }
            or_reason(
                self.target
                    .hold_limit(&name, Duration::from_millis(until - now))
                    .await,
            )
        };

        self.once(
            format!("the hold of limit `{name}`"),
            &until.to_string(),
            hold,
        )
        .await
    }

    /// Carries the state of a declared schedule. Workers of the target may have declared the
    /// schedule already. Once it has run there, only its pause matters.
    async fn carry_schedule(&self, mut write: RecordWrite, state: &Value) -> Result<Carried> {
        let name = write.key.id.clone();
        let is_paused = state["is_paused"] == true;

        let store = self.target.store(capability::SCHEDULES)?;
        if let Some(own) = store.read_one(&write.key).await?
            && let Ok(declared) = serde_json::from_slice::<Value>(&own.value)
            && declared["schedule"] == state["schedule"]
            && declared["job"].is_null()
            && declared["requested"].is_null()
            && declared["is_paused"] != true
        {
            write.condition = WriteCondition::Version(own.version);
        }

        match (self.copy(vec![write]).await?, is_paused) {
            (true, true) => Ok(Carried::Yes),
            (false, true) => or_reason(self.target.pause_schedule(&name).await),
            (_, false) => Ok(Carried::Silently),
        }
    }
}
