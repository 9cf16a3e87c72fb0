use goqueue::Job;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(unique_until_started, register = false)]
struct WithoutKey(u64);

#[derive(Serialize, Deserialize, Job)]
#[job(unique_until_started = "self.0", register = false)]
struct WithValue(u64);

#[derive(Serialize, Deserialize, Job)]
#[job(unique_by = "self.0", unique_until_started, unique_for = "1h", register = false)]
struct WithHold(u64);

fn main() {}
