//! Schedules that cannot work.

use goqueue::Job;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "zone", timezone = "Europe/Berlin", register = false)]
struct ZoneWithoutSchedule;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "payload", cron = "0 3 * * *", register = false)]
struct NoDefault {
    user_id: u64,
}

fn main() {}
