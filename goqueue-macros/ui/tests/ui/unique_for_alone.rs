use goqueue::Job;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(unique_for = "1h")]
struct WithoutKey;

#[derive(Serialize, Deserialize, Job)]
#[job(unique_key = "1", unique_by = "1")]
struct WithTwoKeys;

fn main() {}
