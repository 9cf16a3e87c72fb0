use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(output = "u64")]
struct Quoted;

#[derive(Serialize, Deserialize, Job)]
#[job(output = u64, bulk = 10)]
struct Bulk;

fn main() {}
