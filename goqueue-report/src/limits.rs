//! Limits over all workers, as JSON and in words.

use goqueue_core::{
    Queue, Result,
    limit::{LimitHolder, LimitInfo},
};
use serde::Serialize;

use super::{human, json::millis};

#[derive(Debug, Serialize)]
pub struct Limits {
    /// All limits, sorted by name.
    pub limits: Vec<LimitLine>,
}

#[derive(Debug, Clone, Serialize)]
pub struct LimitLine {
    /// The name of the limit.
    pub name: String,
    /// The names of its queues.
    pub queues: Vec<String>,
    /// How many jobs may run at once.
    pub concurrency: Option<u32>,
    /// Its rate, such as `90/10s`.
    pub rate: Option<String>,
    /// How many jobs may start in a window.
    pub rate_count: Option<u32>,
    /// The length of that window.
    pub rate_window_ms: Option<u64>,
    /// Whether it comes from `goqueue limit set`, and not from a configuration.
    pub set_at_run_time: bool,
    /// The permits that workers hold, for jobs that run or are about to.
    pub permits: u32,
    /// How many jobs count towards the rate now, including those for which workers have reserved a
    /// share in advance.
    pub starts: u32,
    /// When the rate allows the next start. Null if it does now.
    pub next_start_at: Option<u64>,
    /// When its hold ends.
    pub held_until: Option<u64>,
    /// The workers with permits.
    pub holders: Vec<LimitHolder>,
    /// Its units, such as `60000/1m`.
    pub units: Option<String>,
    /// How many units may be spent in a window.
    pub units_count: Option<u32>,
    /// The length of that window.
    pub units_window_ms: Option<u64>,
    /// How many of the spent units still count towards the limit.
    pub units_used: u64,
    /// How many calls of `cx.spend` wait for units.
    pub units_waiters: u32,
    /// The units that each group may spend, such as `1000000/30days`.
    pub budget: Option<String>,
}

impl Limits {
    /// Reads all limits, sorted by name.
    pub async fn read(queue: &Queue) -> Result<Self> {
        let limits = queue.limits().await?.into_iter().map(LimitLine::new);
        Ok(Self {
            limits: limits.collect(),
        })
    }
}

impl LimitLine {
    pub fn new(info: LimitInfo) -> Self {
        let rate = info.limit.rate;
        let units = info.limit.units;
        Self {
            name: info.name,
            queues: info.limit.queues,
            concurrency: info.limit.concurrency,
            rate: rate.map(|rate| rate.to_string()),
            rate_count: rate.map(|rate| rate.count()),
            rate_window_ms: rate.map(|rate| millis(rate.window())),
            set_at_run_time: info.is_set_at_run_time,
            permits: info.permits,
            starts: info.starts,
            next_start_at: info.next_start_at,
            held_until: info.held_until,
            holders: info.holders,
            units: units.map(|units| units.to_string()),
            units_count: units.map(|units| units.count()),
            units_window_ms: units.map(|units| millis(units.window())),
            units_used: info.units_used,
            units_waiters: info.units_waiters,
            budget: info.limit.budget.map(|budget| budget.to_string()),
        }
    }

    /// Returns why no further job can start, or `open`.
    pub fn state(&self) -> String {
        match (self.held_until, self.next_start_at) {
            (Some(until), _) => format!("held until {}", human::time(until)),
            (_, Some(at)) => format!("rate reached until {}", human::time(at)),
            _ if self.units_waiters > 0 => format!("{} waiting for units", self.units_waiters),
            _ if self.concurrency.is_some_and(|most| self.permits >= most) => "full".into(),
            _ => "open".into(),
        }
    }
}
