use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Receipt {
    cents: u64,
}

#[derive(Serialize, Deserialize, Job)]
#[job(output = Receipt)]
struct Charge;

fn main() {}
