//! Limits over all workers, as JSON and in words.

use goqueue_core::{
    Queue, Result,
    limit::{LimitHolder, LimitInfo},
};
use serde::Serialize;

use super::{human, json::millis};

#[derive(Debug, Serialize)]
pub struct Limits {
    pub limits: Vec<LimitLine>,
}

#[derive(Debug, Clone, Serialize)]
pub struct LimitLine {
    pub name: String,
    pub queues: Vec<String>,
    pub concurrency: Option<u32>,
    pub rate: Option<String>,
    pub rate_count: Option<u32>,
    pub rate_window_ms: Option<u64>,
    pub set_at_run_time: bool,
    pub permits: u32,
    pub starts: u32,
    pub next_start_at: Option<u64>,
    pub held_until: Option<u64>,
    pub holders: Vec<LimitHolder>,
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
        }
    }

    /// Returns why no further job can start, or `open`.
    pub fn state(&self) -> String {
        match (self.held_until, self.next_start_at) {
            (Some(until), _) => format!("held until {}", human::time(until)),
            (_, Some(at)) => format!("rate reached until {}", human::time(at)),
            _ if self.concurrency.is_some_and(|most| self.permits >= most) => "full".into(),
            _ => "open".into(),
        }
    }
}
